//! Loads credentials, and keeps them up to date while a node runs.
//!
//! Each load has three stages: `source` reads and parses the files, `loaded` validates the result,
//! and `generation` prepares it for one node. `file_watch` and `background` trigger reloads, and
//! `reminder` warns if credentials are not renewed in time.

pub(crate) mod background;
pub(crate) mod ca_summary;
pub(crate) mod file_watch;
pub(crate) mod generation;
pub(crate) mod loaded;
pub(crate) mod material;
pub(crate) mod reminder;
pub(crate) mod source;
