//! The agent's log.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;

use chitchat_test_support::process::Process;
use chitchat_test_support::wait::block_until;
use serde_json::Value;

use crate::agent::{Agent, command, silent_address};
use crate::process::run;
use crate::settings::config::Folder;

/// An agent that has written more lines than its pipe and its queue hold.
fn with_stalled_log() -> Agent {
    let agent = Agent::start("a", &["--log", "trace", "--log-format", "json"]);
    let (socket, _) = silent_address();
    block_until("the log is full", || {
        // Each is a line of the log.
        for _ in 0..200 {
            socket.send_to(b"?", agent.addr()).expect("it is sent");
        }
        let stats: Value = serde_json::from_str(&agent.get("/v1/stats")).expect("JSON");
        stats["protocol"]["messages_received"].as_u64().expect("a count") > 12_000
    });
    agent
}

#[test]
fn a_node_whose_log_is_not_read_gossips_on_and_counts_the_dropped_lines() {
    let mut agent = with_stalled_log();
    Agent::start("b", &["--seeds", agent.addr()]).until_alive(2);
    let line: Value = serde_json::from_str(&agent.process.log_line("\"dropped\":")).expect("JSON");
    assert!(line["dropped"].as_u64() > Some(0), "{line}");
    assert!(["timestamp", "level", "message"].iter().all(|field| line[field].is_string()));
}

#[test]
fn a_node_whose_log_is_not_read_can_be_stopped() {
    let mut agent = with_stalled_log();
    agent.process.signal("TERM");
    assert_eq!(agent.process.wait(), Some(0));
}

#[test]
fn the_start_is_logged_with_whether_peers_are_authenticated() {
    let secret = chitchat::tls::generate_secret().expect("a secret");
    for (transport, expected) in
        [("udp", false), ("tcp", false), ("quic", true), ("tcp-tls", true), ("auto", true)]
    {
        let folder = crate::short_folder();
        let mut command = command(folder.path(), "a");
        command.env("CHITCHAT_TRANSPORT", transport).env("CHITCHAT_SECRET", &secret);

        let line = Agent::start_command(&mut command, folder).process.log_line("node started");

        assert!(line.contains(&format!("authenticated={expected}")), "{transport}: {line}");
    }
}

#[test]
fn modules_that_the_filter_does_not_name_keep_the_default_level() {
    for filter in ["chitchat_transport=debug", "hyper=off,quinn=warn", "info chitchat=debug"] {
        Agent::start("a", &["--log", filter]).process.log_line("node started");
    }
}

#[test]
fn lines_lack_the_time_only_if_they_go_to_the_journal() {
    for is_journal in [false, true] {
        let folder = crate::short_folder();
        let path = folder.path().join("log");
        let file = File::create(&path).expect("a file");
        let about = file.metadata().expect("it exists");
        let stream = format!("{}:{}", about.dev(), about.ino() + u64::from(!is_journal));
        let mut command = command(folder.path(), "a");
        command.env("JOURNAL_STREAM", stream).stderr(file).stdout(std::process::Stdio::null());
        let _agent = Process::spawn(&mut command).expect("it starts");
        block_until("a line of the log", || !fs::read(&path).expect("the log").is_empty());
        assert_eq!(fs::read(&path).expect("the log")[0].is_ascii_digit(), !is_journal);
    }
}

#[test]
fn lines_in_the_journal_have_their_priority() {
    for format in ["text", "json"] {
        let folder = crate::short_folder();
        let path = folder.path().join("log");
        let file = File::create(&path).expect("a file");
        let about = file.metadata().expect("it exists");
        let mut command = command(folder.path(), "a");
        command.env("JOURNAL_STREAM", format!("{}:{}", about.dev(), about.ino())).stderr(file);
        // A warning, and then an error that ends the agent.
        command.env("CHITCHAT_SEEDZ", "a").args(["--state-dir=/dev/zero", "--log-format", format]);
        assert_eq!(Process::spawn(&mut command).expect("it starts").wait(), Some(1));
        let log = fs::read_to_string(&path).expect("the log");
        let priority = |text| {
            let lines = log.lines().filter(|line| line.contains(text));
            lines.map(|line| &line[..3]).collect::<Vec<_>>()
        };
        assert_eq!(priority("CHITCHAT_SEEDZ"), ["<4>"], "{log}");
        assert_eq!(priority("state directory"), ["<6>", "<3>"], "{log}");
        assert_eq!(priority("/dev/zero: not a directory"), ["<3>"], "{log}");
    }
}

#[test]
fn a_fatal_error_has_the_format_of_the_log_even_if_the_configuration_is_invalid() {
    for (settings, flag, code, cause) in [
        ("log_format = 'json'\nstate_dir = '/dev/zero'", "--log=off", 1, "state directory"),
        ("log_format = 'json'", "--fanout=many", 2, "\"many\""),
        ("fanoutt = 1\nlog_format = 'json'", "--log=off", 2, "fanoutt"),
        ("node = a\nlog_format = 'json'", "--log=off", 2, "invalid TOML"),
        ("node = a\nlog_format = 'text'", "--log-format=json", 2, "invalid TOML"),
    ] {
        let folder = Folder::with(settings);
        let mut agent = command(folder.0.path(), "a");
        let ended = run(agent.args([flag, "--config"]).arg(folder.file()));

        let line: Value = serde_json::from_str(&ended.err).expect(&ended.err);
        assert!(line["message"].as_str().expect("a message").contains(cause), "{line}");
        assert!(line["level"] == "ERROR" && line["timestamp"].is_string(), "{line}");
        assert_eq!(ended.code, Some(code));
        assert!(run(agent.arg("--check")).failure(code).contains(cause));
    }
}
