//! Finds out from Linux's `/proc` whether a process accepts TCP connections.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};

use rustix::process::Pid;

/// The layout of `/proc/net/tcp`.
const STATE_COLUMN: usize = 3;
const INODE_COLUMN: usize = 9;
const STATE_LISTEN: &str = "0A";

/// Returns false if the system does not tell.
pub(crate) fn is_listening(pid: Pid) -> bool {
    let process = PathBuf::from(format!("/proc/{}", pid.as_raw_nonzero()));
    let Ok(descriptors) = fs::read_dir(process.join("fd")) else { return false };

    let mut sockets = listeners(&process.join("net/tcp"));
    sockets.extend(listeners(&process.join("net/tcp6")));

    let mut targets = descriptors.filter_map(|entry| fs::read_link(entry.ok()?.path()).ok());
    targets.any(|target| sockets.contains(&target))
}

/// The listening sockets in a table, named like the targets of descriptors.
fn listeners(table: &Path) -> HashSet<PathBuf> {
    let Ok(table) = File::open(table) else { return HashSet::new() };
    let listener = |row: String| {
        let column = |index| row.split_whitespace().nth(index);
        let inode = column(INODE_COLUMN)?;
        (column(STATE_COLUMN)? == STATE_LISTEN).then(|| format!("socket:[{inode}]").into())
    };

    // Listeners come first, and a busy host has very many other rows.
    BufReader::new(table).lines().skip(1).map_while(|row| listener(row.ok()?)).collect()
}
