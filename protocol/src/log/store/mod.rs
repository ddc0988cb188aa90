//! The entries of a log in memory: their indexes, and the root that identifies them.

pub(super) mod entries;
pub(super) mod key;
pub(super) mod map;
pub(super) mod root;
pub(super) mod value;
pub(super) mod version_index;
