//! `leave` in a PID namespace, whose processes are killed when the first one exits.

use std::process::Command;

use chitchat_test_support::process::output;
use chitchat_test_support::wait::block_until;

use crate::process::{Ended, run};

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
