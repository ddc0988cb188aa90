//! Reads the output of a process line by line, with a deadline.

use std::io::{BufRead as _, BufReader, Read};
use std::process::Command;
use std::sync::Mutex;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::time::{Duration, Instant};

use serde_json::Value;

use super::Process;
use crate::wait::BLOCKING_LIMIT;

/// How much of the log a failure shows, and how long it waits for the unread part.
const SHOWN_LINES: usize = 30;
const DRAIN_TIME: Duration = Duration::from_secs(1);
/// Avoids a thread switch for every line.
const READ_AHEAD_LINES: usize = 128;

/// A [`Process`] whose output is read on demand. Unread output eventually blocks its writer.
#[derive(Debug)]
pub struct Running {
    process: Process,
    out: Lines,
    err: Lines,
    log: Vec<String>,
}

impl Running {
    /// Starts the command.
    pub fn start(command: &mut Command) -> Running {
        let (process, out, err) = Process::start(command);
        Running { process, out: Lines::of(out), err: Lines::of(err), log: Vec::new() }
    }

    /// Waits for the next line of standard output.
    #[track_caller]
    pub fn line(&mut self) -> String {
        match self.out.next_before(Instant::now() + BLOCKING_LIMIT) {
            Ok(line) => line,
            Err(error) => self.fail(error, "a line of output"),
        }
    }

    /// Like [`line`](Self::line), for a line of JSON.
    #[track_caller]
    pub fn json_line(&mut self) -> Value {
        let line = self.line();
        serde_json::from_str(&line).unwrap_or_else(|error| panic!("{error}: {line}"))
    }

    /// Waits for a line of standard error with this text.
    #[track_caller]
    pub fn log_line(&mut self, text: &str) -> String {
        let deadline = Instant::now() + BLOCKING_LIMIT;
        loop {
            let line = match self.err.next_before(deadline) {
                Ok(line) => line,
                Err(error) => self.fail(error, &format!("{text:?} in the log")),
            };
            self.log.push(line.clone());
            if line.contains(text) {
                return line;
            }
        }
    }

    #[track_caller]
    fn fail(&mut self, error: RecvTimeoutError, what: &str) -> ! {
        let deadline = Instant::now() + DRAIN_TIME;
        self.log.extend(std::iter::from_fn(|| self.err.next_before(deadline).ok()));
        let log = self.log[self.log.len().saturating_sub(SHOWN_LINES)..].concat();
        let problem = match error {
            RecvTimeoutError::Timeout => "timed out waiting for",
            RecvTimeoutError::Disconnected => "the process exited without",
        };
        panic!("{problem}: {what}\ncommand: {}\nend of its log:\n{log}", self.process.name)
    }
}

impl std::ops::Deref for Running {
    type Target = Process;

    fn deref(&self) -> &Process {
        &self.process
    }
}

impl std::ops::DerefMut for Running {
    fn deref_mut(&mut self) -> &mut Process {
        &mut self.process
    }
}

/// Pipes have no read timeout, so a thread reads them. The mutex only makes this `Sync`.
#[derive(Debug)]
struct Lines(Mutex<Receiver<Vec<u8>>>);

impl Lines {
    fn of(stream: impl Read + Send + 'static) -> Lines {
        let (sender, receiver) = sync_channel(READ_AHEAD_LINES);
        std::thread::spawn(move || {
            let mut stream = BufReader::new(stream);
            loop {
                let mut line = Vec::new();
                stream.read_until(b'\n', &mut line).expect("a pipe can be read");
                if line.is_empty() || sender.send(line).is_err() {
                    return;
                }
            }
        });
        Lines(Mutex::new(receiver))
    }

    fn next_before(&mut self, deadline: Instant) -> Result<String, RecvTimeoutError> {
        let left = deadline.checked_duration_since(Instant::now());
        let left = left.ok_or(RecvTimeoutError::Timeout)?;
        let line = self.0.get_mut().expect("not poisoned").recv_timeout(left)?;
        Ok(String::from_utf8(line).expect("text"))
    }
}
