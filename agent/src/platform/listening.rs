//! Finds out from Linux's `/proc` where child processes accept connections.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;

use super::processes::{Process, Processes};

/// The layout of a table in `/proc/net`.
struct Layout {
    listening_state: &'static str,
    inode_column: usize,
    address_column: usize,
}

const STATE_COLUMN: usize = 3;
const TCP: Layout = Layout { listening_state: "0A", inode_column: 9, address_column: 1 };
const UNIX: Layout = Layout { listening_state: "00010000", inode_column: 6, address_column: 7 };

struct Listener {
    /// The target of the descriptors that refer to it.
    target: PathBuf,
    address: String,
}

impl Layout {
    fn listener(&self, row: &str) -> Option<Listener> {
        let column = |index| row.split_whitespace().nth(index);
        if column(STATE_COLUMN)? != self.listening_state {
            return None;
        }

        let target = format!("socket:[{}]", column(self.inode_column)?).into();
        Some(Listener { target, address: column(self.address_column)?.to_owned() })
    }
}

/// The TCP and Unix addresses on which descendants of this process listen, as far as the system
/// tells.
pub(crate) fn descendant_listeners() -> HashSet<String> {
    let Some(current) = Process::current() else { return HashSet::new() };

    let mut targets = HashSet::new();
    let mut networks = HashSet::new();
    let mut listeners = Vec::new();
    for directory in Processes::descendants(&current).iter().map(Process::directory) {
        let descriptors = fs::read_dir(directory.join("fd")).into_iter().flatten().flatten();
        targets.extend(descriptors.filter_map(|entry| fs::read_link(entry.path()).ok()));

        if networks.insert(fs::read_link(directory.join("ns/net")).ok()) {
            // TCP listeners come first, and a busy host has very many other rows.
            for table in ["net/tcp", "net/tcp6"] {
                listeners.extend(rows(directory.join(table)).map_while(|row| TCP.listener(&row)));
            }
            listeners
                .extend(rows(directory.join("net/unix")).filter_map(|row| UNIX.listener(&row)));
        }
    }

    listeners.retain(|listener| targets.contains(&listener.target));
    listeners.into_iter().map(|listener| listener.address).collect()
}

fn rows(table: PathBuf) -> impl Iterator<Item = String> {
    let rows = File::open(table).into_iter().flat_map(|file| BufReader::new(file).split(b'\n'));
    rows.map_while(Result::ok).skip(1).map(|row| String::from_utf8_lossy(&row).into_owned())
}
