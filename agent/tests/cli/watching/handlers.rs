//! The command of `chitchat watch --exec`: its processes, its backlog, and what it has handled.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use chitchat_test_support::wait::accept;
#[cfg(target_os = "linux")]
use chitchat_test_support::wait::block_until;
use rustix::process::{Pid, test_kill_process};
use serde_json::{Value, json};

use crate::agent::Agent;
use crate::process::{Running, chitchat};

pub(crate) fn watch(agent: &Agent, folder: &Path, args: &[&str]) -> Running {
    let mut command = chitchat(["watch", "--topic", "t", "--socket"]);
    Running::start(command.arg(agent.socket()).args(args).current_dir(folder))
}

pub(crate) fn send(agent: &Agent, text: &str) {
    agent.run(&["broadcast", "t", text, "--ttl", "1h"]).success();
}

pub(crate) fn is_running(pid: &str) -> bool {
    test_kill_process(Pid::from_raw(pid.trim().parse().expect("a number")).expect("a pid")).is_ok()
}

/// Starts a program, and prints its pid.
const WITH_PROGRAM: &str = "sleep 60 & echo $!; wait";

#[test]
fn a_timeout_ends_all_processes_of_a_run_before_the_next() {
    let (agent, folder) = (Agent::start("a", &[]), crate::short_folder());
    let args = ["--exec-timeout", "1s", "--exec", "sh", "-c", WITH_PROGRAM];
    let mut watcher = watch(&agent, folder.path(), &args);
    send(&agent, "first");
    let first = watcher.line();
    send(&agent, "second");
    watcher.line();
    assert!(!is_running(&first));
}

#[test]
fn a_signal_ends_the_run_with_sigterm_and_what_ignores_that_with_sigkill() {
    let (agent, folder) = (Agent::start("a", &[]), crate::short_folder());
    let script = "trap 'echo terminated' TERM; \
                  sh -c 'trap \"\" TERM; echo $$; exec sleep 60' & wait";
    let mut watcher = watch(&agent, folder.path(), &["--exec", "sh", "-c", script]);
    send(&agent, "text");
    let program = watcher.line();
    watcher.signal("TERM");
    assert_eq!(watcher.wait(), None, "it ends by the signal");
    assert!(!is_running(&program));
    assert_eq!(watcher.line(), "terminated\n");
}

#[test]
fn a_signal_that_ends_a_run_names_its_broadcast() {
    let agent = Agent::start("a", &[]);
    let folder = crate::short_folder();
    let mut watcher = watch(&agent, folder.path(), &["--exec", "sh", "-c", "cat; sleep 60"]);
    send(&agent, "text");
    let broadcast = watcher.json_line();
    let id = broadcast["id"].as_str().expect("an id");
    watcher.signal("TERM");
    watcher.log_line(&format!("\"sh\" did not finish handling broadcast {id} from node \"a\""));
    watcher.wait();
}

#[test]
fn a_timeout_names_its_broadcast() {
    let (agent, folder) = (Agent::start("a", &[]), crate::short_folder());
    send(&agent, "text");
    let mut watcher =
        watch(&agent, folder.path(), &["--exec-timeout=10ms", "--exec", "sleep", "60"]);
    watcher.log_line("did not finish handling broadcast");
}

#[test]
fn watch_escapes_the_control_characters_of_keys_and_broadcasts() {
    const TEXT: &str = "a\u{202e}b";
    let agent = Agent::start("a", &["--key", &format!("k={TEXT}")]);
    let folder = crate::short_folder();
    send(&agent, TEXT);

    let mut keys = Running::start(chitchat(["watch", "--socket"]).arg(agent.socket()));
    assert_eq!(keys.json_line()["type"], "snapshot");
    for line in [keys.line(), watch(&agent, folder.path(), &[]).line()] {
        assert!(line.contains(r"a\u202eb"), "{line:?}");
    }
}

#[test]
fn flags_after_the_command_are_passed_to_it_with_a_notice() {
    let agent = Agent::start("a", &[]);
    let folder = crate::short_folder();
    let args = ["--exec", "echo", "--newer", "--remember", "file", "--exec-timeout=1s"];
    let mut watcher = watch(&agent, folder.path(), &args);
    send(&agent, "text");
    assert_eq!(watcher.line(), "--newer --remember file --exec-timeout=1s\n");
    watcher.signal("TERM");
    for flag in ["--remember", "--exec-timeout"] {
        let notice = watcher.log_line("put it before --exec");
        assert!(notice.contains(&format!("{flag} is passed to \"echo\"")), "{notice}");
    }
}

