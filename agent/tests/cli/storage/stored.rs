//! Files that released agents have written. `agent/tests/stored/README.md` describes them.

use std::fs;
use std::path::Path;
use std::process::Command;

use chitchat_test_support::wait::block_until;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::agent::Agent;
use crate::process::{chitchat, run};
use crate::storage::faults::start_on_full_disk;
use crate::storage::kills::send;
use crate::storage::state::{has_text, start, write_format_1};
use crate::watching::remember::{ScriptedAgent, version};

/// The keys with which the agents of the samples since 0.2.0 were started.
pub(crate) const CONFIGURED: [&str; 3] = ["--key=role=indexer", "--key=zone=a", "--key=tier=web"];

pub(crate) fn copy_of(sample: &str) -> TempDir {
    let samples = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stored");
    let copy = crate::short_folder();
    run(Command::new("cp").arg("-R").arg(samples.join(sample).join(".")).arg(copy.path()))
        .success();
    copy
}

/// Its peers have IPv6 addresses, to which this agent cannot send.
#[test]
fn a_state_directory_opens_with_its_keys_its_peers_and_those_of_a_former_owner() {
    let state = copy_of("0.1.15/state");
    let stored = json!({
        "drain": "yes", "role": "searcher", "zone": "a", "empty": "", "../ü/k": "v",
        "text": "line \"1\"\n\t\\ \u{1} 😀",
    });
    let configured = ["--key=role=indexer", "--key=zone=a"];

    let agent = start(state.path(), &configured);
    assert_eq!(agent.keys_of("a"), stored);
    let seeds: Value = serde_json::from_str(&agent.get("/v1/seeds")).expect("JSON");
    assert_eq!(seeds["seeds"], json!(["[2001:db8::2]:7280", "[2001:db8::3]:7280"]));
    drop(agent);

    let former = Agent::start("former", &[&format!("--state-dir={}", state.path().display())]);
    assert_eq!(former.keys_of("former"), json!({"primary": "yes"}));
    drop(former);
    assert_eq!(start(state.path(), &configured).keys_of("a"), stored);
}

pub(crate) fn keys_of_sample() -> Value {
    json!({
        "drain": "yes", "role": "searcher", "zone": "a", "empty": "", "../ü/k": "v",
        "text": "line \"1\"\n\t\\ \u{1} 😀", "one": "new", "two": "new",
    })
}

#[track_caller]
pub(crate) fn assert_is_whole(agent: &Agent) {
    assert_eq!(agent.keys_of("a"), keys_of_sample());
    assert!(agent.get("/v1/seeds").contains("[2001:db8::2]:7280"));
}

#[test]
fn later_state_directories_open_whole_even_on_a_full_disk() {
    for sample in ["0.2.0/state", "0.3.0/state"] {
        let state = copy_of(sample);
        assert_is_whole(&start_on_full_disk(state.path(), &CONFIGURED));

        // Each write makes sure that the directory is converted, and has changed its owner.
        let agent = start(state.path(), &CONFIGURED);
        assert_is_whole(&agent);
        agent.run(&["set", "drain", "yes"]).success();
        drop(agent);

        let former = Agent::start("former", &[&format!("--state-dir={}", state.path().display())]);
        assert_eq!(former.keys_of("former"), json!({"primary": "yes"}), "{sample}");
        former.run(&["set", "primary", "no"]).success();
        drop(former);
        assert_is_whole(&start(state.path(), &CONFIGURED));
    }
}

#[test]
fn imported_values_are_erased_when_they_are_deleted() {
    let state = crate::short_folder();
    let keys = Vec::from_iter((0..300).map(|number| format!("k{number}")));
    for key in &keys {
        let name = format!("key-{}.json", &blake3::hash(key.as_bytes()).to_hex()[..32]);
        let value = format!("confidential-{key:0>60}");
        write_format_1(&state.path().join(name), &json!({"key": key, "value": value}));
    }
    let agent = start(state.path(), &[]);

    assert!(send(&agent.socket(), &json!({"delete": keys})));

    block_until("they are erased", || !has_text(state.path(), "confidential"));
}

#[test]
fn an_interrupted_batch_is_completed() {
    let state = copy_of("0.1.15/interrupted");

    assert_eq!(start(state.path(), &[]).keys_of("a"), json!({"one": "new", "two": "new"}));
}

#[test]
fn a_configuration_with_its_credentials_keeps_its_meaning() {
    let config = copy_of("0.1.15/config");
    let in_config = |args: &str| run(chitchat(args.split(' ')).current_dir(&config));
    let expected = fs::read(config.path().join("settings.json")).expect("a sample");
    let expected: Vec<Value> = serde_json::from_slice(&expected).expect("JSON");

    let settings = in_config("agent --check --json --config chitchat.toml").json();
    for setting in expected {
        assert!(settings.as_array().expect("a list").contains(&setting), "{setting}: {settings}");
    }

    in_config("cert issue --cluster test b").success();
    in_config(
        "agent --check --config chitchat.toml --node b --tls-cert b/cert.pem --tls-key b/key.pem",
    )
    .success();
}

#[test]
fn remembered_broadcasts_are_not_handled_again() {
    for sample in ["0.1.15", "unstamped"] {
        let folder = copy_of(sample);
        let handled = fs::read_to_string(folder.path().join("handled.jsonl")).expect("a sample");
        let handled = handled.lines().map(|line| serde_json::from_str(line).expect("JSON"));
        let agent = ScriptedAgent::new();
        let mut watcher = agent.watch(folder.path());

        agent.serve(|| handled.chain([version(9, 0)]).collect());

        assert_eq!(watcher.json_line()["text"], "v9", "{sample}");
    }
}
