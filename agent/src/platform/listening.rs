//! Finds out from Linux's `/proc` where child processes accept connections.

use std::collections::{HashMap, HashSet};
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};

use rustix::process::Pid;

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

impl Layout {
    /// Returns the target of the descriptors that refer to a listening socket, and its address.
    fn listener(&self, row: &str) -> Option<(PathBuf, String)> {
        let column = |index| row.split_whitespace().nth(index);
        if column(STATE_COLUMN)? != self.listening_state {
            return None;
        }

        let target = format!("socket:[{}]", column(self.inode_column)?).into();
        Some((target, column(self.address_column)?.to_owned()))
    }
}

/// For each descendant of this process, the TCP and Unix addresses on which it or its own
/// descendants listen, as far as the system tells.
#[derive(Default)]
pub(crate) struct Listeners(HashMap<Pid, HashSet<String>>);

impl Listeners {
    pub(crate) fn read() -> Listeners {
        let Some(current) = Process::current() else { return Listeners::default() };
        let descendants = Processes::descendants(&current);

        let mut networks = HashMap::new();
        let mut by_process = HashMap::<Pid, HashSet<String>>::new();
        for process in descendants.iter() {
            let directory = process.directory();
            let network = networks.entry(fs::read_link(directory.join("ns/net")).ok());
            let sockets = network.or_insert_with(|| listening_sockets(&directory));

            let descriptors = fs::read_dir(directory.join("fd")).into_iter().flatten().flatten();
            let targets = descriptors.filter_map(|entry| fs::read_link(entry.path()).ok());
            let addresses: Vec<_> = targets.filter_map(|target| sockets.get(&target)).collect();

            for pid in descendants.lineage(process).filter_map(|link| link.id_seen_by(&current)) {
                by_process.entry(pid).or_default().extend(addresses.iter().copied().cloned());
            }
        }
        Listeners(by_process)
    }

    /// Whether this process, or one of its descendants, listens on any address.
    pub(crate) fn is_listening(&self, process: Pid) -> bool {
        self.0.get(&process).is_some_and(|addresses| !addresses.is_empty())
    }

    /// Whether an address has lost its last listener since `earlier`.
    pub(crate) fn has_any_closed(&self, earlier: &Listeners) -> bool {
        let open: HashSet<&String> = self.0.values().flatten().collect();
        earlier.0.values().flatten().any(|address| !open.contains(address))
    }

    /// Whether this process, with its descendants, has stopped listening on an address since
    /// `earlier`.
    pub(crate) fn has_closed(&self, process: Pid, earlier: &Listeners) -> bool {
        let is_open = |address| self.0.get(&process).is_some_and(|open| open.contains(address));
        !earlier.0.get(&process).into_iter().flatten().all(is_open)
    }
}

/// The listening sockets in the network namespace of the process with this directory.
fn listening_sockets(directory: &Path) -> HashMap<PathBuf, String> {
    let mut sockets = HashMap::new();
    // TCP listeners come first, and a busy host has very many other rows.
    for table in ["net/tcp", "net/tcp6"] {
        sockets.extend(rows(directory.join(table)).map_while(|row| TCP.listener(&row)));
    }
    sockets.extend(rows(directory.join("net/unix")).filter_map(|row| UNIX.listener(&row)));
    sockets
}

fn rows(table: PathBuf) -> impl Iterator<Item = String> {
    let rows = File::open(table).into_iter().flat_map(|file| BufReader::new(file).split(b'\n'));
    rows.map_while(Result::ok).skip(1).map(|row| String::from_utf8_lossy(&row).into_owned())
}
