//! What `chitchat watch --topic` keeps across restarts, its own and those of its agent.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::path::Path;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use chitchat_test_support::wait::accept;
use serde_json::{Value, json};

use crate::agent::Agent;
use crate::process::{Running, chitchat, run};
use crate::watching::handlers::{send, watch};

const REMEMBER: [&str; 2] = ["--remember", "handled"];
/// What stored files have for `version(1, _)`.
const FINGERPRINT_OF_V1: &str = "f7c97793a9a33c60264db852f1b80753";

/// Stands in for an agent, so that a test can choose stamps and ages.
pub(crate) struct ScriptedAgent(TcpListener);

impl ScriptedAgent {
    pub(crate) fn new() -> ScriptedAgent {
        ScriptedAgent(TcpListener::bind("127.0.0.1:0").expect("a port"))
    }

    pub(crate) fn watch(&self, folder: &Path) -> Running {
        self.watch_with(folder, &REMEMBER)
    }

    fn watch_with(&self, folder: &Path, args: &[&str]) -> Running {
        let mut command = chitchat(["watch", "--topic", "t", "--url", &self.url()]);
        Running::start(command.args(args).current_dir(folder))
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.0.local_addr().expect("an address"))
    }

    /// Answers one connection, closes it, and returns its request.
    pub(crate) fn serve(&self, broadcasts: impl FnOnce() -> Vec<Value>) -> String {
        let mut stream = accept(&self.0);
        let mut request = [0; 1_000];
        let len = stream.read(&mut request).expect("a request");
        write!(stream, "HTTP/1.1 200 OK\r\n\r\n").expect("taken");
        for broadcast in broadcasts() {
            writeln!(stream, "{broadcast}").expect("taken");
        }
        String::from_utf8_lossy(&request[..len]).into_owned()
    }
}

/// A broadcast of its own sender, whose stamp grows with `number`.
pub(crate) fn version(number: u64, age_ms: u64) -> Value {
    json!({
        "topic": "t", "text": format!("v{number}"), "node_id": format!("n{number}"),
        "generation_id": 1, "id": format!("00000000000000ff-27000000000{number}3600000"),
        "time_left_ms": 1, "age_ms": age_ms, "late": false, "missed": 0,
    })
}

/// Serves versions with these ages in milliseconds, each on its own connection,
/// and returns those that are late.
fn late_versions(versions: [(u64, u64); 4], restarts: bool) -> Vec<u64> {
    let start = Instant::now();
    let folder = crate::short_folder();
    let mut agent = ScriptedAgent::new();
    let mut watcher = agent.watch(folder.path());
    let mut late = Vec::new();
    for (number, earlier_ms) in versions {
        agent.serve(|| vec![version(number, earlier_ms + start.elapsed().as_millis() as u64)]);
        if watcher.json_line()["late"] == true {
            late.push(number);
        }
        if restarts {
            drop(watcher);
            agent = ScriptedAgent::new();
            watcher = agent.watch(folder.path());
        }
    }
    late
}

#[test]
fn stamps_order_close_broadcasts_after_a_reconnect_and_after_a_restart() {
    for restarts in [false, true] {
        let late = late_versions([(3, 300), (1, 100), (2, 200), (4, 400)], restarts);
        assert_eq!(late, [1, 2], "restarts: {restarts}");
    }
}

#[test]
fn ages_order_distant_broadcasts_after_a_reconnect_and_after_a_restart() {
    for restarts in [false, true] {
        let late = late_versions([(3, 120_000), (2, 60_000), (4, 180_000), (1, 0)], restarts);
        assert_eq!(late, [4], "restarts: {restarts}");
    }
}

/// Lines that have waited in the socket seem to be of the same moment.
#[test]
fn stamps_do_not_reverse_the_order_that_the_agent_has_found_by_age() {
    let folder = crate::short_folder();
    let agent = ScriptedAgent::new();
    let mut watcher = agent.watch(folder.path());
    let mut late = version(4, 0);
    late["late"] = json!(true);
    agent.serve(|| vec![version(3, 0), version(2, 0), version(1, 0), late]);
    let lines = [(); 4].map(|()| watcher.json_line());
    let last = lines.iter().rfind(|line| line["late"] == false).expect("the first is not late");
    assert_eq!(last["text"], "v1", "{lines:?}");
}

