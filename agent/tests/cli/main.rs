//! Tests the `chitchat` command in its own processes. `portable` has the commands that need no Unix.

#![cfg(unix)]

mod advice;
mod agent;
mod background;
mod batches;
mod broadcast;
mod cert;
mod checks;
mod commands;
mod condition;
mod config;
#[cfg(target_os = "linux")]
mod container;
mod default_state;
#[cfg(target_os = "linux")]
mod descendants;
mod doctor;
mod document;
mod durability;
mod event_table;
mod expiry;
mod fallback;
mod fallback_port;
mod handlers;
mod haproxy;
mod hold;
mod host_names;
mod host_state;
mod inputs;
mod installed;
mod join;
mod joining;
mod keys;
mod kills;
mod leaks;
mod leave;
mod log;
mod memory_limit;
#[cfg(target_os = "linux")]
mod mounts;
mod node;
mod permissions;
mod pipes;
mod process;
mod readiness_peers;
mod ready;
mod reload;
mod remember;
mod retry;
mod revocation;
mod secret;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod slow_lookups;
mod state;
mod state_faults;
mod stored;
mod terminal;
mod unit;
mod unsigned;
mod value_limit;
mod values;

/// A temporary folder with room for sockets, whose paths have at most 103 bytes. `TMPDIR` may be
/// longer.
fn short_folder() -> tempfile::TempDir {
    tempfile::tempdir_in("/tmp").expect("a folder")
}
