//! Reaps the processes of `--exec`, both during runs and between them.
//!
//! A daemon that a run has started becomes a child of this process. Until it is reaped, it still appears
//! to be running after its exit, so an init script could neither restart nor replace it.

use std::cell::Cell;
use std::convert::Infallible;
use std::io;
use std::process::ExitStatus;

use rustix::process::Pid;
use tokio::sync::oneshot;

use crate::commands::child::{self, Exits};

/// Passes on the exit status of the current run's command, and discards all others.
#[derive(Default)]
pub(super) struct Reaper {
    awaited: Cell<Option<(Pid, oneshot::Sender<ExitStatus>)>>,
}

impl Reaper {
    /// Starts to adopt orphans, and returns a future that reaps all children.
    ///
    /// Poll it in the task that starts the children. From another thread, it could reap one that
    /// has failed to start, for which the standard library waits itself.
    pub(super) fn start(&self) -> io::Result<impl Future<Output = Infallible>> {
        let mut exits = Exits::new()?;
        // An orphan that has exited stays in its group until it is reaped, which the first process
        // of a container may never do.
        child::adopt_orphans();

        Ok(async move {
            loop {
                let (pid, status) = exits.next().await;
                match self.awaited.take() {
                    Some((awaited, sender)) if awaited == pid => {
                        // The run may have timed out.
                        let _ = sender.send(status);
                    }
                    other => self.awaited.set(other),
                }
            }
        })
    }

    /// Returns the future exit status of a child that has just started. It replaces any earlier one.
    pub(super) fn exit_of(&self, child: Pid) -> oneshot::Receiver<ExitStatus> {
        let (sender, receiver) = oneshot::channel();
        self.awaited.set(Some((child, sender)));
        receiver
    }
}
