//! Runs nodes in their own processes, and reads their output.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{ChildStdin, Command, Stdio};
use std::sync::{Arc, Mutex};

use chitchat::tls::ClusterCa;
use chitchat_test_support::process::Process as Child;
use chitchat_test_support::wait::holds_eventually;
use tempfile::TempDir;

type Lines = Arc<Mutex<Vec<String>>>;

/// Where to start a process.
pub(crate) trait Place {
    /// Returns a command that becomes the program, so that killing its process kills the program.
    fn command(&self, program: &str) -> Command;
}

/// The network of this process.
pub(crate) struct Here;

impl Place for Here {
    fn command(&self, program: &str) -> Command {
        Command::new(program)
    }
}

/// Starts the nodes of a cluster, each with its own PEM files.
pub(crate) struct Starter {
    transport: &'static str,
    phi: Option<f64>,
    ca: ClusterCa,
    folder: TempDir,
}

/// A running node.
pub(crate) struct Process {
    pub(crate) node_id: String,
    child: Child,
    /// Closing it makes the node leave.
    stdin: Option<ChildStdin>,
    said: Lines,
    log: Lines,
}

/// A position in the output of a process.
#[derive(Clone, Copy)]
pub(crate) struct Mark(usize);

fn gather(stream: impl Read + Send + 'static) -> Lines {
    let lines = Lines::default();
    let into = Arc::clone(&lines);
    std::thread::spawn(move || {
        for line in BufReader::new(stream).lines().map_while(Result::ok) {
            into.lock().expect("no reader panics").push(line);
        }
    });
    lines
}

impl Starter {
    /// All nodes use this transport, and the default failure detector.
    pub(crate) fn new(transport: &'static str) -> Self {
        crate::provide_descriptors();
        let ca = ClusterCa::generate("processes").expect("a CA can be made");
        let folder = TempDir::new().expect("a temporary folder can be made");
        Self { transport, phi: None, ca, folder }
    }

    /// For tests that are not about the detection of silent nodes.
    pub(crate) fn with_phi(transport: &'static str, phi: f64) -> Self {
        Self { phi: Some(phi), ..Self::new(transport) }
    }

    fn pem_files(&self, node_id: &str) -> PathBuf {
        let folder = self.folder.path().join(node_id);
        let certificate = self.ca.issue(node_id).expect("a certificate can be issued");
        certificate.write_pem_files(&folder).expect("files can be written");
        folder
    }

    pub(crate) fn start(&self, place: &impl Place, node_id: &str, args: &[&str]) -> Process {
        let mut command = place.command(env!("CARGO_BIN_EXE_chitchat-test-node"));
        command
            .args([node_id, "--transport", self.transport, "--pem"])
            .arg(self.pem_files(node_id))
            .args(self.phi.iter().flat_map(|phi| ["--phi".to_owned(), phi.to_string()]))
            .args(args)
            .stdin(Stdio::piped());
        let (mut child, out, err) = Child::start(&mut command);
        let stdin = child.take_input();
        let process = Process {
            node_id: node_id.to_owned(),
            child,
            stdin,
            said: gather(out),
            log: gather(err),
        };
        until("it listens", &[&process], || process.find(Mark(0), "id ").is_some());
        process
    }
}

/// Waits until a condition holds.
#[track_caller]
pub(crate) fn until(what: &str, of: &[&Process], condition: impl Fn() -> bool) {
    if !holds_eventually(condition) {
        let transcripts: Vec<String> = of.iter().map(|process| process.transcript()).collect();
        panic!("timed out waiting for: {what}\n{}", transcripts.join("\n"));
    }
}

impl Process {
    pub(crate) fn mark(&self) -> Mark {
        Mark(self.said.lock().expect("no writer panics").len())
    }

    /// The latest line with a prefix since the mark, without the prefix.
    pub(crate) fn find(&self, since: Mark, begins: &str) -> Option<String> {
        let said = self.said.lock().expect("no writer panics");
        said[since.0..].iter().rev().find_map(|line| line.strip_prefix(begins)).map(str::to_owned)
    }

    /// All lines with a prefix, without the prefix.
    pub(crate) fn all(&self, begins: &str) -> Vec<String> {
        let said = self.said.lock().expect("no writer panics");
        said.iter().filter_map(|line| line.strip_prefix(begins)).map(str::to_owned).collect()
    }

