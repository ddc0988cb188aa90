//! Frees large states in slices.
//!
//! To free a million entries takes a third of a second, and the last owner of a state can be a
//! copy, a fetch, or a snapshot on any thread. So each of them has a [`Bin`], into which it drops
//! its maps. The node owns the [`Trash`] behind the bins, and empties it between other work.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use crate::log::store::SLICE;
use crate::log::store::map::{MapKey, SortedMap};

/// Entries that one step frees. That is ten times faster than to create them, so the trash does not
/// grow while messages keep the node busy.
const FREED_AT_ONCE: usize = 4 * SLICE;

/// Frees so many entries of a map, and returns whether nothing is left.
type Garbage = Box<dyn FnMut(usize) -> bool + Send>;

/// What waits to be freed.
#[derive(Default)]
pub(crate) struct Trash(Arc<Mutex<Vec<Garbage>>>);

/// The way into a [`Trash`]. Without one, maps are freed at once.
#[derive(Clone, Default)]
pub(crate) struct Bin(Weak<Mutex<Vec<Garbage>>>);

impl Trash {
    pub(crate) fn bin(&self) -> Bin {
        Bin(Arc::downgrade(&self.0))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.garbage().is_empty()
    }

    pub(crate) fn free_slice(&self) {
        let Some(mut free) = self.garbage().pop() else { return };
        if !free(FREED_AT_ONCE) {
            self.garbage().push(free);
        }
    }

    fn garbage(&self) -> MutexGuard<'_, Vec<Garbage>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Bin {
    /// Empties a large map that is about to be dropped. A slice of it is freed now, which is all if
    /// other maps share the rest.
    pub(crate) fn take<K, V>(&self, map: &mut SortedMap<V, K>)
    where
        K: MapKey + Send + Sync + 'static,
        V: Send + Sync + 'static,
    {
        if map.len() <= SLICE {
            return;
        }
        let mut remains = std::mem::take(map).into_remains();
        if !remains.free(SLICE)
            && let Some(trash) = self.0.upgrade()
        {
            Trash(trash).garbage().push(Box::new(move |budget| remains.free(budget)));
        }
    }
}

impl fmt::Debug for Bin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Bin")
    }
}
