//! What scripts read from a pipe.

use std::io::{BufRead as _, BufReader, Read};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;

use chitchat_test_support::process::Process;
use chitchat_test_support::wait::finishes;

use crate::agent::Agent;
use crate::process::{Running, chitchat};

#[test]
fn values_with_control_characters_arrive_unchanged() {
    let agent = Agent::start("a", &[]);
    let value: String =
        ('\u{1}'..='\u{ff}').chain("\u{1b}[32m\u{202e}\u{1b}]rest".chars()).collect();
    agent.run(&["set", "k", &value]).success();
    agent.run(&["broadcast", "t", &value]).success();

    assert_eq!(agent.run(&["get", "k"]).success(), format!("{value}\n"));
    assert_eq!(agent.run(&["get", "k", "--json"]).json()["value"], value);
    assert_eq!(agent.keys_of("a")["k"], value);

    let watch = |args: &[&str]| Running::start(chitchat(args).arg("--socket").arg(agent.socket()));
    let mut keys = watch(&["watch"]);
    keys.line();
    assert_eq!(keys.json_line()["keys"]["k"], value);
    assert_eq!(watch(&["watch", "--topic=t"]).json_line()["text"], value);
}

#[test]
fn watch_exits_with_its_reader_although_nothing_changes() {
    let agent = Agent::start("a", &[]);
    agent.run(&["broadcast", "t", "last"]).success();
    let check =
        |args: &[&str], last: &'static str, reader: Box<dyn Read + Send>, writer: OwnedFd| {
            let mut watch = chitchat(args);
            watch.arg("--socket").arg(agent.socket()).stdout(writer);
            let mut watch = Process::spawn(&mut watch).expect("it starts");

            let mut lines = BufReader::new(reader).lines().map_while(Result::ok);
            assert!(finishes("the last line", move || lines.any(|line| line.contains(last))));

            assert_eq!(watch.wait(), Some(0), "{args:?}");
        };

    for (args, last) in [(&["watch"][..], "snapshot_end"), (&["watch", "--topic=t"], "last")] {
        let (reader, writer) = std::io::pipe().expect("a pipe");
        check(args, last, Box::new(reader), writer.into());

        // Some shells and runtimes use sockets as pipes.
        let (reader, writer) = UnixStream::pair().expect("sockets");
        check(args, last, Box::new(reader), writer.into());
    }
}
