//! The process of one node.

use std::io::{self, Seek as _};
use std::net::SocketAddr;
use std::process::Stdio;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout};
use tokio::sync::mpsc::UnboundedReceiver;

use super::messages::{Request, now_ms};
use super::remote::Remote;
use super::settings::NodeSettings;
use crate::platform;

/// What has been done to a node. Its peers have to find that out for themselves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Condition {
    Running,
    Killed,
    Paused,
    CutOff,
    Leaving,
    Left,
}

impl Condition {
    /// Whether the node accepts writes, and reports its view.
    pub(super) fn is_responsive(self) -> bool {
        matches!(self, Self::Running | Self::CutOff)
    }

    pub(super) fn has_ended(self) -> bool {
        matches!(self, Self::Killed | Self::Left)
    }
}

/// The first line that a node prints.
#[derive(Deserialize)]
struct Started {
    listen: Vec<SocketAddr>,
}

/// Dropping it kills the process.
pub(super) struct Process {
    child: Child,
    paused: bool,
    leaving: bool,
    pub(super) remote: Remote,
    pub(super) listen_addrs: Vec<SocketAddr>,
    pub(super) started_at_ms: f64,
}

impl Process {
    /// Starts a node, and waits until it listens.
    pub(super) async fn start(settings: &NodeSettings) -> io::Result<Process> {
        let mut log = platform::demo_node_log(settings)?;
        let mut command = platform::demo_node_command(settings)?;
        for (variable, _) in std::env::vars_os() {
            if variable.to_string_lossy().starts_with("CHITCHAT_") {
                command.env_remove(variable);
            }
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log.try_clone()?);
        let mut child = command.kill_on_drop(true).spawn()?;
        let stdout = child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
        let mut lines = BufReader::new(stdout).lines();
        let first_line = lines.next_line().await?.unwrap_or_default();
        let Ok(Started { listen: listen_addrs }) = serde_json::from_str(&first_line) else {
            log.rewind()?;
            let log = io::read_to_string(log).unwrap_or_default();
            return Err(io::Error::other(log.lines().last().unwrap_or("it logged nothing")));
        };
        // Only now: a node that outlives its input removes the demo's folder.
        let stdin = child.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?;
        let (remote, requests) = Remote::new();
        tokio::spawn(write_requests(requests, stdin));
        tokio::spawn(read_reports(lines, remote.clone()));
        let started_at_ms = now_ms();
        Ok(Process { child, paused: false, leaving: false, remote, listen_addrs, started_at_ms })
    }

    /// Also notices what was done from outside the demo, such as `chitchat leave`.
    pub(super) fn condition(&mut self) -> Condition {
        match self.child.try_wait() {
            Ok(Some(status)) if status.success() => Condition::Left,
            Ok(Some(_)) => Condition::Killed,
            _ if self.paused => Condition::Paused,
            _ if self.leaving => Condition::Leaving,
            _ => Condition::Running,
        }
    }

    pub(super) async fn kill(&mut self) -> io::Result<()> {
        if self.condition().has_ended() {
            return Ok(());
        }
        self.child.kill().await
    }

    pub(super) fn leave(&mut self) {
        self.leaving = true;
        self.remote.send(Request::Leave);
    }

    pub(super) fn set_paused(&mut self, paused: bool) -> io::Result<()> {
        match platform::set_suspended(&self.child, paused) {
            Err(error) if error.kind() == io::ErrorKind::Unsupported => {
                self.remote.send(if paused { Request::Pause } else { Request::Resume });
            }
            outcome => outcome?,
        }
        self.paused = paused;
        Ok(())
    }
}

impl Drop for Process {
    /// Waits for the end, because the process could recreate files in a folder that is removed next.
    fn drop(&mut self) {
        // Fails if the process has already ended.
        let _ = self.child.start_kill();
        while let Ok(None) = self.child.try_wait() {
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}

async fn write_requests(
    mut requests: UnboundedReceiver<Request>,
    mut stdin: ChildStdin,
) -> io::Result<()> {
    while let Some(request) = requests.recv().await {
        let line = serde_json::to_string(&request)? + "\n";
        stdin.write_all(line.as_bytes()).await?;
        stdin.flush().await?;
    }
    Ok(())
}

async fn read_reports(mut lines: Lines<BufReader<ChildStdout>>, remote: Remote) -> io::Result<()> {
    while let Some(line) = lines.next_line().await? {
        remote.receive(serde_json::from_str(&line)?);
    }
    Ok(())
}
