//! What `--exec` does after its command has failed.

use serde_json::{Value, json};

use crate::agent::Agent;
use crate::process::{Running, chitchat, run};

fn watch(agent: &Agent, flags: &[&str], script: &str) -> Running {
    let mut command = chitchat(["watch", "--skip-renewals", "--socket"]);
    Running::start(command.arg(agent.socket()).args(flags).args(["--exec", "sh", "-c", script]))
}

/// Reads the snapshot of a single node, and returns that node.
#[track_caller]
fn snapshot(watcher: &mut Running) -> Value {
    let [start, node, end] = [(); 3].map(|()| watcher.json_line());
    assert_eq!([&start["type"], &end["type"]], ["snapshot", "snapshot_end"]);
    node
}

#[test]
fn a_failed_run_is_followed_by_the_whole_state_and_then_by_changes_again() {
    for flags in [&[][..], &["--retry"], &["--no-retry", "--retry"]] {
        let agent = Agent::start("a", &["--key=old=1", "--key=kept=1"]);
        let mut watcher = watch(&agent, flags, "grep -v key_deleted");
        snapshot(&mut watcher);

        agent.run(&["delete", "old"]).success();
        assert_eq!(snapshot(&mut watcher)["keys"], json!({"kept": "1"}));

        agent.run(&["set", "new=1"]).success();
        assert_eq!(watcher.json_line()["type"], "key_set");
    }
}

#[test]
fn a_command_that_always_times_out_gets_growing_pauses_which_a_signal_ends() {
    let agent = Agent::start("a", &[]);
    let mut watcher = watch(&agent, &["--exec-timeout=10ms"], "exec sleep 60");

    for pause in ["in 1s", "in 2s"] {
        assert!(watcher.log_line("retrying").contains(pause));
    }

    watcher.signal("TERM");
    assert_eq!(watcher.wait(), None, "it ends by the signal");
}

#[test]
fn a_change_ends_the_pause() {
    let agent = Agent::start("a", &[]);
    let folder = crate::short_folder();
    let start = |subcommand: &str, prefix: &str, script: &str| {
        let mut command = chitchat([subcommand, prefix, "--socket"]);
        command.arg(agent.socket()).args(["--exec", "sh", "-c", script]).current_dir(folder.path());
        let mut running = Running::start(&mut command);
        running.log_line("retrying");
        running
    };
    let _undisturbed = start("watch", "other", "echo >>runs; false");
    let mut readers = ["watch", "values"].map(|subcommand| start(subcommand, "key", "false"));

    for value in ["1", "2", "3", "4", "5"] {
        agent.run(&["set", "key", value]).success();
        for reader in &mut readers {
            reader.log_line("retrying");
        }
    }
    let runs = std::fs::read(folder.path().join("runs")).expect("a file").len();
    assert!(runs < 5, "six runs took as long as {runs} with whole pauses");
}

#[test]
fn a_retry_waits_for_an_agent_that_has_stopped() {
    let mut agent = Agent::start("a", &[]);
    let mut watcher = watch(&agent, &[], "cat; false");
    snapshot(&mut watcher);

    agent.process.kill();
    watcher.log_line("waiting for it to return");
    let _agent = agent.crash_and_restart("b");

    while snapshot(&mut watcher)["node_id"] != "b" {}
}

#[test]
fn with_no_retry_a_failed_run_is_followed_by_the_next_change() {
    let agent = Agent::start("a", &[]);
    let mut watcher = watch(&agent, &["--no-retry"], "cat; false");
    snapshot(&mut watcher);
    watcher.log_line("\"sh\" failed");

    agent.run(&["set", "new=1"]).success();
    assert_eq!(watcher.json_line()["type"], "key_set");
}

#[test]
fn the_flags_need_a_command_and_broadcasts_cannot_be_retried() {
    for (args, cause) in [
        (&["--retry"][..], "--exec"),
        (&["--no-retry"], "--exec"),
        (&["--exec-timeout=0", "--exec", "true"], "kill every run"),
        (&["--retry", "--topic=t", "--exec", "true"], "--topic"),
    ] {
        let error = run(chitchat(["watch", "--socket=/dev/null"]).args(args)).failure(2);
        assert!(error.contains(cause), "{error}");
    }
}
