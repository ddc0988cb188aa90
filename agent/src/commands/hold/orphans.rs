//! Stops the processes that outlive the command, such as a server that a script has started without
//! `exec`. They would otherwise keep running without their key.
//!
//! Only children of `hold` are signalled, so a server still stops its own workers. If it does not,
//! they become children in turn.

use std::collections::HashSet;
use std::pin::pin;

use rustix::process::{Pid, Signal, test_kill_process};
use tokio::time::sleep;

use super::signals::{SURVIVAL_TIME, forward};
use crate::commands::child::{self, Exits};
use crate::platform::{self, Received, Signals};

pub(super) struct Orphans {
    /// Children from before the command, which `hold` has inherited through `exec`.
    inherited: Vec<Pid>,
}

impl Orphans {
    /// Call this before the command starts.
    pub(super) fn adopt() -> Orphans {
        child::adopt_orphans();
        Orphans { inherited: platform::children() }
    }

    /// Sends `signal` to each orphan, and forwards later signals until all have exited.
    ///
    /// SIGTERM follows for those that survive another signal: it may only make a server reload, and
    /// shells start their background jobs with INT and QUIT ignored.
    pub(super) async fn stop(
        &self,
        mut signal: Received,
        signals: &mut Signals,
        exits: &mut Exits,
    ) {
        let mut signalled = HashSet::new();
        let mut survived = pin!(sleep(SURVIVAL_TIME));
        loop {
            for orphan in self.list() {
                if signalled.insert(orphan) {
                    forward(signal, orphan);
                }
            }
            if signalled.is_empty() {
                return;
            }

            tokio::select! {
                (pid, _) = exits.next() => {
                    signalled.remove(&pid);
                }
                next = signals.next() => {
                    for &orphan in &signalled {
                        forward(next, orphan);
                    }
                    if next.signal == Signal::TERM {
                        signal = next;
                    }
                }
                () = &mut survived, if signal.signal != Signal::TERM => {
                    signal = Received { signal: Signal::TERM, is_from_keyboard: false };
                    signalled.clear();
                }
            }
        }
    }

    /// Leaves out those of other users, because waiting for them could last forever.
    fn list(&self) -> Vec<Pid> {
        let mut orphans = platform::children();
        orphans.retain(|pid| !self.inherited.contains(pid) && test_kill_process(*pid).is_ok());
        orphans
    }
}
