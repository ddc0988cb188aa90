//! Receives signals together with their origin.

use std::io;
use std::os::unix::net;

use nix::libc::siginfo_t;
use rustix::process::Signal;
use signal_hook::iterator::backend::SignalDelivery;
use signal_hook::iterator::exfiltrator::WithRawSiginfo;
use tokio::io::AsyncReadExt as _;
use tokio::net::UnixStream;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Received {
    pub(crate) signal: Signal,
    /// Whether a key such as Ctrl-C has sent it to the whole process group.
    pub(crate) is_from_keyboard: bool,
}

/// Catches signals for the rest of the process's life.
pub(crate) struct Signals {
    delivery: SignalDelivery<UnixStream, WithRawSiginfo>,
    /// Signals that arrive together are returned in this order.
    caught: Vec<Signal>,
    /// Repetitions of a pending signal are merged with it, as in the kernel.
    pending: Vec<Received>,
}

impl Signals {
    pub(crate) fn new(signals: &[Signal]) -> io::Result<Signals> {
        let (reader, writer) = net::UnixStream::pair()?;
        reader.set_nonblocking(true)?;
        let reader = UnixStream::from_std(reader)?;

        let numbers = signals.iter().map(|signal| signal.as_raw());
        let delivery = SignalDelivery::with_pipe(reader, writer, WithRawSiginfo, numbers)?;
        Ok(Signals { delivery, caught: signals.to_vec(), pending: Vec::new() })
    }

    pub(crate) fn add(&mut self, signal: Signal) -> io::Result<()> {
        self.caught.push(signal);
        self.delivery.handle().add_signal(signal.as_raw())
    }

    /// Cancel-safe.
    pub(crate) async fn next(&mut self) -> Received {
        loop {
            self.pending.extend(self.delivery.pending().filter_map(|info| received(&info)));
            let rank = |signal| self.caught.iter().position(|caught| *caught == signal);
            self.pending.sort_by_key(|received| rank(received.signal));
            self.pending.dedup();
            if !self.pending.is_empty() {
                return self.pending.remove(0);
            }

            // The delivery keeps the other end open, so this cannot fail.
            let _ = self.delivery.get_read_mut().read_u8().await;
        }
    }
}

/// Whether the parent has made this process ignore a signal, as `nohup` does. Where the system does
/// not say, assumes `nohup`.
pub(crate) fn is_ignored(signal: Signal) -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u128::from_str_radix(mask.trim(), 16).ok());
    mask.map_or(signal == Signal::HUP, |mask| (mask >> (signal.as_raw() - 1)) & 1 == 1)
}

fn received(info: &siginfo_t) -> Option<Received> {
    let signal = Signal::from_named_raw(info.si_signo)?;
    let has_key = [Signal::INT, Signal::QUIT].contains(&signal);
    Some(Received { signal, is_from_keyboard: has_key && is_from_terminal(info) })
}

#[cfg(target_os = "linux")]
fn is_from_terminal(info: &siginfo_t) -> bool {
    info.si_code == nix::libc::SI_KERNEL
}

/// macOS reports the same code for every origin, so this assumes the terminal in its foreground.
#[cfg(not(target_os = "linux"))]
fn is_from_terminal(_: &siginfo_t) -> bool {
    rustix::termios::tcgetpgrp(io::stdin()).is_ok_and(|group| group == rustix::process::getpgrp())
}
