//! Runs the command of `--exec` as a supervisor would.
//!
//! Each run is a process group. It lasts until the last process of the group has ended, so what a
//! shell has started neither overlaps with the next run, nor outlives a timeout or this process.

use std::future::{pending, poll_fn};
use std::io::{self, ErrorKind};
use std::os::unix::process::CommandExt as _;
use std::process::{ChildStdin, ExitStatus, Stdio};
use std::task::Poll;
use std::time::Duration;

use chitchat_admin::__internal::format_duration;
use rustix::process::{Pid, Signal, kill_process_group, test_kill_process_group};
use tokio::io::AsyncWriteExt as _;
use tokio::signal::unix::{self, SignalKind};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::RETRY_INTERVAL;
use super::terminal::Terminal;
use crate::commands::child::{self, Reaper};
use crate::exit::Failure;
use crate::output;
use crate::platform::{self, is_ignored};

/// Time between SIGTERM and SIGKILL.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// How often to look whether the rest of a group has ended. No event tells that.
const GROUP_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The command, and its current run.
pub(crate) struct Handler<'a> {
    program: &'a str,
    arguments: &'a [String],
    reaper: &'a Reaper,
    timeout: Duration,
    has_run: bool,
    /// Why the last attempt to start it has failed.
    start_error: Option<String>,
    run: Option<Run>,
}

struct Run {
    stdin: Option<ChildStdin>,
    exit: oneshot::Receiver<ExitStatus>,
    group: Pid,
    terminal: Option<Terminal>,
    /// What it handles, if no later run gets that again.
    input_name: Option<String>,
}

impl<'a> Handler<'a> {
    /// `None` without `--exec`.
    pub(super) fn new(exec: &'a [String], timeout: Duration, reaper: &'a Reaper) -> Option<Self> {
        let (program, arguments) = exec.split_first()?;
        Some(Handler {
            program,
            arguments,
            reaper,
            timeout,
            has_run: false,
            start_error: None,
            run: None,
        })
    }

    /// Runs the command once, and waits for as long as it cannot be started. Returns whether it has
    /// succeeded.
    pub(crate) async fn handle(&mut self, input: String) -> Result<bool, Failure> {
        while !self.start()? {
            sleep(RETRY_INTERVAL).await;
        }
        Ok(self.finish(input).await)
    }

    /// False if the caller should try again later, for example because the file is being replaced.
    /// Fails if the command has never run, and is probably misspelt.
    pub(crate) fn start(&mut self) -> Result<bool, Failure> {
        let program = self.program;
        let mut command = child::command(program, self.arguments);
        match command.stdin(Stdio::piped()).process_group(0).spawn() {
            Ok(child) => {
                let group = Pid::from_child(&child);
                self.run = Some(Run {
                    stdin: child.stdin,
                    exit: self.reaper.exit_of(group),
                    group,
                    terminal: Terminal::open(group),
                    input_name: None,
                });
                (self.has_run, self.start_error) = (true, None);
                Ok(true)
            }
            Err(error) if self.has_run || error.kind() == ErrorKind::ExecutableFileBusy => {
                let text = format!("cannot run {program:?}: {error}; trying again");
                if self.start_error.as_ref() != Some(&text) {
                    output::notice(self.start_error.insert(text));
                }
                Ok(false)
            }
            Err(error) => {
                let text = format!("cannot run {program:?}: {error}; check --exec");
                Err(Failure::of_named_file(&error, text))
            }
        }
    }

    /// Names the input of the run that has started, for the notice if that run is cut short.
    pub(crate) fn name_input(&mut self, name: String) {
        if let Some(run) = &mut self.run {
            run.input_name = Some(name);
        }
    }

