//! Stops the processes that outlive the command, such as a server that a script has started without
//! `exec`. They would otherwise keep running without their key.
//!
//! Only children of `hold` are signalled, so a server still stops its own workers. If it does not,
//! they become children in turn.

use std::collections::HashMap;
use std::time::Duration;

use rustix::process::{Pid, Signal, test_kill_process};
use tokio::time::{Instant, sleep_until};

use super::signals::{Cause, SURVIVAL_TIME, forward};
use crate::commands::child::{self, Exits};
use crate::platform::{self, Listeners, Received, Signals};

/// How long a server gets to close its port, after a signal that the command may have passed on.
const SERVER_GRACE_PERIOD: Duration = Duration::from_secs(3);
/// The same for a process without a port. Only its exit shows that it has received the signal.
const WORKER_GRACE_PERIOD: Duration = Duration::from_secs(30);

const TERM: Received = Received { signal: Signal::TERM, is_from_keyboard: false };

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

    /// Sends the signal to each orphan after its [`grace_period`], and forwards later signals until
    /// all have exited.
    ///
    /// SIGTERM follows for those that survive another signal: it may only make a server reload, and
    /// shells start their background jobs with INT and QUIT ignored.
    pub(super) async fn stop(&self, cause: Cause, signals: &mut Signals, exits: &mut Exits) {
        let started = Instant::now();
        let mut signal = cause.signal;
        let mut sent = HashMap::new();
        loop {
            let orphans = self.list();
            if orphans.is_empty() {
                return;
            }

            let (now, listeners) = (Instant::now(), Listeners::read());
            let mut deadlines = Vec::new();
            for &orphan in &orphans {
                let Some(grace_period) = grace_period(orphan, &cause, &listeners) else { continue };
                let due = started + grace_period;
                deadlines.extend([due, due + SURVIVAL_TIME]);

                let next = if now < due + SURVIVAL_TIME { signal } else { TERM };
                let is_sent = |sent: &Signal| [next.signal, Signal::TERM].contains(sent);
                if due <= now && !sent.get(&orphan).is_some_and(is_sent) {
                    sent.insert(orphan, next.signal);
                    forward(next, orphan);
                }
            }

            let deadline = deadlines.into_iter().filter(|deadline| now < *deadline).min();
            tokio::select! {
                (pid, _) = exits.next() => {
                    sent.remove(&pid);
                }
                next = signals.next() => {
                    for &orphan in &orphans {
                        forward(next, orphan);
                    }
                    if next.signal == Signal::TERM {
                        signal = next;
                        sent.extend(orphans.iter().map(|&orphan| (orphan, Signal::TERM)));
                    }
                }
                () = sleep_until(deadline.unwrap_or(now)), if deadline.is_some() => {}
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

/// How long an orphan gets to act on a signal that the command may have passed on to it, because
/// many programs abort on a second one. `None` if it is evidently stopping.
fn grace_period(orphan: Pid, cause: &Cause, listeners: &Listeners) -> Option<Duration> {
    if cause.is_fatal {
        Some(Duration::ZERO)
    } else if listeners.has_closed(orphan, &cause.listeners) {
        None
    } else if listeners.is_listening(orphan) {
        Some(SERVER_GRACE_PERIOD)
    } else {
        Some(WORKER_GRACE_PERIOD)
    }
}
