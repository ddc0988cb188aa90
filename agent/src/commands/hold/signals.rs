//! Forwards signals to the command, and drains it before those that may stop it.

use std::collections::HashSet;
use std::convert::Infallible;
use std::fs::File;
use std::pin::pin;
use std::time::Duration;

use humantime::format_duration;
use nix::unistd::{self, getpgid, getpgrp};
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::timeout;

use super::HeldKey;
use crate::output;
use crate::platform::{self, Received, Signals};

/// A command that still serves this long after QUIT or WINCH is assumed not to stop on them.
const SURVIVAL_TIME: Duration = Duration::from_secs(10);

pub(super) struct Forwarder {
    signals: Signals,
    command: Pid,
    /// Whether TERM or INT has arrived. The other stop signals are ambiguous: QUIT stops nginx, but
    /// only makes a JVM print its threads.
    is_terminating: bool,
}

impl Forwarder {
    pub(super) fn new(signals: Signals, command: Pid) -> Forwarder {
        Forwarder { signals, command, is_terminating: false }
    }

    /// Drop this once the command is reaped, because its process id can then be reused.
    pub(super) async fn run(
        mut self,
        key: &mut HeldKey<'_>,
        drain: Option<Duration>,
    ) -> Infallible {
        loop {
            let signal = self.next_stop_signal().await;
            let Some(time) = drain else {
                self.forward(signal);
                continue;
            };

            let listeners =
                if self.is_terminating { HashSet::new() } else { platform::descendant_listeners() };
            self.drain(signal, key, time).await;

            self.until_survived(&listeners).await;
            output::notice_in_background(&format!(
                "the command keeps running; setting {:?} again unless it has another value",
                key.name
            ));
            key.restore();
        }
    }

    /// Deletes the key, and forwards `first` after `time`, unless another signal replaces it.
    async fn drain(&mut self, first: Received, key: &mut HeldKey<'_>, time: Duration) {
        output::notice_in_background(&format!(
            "draining: deleting {:?}, and forwarding {} in {}",
            key.name,
            name(first.signal),
            format_duration(time)
        ));

        let mut is_replaced = false;
        let mut drained = pin!(key.drain(time));
        loop {
            tokio::select! {
                // Start the deletion before a second signal is forwarded.
                biased;
                () = &mut drained => break,
                next = self.next_stop_signal() => {
                    self.forward(next);
                    is_replaced |= next.signal == first.signal || terminates(next.signal);
                }
            }
        }

        if !is_replaced {
            self.forward(first);
        }
    }

    /// Forwards all signals, and returns only if the command turns out not to be stopping.
    async fn until_survived(&mut self, listeners: &HashSet<String>) {
        loop {
            while let Ok(signal) = timeout(SURVIVAL_TIME, self.next_stop_signal()).await {
                self.forward(signal);
            }

            // A graceful stop lasts as long as the slowest request, but closes the ports first.
            let is_stopping =
                self.is_terminating || !listeners.is_subset(&platform::descendant_listeners());
            if !is_stopping {
                return;
            }
        }
    }

    /// Forwards other signals in the meantime. Cancel-safe.
    async fn next_stop_signal(&mut self) -> Received {
        loop {
            let received = self.signals.next().await;
            self.is_terminating |= terminates(received.signal);
            if asks_to_stop(received.signal) {
                return received;
            }
            self.forward(received);
        }
    }

    /// Skips a signal that the command has already received, because many programs exit immediately
    /// on a second one.
    fn forward(&self, Received { signal, is_from_keyboard }: Received) {
        // Unlike rustix, nix allows for a group whose leader is outside this PID namespace.
        let command = unistd::Pid::from_raw(self.command.as_raw_pid());
        let has_arrived = is_from_keyboard && getpgid(Some(command)) == Ok(getpgrp());
        if !has_arrived {
            // It may just have exited.
            let _ = kill_process(self.command, signal);
        }
    }
}

fn terminates(signal: Signal) -> bool {
    [Signal::TERM, Signal::INT].contains(&signal)
}

/// Apache stops on SIGWINCH, but a terminal also sends that whenever it is resized.
fn asks_to_stop(signal: Signal) -> bool {
    [Signal::TERM, Signal::INT, Signal::QUIT].contains(&signal)
        || (signal == Signal::WINCH && File::open("/dev/tty").is_err())
}

fn name(signal: Signal) -> &'static str {
    use nix::sys::signal::Signal as Named;

    Named::try_from(signal.as_raw()).map_or("the signal", Named::as_str)
}
