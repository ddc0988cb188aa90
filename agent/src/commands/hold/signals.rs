//! Forwards signals to the command, and drains it before those that may stop it.

use std::fs::File;
use std::os::unix::process::ExitStatusExt as _;
use std::pin::pin;
use std::process::ExitStatus;
use std::time::Duration;

use chitchat_admin::__internal::format_duration;
use nix::unistd::{self, getpgid, getpgrp};
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::{sleep, timeout};

use super::lease::HeldKey;
use super::state::Event;
use crate::output;
use crate::platform::{Listeners, Received, Signals};

/// A process that still serves this long after a signal such as QUIT is assumed not to stop on it.
pub(super) const SURVIVAL_TIME: Duration = Duration::from_secs(10);

/// The signal that has stopped the command.
pub(super) struct Cause {
    pub(super) signal: Received,
    /// Whether the command has died of it. Otherwise it may have passed the signal on.
    pub(super) is_fatal: bool,
    /// The listening sockets from before the signal.
    pub(super) listeners: Listeners,
}

pub(super) struct Forwarder<'a> {
    signals: &'a mut Signals,
    command: Pid,
    /// Whether TERM or INT has arrived. The other stop signals are ambiguous: QUIT stops nginx, but
    /// only makes a JVM print its threads.
    is_terminating: bool,
    last_signal: Option<Received>,
    last_stop_signal: Option<Received>,
    /// The listening sockets from before the command was asked to stop.
    listeners: Listeners,
}

impl<'a> Forwarder<'a> {
    pub(super) fn new(signals: &'a mut Signals, command: Pid) -> Self {
        Forwarder {
            signals,
            command,
            is_terminating: false,
            last_signal: None,
            last_stop_signal: None,
            listeners: Listeners::default(),
        }
    }

    /// The signal that has killed the command, or else the last one that has asked it to stop.
    pub(super) async fn cause_of(mut self, exit: ExitStatus) -> Option<Cause> {
        // A signal for the whole process group can end the command before it is read here.
        while let Ok(received) = timeout(Duration::ZERO, self.signals.next()).await {
            self.record(received);
        }

        let fatal = self.last_signal.filter(|last| exit.signal() == Some(last.signal.as_raw()));
        let signal = fatal.or(self.last_stop_signal)?;
        Some(Cause { signal, is_fatal: fatal.is_some(), listeners: self.listeners })
    }

    /// Cancel this once the command is reaped, because its process id can then be reused.
    pub(super) async fn run(&mut self, key: &HeldKey<'_>, drain: Option<Duration>) -> ! {
        loop {
            let was_terminating = self.is_terminating;
            let signal = self.next_stop_signal().await;
            if self.is_terminating || drain.is_some() {
                key.withdraw().await;
            }
            if !was_terminating {
                self.listeners = Listeners::read();
            }

            let Some(time) = drain else {
                self.forward(signal);
                continue;
            };
            self.drain(signal, key, time).await;

            self.until_survived().await;
            key.apply(Event::Survived);
            let is_healthy = key.state().is_listed();
            output::notice_in_background(&format!(
                "the command keeps running; setting {:?} again{} unless it has another value",
                key.name,
                if is_healthy { "" } else { " once the check passes," }
            ));
        }
    }

    /// Deletes the key, and forwards `first` after `time`, unless another signal replaces it.
    async fn drain(&mut self, first: Received, key: &HeldKey<'_>, time: Duration) {
        output::notice_in_background(&format!(
            "draining: deleting {:?}, and forwarding {} in {}",
            key.name,
            name(first.signal),
            format_duration(time)
        ));

        let mut is_replaced = false;
        let mut drained = pin!(async {
            key.release().await;
            sleep(time).await;
        });
        loop {
            tokio::select! {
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
    async fn until_survived(&mut self) {
        loop {
            while let Ok(signal) = timeout(SURVIVAL_TIME, self.next_stop_signal()).await {
                self.forward(signal);
            }

            // A graceful stop lasts as long as the slowest request, but closes the ports first.
            let is_stopping =
                self.is_terminating || Listeners::read().has_any_closed(&self.listeners);
            if !is_stopping {
                return;
            }
        }
    }

    /// Forwards other signals in the meantime. Cancel-safe.
    async fn next_stop_signal(&mut self) -> Received {
        loop {
            let received = self.signals.next().await;
            self.record(received);
            if asks_to_stop(received.signal) {
                return received;
            }
            self.forward(received);
        }
    }

    fn record(&mut self, received: Received) {
        self.is_terminating |= terminates(received.signal);
        self.last_signal = Some(received);
        if asks_to_stop(received.signal) {
            self.last_stop_signal = Some(received);
        }
    }

    fn forward(&self, received: Received) {
        forward(received, self.command);
    }
}

/// Skips a signal that the child has already received, because many programs exit immediately on a
/// second one.
pub(super) fn forward(Received { signal, is_from_keyboard }: Received, child: Pid) {
    // Unlike rustix, nix allows for a group whose leader is outside this PID namespace.
    let group = getpgid(Some(unistd::Pid::from_raw(child.as_raw_pid())));
    let has_arrived = is_from_keyboard && group == Ok(getpgrp());
    if !has_arrived {
        // It may just have exited.
        let _ = kill_process(child, signal);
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
