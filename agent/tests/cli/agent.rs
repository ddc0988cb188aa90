//! Runs an agent, and sends commands to it.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::{TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use chitchat_test_support::detector::{TOLERANT_PHI, detecting_phi};
use chitchat_test_support::ports::reserved_addr;
use chitchat_test_support::wait::{BLOCKING_LIMIT, finishes, holds_eventually};
use serde_json::Value;
use tempfile::TempDir;

use crate::process::{Ended, Running, chitchat, new_state_home, run};

pub(crate) const INTERVAL: Duration = Duration::from_millis(50);

/// An address at which nothing replies for as long as the socket lives.
pub(crate) fn silent_address() -> (UdpSocket, String) {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a port");
    let addr = socket.local_addr().expect("an address").to_string();
    (socket, addr)
}

/// Opens a named pipe for writing, which blocks until an agent opens it for reading.
#[track_caller]
pub(crate) fn open_pipe(path: &Path) -> File {
    let path = path.to_owned();
    finishes("a reader of the pipe", || File::create(path)).expect("a pipe")
}

/// The command for an agent with its socket in `folder`. Flags override these settings.
pub(crate) fn command(folder: &Path, node: &str) -> Command {
    let mut command = chitchat(["agent", "--json", "--cluster", "test", "--node", node]);
    command.args(["--insecure", "--listen", &reserved_addr().to_string()]);
    command.arg("--admin-socket").arg(folder.join("admin.sock"));
    command.env("XDG_STATE_HOME", new_state_home(folder));
    command.env("CHITCHAT_TRANSPORT", "udp");
    command.env("CHITCHAT_GOSSIP_INTERVAL", format!("{}ms", INTERVAL.as_millis()));
    command.env("CHITCHAT_PHI_THRESHOLD", TOLERANT_PHI.to_string());
    command.env("CHITCHAT_ADMIN_HTTP", "127.0.0.1:0");
    command
}

/// The flag for an agent that has to mark a peer dead, even if no closed port is reported.
pub(crate) fn detecting() -> String {
    format!("--phi-threshold={}", detecting_phi(INTERVAL))
}

/// An agent with its own socket.
pub(crate) struct Agent {
    pub(crate) process: Running,
    /// Its output at the start.
    pub(crate) started: Value,
    folder: TempDir,
}

impl Agent {
    pub(crate) fn start(node: &str, args: &[&str]) -> Agent {
        Agent::start_in(crate::short_folder(), node, args)
    }

    fn start_in(folder: TempDir, node: &str, args: &[&str]) -> Agent {
        let mut command = command(folder.path(), node);
        Agent::start_command(command.args(args), folder)
    }

    pub(crate) fn start_command(command: &mut Command, folder: TempDir) -> Agent {
        let mut process = Running::start(command);
        let started = process.json_line();
        Agent { process, started, folder }
    }

    /// Stops it, and starts another node with the same socket.
    pub(crate) fn restart(self, node: &str) -> Agent {
        self.restart_after(node, &[], || {})
    }

    /// Like [`restart`](Self::restart), with flags, and something to do while no agent runs.
    pub(crate) fn restart_after(
        mut self,
        node: &str,
        args: &[&str],
        pause: impl FnOnce(),
    ) -> Agent {
        self.process.signal("TERM");
        assert_eq!(self.process.wait(), Some(0));
        pause();
        Agent::start_in(self.folder, node, args)
    }

    /// Like [`restart`](Self::restart), after a crash that leaves the socket behind.
    pub(crate) fn crash_and_restart(mut self, node: &str) -> Agent {
        self.process.kill();
        Agent::start_in(self.folder, node, &[])
    }

    pub(crate) fn addr(&self) -> &str {
        self.started["listen"][0].as_str().expect("an address")
    }

    pub(crate) fn socket(&self) -> PathBuf {
        self.folder.path().join("admin.sock")
    }

    pub(crate) fn run(&self, args: &[&str]) -> Ended {
        run(chitchat(args).arg("--socket").arg(self.socket()))
    }

    pub(crate) fn run_over_http(&self, args: &[&str]) -> Ended {
        let url = format!("http://{}", self.started["http"].as_str().expect("an address"));
        run(chitchat(args).args(["--url", &url]))
    }

    #[track_caller]
    pub(crate) fn until_alive(&self, count: usize) {
        self.until(&["members", "--status", "alive", "--json"], |members| {
            members["nodes"].as_array().map(Vec::len) == Some(count)
        });
    }

    /// The body of the response to a GET request over HTTP.
    pub(crate) fn get(&self, path: &str) -> String {
        let http = self.started["http"].as_str().expect("an address");
        let mut stream = TcpStream::connect(http).expect("it listens");
        stream.set_read_timeout(Some(BLOCKING_LIMIT)).expect("a timeout");
        stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).expect("sent");
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap_or_else(|error| panic!("GET {path}: {error}"));
        response.split_once("\r\n\r\n").expect("a body").1.to_owned()
    }

    pub(crate) fn keys_of(&self, node: &str) -> Value {
        self.run(&["members", node, "--json"]).json()["keys"].take()
    }

    /// Repeats a command that reads the partial view until its output satisfies the condition.
    #[track_caller]
    pub(crate) fn until(&self, args: &[&str], holds: impl Fn(&Value) -> bool) -> Value {
        let mut answer = Value::Null;
        let has_held = holds_eventually(|| {
            answer = self.run(&[args, &["--no-wait"]].concat()).json();
            holds(&answer)
        });
        assert!(has_held, "timed out repeating {args:?}; its last output: {answer}");
        answer
    }
}
