//! The file in which `chitchat watch --topic --exec` remembers broadcasts without `--remember`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use crate::agent::Agent;
use crate::process::{Running, chitchat};
use crate::watching::handlers::send;
use crate::watching::remember::ScriptedAgent;

const CAT: [&str; 2] = ["--exec", "cat"];

/// A user's `XDG_STATE_HOME`.
struct Home(TempDir);

impl Home {
    fn new() -> Home {
        Home(crate::short_folder())
    }

    fn start(&self, args: &[&str]) -> Running {
        Running::start(chitchat(["watch"]).args(args).env("XDG_STATE_HOME", self.0.path()))
    }

    fn watch(&self, agent: &Agent, args: &[&str]) -> Running {
        let socket = format!("--socket={}", agent.socket().display());
        self.start(&[&["--topic=t", &socket], args].concat())
    }

    fn folder(&self) -> PathBuf {
        self.0.path().join("chitchat")
    }

    fn files(&self) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.folder()).into_iter().flatten();
        entries.map(|entry| entry.expect("an entry").path()).collect()
    }
}

#[test]
fn a_handler_that_restarts_its_own_watch_runs_once_for_each_broadcast() {
    let (agent, home) = (Agent::start("a", &[]), Home::new());

    for text in ["first", "second", "third"] {
        send(&agent, text);
        let mut watcher = home.watch(&agent, &["--exec", "sh", "-c", "cat; kill -KILL $PPID"]);

        assert_eq!(watcher.json_line()["text"], text);
        assert_eq!(watcher.wait(), None);
    }
}

#[test]
fn printing_and_remembering_in_dev_null_repeat_all_and_create_no_file() {
    let (agent, home) = (Agent::start("a", &[]), Home::new());
    send(&agent, "v1");

    for args in [&[][..], &["--remember=/dev/null", "--exec", "cat"]].repeat(2) {
        assert_eq!(home.watch(&agent, args).json_line()["text"], "v1");
    }
    assert_eq!(home.files(), [""; 0].map(Path::new));
}

#[test]
fn new_alone_uses_no_file() {
    let (agent, home) = (ScriptedAgent::new(), Home::new());

    let _watcher = home.start(&["--topic=t", "--url", &agent.url(), "--new", "--exec", "cat"]);

    assert!(agent.serve(Vec::new).contains("?new=true "));
    assert_eq!(home.files(), [""; 0].map(Path::new));
}

fn agent_of_other_cluster() -> Agent {
    let folder = crate::short_folder();
    let mut command = chitchat(["agent", "--json", "--cluster=other", "--node=a", "--insecure"]);
    command.args(["--transport=udp", "--listen=127.0.0.1:0", "--admin-socket"]);
    Agent::start_command(command.arg(folder.path().join("admin.sock")), folder)
}

/// A release that chose another name would repeat the commands.
#[test]
fn the_name_of_the_file_is_fixed_by_cluster_node_topic_and_command() {
    let home = Home::new();
    let handle_one = |agent: &Agent, topic: &str, args: &[&str]| {
        agent.run(&["broadcast", topic, "text"]).success();
        let socket = format!("--socket={}", agent.socket().display());
        home.start(&[&["--topic", topic, &socket], args].concat()).line();
    };

    let agent = Agent::start("a", &[]);
    handle_one(&agent, "t", &CAT);
    handle_one(&Agent::start("a", &[]), "t", &["--exec-timeout=1h", "--exec", "cat"]);
    assert_eq!(home.files(), [home.folder().join("watch-488dc4a281cfac0fe22d9e780a82e4c4")]);

    handle_one(&Agent::start("b", &[]), "t", &CAT);
    handle_one(&agent_of_other_cluster(), "t", &CAT);
    handle_one(&agent, "u", &CAT);
    handle_one(&agent, "t", &["--exec", "cat", "-"]);
    assert_eq!(home.files().len(), 5);
}

/// Sends broadcasts until the watcher has connected, which nothing else shows.
#[track_caller]
fn assert_handles_only_new(agent: &Agent, mut watcher: Running) -> Running {
    let first = std::thread::spawn(move || (watcher.json_line(), watcher));
    while !first.is_finished() {
        send(agent, "new");
    }

    let (line, watcher) = first.join().expect("a line");
    assert_eq!(line["text"], "new");
    watcher
}

#[test]
fn without_a_usable_file_it_warns_and_handles_only_new_broadcasts() {
    let (agent, blocked_home, full_home) = (Agent::start("a", &[]), Home::new(), Home::new());
    send(&agent, "old");

    fs::write(blocked_home.folder(), "").expect("written");
    let blocked = blocked_home.watch(&agent, &CAT);

    // As on a full disk, it can create a file, but not write to it.
    let script = r#"trap '' XFSZ; ulimit -f 0; exec "$0" watch --topic=t --socket "$1" --exec cat"#;
    let mut shell = Command::new("sh");
    shell.args(["-c", script, env!("CARGO_BIN_EXE_chitchat")]).arg(agent.socket());
    let full = Running::start(shell.env("XDG_STATE_HOME", full_home.0.path()));

    for (mut watcher, cause) in [(blocked, "not a directory"), (full, "too large")] {
        let warning = watcher.log_line("warning");
        assert!(warning.contains(cause), "{warning}");
        assert_handles_only_new(&agent, watcher);
    }
}

#[test]
fn a_watch_that_overlaps_with_its_predecessor_takes_over_the_file() {
    let (agent, home) = (Agent::start("a", &[]), Home::new());
    send(&agent, "old");
    let mut predecessor = home.watch(&agent, &CAT);
    predecessor.line();

    let mut watcher = home.watch(&agent, &CAT);
    watcher.log_line("another `watch` is using it");
    let mut watcher = assert_handles_only_new(&agent, watcher);
    send(&agent, "in the overlap");
    while predecessor.json_line()["text"] != "in the overlap" {}
    drop(predecessor);
    send(&agent, "after the overlap");
    while watcher.json_line()["text"] != "after the overlap" {}
    drop(watcher);

    send(&agent, "last");
    assert_eq!(home.watch(&agent, &CAT).json_line()["text"], "last");
}

#[cfg(target_os = "linux")]
#[test]
fn a_disk_that_is_full_for_a_while_neither_stops_nor_repeats_commands() {
    use rlimit::{INFINITY, Resource, prlimit};

    let (agent, home) = (Agent::start("a", &[]), Home::new());
    let script = r#"trap '' XFSZ; echo $$; exec "$0" watch --topic=t --socket "$1" --exec cat"#;
    let mut shell = Command::new("sh");
    shell.args(["-c", script, env!("CARGO_BIN_EXE_chitchat")]).arg(agent.socket());
    let mut watcher = Running::start(shell.env("XDG_STATE_HOME", home.0.path()));
    let pid = watcher.line().trim().parse().expect("a process id");

    for (text, max_file_len) in [("before", INFINITY), ("full", 0), ("after", INFINITY)] {
        prlimit(pid, Resource::FSIZE, Some((max_file_len, INFINITY)), None).expect("limited");
        send(&agent, text);
        assert_eq!(watcher.json_line()["text"], text);
    }
    watcher.log_line("warning: cannot write");
    drop(watcher);

    send(&agent, "last");
    assert_eq!(home.watch(&agent, &CAT).json_line()["text"], "last");
}
