//! Lends the terminal to a run of `watch --exec`, as a shell does with a job.
//!
//! A run is a process group in the background, so the system stops it when it reads the terminal or
//! changes its settings, as sudo does for a password. `watch` then moves the run to the foreground
//! until it ends. A run that does not ask leaves the terminal to `watch` and its pipeline.

use std::cell::Cell;
use std::fs::File;
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;
use std::time::Duration;

use nix::sys::signal::{SIGTTOU, SigSet, SigmaskHow};
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, getpgrp, kill_current_process_group, kill_process_group,
    waitid,
};
use rustix::termios::tcsetpgrp;
use tokio::time::sleep;

/// How often to look whether a run has stopped.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The controlling terminal during one run. It returns to `watch` on drop.
pub(super) struct Terminal {
    device: File,
    run: Pid,
    is_lent: Cell<bool>,
}

impl Terminal {
    /// `None` if `watch` has no terminal, as under a supervisor.
    pub(super) fn open(run: Pid) -> Option<Terminal> {
        let device = File::open("/dev/tty").ok()?;
        Some(Terminal { device, run, is_lent: Cell::new(false) })
    }

    /// Continues the run whenever the terminal has stopped it, for as long as this is polled.
    pub(super) async fn keep_lending(&self) -> ! {
        loop {
            sleep(POLL_INTERVAL).await;
            match self.stop_signal() {
                Some(Signal::TTIN | Signal::TTOU) => {
                    // If `watch` is in the background itself, this stops it until the user's `fg`.
                    if tcsetpgrp(&self.device, self.run).is_err() {
                        continue;
                    }
                    self.is_lent.set(true);
                }
                Some(Signal::TSTP) if self.is_lent.get() => self.pass_on(Signal::TSTP),
                _ => continue,
            }
            let _ = kill_process_group(self.run, Signal::CONT);
        }
    }

    /// Passes on a Ctrl-C or Ctrl-\ that has ended the command, and has not reached `watch`. False
    /// if there was none.
    pub(super) fn pass_on_interrupt(&self, status: ExitStatus) -> bool {
        // A command that traps the signal reports it as shells do.
        let trapped = status.code().map(|code| code - 128);
        match status.signal().or(trapped).and_then(Signal::from_named_raw) {
            Some(signal @ (Signal::INT | Signal::QUIT)) if self.is_lent.get() => {
                self.pass_on(signal);
                true
            }
            _ => false,
        }
    }

    /// Sends a signal where the keyboard would have sent it without the loan.
    fn pass_on(&self, signal: Signal) {
        self.take_back();
        let _ = kill_current_process_group(signal);
    }

    fn stop_signal(&self) -> Option<Signal> {
        let options = WaitIdOptions::STOPPED | WaitIdOptions::NOHANG;
        let status = waitid(WaitId::Pgid(Some(self.run)), options).ok()??;
        Signal::from_named_raw(status.stopping_signal()?)
    }

    fn take_back(&self) {
        // `watch` is in the background now, where the call would stop it with SIGTTOU.
        if self.is_lent.take()
            && let Ok(mask) = SigSet::from(SIGTTOU).thread_swap_mask(SigmaskHow::SIG_BLOCK)
        {
            // The terminal may have hung up.
            let _ = tcsetpgrp(&self.device, getpgrp());
            let _ = mask.thread_set_mask();
        }
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.take_back();
    }
}
