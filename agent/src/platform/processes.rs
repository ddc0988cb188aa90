//! The process tree, from Linux's `/proc`.

use std::collections::HashMap;
use std::fs;
use std::iter::successors;
use std::path::{Path, PathBuf};

pub(super) struct Process {
    /// The id in `/proc`, which may belong to an outer PID namespace.
    id: i32,
    parent: i32,
}

impl Process {
    pub(super) fn current() -> Option<Process> {
        Process::read(Path::new("/proc/self"))
    }

    fn read(directory: &Path) -> Option<Process> {
        let status = fs::read(directory.join("status")).ok()?;
        let status = String::from_utf8_lossy(&status);
        let field = |name: &str| status.lines().find_map(|line| line.strip_prefix(name));

        Some(Process {
            id: field("Pid:")?.trim().parse().ok()?,
            parent: field("PPid:")?.trim().parse().ok()?,
        })
    }

    pub(super) fn directory(&self) -> PathBuf {
        format!("/proc/{}", self.id).into()
    }
}

/// A snapshot of the visible processes.
pub(super) struct Processes(HashMap<i32, Process>);

impl Processes {
    pub(super) fn read() -> Processes {
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        let processes = entries.filter_map(|entry| Process::read(&entry.path()));
        Processes(processes.map(|process| (process.id, process)).collect())
    }

    pub(super) fn descendants(&self, of: &Process) -> impl Iterator<Item = &Process> {
        let id = of.id;
        self.0.values().filter(move |process| self.lineage(process).any(|link| link.parent == id))
    }

    /// The process, followed by its ancestors.
    fn lineage<'a>(&'a self, process: &'a Process) -> impl Iterator<Item = &'a Process> {
        // Ids that were reused during the snapshot could form a cycle.
        successors(Some(process), |child| self.0.get(&child.parent)).take(self.0.len())
    }
}
