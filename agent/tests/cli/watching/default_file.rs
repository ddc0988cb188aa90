//! The file in which `chitchat watch --topic --exec` remembers broadcasts without `--remember`.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use crate::agent::Agent;
use crate::process::{Running, chitchat, run};
use crate::watching::handlers::send;
use crate::watching::remember::{ScriptedAgent, version};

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

/// A release that chose another name would repeat the commands.
#[test]
fn the_name_of_the_file_is_fixed_by_agent_topic_and_command() {
    let home = Home::new();
    let try_to_watch = |args: &[&str]| {
        let mut command = chitchat(["watch"]);
        run(command.args(args).env("XDG_STATE_HOME", home.0.path()).current_dir("/")).failure(3);
    };

    try_to_watch(&["--socket=/missing/a", "--topic=t", "--exec", "x", "y"]);
    try_to_watch(&["--socket=missing/a", "--topic=t", "--exec-timeout=1h", "--exec", "x", "y"]);
    assert_eq!(home.files(), [home.folder().join("watch-9e6834c971fd36f32637280e381d4cf6")]);

    try_to_watch(&["--socket=/missing/b", "--topic=t", "--exec", "x", "y"]);
    try_to_watch(&["--socket=/missing/a", "--topic=u", "--exec", "x", "y"]);
    try_to_watch(&["--socket=/missing/a", "--topic=t", "--exec", "xy"]);
    assert_eq!(home.files().len(), 4);
}

#[test]
fn without_a_usable_file_it_warns_and_handles_only_new_broadcasts() {
    let (agent, home, blocked_home) = (Agent::start("a", &[]), Home::new(), Home::new());
    fs::write(blocked_home.folder(), "").expect("written");
    send(&agent, "old");
    let mut holder = home.watch(&agent, &CAT);
    holder.line();

    for (home, cause) in [(&home, "another `watch` is using"), (&blocked_home, "not a directory")] {
        let mut watcher = home.watch(&agent, &CAT);
        assert!(watcher.log_line("warning").contains(cause), "{cause}");

        // Nothing shows when it has connected.
        let first = std::thread::spawn(move || watcher.json_line());
        while !first.is_finished() {
            send(&agent, "new");
        }
        assert_eq!(first.join().expect("a line")["text"], "new");
    }
}

#[test]
fn a_file_that_becomes_unusable_does_not_stop_the_commands() {
    let (agent, home) = (ScriptedAgent::new(), Home::new());
    let mut watcher = home.start(&["--topic=t", "--url", &agent.url(), "--exec", "cat"]);

    // The file is written again once the agent has responded.
    let mut stream = agent.accept().0;
    fs::remove_dir_all(home.folder()).expect("removed");
    writeln!(stream, "HTTP/1.1 200 OK\r\n\r\n{}", version(1, 0)).expect("taken");

    watcher.log_line("warning: cannot write");
    assert_eq!(watcher.json_line()["text"], "v1");
}
