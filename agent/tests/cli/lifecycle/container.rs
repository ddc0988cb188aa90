//! Commands in a PID namespace, whose processes are killed when the first one exits.

use std::os::unix::net::UnixListener;
use std::process::{Command, Stdio};

use chitchat_test_support::process::output;
use chitchat_test_support::wait::{block_until, finishes};

use crate::agent::{Agent, open_pipe};
use crate::process::{Ended, Running, run};

fn unshare() -> Command {
    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--pid", "--mount"]);
    command
}

#[allow(clippy::print_stderr, reason = "the output has to say what was not run")]
fn has_namespaces() -> bool {
    let works = output(unshare().args(["--fork", "--mount-proc", "true"]))
        .is_ok_and(|output| output.status.success());
    if !works {
        eprintln!("skipped: `unshare` cannot create a PID namespace");
    }
    works
}

/// In scripts, `start "$@"` starts an agent, and `$0` is `chitchat`.
const PRELUDE: &str = r#"set -e
    start() { rm -f out; mkfifo out; "$0" "$@" --state-dir state >out & read _ <out; }
"#;

/// Runs `entrypoint` as the first process. Once that prints a line, `hook` enters from outside.
fn run_container(entrypoint: &str, hook: &str) -> Ended {
    // This shell stays outside, and its children are in the namespace.
    let runtime = r#"sh -c "$ENTRYPOINT" "$0" "$@" >ready & read _ <ready
        sh -c "$HOOK" "$0" "$@"; code=$?
        kill -KILL $!; exit $code"#;
    let folder = crate::short_folder();
    let agent = crate::agent::command(folder.path(), "a");
    run(Command::new("mkfifo").arg(folder.path().join("ready"))).success();

    let mut command = unshare();
    command.args(["sh", "-c", runtime]).arg(agent.get_program()).args(agent.get_args());
    command.env("ENTRYPOINT", [PRELUDE, entrypoint].concat()).env("HOOK", [PRELUDE, hook].concat());
    command.env("CHITCHAT_TRANSPORT", "udp").env("CHITCHAT_ADMIN_SOCKET", "admin.sock");
    run(command.current_dir(folder.path()))
}

#[test]
fn a_hook_that_runs_leave_finishes_before_its_container_stops() {
    if !has_namespaces() {
        return;
    }
    let entrypoint = r#"start "$@"; echo; wait"#;
    let hook = r#""$0" leave; sleep 0.1; true"#;

    // A busy machine can stall the hook for longer than the agent waits.
    block_until("a hook finishes", || run_container(entrypoint, hook).code == Some(0));
}

#[test]
fn another_agent_can_start_in_the_container_as_soon_as_leave_has_returned() {
    if !has_namespaces() {
        return;
    }
    let entrypoint = r#"start "$@"; mkfifo exited; echo; wait; echo >exited; sleep 600"#;

    run_container(entrypoint, r#""$0" leave; start "$@"; read _ <exited; "$0" members"#).success();
}

#[test]
fn leave_waits_for_the_exit_of_an_agent_that_the_same_script_started() {
    if !has_namespaces() {
        return;
    }
    // The agent inherits the lock, and holds it until it exits.
    let script = r#"{ flock 9; start "$@"; } 9>lock; "$0" leave >&2; flock -n lock touch unlocked"#;

    run_container(&format!("{script}; echo; sleep 600"), "test -e unlocked").success();
    // With an outer `/proc`, a process of another test can be mistaken for the agent.
    run_container("mount -t proc proc /proc; echo; sleep 600", script).success();
}

/// Starts `chitchat` as the first process of a PID namespace.
fn start_first(args: &[&str]) -> Running {
    let mut command = unshare();
    // The tests may run as a background job, which ignores SIGINT.
    command.args(["--kill-child", "env", "--default-signal", env!("CARGO_BIN_EXE_chitchat")]);
    Running::start(command.args(args).stdin(Stdio::piped()))
}

/// Signals the first process from outside, as a container runtime does, and returns its exit code.
fn stop_first(mut unshare: Running, signal: &str) -> Option<i32> {
    let kill = format!("kill -{signal} $(cat /proc/{0}/task/{0}/children)", unshare.id());
    run(Command::new("sh").args(["-c", &kill])).success();
    unshare.wait()
}

#[test]
fn a_first_process_that_waits_for_the_agent_stops_on_a_signal() {
    if !has_namespaces() {
        return;
    }
    let folder = crate::short_folder();
    for (name, args, signal, code) in [
        ("watch", &[][..], "TERM", 143),
        ("members", &[], "INT", 130),
        ("join", &["127.0.0.1:1"], "TERM", 143),
        ("hold", &["web", "up", "--", "true"], "QUIT", 131),
    ] {
        let socket = folder.path().join(name);
        let listener = UnixListener::bind(&socket).expect("a socket");
        let first =
            start_first(&[&[name, "--socket", socket.to_str().expect("text")], args].concat());
        let _unanswered = finishes("a request", move || listener.accept());

        assert_eq!(stop_first(first, signal), Some(code), "{name}");
    }
}

#[test]
fn a_first_process_that_waits_for_a_file_stops_on_a_signal() {
    if !has_namespaces() {
        return;
    }
    let folder = crate::short_folder();
    let config = folder.path().join("chitchat.toml");
    run(Command::new("mkfifo").arg(&config)).success();
    let first = start_first(&["agent", "--config", config.to_str().expect("text")]);
    let _unwritten = open_pipe(&config);

    assert_eq!(stop_first(first, "TERM"), Some(143));
}

#[test]
fn a_first_process_that_handles_signals_still_stops_gracefully() {
    if !has_namespaces() {
        return;
    }
    let agent = Agent::start("a", &[]);
    let socket = format!("--socket={}", agent.socket().display());
    let script = "trap 'touch \"$0\"; exit 7' TERM; echo; while sleep 0.05; do :; done";
    let folder = crate::short_folder();

    for args in [&["hold", &socket, "web", "up", "--"][..], &["watch", &socket, "--exec"]] {
        let stopped = folder.path().join(args[0]);
        let command = ["sh", "-c", script, stopped.to_str().expect("text")];
        let mut first = start_first(&[args, &command].concat());
        first.line();

        stop_first(first, "TERM");
        assert!(stopped.exists(), "{args:?}");
    }

    let other = crate::agent::command(folder.path(), "b");
    let args = other.get_args().map(|arg| arg.to_str().expect("text"));
    let mut first = start_first(&args.chain(["--transport=udp"]).collect::<Vec<_>>());
    first.line();
    assert_eq!(stop_first(first, "TERM"), Some(0));
}