#[test]
fn a_run_lasts_until_its_last_process_has_ended() {
    let (agent, folder) = (Agent::start("a", &[]), crate::short_folder());
    send(&agent, "first");
    send(&agent, "second");
    let script = "echo begins; (sleep 0.3; echo ends) &";
    let mut watcher = watch(&agent, folder.path(), &["--exec", "sh", "-c", script]);
    assert_eq!([(); 4].map(|()| watcher.line()).concat(), "begins\nends\nbegins\nends\n");
}

/// Starts a daemon that exits once the file `stop` exists, or the directory is gone.
#[cfg(target_os = "linux")]
const START_DAEMON: &str = "mkfifo started
    setsid sh -c 'echo $$ >started; while test -e started -a ! -e stop; do sleep 0.05; done' &
    read daemon <started";

#[test]
#[cfg(target_os = "linux")]
fn a_daemon_that_exits_between_runs_is_reaped() {
    let (agent, folder) = (Agent::start("a", &[]), crate::short_folder());
    send(&agent, "text");
    let script = format!("{START_DAEMON}; echo $daemon; echo $$");
    let mut watcher = watch(&agent, folder.path(), &["--exec", "sh", "-c", &script]);
    let (daemon, handler) = (watcher.line(), watcher.line());
    block_until("the run is over", || !is_running(&handler));

    fs::write(folder.path().join("stop"), "").expect("written");

    block_until("the daemon is gone", || !is_running(&daemon));
}

#[test]
#[cfg(target_os = "linux")]
fn a_run_does_not_wait_for_a_daemon_to_read_its_input_which_stays_complete() {
    // Together, the values are larger than a pipe.
    let keys = ["a", "b", "c"].map(|key| format!("--key={key}={}", "x".repeat(50_000)));
    let agent = Agent::start("a", &keys.each_ref().map(String::as_str));
    let folder = crate::short_folder();
    let script = "test -e started && exec echo second
        touch started; echo first
        setsid -f sh -c 'while test -e started -a ! -e read; do sleep 0.05; done; tail -n 1'";
    let mut command = chitchat(["watch", "--exec-timeout=1h", "--socket"]);
    command.arg(agent.socket()).args(["--exec", "sh", "-c", script]).current_dir(&folder);
    let mut watcher = Running::start(&mut command);
    assert_eq!(watcher.line(), "first\n");

    agent.run(&["set", "k", "v"]).success();
    assert_eq!(watcher.line(), "second\n");

    fs::write(folder.path().join("read"), "").expect("written");
    assert_eq!(watcher.json_line()["type"], "snapshot_end");
}

#[test]
fn a_run_can_wait_for_the_exit_of_an_orphan_and_keeps_its_own_status() {
    let (agent, folder) = (Agent::start("a", &[]), crate::short_folder());
    send(&agent, "text");
    let script = "orphan=$(sleep 60 >/dev/null & echo $!); kill $orphan
        while kill -0 $orphan; do sleep 0.05; done; exit 7";
    let args = ["--exec-timeout=1h", "--exec", "sh", "-c", script];

    watch(&agent, folder.path(), &args).log_line("failed: exit status: 7");
}

#[test]
#[cfg(target_os = "linux")]
fn a_run_ends_although_the_parent_of_watch_has_blocked_sigchld() {
    let agent = Agent::start("a", &[]);
    let mut command = std::process::Command::new("env");
    command.args(["--block-signal=CHLD", env!("CARGO_BIN_EXE_chitchat"), "watch", "--socket"]);
    command.arg(agent.socket()).args([
        "--exec-timeout=1h",
        "--exec",
        "sh",
        "-c",
        "sleep 0.1; exit 7",
    ]);

    Running::start(&mut command).log_line("failed: exit status: 7");
}

