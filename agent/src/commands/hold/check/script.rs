//! Runs a shell command as a check.

use std::fs::File;
use std::future::pending;
use std::io::{self, Read as _};
use std::mem::DropGuard;
use std::os::unix::process::CommandExt as _;
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe;
use tokio::time::timeout;

use super::Failed;
use crate::commands::child::{self, Reaper};
use crate::platform;

/// The number of bytes that are kept from each end of standard error.
const END_LEN: usize = 1 << 10;
/// The most that a pipe can hold by default. The limit is for a daemon that keeps writing.
const MAX_PIPE_LEN: u64 = 1 << 20;

/// Kills the command's processes at its end, even if it is cancelled.
pub(super) async fn check(script: &str, limit: Duration, reaper: &Reaper) -> Result<(), Failed> {
    let (shell, mut errors) =
        start(script).map_err(|error| Failed::other(format!("cannot run /bin/sh: {error}")))?;
    let exit = reaper.exit_of(shell);
    let _group = DropGuard::new(shell, kill_group);
    let tree = DropGuard::new(shell, kill_tree);

    let ended = tokio::select! {
        biased;
        ended = timeout(limit, exit) => ended,
        never = errors.follow() => never,
    };
    if ended.is_ok() {
        // A shell that has exited has no descendants.
        DropGuard::dismiss(tree);
    }

    let mut failed = match ended {
        Ok(Ok(status)) if status.success() => return Ok(()),
        Ok(Ok(status)) => Failed::other(status),
        Ok(Err(error)) => Failed::other(error),
        Err(_) => Failed::timeout(limit),
    };
    if let Some(lines) = errors.finish() {
        failed.reason = format!("{}: {lines}", failed.reason);
    }
    Err(failed)
}

/// Starts the shell as the leader of a process group.
fn start(script: &str) -> io::Result<(Pid, Excerpt)> {
    let (reader, writer) = io::pipe()?;
    let errors = Excerpt { pipe: pipe::Receiver::from_owned_fd(reader.into())?, bytes: Vec::new() };

    let mut command = child::command("/bin/sh", &["-c", script]);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(writer).process_group(0);
    Ok((Pid::from_child(&command.spawn()?), errors))
}

fn kill_group(leader: Pid) {
    // It is usually empty by now.
    let _ = kill_process_group(leader, Signal::KILL);
}

/// Programs such as `timeout` and `su` start process groups of their own.
fn kill_tree(shell: Pid) {
    for process in platform::process_tree(shell) {
        kill_group(process);
        let _ = kill_process(process, Signal::KILL);
    }
}

/// The start and the end of what is written to a pipe.
struct Excerpt {
    pipe: pipe::Receiver,
    bytes: Vec<u8>,
}

impl Excerpt {
    /// Keeps the pipe from filling up. Cancel-safe.
    async fn follow(&mut self) -> ! {
        while let Ok(1..) = self.pipe.read_buf(&mut self.bytes).await {
            keep_ends(&mut self.bytes);
        }
        pending().await
    }

    /// Returns the first and the last line.
    ///
    /// Does not wait for the pipe to close, because a daemon may have inherited it.
    fn finish(mut self) -> Option<String> {
        let pipe = File::from(self.pipe.into_nonblocking_fd().ok()?);
        let _ = pipe.take(MAX_PIPE_LEN).read_to_end(&mut self.bytes);
        keep_ends(&mut self.bytes);

        outer_lines(&String::from_utf8_lossy(&self.bytes))
    }
}

/// Replaces the middle of a large output with a line break.
fn keep_ends(bytes: &mut Vec<u8>) {
    if bytes.len() > 2 * END_LEN {
        bytes.splice(END_LEN..bytes.len() - END_LEN, *b"\n");
    }
}

/// Programs such as curl print the cause first, and a script's stack trace has it last.
fn outer_lines(text: &str) -> Option<String> {
    let mut lines = text.trim().lines().map(str::trim);
    let first = lines.next()?;
    Some(match lines.next_back() {
        Some(last) if last != first => format!("{first} ... {last}"),
        _ => first.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_line_is_logged_twice() {
        assert_eq!(outer_lines(" \n\n"), None);
        assert_eq!(outer_lines("\nrefused\n\n").as_deref(), Some("refused"));
        assert_eq!(outer_lines("refused\nretrying\nrefused").as_deref(), Some("refused"));
    }

    #[test]
    fn an_endless_line_keeps_both_of_its_ends() {
        let mut bytes = b"start".to_vec();
        for part in ["x".repeat(5_000), "x".repeat(10), "end".to_owned()] {
            bytes.extend(part.bytes());
            keep_ends(&mut bytes);
            assert_eq!(bytes.len(), 2 * END_LEN + 1);
        }

        let logged = outer_lines(&String::from_utf8_lossy(&bytes)).expect("a line");
        assert_eq!(logged.replace('x', ""), "start ... end");
    }
}
