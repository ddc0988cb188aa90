//! The process tree, from Linux's `/proc`.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::fs;
use std::iter::successors;
use std::path::{Path, PathBuf};

use rustix::process::Pid;

/// The children of this process that it has not reaped, as far as the system tells.
pub(crate) fn children() -> Vec<Pid> {
    let Some(current) = Process::current() else { return Vec::new() };

    let descendants = Processes::descendants(&current);
    let children = descendants.iter().filter(|process| process.parent == current.id);
    children.filter_map(|child| child.id_seen_by(&current)).collect()
}

/// A child of this process and all its descendants, as far as the system tells.
pub(crate) fn process_tree(child: Pid) -> Vec<Pid> {
    let Some(current) = Process::current() else { return Vec::new() };

    let descendants = Processes::descendants(&current);
    let is_child = |process: &Process| process.id_seen_by(&current) == Some(child);
    let tree = descendants.iter().filter(|process| descendants.lineage(process).any(is_child));
    tree.filter_map(|process| process.id_seen_by(&current)).collect()
}

pub(super) struct Process {
    /// The id in `/proc`, which may belong to an outer PID namespace.
    id: i32,
    parent: i32,
    /// The id in each PID namespace, from that of `/proc` inwards.
    nested_ids: Vec<i32>,
}

impl Process {
    pub(super) fn current() -> Option<Process> {
        Process::read(Path::new("/proc/self"))
    }

    fn read(directory: &Path) -> Option<Process> {
        let status = fs::read(directory.join("status")).ok()?;
        let status = String::from_utf8_lossy(&status);
        let field = |name: &str| status.lines().find_map(|line| line.strip_prefix(name));
        let nested_ids = field("NSpid:").or_else(|| field("Pid:"))?.split_whitespace();

        Some(Process {
            id: field("Pid:")?.trim().parse().ok()?,
            parent: field("PPid:")?.trim().parse().ok()?,
            nested_ids: nested_ids.filter_map(|id| id.parse().ok()).collect(),
        })
    }

    /// The kernel lists them by the thread that is their parent.
    fn children(&self) -> impl Iterator<Item = Process> + use<> {
        let threads = fs::read_dir(self.directory().join("task")).into_iter().flatten().flatten();
        let lists = threads.flat_map(|thread| fs::read_to_string(thread.path().join("children")));
        lists.flat_map(|list| {
            let read = |id| Process::read(&Path::new("/proc").join(id));
            list.split_whitespace().filter_map(read).collect::<Vec<_>>()
        })
    }

    /// The id in its own PID namespace.
    pub(super) fn inner_id(&self) -> Option<i32> {
        self.nested_ids.last().copied()
    }

    /// The id in the PID namespace of an ancestor.
    pub(super) fn id_seen_by(&self, ancestor: &Process) -> Option<Pid> {
        Pid::from_raw(*self.nested_ids.get(ancestor.depth().checked_sub(1)?)?)
    }

    fn depth(&self) -> usize {
        self.nested_ids.len()
    }

    pub(super) fn directory(&self) -> PathBuf {
        format!("/proc/{}", self.id).into()
    }
}

/// A snapshot of processes.
pub(super) struct Processes(HashMap<i32, Process>);

impl Processes {
    /// All that are visible.
    pub(super) fn read() -> Processes {
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        let processes = entries.filter_map(|entry| Process::read(&entry.path()));
        Processes(processes.map(|process| (process.id, process)).collect())
    }

    pub(super) fn descendants(of: &Process) -> Processes {
        // Only kernels with CONFIG_PROC_CHILDREN have this file.
        if of.directory().join(format!("task/{}/children", of.id)).exists() {
            Processes::listed_descendants(of)
        } else {
            Processes::read().into_descendants(of)
        }
    }

    fn into_descendants(mut self, of: &Process) -> Processes {
        let descends = |process| self.lineage(process).any(|link| link.parent == of.id);
        let ids: Vec<i32> = self.iter().filter(|it| descends(it)).map(|it| it.id).collect();
        Processes(ids.iter().filter_map(|id| self.0.remove_entry(id)).collect())
    }

    /// Reads no other process, because a host may have thousands.
    fn listed_descendants(of: &Process) -> Processes {
        let mut found = HashMap::new();
        let mut unvisited: Vec<Process> = of.children().collect();
        while let Some(process) = unvisited.pop() {
            if let Entry::Vacant(entry) = found.entry(process.id) {
                unvisited.extend(entry.insert(process).children());
            }
        }
        Processes(found)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Process> {
        self.0.values()
    }

    /// The processes in the same PID namespace. An outer `/proc` adds those of its siblings.
    pub(super) fn neighbours(&self, of: &Process) -> impl Iterator<Item = &Process> {
        let depth = of.depth();
        self.0.values().filter(move |process| process.depth() == depth)
    }

    /// The id of the ancestor, or the process itself, that entered its PID namespace from outside.
    /// Returns `None` if it descends from the namespace's first process, or an ancestor is hidden.
    pub(super) fn entered_through(&self, process: &Process) -> Option<i32> {
        let top =
            self.lineage(process).take_while(|link| link.depth() == process.depth()).last()?;
        let is_parent_outside = top.parent == 0 || self.0.contains_key(&top.parent);
        (is_parent_outside && top.inner_id() != Some(1)).then_some(top.id)
    }

    /// The process, followed by its ancestors.
    pub(super) fn lineage<'a>(&'a self, process: &'a Process) -> impl Iterator<Item = &'a Process> {
        // Ids that were reused during the snapshot could form a cycle.
        successors(Some(process), |child| self.0.get(&child.parent)).take(self.0.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descendants_are_found_by_their_parents_alone() {
        let process = |(id, parent)| Process { id, parent, nested_ids: vec![id] };
        let all = [(1, 0), (2, 1), (3, 2), (4, 3), (5, 1), (6, 5)].map(process);
        let all = Processes(all.into_iter().map(|process| (process.id, process)).collect());

        let mut ids: Vec<i32> = all.into_descendants(&process((2, 1))).0.into_keys().collect();

        ids.sort_unstable();
        assert_eq!(ids, [3, 4]);
    }
}
