//! `leave` in a PID namespace, whose processes are killed when the first one exits.

use std::process::Command;

use chitchat_test_support::process::output;
use chitchat_test_support::wait::block_until;

use crate::process::{Ended, run};

fn unshare() -> Command {
    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--pid", "--fork"]);
    command
}

#[allow(clippy::print_stderr, reason = "the output has to say what was not run")]
fn has_namespaces() -> bool {
    let works = output(unshare().arg("true")).is_ok_and(|output| output.status.success());
    if !works {
        eprintln!("skipped: `unshare` cannot create a PID namespace");
    }
    works
}

/// Runs a script as the first process. In it, `start` starts an agent, and `$0` is `chitchat`.
fn run_entrypoint(script: &str) -> Ended {
    let folder = crate::short_folder();
    let agent = crate::agent::command(folder.path(), "a");
    let script = format!(
        r#"set -e
        start() {{ rm -f out; mkfifo out; "$0" "$@" --state-dir state >out & read _ <out; }}
        {script}"#
    );

    let mut command = unshare();
    command.args(["sh", "-c", &script]).arg(agent.get_program()).args(agent.get_args());
    command.env("CHITCHAT_TRANSPORT", "udp").env("CHITCHAT_ADMIN_SOCKET", "admin.sock");
    run(command.current_dir(folder.path()))
}

#[test]
fn a_hook_that_runs_leave_finishes_before_its_container_stops() {
    if !has_namespaces() {
        return;
    }
    let script = r#"start "$@"; agent=$!
        ("$0" leave && sleep 0.1 && echo finished) &
        wait $agent"#;

    // A busy machine can stall the hook for longer than the agent waits.
    block_until("a hook finishes", || run_entrypoint(script).success().contains("finished"));
}

#[test]
fn another_agent_can_start_in_the_container_as_soon_as_leave_has_returned() {
    if !has_namespaces() {
        return;
    }

    run_entrypoint(r#"start "$@"; old=$!; "$0" leave; start "$@"; wait $old; "$0" members"#)
        .success();
}
