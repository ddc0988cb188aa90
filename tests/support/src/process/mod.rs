//! Child processes that stop with their test, even if it fails or is killed.

#[cfg_attr(unix, path = "unix.rs")]
#[cfg_attr(windows, path = "windows.rs")]
mod platform;
mod running;

use std::io::{self, Read};
use std::process::{
    Child, ChildStderr, ChildStdin, ChildStdout, Command, ExitStatus, Output, Stdio,
};
use std::sync::RwLock;
use std::time::Duration;

use self::platform::Watchdog;
pub use self::running::Running;
use crate::wait::{block_for, finishes_within};

/// A command can be a compiler, or a whole test with deadlines of its own.
const COMMAND_LIMIT: Duration = Duration::from_mins(10);

/// Locked for reading while a process starts.
pub(crate) static SPAWNING: RwLock<()> = RwLock::new(());

/// A child process. Killed on drop together with its descendants, with SIGKILL on Unix.
#[derive(Debug)]
pub struct Process {
    child: Child,
    watchdog: Option<Watchdog>,
    /// The command line, for failure messages.
    name: String,
}

impl Process {
    /// Starts the command with the standard streams that it has been given.
    pub fn spawn(command: &mut Command) -> io::Result<Process> {
        let _spawning = SPAWNING.read().expect("not poisoned");
        let (child, watchdog) = Watchdog::spawn(command)?;
        Ok(Process { child, watchdog: Some(watchdog), name: format!("{command:?}") })
    }

    /// Returns the process, its standard output and its standard error.
    pub fn start(command: &mut Command) -> (Process, ChildStdout, ChildStderr) {
        Process::try_start(command).unwrap_or_else(|error| panic!("{command:?}: {error}"))
    }

    /// Like [`start`](Self::start), for a program that may be missing.
    pub fn try_start(command: &mut Command) -> io::Result<(Process, ChildStdout, ChildStderr)> {
        let mut process = Process::spawn(command.stdout(Stdio::piped()).stderr(Stdio::piped()))?;
        let out = process.child.stdout.take().expect("a pipe");
        let err = process.child.stderr.take().expect("a pipe");
        Ok((process, out, err))
    }

    /// Its standard input, if that is piped.
    pub fn take_input(&mut self) -> Option<ChildStdin> {
        self.child.stdin.take()
    }

    /// Its process id.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Sends a signal, such as `TERM`.
    pub fn signal(&self, name: &str) {
        let sent = output(Command::new("kill").args(["-s", name, &self.id().to_string()]));
        assert!(sent.expect("there is kill").status.success(), "{name}");
    }

    /// Kills only this process, immediately, as in a crash.
    #[track_caller]
    pub fn kill(&mut self) {
        self.child.kill().expect("it can be killed");
        self.wait();
    }

    /// Waits for it to exit, and returns its exit code; `None` if a signal has stopped it.
    #[track_caller]
    pub fn wait(&mut self) -> Option<i32> {
        self.status().code()
    }

    #[track_caller]
    fn status(&mut self) -> ExitStatus {
        drop(self.take_input());
        let what = format!("the exit of {}", self.name);
        let status = block_for(&what, || self.child.try_wait().expect("it can be waited for"));
        self.watchdog.as_mut().expect("not dropped").forget_child();
        status
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // First, because it finds the descendants through the child.
        drop(self.watchdog.take());
        // Fails if it has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Like [`Command::output`], with a deadline and the cleanup of a [`Process`].
#[track_caller]
pub fn output(command: &mut Command) -> io::Result<Output> {
    let (mut process, out, err) = Process::try_start(command)?;
    drop(process.take_input());
    let what = format!("the output of {}", process.name);
    let (stdout, stderr) = finishes_within(COMMAND_LIMIT, &what, || {
        let stderr = std::thread::spawn(|| read_all(err));
        (read_all(out), stderr.join().expect("no panic"))
    });
    Ok(Output { status: process.status(), stdout: stdout?, stderr: stderr? })
}

/// Like [`output`], but cheaper, for a command that exits immediately and leaves no descendants.
pub fn unsupervised_output(command: &mut Command) -> io::Result<Output> {
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let child = {
        let _spawning = SPAWNING.read().expect("not poisoned");
        command.spawn()?
    };
    child.wait_with_output()
}

fn read_all(mut stream: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    stream.read_to_end(&mut bytes)?;
    Ok(bytes)
}