#[test]
fn a_command_that_cannot_start_for_a_while_loses_nothing() {
    let (agent, folder) = (Agent::start("a", &[]), crate::short_folder());
    let handler = folder.path().join("handler");
    let args = ["--remember", "handled", "--exec", "./handler"];
    send(&agent, "first");
    let mut misspelt = watch(&agent, folder.path(), &args);
    assert_eq!(misspelt.wait(), Some(2));

    fs::write(&handler, "#!/bin/sh\nexec cat\n").expect("written");
    let set_mode = |mode| fs::set_permissions(&handler, fs::Permissions::from_mode(mode));
    set_mode(0o755).expect("changed");
    let mut watcher = watch(&agent, folder.path(), &args);
    assert_eq!(watcher.json_line()["text"], "first");
    set_mode(0o644).expect("changed");
    send(&agent, "second");
    watcher.log_line("cannot run \"./handler\"");
    set_mode(0o755).expect("changed");
    assert_eq!(watcher.json_line()["text"], "second");
}

#[test]
fn a_command_that_kills_its_watch_does_not_run_again() {
    let (agent, folder) = (Agent::start("a", &[]), crate::short_folder());
    let args = ["--remember", "handled", "--exec", "sh", "-c", "cat; kill -KILL $PPID"];
    for text in ["first", "second", "third"] {
        send(&agent, text);
        let mut watcher = watch(&agent, folder.path(), &args);
        assert_eq!(watcher.json_line()["text"], text);
        watcher.wait();
        // As if a crash had cut a line.
        let file = fs::File::options().append(true).open(folder.path().join("handled"));
        file.expect("a file").write_all(b"0123").expect("written");
    }
}

#[test]
fn a_file_with_other_content_is_not_used_to_remember() {
    let (agent, folder) = (Agent::start("a", &[]), crate::short_folder());
    let file = folder.path().join("notes");
    fs::write(&file, "mine").expect("written");
    for path in [&*file, folder.path(), &folder.path().join("no/folder")] {
        let path = path.to_str().expect("text");
        let error = agent.run(&["watch", "--topic", "t", "--remember", path]).failure(2);
        assert!(error.contains("check --remember"), "{error}");
    }
    assert_eq!(fs::read_to_string(file).expect("text"), "mine");
}

#[test]
fn a_watch_can_ask_for_new_broadcasts_only() {
    let (agent, folder) = (Agent::start("a", &[]), crate::short_folder());
    send(&agent, "old");
    let mut watcher = watch(&agent, folder.path(), &["--new"]);
    // Nothing shows when it has connected.
    let first = std::thread::spawn(move || watcher.json_line());
    while !first.is_finished() {
        send(&agent, "new");
    }
    assert_eq!(first.join().expect("a line")["text"], "new");
}

#[test]
fn broadcasts_wait_for_a_busy_command_oldest_first_and_it_learns_what_it_missed() {
    let folder = crate::short_folder();
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    let script = "cat; until test -e go; do sleep 0.05; done";
    let mut command = chitchat(["watch", "--topic", "t", "--url", &url, "--exec-timeout", "1h"]);
    command.arg("--remember=/dev/null");
    let mut watcher =
        Running::start(command.args(["--exec", "sh", "-c", script]).current_dir(&folder));
    let mut stream = accept(&listener);
    let _ = stream.read(&mut [0; 1_000]).expect("a request");
    let line = |id: &str, age_minutes: u64, missed: u64| {
        json!({
            "topic": "t", "text": "", "node_id": id, "generation_id": 1, "id": id,
            "time_left_ms": 1, "age_ms": age_minutes * 60_000, "missed": missed,
            "late": id == "v1" || id == "v3",
        })
    };
    writeln!(stream, "HTTP/1.1 200 OK\r\n\r\n{}", line("v2", 20, 0)).expect("taken");
    assert_eq!(watcher.json_line()["id"], "v2");
    // v5 only looks older than v4, as if it had waited in the socket.
    for line in [line("v4", 0, 0), line("v1", 30, 7), line("v3", 10, 0), line("v5", 5, 0)] {
        writeln!(stream, "{line}").expect("taken");
    }
    drop(stream);
    watcher.log_line("waiting for it to return");
    fs::write(folder.path().join("go"), "").expect("written");
    let fields = |line: Value| json!([line["id"], line["late"], line["missed"]]);
    assert_eq!(
        json!([(); 4].map(|()| fields(watcher.json_line()))),
        json!([["v1", true, 7], ["v3", false, 0], ["v4", false, 0], ["v5", false, 0]])
    );
    watcher.log_line("missed 7 broadcasts");
}
