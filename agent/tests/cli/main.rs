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

#[allow(dead_code, clippy::print_stdout, reason = "shared with other tests")]
#[path = "../../../admin/tests/integration/browser/chromium.rs"]
mod chromium;
#[allow(dead_code, reason = "shared with other tests")]
#[path = "../../../admin/tests/integration/browser/webdriver.rs"]
mod webdriver;

/// A temporary folder with room for sockets, whose paths have at most 103 bytes. `TMPDIR` may be
/// longer.
fn short_folder() -> tempfile::TempDir {
    tempfile::tempdir_in("/tmp").expect("a folder")
}
