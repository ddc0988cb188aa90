//! Several keys at once, and the keys of dead nodes.

use std::io::{Read as _, Seek as _, Write as _};

use serde_json::json;

use crate::agent::{Agent, detecting};
use crate::process::{chitchat, run};

#[test]
fn several_keys_change_together_or_not_at_all() {
    let agent = Agent::start("a", &["--key=old=1", "--key=older=1", "--key=oldest=1"]);
    let set = agent.run(&["set", "zone=a", "query=x=y", "empty=", "--delete", "old", "--json"]);
    let (set, own) = (set.json(), agent.run(&["members", "a", "--json"]).json());
    assert_eq!((&set["changed"], &set["generation_id"]), (&json!(4), &own["generation_id"]));
    assert!(set["max_version"].is_u64(), "{set}");
    agent.run(&["delete", "older", "oldest", "missing"]).success();
    let long = format!("long={}", "x".repeat(70_000));
    for (args, code) in [
        (&["set", "zone=b", &long][..], 1),
        (&["set", "zone=b", "zone=c"], 2),
        (&["set", "zone=b", "tier=b", "word"], 2),
        (&["set", "zone=b", "tier=b", "--delete", "zone"], 1),
        (&["delete", "zone", "empty", "--ttl", "1s"], 2),
        (&["delete", "missing", "absent"], 4),
    ] {
        agent.run(args).failure(code);
    }
    assert_eq!(agent.keys_of("a"), json!({"zone": "a", "query": "x=y", "empty": ""}));
}

#[test]
fn keys_and_values_can_still_contain_an_equals_sign() {
    let agent = Agent::start("a", &[]);
    assert_eq!(agent.run(&["set", "url", "/?a=b"]).err, "");
    assert!(agent.run(&["set", "a=b", "c"]).err.contains("KEY=VALUE"));
    agent.run(&["set", "role=web"]).success();
    let mut input = tempfile::tempfile().expect("a file");
    input.write_all(b"f=g").and_then(|()| input.rewind()).expect("written");
    run(chitchat(["set", "d=e", "--stdin", "--socket"]).arg(agent.socket()).stdin(input)).success();
    let expected = json!({"url": "/?a=b", "a=b": "c", "role": "web", "d=e": "f=g"});
    assert_eq!(agent.keys_of("a"), expected);
}

#[test]
fn the_rest_of_a_piped_script_is_not_taken_for_a_value() {
    let agent = Agent::start("a", &[]);
    for (args, code, hint) in [
        (&["drain=yes"][..], 0, "--stdin"),
        (&["zone=a", "--delete", "old"], 0, "--stdin"),
        (&["=yes"], 2, "empty"),
        (&[""], 2, "empty"),
        (&["--stdin", "key", "value"], 2, "one key"),
    ] {
        let (mut script, mut writer) = std::io::pipe().expect("a pipe");
        writer.write_all(b"password=hunter2\n").expect("written");
        drop(writer);
        let mut set = chitchat(["set", "--socket"]);
        set.arg(agent.socket()).args(args).stdin(script.try_clone().expect("a copy"));
        let ended = run(&mut set);
        assert!(ended.code == Some(code) && ended.err.contains(hint), "{args:?}: {ended:?}");
        let mut rest = String::new();
        script.read_to_string(&mut rest).expect("text");
        assert_eq!(rest, "password=hunter2\n", "{args:?}");
    }
    assert_eq!(agent.keys_of("a"), json!({"drain": "yes", "zone": "a"}));
}

#[test]
fn the_value_of_a_dead_node_comes_with_a_note() {
    let agent = Agent::start("a", &["--key=role=db", &detecting()]);
    let dying = Agent::start("b", &["--seeds", agent.addr(), "--key=role=web"]);
    agent.until_alive(2);
    assert_eq!(agent.run(&["get", "role"]).err, "");
    drop(dying);
    agent.until_alive(1);
    let ended = agent.run(&["get", "b", "role"]);
    assert!(ended.err.contains("node \"b\" is dead"), "{ended:?}");
    assert_eq!(ended.success(), "web\n");
}
