//! All tests of the crate. They are inside it, because some read records or hang the map's task.

mod api;
mod files;
mod formats;
mod harness;
mod model;
#[cfg(unix)]
mod processes;
mod rules;