#[test]
fn a_stored_file_is_continued_and_its_stamp_outranks_no_much_later_broadcast() {
    let folder = crate::short_folder();
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).expect("a time").as_millis();
    let sent_at_ms = now_ms - 60_000;
    let id = "00000000000000ff-2700000000053600000";
    let newest = format!(r#"{{"node_id":"n5","id":"{id}","sent_at_ms":{sent_at_ms}}}"#);
    let content = format!("chitchat handled broadcasts 1\n{newest}\n{FINGERPRINT_OF_V1}\n");
    fs::write(folder.path().join("handled"), content).expect("written");
    let agent = ScriptedAgent::new();
    let mut watcher = agent.watch(folder.path());
    agent.serve(|| vec![version(1, 180_000), version(2, 120_000), version(3, 0)]);
    for (text, is_late) in [("v2", true), ("v3", false)] {
        let line = watcher.json_line();
        assert_eq!((&line["text"], &line["late"]), (&json!(text), &json!(is_late)));
    }
}

#[test]
fn a_broadcast_that_is_still_waiting_at_a_reconnect_is_handled_once() {
    let folder = crate::short_folder();
    let agent = ScriptedAgent::new();
    let script = "cat; until test -e go; do sleep 0.05; done";
    let args = ["--remember=/dev/null", "--exec-timeout=1h", "--exec", "sh", "-c", script];
    let mut watcher = agent.watch_with(folder.path(), &args);

    for count in [2, 3] {
        agent.serve(|| (1..=count).map(|number| version(number, 0)).collect());
        watcher.log_line("waiting for it to return");
    }
    fs::write(folder.path().join("go"), "").expect("written");

    assert_eq!([(); 3].map(|()| watcher.json_line()["text"].take()), ["v1", "v2", "v3"]);
}

#[test]
fn a_stored_file_without_a_stamp_is_continued() {
    let sent_at_ms = SystemTime::now().duration_since(UNIX_EPOCH).expect("a time").as_millis();
    let newest =
        |id| format!("{{\"node_id\":\"n5\",\"id\":\"{id}\",\"sent_at_ms\":{sent_at_ms}}}\n");

    // Instead of a stamp, these ids have a counter, without and with a time to live.
    let ids = ["00000000000000ff-5", "00000000000000ff-1000000000053600000"];
    for newest in ids.map(newest).into_iter().chain([String::new()]) {
        let folder = crate::short_folder();
        let content = format!("chitchat handled broadcasts 1\n{newest}{FINGERPRINT_OF_V1}\n");
        fs::write(folder.path().join("handled"), content).expect("written");
        let agent = ScriptedAgent::new();
        let mut watcher = agent.watch(folder.path());

        agent.serve(|| vec![version(1, 0), version(2, 0)]);

        let line = watcher.json_line();
        assert_eq!((&line["text"], &line["late"]), (&json!("v2"), &json!(false)), "{newest}");
    }
}

#[test]
fn new_applies_only_to_the_first_use_of_a_file() {
    let agent = Agent::start("a", &[]);
    let folder = crate::short_folder();
    let args = ["--new", "--remember", "handled"];
    send(&agent, "old");
    // A start that fails is no use.
    let mut too_early = chitchat(["watch", "--topic", "t", "--socket", "missing"]);
    assert_ne!(run(too_early.args(args).current_dir(&folder)).code, Some(0));

    let mut watcher = watch(&agent, folder.path(), &args);
    // Nothing shows when it has connected.
    let first = std::thread::spawn(move || watcher.json_line());
    while !first.is_finished() {
        send(&agent, "new");
    }
    assert_eq!(first.join().expect("a line")["text"], "new");

    send(&agent, "meanwhile");
    let mut watcher = watch(&agent, folder.path(), &args);
    let mut texts = std::iter::repeat_with(|| watcher.json_line()["text"].take());
    assert_eq!(texts.find(|text| text != "new"), Some(json!("meanwhile")));
}

#[test]
fn new_does_not_skip_what_was_sent_during_a_reconnect() {
    let folder = crate::short_folder();
    let agent = ScriptedAgent::new();
    let _watcher = agent.watch_with(folder.path(), &["--new"]);

    assert!(agent.serve(Vec::new).starts_with("GET /v1/broadcasts/t?new=true "));
    assert!(agent.serve(Vec::new).starts_with("GET /v1/broadcasts/t "));
}

#[test]
fn a_second_watch_is_refused_and_leaves_the_file_to_the_first() {
    let agent = Agent::start("a", &[]);
    let folder = crate::short_folder();
    let mut first = watch(&agent, folder.path(), &REMEMBER);
    send(&agent, "v1");
    first.line();
    let mut second = chitchat(["watch", "--topic", "t", "--socket", "missing"]);
    let error = run(second.args(REMEMBER).current_dir(&folder)).failure(1);
    assert!(error.contains("another `watch` is using it"), "{error}");
    send(&agent, "v2");
    first.line();
    drop(first);
    send(&agent, "v3");
    assert_eq!(watch(&agent, folder.path(), &REMEMBER).json_line()["text"], "v3");
}
