//! `chitchat values`. The admin crate tests how the list itself behaves, in virtual time.

use serde_json::{Value, json};

use crate::agent::{Agent, detecting};
use crate::process::{Running, chitchat, run};
use crate::watching::batches::{HEAD, slow_server};

fn values(agent: &Agent, args: &[&str]) -> Running {
    Running::start(chitchat(["values", "web", "--socket"]).arg(agent.socket()).args(args))
}

/// The values of the next list, such as `1 2 stale`.
#[track_caller]
fn next(reader: &mut Running) -> String {
    let list = reader.json_line();
    let values = list["values"].as_array().expect("values").iter().map(|entry| &entry["value"]);
    let stale = (list["stale"] == true).then_some("stale");
    Vec::from_iter(values.filter_map(Value::as_str).chain(stale)).join(" ")
}

#[test]
fn it_prints_a_table_or_json() {
    let agent = Agent::start("a", &["--key=web/1=up\x1b[2J", "--key=role=web"]);

    let table = agent.run(&["values", "web/"]).success();
    assert_eq!(table, "NODE  KEY    VALUE\na     web/1  up\\u{1b}[2J\n");

    let entry = json!({"node_id": "a", "key": "role", "value": "web"});
    let list = agent.run(&["values", "r", "--where=role=web", "--json"]).json();
    assert_eq!(list, json!({"stale": false, "values": [entry]}));
    let list = agent.run(&["values", "--where=role!=web", "--json"]).json();
    assert_eq!(list["values"], json!([]));

    assert!(agent.run_over_http(&["values", "web/"]).failure(1).contains("hidden"));
}

#[test]
fn each_change_gives_the_whole_list() {
    for args in [&["--watch", "--json"][..], &["--exec", "cat"]] {
        let agent = Agent::start("a", &[]);
        let mut reader = values(&agent, args);
        assert_eq!(next(&mut reader), "");

        agent.run(&["set", "web/b=1", "other=1"]).success();
        assert_eq!(next(&mut reader), "1");
        agent.run(&["set", "other=2"]).success();
        agent.run(&["set", "web/a=2"]).success();
        assert_eq!(next(&mut reader), "2 1");
    }
}

#[test]
fn a_new_connection_neither_repeats_the_list_nor_replaces_it_with_a_stale_one() {
    const OLD: &str = r#"{"stale":false,"values":[{"node_id":"b","key":"k","value":"old"}]}"#;
    const NEW: &str = r#"{"stale":false,"values":[{"node_id":"b","key":"k","value":"new"}]}"#;
    const CUT_OFF: &str = r#"{"stale":true,"values":[]}"#;

    let mut readers = [&["--watch", "--json"][..], &["--exec", "cat"]].map(|args| {
        let url = slow_server(&[&[HEAD, OLD], &[HEAD, "", OLD], &[HEAD, CUT_OFF], &[HEAD, NEW]]);
        Running::start(chitchat(["values", "--url", &url]).args(args))
    });
    for reader in &mut readers {
        assert_eq!([(); 3].map(|()| next(reader)), ["old", "old stale", "new"]);
    }
}

#[test]
fn a_first_list_that_is_stale_and_empty_is_printed_but_not_handled() {
    const CUT_OFF: &str = r#"{"stale":true,"values":[]}"#;
    const EMPTY: &str = r#"{"stale":false,"values":[]}"#;
    let start = |args: &[&str]| {
        let url = slow_server(&[&[HEAD, CUT_OFF], &[HEAD, CUT_OFF, EMPTY]]);
        Running::start(chitchat(["values", "--url", &url]).args(args))
    };
    let (mut printer, mut handler) = (start(&["--watch", "--json"]), start(&["--exec", "cat"]));

    assert_eq!(next(&mut printer), "stale");
    assert!(handler.log_line("not running the command").contains("chitchat forget"));
    assert_eq!(next(&mut handler), "");
}

#[test]
fn a_failed_run_is_repeated_even_if_the_list_has_not_changed() {
    let agent = Agent::start("a", &["--key=web=1"]);
    let mut reader = values(&agent, &["--exec-timeout=10ms", "--exec", "sleep", "60"]);
    for pause in ["in 1s", "in 2s"] {
        assert!(reader.log_line("retrying").contains(pause));
    }

    let error = run(&mut chitchat(["values", "--exec-timeout=0s", "--exec", "true"])).failure(2);
    assert!(error.contains("kill every run"), "{error}");
}

#[test]
fn a_reader_that_is_cut_off_keeps_its_list_through_a_failed_run() {
    let mut agent = Agent::start("a", &[&detecting()]);
    let servers = ["b", "c"]
        .map(|name| Agent::start(name, &["--seeds", agent.addr(), &format!("--key=web={name}")]));
    agent.until_alive(3);
    let mut reader = values(&agent, &["--exec", "sh", "-c", "cat; false"]);
    while next(&mut reader) != "b c" {}

    for server in &servers {
        server.process.signal("STOP");
    }
    agent.process.log_line("keeping their entries");
    agent.until_alive(1);
    assert_eq!(
        agent.run(&["values", "web", "--json"]).json(),
        json!({"stale": true, "values": []})
    );

    agent.run(&["set", "web=a"]).success();
    while next(&mut reader) != "a b c stale" {}

    for server in &servers {
        server.process.signal("CONT");
    }
    agent.process.log_line("is current again");
}
