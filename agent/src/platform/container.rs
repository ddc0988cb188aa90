//! Detects visitors: processes that entered the agent's container from outside, as under
//! `docker exec`, and separately from the agent. If the container stops with it, they are killed.

use std::fs;
use std::os::unix::fs::MetadataExt as _;

use rustix::process::{Pid, getppid};

use super::processes::{Process, Processes};

/// Whether this process is a visitor in the container of `agent`.
pub(crate) fn is_visiting(agent: Pid) -> bool {
    // This case needs no `/proc`.
    if getppid().is_none() {
        return true;
    }

    let Some(current) = current_in_container() else { return false };
    let processes = Processes::read();
    processes
        .neighbours(&current)
        .filter(|process| process.inner_id() == Some(agent.as_raw_nonzero().get()))
        .any(|agent| visits(&processes, &current, agent))
}

/// Whether this process, as the agent, has a visitor.
pub(crate) fn has_visitor() -> bool {
    let Some(current) = current_in_container() else { return false };
    let processes = Processes::read();
    processes.neighbours(&current).any(|process| visits(&processes, process, &current))
}

fn visits(processes: &Processes, process: &Process, agent: &Process) -> bool {
    let entry = processes.entered_through(process);
    entry.is_some() && entry != processes.entered_through(agent)
}

/// This process, unless it is in the host's PID namespace.
fn current_in_container() -> Option<Process> {
    /// The kernel's `PROC_PID_INIT_INO`.
    const HOST_NAMESPACE: u64 = 0xEFFF_FFFC;

    let namespace = fs::metadata("/proc/self/ns/pid").ok()?.ino();
    if namespace == HOST_NAMESPACE { None } else { Process::current() }
}
