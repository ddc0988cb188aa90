//! Loads credentials, and keeps them up to date while a node runs.

pub(crate) mod background;
pub(crate) mod file_watch;
pub(crate) mod generation;
pub(crate) mod loaded;
pub(crate) mod material;
pub(crate) mod reminder;
pub(crate) mod source;
