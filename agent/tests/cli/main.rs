//! Tests the `chitchat` command in its own processes. `portable` has the commands that need no Unix.

#![cfg(unix)]

mod agent;
mod commands;
mod credentials;
mod diagnosis;
mod discovery;
mod lifecycle;
mod process;
mod settings;
mod storage;
mod watching;

/// A temporary folder with room for sockets, whose paths have at most 103 bytes. `TMPDIR` may be
/// longer.
fn short_folder() -> tempfile::TempDir {
    tempfile::tempdir_in("/tmp").expect("a folder")
}
