//! The commands in the systemd unit.

use std::fs;
use std::process::Command;

use crate::agent::Agent;
use crate::process::{Ended, run};
use crate::settings::config::Folder;

const UNIT: &str = include_str!("../../../../deploy/systemd/chitchat.service");
const VALID: &str = "cluster = 'test'\ntransport = 'udp'\ninsecure = true\nkeys.role = 'private'";

/// Runs the unit's reload commands until one fails, as systemd does.
fn reload(agent: &Agent, config: &Folder) -> Ended {
    let commands: Vec<_> =
        UNIT.lines().filter_map(|line| line.strip_prefix("ExecReload=")).collect();
    let script = commands.join(" && ").replace("$$", "$");
    let script = script.replace("/usr/local/bin/chitchat", env!("CARGO_BIN_EXE_chitchat"));

    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", &script]).env_clear().env("MAINPID", agent.process.id().to_string());
    // A reload does not need a state directory that can be written.
    shell.env("CHITCHAT_STATE_DIR", config.file().join("state"));
    run(shell.env("CHITCHAT_CONFIG", config.file()))
}

#[test]
fn a_reload_fails_if_the_file_is_invalid_and_logs_no_values() {
    let config = Folder::with("");
    let agent = Agent::start("a", &["--config", config.file().to_str().expect("text")]);

    fs::write(config.file(), format!("{VALID}\nsedes = []")).expect("written");
    assert!(reload(&agent, &config).failure(2).contains("`seeds`"));

    fs::write(config.file(), VALID).expect("written");
    assert_eq!(reload(&agent, &config).success(), "");
    agent.until(&["members", "a", "--json"], |node| node["keys"]["role"] == "private");
}