    /// The number of lines with a prefix since the mark.
    pub(crate) fn count(&self, since: Mark, begins: &str) -> usize {
        let said = self.said.lock().expect("no writer panics");
        said[since.0..].iter().filter(|line| line.starts_with(begins)).count()
    }

    /// Whether the node's live nodes are exactly these.
    pub(crate) fn sees(&self, live: &str) -> bool {
        self.find(Mark(0), "live ").as_deref() == Some(live)
    }

    /// The advertised addresses of a node as seen by this one.
    pub(crate) fn addrs_of(&self, node_id: &str) -> Vec<String> {
        let addrs = self.find(Mark(0), &format!("addrs {node_id} ")).unwrap_or_default();
        let mut addrs: Vec<String> = addrs.split_whitespace().map(str::to_owned).collect();
        addrs.sort();
        addrs
    }

    /// The value of a node's key as seen by this one.
    pub(crate) fn value(&self, owner: &str, key: &str) -> Option<String> {
        self.find(Mark(0), &format!("key {owner} {key} "))
    }

    /// The only listen address.
    pub(crate) fn addr(&self) -> SocketAddr {
        let addr = self.find(Mark(0), "addr ").expect("it listens");
        addr.parse().expect("an address")
    }

    fn send(&self, line: &str) {
        let mut stdin = self.stdin.as_ref().expect("it has not left");
        writeln!(stdin, "{line}").expect("the process runs");
    }

    pub(crate) fn set(&self, key: &str, value: &str) {
        self.send(&format!("set {key} {value}"));
    }

    /// Replaces all its seeds with this one.
    pub(crate) fn set_seed(&self, addr: &str) {
        self.send(&format!("seed {addr}"));
    }

    #[track_caller]
    fn request(&self, question: &str) -> String {
        let mark = self.mark();
        self.send(question);
        let begins = format!("{question} ");
        until(question, &[self], || self.find(mark, &begins).is_some());
        self.find(mark, &begins).expect("it was there")
    }

    /// The current node id and generation.
    pub(crate) fn id(&self) -> String {
        self.request("id")
    }

    /// Whether that node has replied directly to a request of this one.
    pub(crate) fn has_measured(&self, node_id: &str) -> bool {
        self.request(&format!("measured {node_id}")) == "true"
    }

    pub(crate) fn stats(&self) -> serde_json::Value {
        serde_json::from_str(&self.request("stats")).expect("JSON")
    }

    /// The content of its log.
    pub(crate) fn log(&self) -> Vec<String> {
        self.log.lock().expect("no writer panics").clone()
    }

    /// Warnings and errors in its log, except those about a busy machine.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let is_warning = |line: &&String| line.contains(" WARN ") || line.contains(" ERROR ");
        let is_load = |line: &String| {
            line.contains("this process did not run") || line.contains("no message from any peer")
        };
        self.log().iter().filter(is_warning).filter(|line| !is_load(line)).cloned().collect()
    }

    /// The complete output and log, for failed tests.
    pub(crate) fn transcript(&self) -> String {
        let said = self.said.lock().expect("no writer panics");
        // Only the last line with counters is useful.
        let last = said.iter().rposition(|line| line.starts_with("stats "));
        let said: Vec<&str> = (said.iter().enumerate())
            .filter(|(at, line)| Some(*at) == last || !line.starts_with("stats "))
            .map(|(_, line)| &**line)
            .collect();
        let said = said.join("\n  ");
        format!("{} said:\n  {said}\nand its log:\n  {}", self.node_id, self.log().join("\n  "))
    }

    /// Suspends or resumes the process.
    pub(crate) fn set_stopped(&self, stopped: bool) {
        self.child.signal(if stopped { "STOP" } else { "CONT" });
    }

    /// Makes the node leave, and waits for the process to exit.
    pub(crate) fn leave(mut self) {
        drop(self.stdin.take());
        assert_eq!(self.child.wait(), Some(0), "leaving ends well");
    }

    pub(crate) fn pid(&self) -> String {
        self.child.id().to_string()
    }

    /// Kills the process.
    pub(crate) fn kill(self) {
        drop(self.child);
    }
}
