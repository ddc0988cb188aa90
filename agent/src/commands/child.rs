//! Programs that commands run for the user.

use std::cell::RefCell;
use std::collections::HashMap;
use std::ffi::OsStr;
use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Command, ExitStatus};

use nix::sys::signal::{SIGCHLD, SigSet};
use rustix::process::{Pid, WaitOptions, wait};
use tokio::signal::unix::{self, SignalKind};
use tokio::sync::oneshot;

use crate::config::SECRET_VARIABLE;

/// A command without a shell, and without the cluster's secret: that may be in the environment only
/// because it is shared with the agent.
pub(super) fn command(program: impl AsRef<OsStr>, arguments: &[impl AsRef<OsStr>]) -> Command {
    let mut command = Command::new(program);
    command.args(arguments).env_remove(SECRET_VARIABLE);
    command
}

/// On Linux, makes this process the parent of each descendant whose own parent exits.
pub(super) fn adopt_orphans() {
    #[cfg(target_os = "linux")]
    let _ = rustix::process::set_child_subreaper(Some(rustix::process::getpid()));
}

/// The exits of all children, including the orphans that this process inherits as a subreaper or as
/// the first process of a container. Nothing else may wait for a child.
pub(super) struct Exits(unix::Signal);

impl Exits {
    /// Call this before the first child starts.
    pub(super) fn new() -> io::Result<Exits> {
        let signal = unix::signal(SignalKind::child())?;
        // The signal mask is inherited from the parent.
        SigSet::from(SIGCHLD).thread_unblock()?;
        Ok(Exits(signal))
    }

    /// Reaps the next child that exits. Cancel-safe.
    pub(super) async fn next(&mut self) -> (Pid, ExitStatus) {
        loop {
            if let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG) {
                return (pid, ExitStatus::from_raw(status.as_raw()));
            }
            self.0.recv().await;
        }
    }
}

/// Passes on the exit statuses that are awaited, and discards all others.
#[derive(Default)]
pub(super) struct Reaper {
    awaited: RefCell<HashMap<Pid, oneshot::Sender<ExitStatus>>>,
}

impl Reaper {
    /// Reaps all children.
    ///
    /// Poll it in the task that starts them. From another thread, it could reap one that has failed
    /// to start, for which the standard library waits itself.
    pub(super) async fn run(&self, exits: &mut Exits) -> ! {
        loop {
            let (pid, status) = exits.next().await;
            if let Some(sender) = self.awaited.borrow_mut().remove(&pid) {
                // The receiver may have timed out.
                let _ = sender.send(status);
            }
        }
    }

    /// Returns the future exit status of a child that has just started.
    pub(super) fn exit_of(&self, child: Pid) -> oneshot::Receiver<ExitStatus> {
        let (sender, receiver) = oneshot::channel();
        self.awaited.borrow_mut().insert(child, sender);
        receiver
    }
}
