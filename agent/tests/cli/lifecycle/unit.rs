//! The commands in the systemd unit.

use std::fs;

use crate::agent::Agent;
use crate::process::{Ended, chitchat, run};
use crate::settings::config::Folder;

const UNIT: &str = include_str!("../../../../deploy/systemd/chitchat.service");
const VALID: &str = "cluster = 'test'\ntransport = 'udp'\ninsecure = true\nkeys.role = 'private'";

/// Runs the unit's reload command.
fn reload(agent: &Agent) -> Ended {
    let prefix = "ExecReload=/usr/local/bin/chitchat ";
    let arguments = UNIT.lines().find_map(|line| line.strip_prefix(prefix)).expect("a command");
    run(chitchat(arguments.split(' ')).env("CHITCHAT_ADMIN_SOCKET", agent.socket()))
}

#[test]
fn a_reload_fails_if_the_agent_rejects_the_file_and_logs_no_values() {
    let config = Folder::with("");
    let agent = Agent::start("a", &["--config", config.file().to_str().expect("text")]);
    let edit = |more: &str| fs::write(config.file(), format!("{VALID}\n{more}")).expect("written");

    edit("sedes = []");
    assert!(reload(&agent).failure(1).contains("`seeds`"));

    // This file is valid, but the key exceeds the limit that the agent was started with.
    edit(&format!("limits.max_key_len = 4000\nkeys.{} = 'x'", "k".repeat(2_000)));
    assert!(reload(&agent).failure(1).contains("max_key_len"));

    edit("");
    let reloaded = reload(&agent);
    assert_eq!((reloaded.code, &*reloaded.out, &*reloaded.err), (Some(0), "", ""));
    assert_eq!(agent.keys_of("a")["role"], "private");
}

#[test]
fn a_reload_names_the_settings_that_need_a_restart_and_is_only_served_on_the_socket() {
    let config = Folder::with("");
    let agent = Agent::start("a", &["--config", config.file().to_str().expect("text")]);
    fs::write(config.file(), "fanout = 7").expect("written");

    let reloaded = agent.run(&["reload", "--json"]);
    assert!(reloaded.err.contains("`fanout` take effect after a restart"), "{reloaded:?}");
    assert_eq!(reloaded.json()["awaiting_restart"][0], "fanout");
    assert!(agent.run_over_http(&["reload"]).failure(1).contains("read-only"));
}
