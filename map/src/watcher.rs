//! Follows a map's decoded values.
//!
//! A view has the same parts as the table, so only those whose sum has changed are rebuilt.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use tokio::sync::watch;
use tokio::task::yield_now;

use crate::error::Error;
use crate::replica::{Replica, Status};
use crate::snapshot::by_key;
use crate::table::{PARTS, Part, part_of};

/// A waiting watcher yields after this many values, so that a node on its thread keeps gossiping.
const VALUES_PER_TURN: usize = 256;

/// The decoded values of a map at one moment.
///
/// Returned by a [`Watcher`]. `T` is the decoded type, and `E` is the decoder's error. A value that
/// could not be decoded appears only in [`errors`](Self::errors), even if an earlier one was valid.
///
/// A view never changes. Cloning it is as cheap as cloning an [`Arc`].
pub struct View<T, E> {
    parts: Arc<[Arc<DecodedPart<T, E>>]>,
}

type DecodedPart<T, E> = HashMap<Arc<str>, Arc<Decoded<T, E>>>;

struct Decoded<T, E> {
    /// Kept to recognise a write that does not change the value.
    text: Arc<str>,
    result: Result<T, E>,
}

impl<T, E> View<T, E> {
    /// Returns the decoded value of a key, or `None` if it is not set or could not be decoded.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&T> {
        self.parts[part_of(key)].get(key)?.result.as_ref().ok()
    }

    /// Returns the keys and their decoded values, sorted by key.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &T)> {
        by_key(self.results().filter_map(|(key, result)| Some((key, result.as_ref().ok()?))))
    }

    /// Returns the keys whose values could not be decoded, with their errors, sorted by key.
    pub fn errors(&self) -> impl Iterator<Item = (&str, &E)> {
        by_key(self.results().filter_map(|(key, result)| Some((key, result.as_ref().err()?))))
    }

    fn results(&self) -> impl Iterator<Item = (&str, &Result<T, E>)> {
        let entries = self.parts.iter().flat_map(|part| part.iter());
        entries.map(|(key, decoded)| (&**key, &decoded.result))
    }
}

// Deriving `Clone` would require it of the decoded type too.
impl<T, E> Clone for View<T, E> {
    fn clone(&self) -> Self {
        View { parts: Arc::clone(&self.parts) }
    }
}

impl<T: fmt::Debug, E: fmt::Debug> fmt::Debug for View<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(by_key(self.results())).finish()
    }
}

/// Watches a map, and decodes each value once per change.
///
/// Created by [`Map::watch`](crate::Map::watch). It skips intermediate states, and does not keep the
/// map open. The decoder runs in the task that reads the watcher, so it should be quick. To serve
/// many tasks, keep one watcher and share its views.
pub struct Watcher<T, E> {
    replica: Arc<Replica>,
    status: watch::Receiver<Status>,
    decode: Box<Decode<T, E>>,
    view: View<T, E>,
    /// The sum of the part of the table that each part of `view` reflects.
    sums: Vec<u64>,
    /// Whether `view` has changed since it was last handed out.
    has_changed: bool,
}

type Decode<T, E> = dyn Fn(&str) -> Result<T, E> + Send + Sync;

impl<T, E> Watcher<T, E> {
    pub(crate) fn new(replica: Arc<Replica>, decode: Box<Decode<T, E>>) -> Self {
        let status = replica.status.subscribe();
        let view = View { parts: vec![Arc::default(); PARTS].into() };
        let sums = vec![0; PARTS];
        let mut watcher = Watcher { replica, status, decode, view, sums, has_changed: false };

        // The initial values count as seen.
        watcher.current();
        watcher
    }

    /// Returns the latest view, and marks it as seen.
    pub fn current(&mut self) -> View<T, E> {
        for (at, part) in self.changed_parts() {
            self.update(at, &part);
        }
        self.hand_out()
    }

    /// Waits until an entry has appeared, changed or disappeared, and returns the new view.
    ///
    /// The view at the watcher's creation counts as seen. This method is cancel-safe.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Closed`] once the map is closed or its node has stopped, and the last
    /// change has been seen.
    pub async fn changed(&mut self) -> Result<View<T, E>, Error> {
        loop {
            let has_stopped = self.status.borrow_and_update().has_stopped;
            self.catch_up().await;
            if self.has_changed {
                return Ok(self.hand_out());
            }
            if has_stopped {
                return Err(Error::Closed);
            }

            self.status.changed().await.map_err(|_| Error::Closed)?;
        }
    }

    /// Waits until the view satisfies `condition`, and returns it.
    ///
    /// The condition is checked for the latest view, and whenever it changes. This method is
    /// cancel-safe.
    ///
    /// # Errors
    ///
    /// Fails like [`changed`](Self::changed).
    pub async fn wait_for(
        &mut self,
        mut condition: impl FnMut(&View<T, E>) -> bool,
    ) -> Result<View<T, E>, Error> {
        self.catch_up().await;
        let mut view = self.hand_out();
        while !condition(&view) {
            view = self.changed().await?;
        }
        Ok(view)
    }

    async fn catch_up(&mut self) {
        let mut decoded = 0;
        for (at, part) in self.changed_parts() {
            if decoded >= VALUES_PER_TURN {
                decoded = 0;
                yield_now().await;
            }
            decoded += self.update(at, &part);
        }
    }

    fn changed_parts(&self) -> Vec<(usize, Part)> {
        self.replica.with_table(|table| {
            let parts = table.parts().iter().enumerate();
            let changed = parts.filter(|(at, part)| part.sum != self.sums[*at]);
            changed.map(|(at, part)| (at, part.clone())).collect()
        })
    }

    /// Rebuilds one part of the view, and returns how many values had to be decoded.
    fn update(&mut self, at: usize, part: &Part) -> usize {
        let old = &self.view.parts[at];
        let mut new = DecodedPart::with_capacity(old.len());
        let mut decoded = 0;

        for record in part.records() {
            let Some(text) = &record.value else { continue };
            let unchanged = old.get(&record.key).filter(|old| old.text == *text).cloned();
            let value = unchanged.unwrap_or_else(|| {
                decoded += 1;
                Arc::new(Decoded { text: Arc::clone(text), result: (self.decode)(text) })
            });
            new.insert(Arc::clone(&record.key), value);
        }

        self.has_changed |= decoded > 0 || new.len() != old.len();
        self.sums[at] = part.sum;
        Arc::make_mut(&mut self.view.parts)[at] = Arc::new(new);
        decoded
    }

    fn hand_out(&mut self) -> View<T, E> {
        self.has_changed = false;
        self.view.clone()
    }
}

impl<T, E> fmt::Debug for Watcher<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watcher").finish_non_exhaustive()
    }
}
