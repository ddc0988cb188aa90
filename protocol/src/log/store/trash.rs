//! Frees large states incrementally, in *slices* of [`SLICE_ENTRIES`] entries.
//!
//! Freeing a million entries takes a third of a second, which would stall the node. The last
//! reference to a state can be held by a copy of a log, by an unfinished transfer, or by a
//! snapshot on any thread. Each of them therefore has a [`Bin`], into which it drops its maps. All
//! bins lead to the node's [`Trash`], which the node empties between other work.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use crate::log::store::SLICE_ENTRIES;
use crate::log::store::map::{MapKey, SortedMap};

/// The number of entries that one step frees.
///
/// Freeing is ten times faster than creating, so a step can free several slices. The trash
/// therefore does not grow while messages keep the node busy.
const FREED_PER_STEP: usize = 4 * SLICE_ENTRIES;

/// A dropped map. Each call frees about the given number of entries, and returns true when none is
/// left.
type Garbage = Box<dyn FnMut(usize) -> bool + Send>;

/// The dropped maps that have not been freed yet.
#[derive(Default)]
pub(crate) struct Trash(Arc<Mutex<Vec<Garbage>>>);

/// A handle that passes maps to a [`Trash`].
///
/// If it has no trash, as by default or after the node has stopped, it frees maps immediately.
#[derive(Clone, Default)]
pub(crate) struct Bin(Weak<Mutex<Vec<Garbage>>>);

impl Trash {
    pub(crate) fn bin(&self) -> Bin {
        Bin(Arc::downgrade(&self.0))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.garbage().is_empty()
    }

    /// Frees a bounded part of one map. The lock is not held while freeing.
    pub(crate) fn free_slice(&self) {
        let Some(mut free) = self.garbage().pop() else { return };

        let is_done = free(FREED_PER_STEP);
        if !is_done {
            self.garbage().push(free);
        }
    }

    fn garbage(&self) -> MutexGuard<'_, Vec<Garbage>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Bin {
    /// Takes the contents of a map that is about to be dropped, unless the map is small.
    ///
    /// Frees one slice now, and leaves the rest to the trash. If other maps share most of the tree,
    /// that slice is all there is to free.
    pub(crate) fn take<K, V>(&self, map: &mut SortedMap<V, K>)
    where
        K: MapKey + Send + Sync + 'static,
        V: Send + Sync + 'static,
    {
        if map.len() <= SLICE_ENTRIES {
            return;
        }

        let mut remains = std::mem::take(map).into_remains();
        let is_done = remains.free(SLICE_ENTRIES);
        if !is_done && let Some(trash) = self.0.upgrade() {
            Trash(trash).garbage().push(Box::new(move |budget| remains.free(budget)));
        }
    }
}

impl fmt::Debug for Bin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Bin")
    }
}
