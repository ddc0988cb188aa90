//! The entries of a log in memory: their indexes, and the root that identifies them.
//!
//! All indexes are persistent, so the next state is prepared on a clone while the present one is
//! read and sent, and takes its place by one swap.

pub(super) mod entries;
mod expand;
pub(super) mod key;
pub(super) mod map;
pub(super) mod root;
mod tombstones;
pub(super) mod trash;
pub(super) mod value;

/// How many entries one step expires, sweeps or compares. That takes a few milliseconds at most.
pub(crate) const SLICE: usize = 1_024;
