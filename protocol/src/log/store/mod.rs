//! The entries of a log in memory: their indexes, and the hash (*root*) that identifies them.
//!
//! All indexes are persistent data structures, so a clone is cheap. The next state is prepared on a
//! clone while the current one is still read and sent, and then replaces it in one swap.

pub(super) mod entries;
pub(super) mod key;
pub(super) mod map;
pub(super) mod root;
mod tombstones;
pub(super) mod trash;
pub(super) mod value;

/// The size of a *slice*: the number of entries that one step expires, frees or compares.
///
/// A slice takes a few milliseconds at most, so a large state cannot delay heartbeats and replies.
pub(crate) const SLICE_ENTRIES: usize = 1_024;
