//! Forwards signals to the command, and drains it before those that may stop it.

use std::collections::HashSet;
use std::convert::Infallible;
use std::fs::File;
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use humantime::format_duration;
use rustix::process::{Pid, Signal, getpgrp, kill_process};
use tokio::signal::unix::{self, SignalKind};
use tokio::time::timeout;

use super::HeldKey;
use crate::{output, platform};

/// A command that still serves this long after QUIT or WINCH is assumed not to stop on them.
const SURVIVAL_TIME: Duration = Duration::from_secs(10);

pub(super) type Subscription = (Signal, unix::Signal);

pub(super) fn subscribe(signal: Signal) -> io::Result<Subscription> {
    unix::signal(SignalKind::from_raw(signal.as_raw())).map(|stream| (signal, stream))
}

pub(super) struct Forwarder {
    subscriptions: Vec<Subscription>,
    command: Pid,
    /// Whether TERM or INT has arrived. The other stop signals are ambiguous: QUIT stops nginx, but
    /// only makes a JVM print its threads.
    is_terminating: bool,
}

impl Forwarder {
    pub(super) fn new(subscriptions: Vec<Subscription>, command: Pid) -> Forwarder {
        Forwarder { subscriptions, command, is_terminating: false }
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
    async fn drain(&mut self, first: Signal, key: &mut HeldKey<'_>, time: Duration) {
        output::notice_in_background(&format!(
            "draining: deleting {:?}, and forwarding {} in {}",
            key.name,
            name(first),
            format_duration(time)
        ));

        let mut is_replaced = false;
        let mut drained = pin!(key.drain(time));
        loop {
            tokio::select! {
                // Start the deletion before a second signal is forwarded.
                biased;
                () = &mut drained => break,
                signal = self.next_stop_signal() => {
                    self.forward(signal);
                    is_replaced |= signal == first || terminates(signal);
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
    async fn next_stop_signal(&mut self) -> Signal {
        loop {
            let signal = self.next_signal().await;
            self.is_terminating |= terminates(signal);
            if asks_to_stop(signal) {
                return signal;
            }
            self.forward(signal);
        }
    }

    async fn next_signal(&mut self) -> Signal {
        poll_fn(|context| {
            let mut subscriptions = self.subscriptions.iter_mut();
            let found = subscriptions.find_map(|(signal, stream)| {
                stream.poll_recv(context).is_ready().then_some(*signal)
            });
            found.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    fn forward(&self, signal: Signal) {
        // A terminal sends these to the command too, and many programs exit immediately on a second
        // one.
        let is_from_terminal = [Signal::INT, Signal::QUIT].contains(&signal)
            && rustix::termios::tcgetpgrp(io::stdin()).is_ok_and(|group| group == getpgrp());
        if !is_from_terminal {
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
