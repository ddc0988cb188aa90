//! `watch --exec` passes atomic updates to its command in one piece.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::thread;
use std::time::Duration;

use crate::agent::Agent;
use crate::process::{Running, chitchat};

const COUNT_KEYS: [&str; 3] = ["--exec", "awk", "/key_set/ { n++ } END { if (n) print n }"];
pub(crate) const HEAD: &str = "HTTP/1.1 200 OK\r\n\r";
const SNAPSHOT: &str = "HTTP/1.1 200 OK\r\n\r\n{\"type\":\"snapshot_end\"}";
const KEY: &str = r#"{"type":"key_set","node_id":"a","key":"k","value":"v","version":1}"#;
const END: &str = r#"{"type":"batch_end"}"#;

/// Sends these lines, with long pauses, on one connection per response. Returns its URL.
pub(crate) fn slow_server(responses: &'static [&[&str]]) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    thread::spawn(move || {
        for lines in responses {
            let mut stream = chitchat_test_support::wait::accept(&listener);
            let mut request = BufReader::new(&stream).lines().map_while(Result::ok);
            request.find(String::is_empty).expect("a request");
            for line in *lines {
                writeln!(stream, "{line}").expect("sent");
                thread::sleep(Duration::from_millis(150));
            }
        }
    });
    url
}

fn watch_slow_server(responses: &'static [&[&str]]) -> Running {
    let url = slow_server(responses);
    Running::start(chitchat(["watch", "--no-wait", "--url", &url]).args(COUNT_KEYS))
}

#[test]
fn a_batch_that_arrives_slowly_is_not_split() {
    let mut watch = watch_slow_server(&[&[SNAPSHOT, KEY, KEY, "", KEY, END]]);
    assert_eq!(watch.line(), "3\n");
}

#[test]
fn a_batch_that_is_cut_off_is_discarded() {
    let mut watch = watch_slow_server(&[&[SNAPSHOT, KEY], &[SNAPSHOT, KEY, KEY, END]]);
    assert_eq!(watch.line(), "2\n");
}

#[test]
fn blank_lines_that_keep_a_stream_alive_are_skipped() {
    const BROADCAST: &str = concat!(
        r#"{"topic":"t","text":"v1","node_id":"a","generation_id":1,"id":"1","#,
        r#""time_left_ms":1,"age_ms":0,"late":false,"missed":0}"#
    );
    for (flag, url) in [
        ("--no-wait", slow_server(&[&[HEAD, "", KEY]])),
        ("--topic=t", slow_server(&[&[HEAD, "", BROADCAST]])),
    ] {
        let mut watch = Running::start(&mut chitchat(["watch", flag, "--url", &url]));
        assert_eq!(watch.json_line()["node_id"], "a");
    }
}

#[test]
fn the_command_gets_the_changes_without_their_markers() {
    let agent = Agent::start("a", &[]);
    let mut command = chitchat(["watch", "--socket"]);
    let mut watch = Running::start(command.arg(agent.socket()).args(["--exec", "wc", "-l"]));
    assert_eq!(watch.line().trim(), "3", "the snapshot");
    agent.run(&["set", "x=1", "y=2"]).success();
    assert_eq!(watch.line().trim(), "2");
}
