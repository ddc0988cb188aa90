//! Health checks from the command line: `chitchat ready`, and `doctor` while a seed is stopped.

use chitchat_test_support::wait::block_until;
use serde_json::Value;

use crate::agent::{Agent, silent_address};
use crate::diagnosis::doctor::{assert_found, findings};
use crate::process::{chitchat, run};

#[test]
fn ready_has_the_verdict_and_the_reason_of_the_probe() {
    let first = Agent::start("a", &["--ready-min-nodes=2"]);
    let probe: Value = serde_json::from_str(&first.get("/ready")).expect("JSON");
    let reason = probe["error"].as_str().expect("a reason");
    assert_eq!(first.run(&["ready"]).failure(1), format!("not ready: {reason}"));
    assert_eq!(first.run_over_http(&["ready"]).failure(1), format!("not ready: {reason}"));

    let as_json = first.run(&["ready", "--json"]);
    let condition: Value = serde_json::from_str(&as_json.out).expect("JSON");
    assert_eq!((as_json.code, &condition["ready"]), (Some(1), &Value::Bool(false)));

    let _second = Agent::start("b", &["--seeds", first.addr()]);
    block_until("it is ready", || first.run(&["ready"]).out == "ready\n");
    assert_eq!(first.run(&["ready", "--json"]).json()["ready"], true);
}

#[test]
fn ready_succeeds_with_a_problem_that_the_probe_tolerates() {
    let first = Agent::start("a", &[&crate::agent::detecting()]);
    let mut second = Agent::start("b", &["--seeds", first.addr()]);
    first.until_alive(2);
    second.process.kill();
    block_until("it is isolated", || first.get("/ready").starts_with("ready: "));

    assert_eq!(first.run(&["ready"]).success(), first.get("/ready"));
}

#[test]
fn ready_fails_with_another_secret_and_without_an_agent() {
    let start = |node, seed: &str| {
        let folder = crate::short_folder();
        let mut command = crate::agent::command(folder.path(), node);
        command.args(["--transport=quic", "--seeds", seed]);
        command.env("CHITCHAT_SECRET", run(&mut chitchat(["secret"])).success());
        Agent::start_command(&mut command, folder)
    };
    let (_silent, nobody) = silent_address();
    let seed = start("a", &nobody);
    let mut other = start("b", seed.addr());

    block_until("the rejection", || other.run(&["ready"]).failure(1).contains("check the secret"));

    other.process.kill();
    other.run(&["ready"]).failure(3);
}

/// A container engine removes the name of a stopped container.
#[test]
fn an_unresolved_seed_is_only_a_warning_while_a_peer_is_alive() {
    const SEED: &str = "stopped.invalid:7280";
    let folder = crate::short_folder();
    let file = folder.path().join("chitchat.toml");
    let settings = "cluster = 'test'\nnode = 'a'\ntransport = 'udp'\ninsecure = true";
    std::fs::write(&file, format!("{settings}\nseeds = '{SEED}'")).expect("written");

    let agent = Agent::start("a", &["--seeds", SEED]);
    let socket = agent.socket();
    let of_agent = ["--socket", socket.to_str().expect("text")];
    let of_file = [&of_agent[..], &["--config", file.to_str().expect("text")]].concat();
    assert_found(&findings(&of_agent), &["fault seeds", SEED]);
    assert_found(&findings(&of_file), &["fault seeds", SEED]);

    let _peer = Agent::start("b", &["--seeds", agent.addr()]);
    agent.until_alive(2);
    assert_found(&findings(&of_agent), &["warning seeds", SEED]);
    // A file is checked for the next start, which needs its seeds.
    assert_found(&findings(&of_file), &["fault seeds", SEED]);
}