    /// Passes the input to the run that has started, and waits for its end. Reports a failure, and
    /// returns whether the run has succeeded.
    pub(crate) async fn finish(&mut self, input: String) -> bool {
        let Some(Run { stdin, exit, group, terminal, .. }) = &mut self.run else { return false };
        let terminal = terminal.as_ref();
        let program = self.program;

        // A daemon inherits the pipe, and may read it late or never, so the run does not wait for this.
        if let Some(pipe) = stdin.take() {
            tokio::spawn(write_input(pipe, input));
        }

        let run = async {
            let exit = exit.await;
            match &exit {
                Ok(status) if status.success() => {}
                // The signal is about to end this process, which must not begin another run.
                Ok(status) if terminal.is_some_and(|tty| tty.pass_on_interrupt(*status)) => {
                    pending().await
                }
                Ok(status) => output::notice(&format!("{program:?} failed: {status}")),
                Err(error) => output::notice(&format!("cannot wait for {program:?}: {error}")),
            }
            wait_for_group(*group).await;
            exit.is_ok_and(|status| status.success())
        };

        let lend_terminal = async {
            match terminal {
                Some(terminal) => terminal.keep_lending().await,
                None => pending().await,
            }
        };

        let ended = tokio::select! {
            ended = timeout(self.timeout, run) => ended,
            never = lend_terminal => never,
        };
        if ended.is_err() {
            let limit = format_duration(self.timeout);
            output::notice(&format!(
                "killed {program:?} after {limit}; raise --exec-timeout if it needs longer"
            ));
            self.stop().await;
        }
        self.run = None;
        ended.unwrap_or(false)
    }

    /// Ends the current run, if any.
    pub(super) async fn stop(&mut self) {
        let Some(Run { group, input_name, .. }) = &mut self.run else { return };
        if let Some(name) = input_name.take() {
            let program = self.program;
            output::notice(&format!(
                "{program:?} did not finish handling {name}; resend it if needed"
            ));
        }
        for signal in [Signal::TERM, Signal::KILL] {
            // The group may just have ended.
            let _ = kill_process_group(*group, signal);
            // A process that waits for the terminal is stopped, and would not handle the signal.
            let _ = kill_process_group(*group, Signal::CONT);
            if timeout(STOP_TIMEOUT, wait_for_group(*group)).await.is_ok() {
                break;
            }
        }
        self.run = None;
    }
}

/// Returns once the input is written, or the last reader has closed the pipe.
async fn write_input(pipe: ChildStdin, input: String) -> io::Result<()> {
    tokio::process::ChildStdin::from_std(pipe)?.write_all(input.as_bytes()).await
}

async fn wait_for_group(group: Pid) {
    while test_kill_process_group(group).is_ok() {
        sleep(GROUP_POLL_INTERVAL).await;
    }
}

/// Starts to catch the signals that would end this process, and returns a future of the first.
pub(super) fn stop_signal(catches: bool) -> impl Future<Output = Signal> {
    let signals = [Signal::TERM, Signal::INT, Signal::QUIT, Signal::HUP].into_iter();
    let listen =
        |signal: Signal| Some((signal, unix::signal(SignalKind::from_raw(signal.as_raw())).ok()?));
    let mut streams: Vec<_> =
        signals.filter(|signal| catches && !is_ignored(*signal)).filter_map(listen).collect();
    if catches {
        platform::take_over_stop_signals();
    }

    poll_fn(move |context| {
        let mut streams = streams.iter_mut();
        let found =
            streams.find_map(|(signal, it)| it.poll_recv(context).is_ready().then_some(*signal));
        found.map_or(Poll::Pending, Poll::Ready)
    })
}

/// Ends this process by a signal that it has caught: to systemd, that is a clean stop, and an exit
/// code is not. Only `exec` removes tokio's signal handlers. Without a shell, returns the code that
/// shells would report.
pub(super) fn die_by(signal: Signal) -> Failure {
    let number = signal.as_raw();
    let _ =
        std::process::Command::new("/bin/sh").args(["-c", &format!("kill -{number} $$")]).exec();
    Failure::new(u8::try_from(128 + number).unwrap_or(u8::MAX), "")
}
