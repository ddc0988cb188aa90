//! Stops the processes that outlive the command, such as a server that a script has started without
//! `exec`. They would otherwise keep running without their key.
//!
//! Only children of `hold` are signalled, so a server still stops its own workers. If it does not,
//! they become children in turn.

use std::collections::HashSet;
use std::pin::pin;
use std::time::Duration;

use rustix::process::{Pid, Signal, test_kill_process};
use tokio::time::sleep;

use super::signals::{Cause, SURVIVAL_TIME, forward};
use crate::commands::child::{self, Exits};
use crate::platform::{self, Listeners, Received, Signals};

/// How long orphans get to act on a signal that the command may have passed on to them.
const GRACE_PERIOD: Duration = Duration::from_secs(3);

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

    /// Sends the signal to each orphan, and forwards later signals until all have exited.
    ///
    /// Many servers abort on a second signal. So if the command may have passed the first one on,
    /// this waits for the grace period, and spares those that have closed a listening socket.
    ///
    /// SIGTERM follows for those that survive another signal: it may only make a server reload, and
    /// shells start their background jobs with INT and QUIT ignored.
    pub(super) async fn stop(&self, cause: Cause, signals: &mut Signals, exits: &mut Exits) {
        let Cause { mut signal, is_fatal, listeners } = cause;
        let is_stopping = |orphan| !is_fatal && Listeners::read().has_closed(orphan, &listeners);

        let grace_period = if is_fatal { Duration::ZERO } else { GRACE_PERIOD };
        let mut is_due = is_fatal;
        let mut due = pin!(sleep(grace_period));
        let mut survived = pin!(sleep(grace_period + SURVIVAL_TIME));

        let mut handled = HashSet::new();
        loop {
            let orphans = self.list();
            if orphans.is_empty() {
                return;
            }
            for &orphan in orphans.iter().filter(|_| is_due) {
                let is_new = handled.insert(orphan);
                if is_new && !is_stopping(orphan) {
                    forward(signal, orphan);
                }
            }

            tokio::select! {
                (pid, _) = exits.next() => {
                    handled.remove(&pid);
                }
                next = signals.next() => {
                    for &orphan in &orphans {
                        forward(next, orphan);
                    }
                    if next.signal == Signal::TERM {
                        signal = next;
                        handled.extend(orphans);
                    }
                }
                () = &mut due, if !is_due => is_due = true,
                () = &mut survived, if signal.signal != Signal::TERM => {
                    signal = Received { signal: Signal::TERM, is_from_keyboard: false };
                    handled.clear();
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
