//! State folders that belong to another node, cannot be written, or are slow.

#![allow(clippy::print_stdout, reason = "it says what is skipped")]

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use chitchat_test_support::process::output;
use chitchat_test_support::wait::block_until;
use serde_json::json;

use crate::agent::{Agent, command};
use crate::condition::doctor;
use crate::config::Folder;
use crate::doctor::assert_found;
use crate::process::{Running, chitchat, run, without_privileges};
use crate::state::start;

fn paths(folder: &Path) -> impl Iterator<Item = std::path::PathBuf> {
    folder.read_dir().expect("a folder").map(|entry| entry.expect("a file").path())
}

fn start_as(cluster: &str, node: &str, state: &Path) -> Agent {
    let folder = crate::short_folder();
    let mut agent = chitchat(["agent", "--json", "--transport=udp", "--insecure"]);
    agent.args(["--cluster", cluster, "--node", node, "--listen=127.0.0.1:0"]);
    agent.arg("--admin-http=127.0.0.1:0").arg("--state-dir").arg(state);
    Agent::start_command(agent.arg("--admin-socket").arg(folder.path().join("admin.sock")), folder)
}

#[test]
fn the_files_of_another_node_are_set_aside_and_return_with_their_owner() {
    let folder = crate::short_folder();
    let (state, peer) = (folder.path(), Agent::start("peer", &[]));
    let original = start(state, &["--seeds", peer.addr()]);
    original.run(&["set", "primary", "yes"]).success();
    block_until("the peers are stored", || state.join("peers.json").exists());
    drop(original);
    let checked = run(command(state, "b").arg("--check").arg("--state-dir").arg(state));
    assert!(checked.code == Some(0) && checked.err.contains("belongs to"), "{checked:?}");
    for (cluster, node) in [("test", "b"), ("other", "a")] {
        let mut clone = start_as(cluster, node, state);
        assert!(clone.process.log_line("belongs to").contains("adopt"));
        assert_eq!(clone.keys_of(node), json!({}));
        assert!(!clone.get("/v1/seeds").contains(peer.addr()));
        drop(clone);
        assert_eq!(start(state, &[]).keys_of("a"), json!({"primary": "yes"}));
    }
}

#[test]
fn the_files_of_another_node_can_be_adopted_before_and_after_a_start() {
    let folder = crate::short_folder();
    let state = folder.path();
    start(state, &[]).run(&["set", "primary", "yes"]).success();
    fs::remove_file(state.join("owner.json")).expect("removed");
    assert_eq!(start_as("test", "b", state).keys_of("b"), json!({"primary": "yes"}));

    assert_eq!(start_as("test", "c", state).keys_of("c"), json!({}));
    for file in paths(&paths(state).find(|path| path.is_dir()).expect("a subfolder")) {
        fs::rename(&file, state.join(file.file_name().expect("a name"))).expect("moved");
    }
    assert_eq!(start_as("test", "c", state).keys_of("c"), json!({"primary": "yes"}));
}

#[test]
fn check_and_doctor_report_a_folder_that_is_impossible_or_read_only() {
    let folder = Folder::with("cluster = 'c'\ntransport = 'udp'\ninsecure = true");
    let path = folder.0.path();
    fs::set_permissions(path, Permissions::from_mode(0o555)).expect("changed");
    for state in ["chitchat.toml", "chitchat.toml/below", ".", "new/state"] {
        let with = |args: &[&str]| {
            let mut command = without_privileges(args);
            command
                .env("CHITCHAT_CONFIG", folder.file())
                .env("CHITCHAT_STATE_DIR", path.join(state));
            run(command.env("CHITCHAT_ADMIN_SOCKET", path.join("no.sock")))
        };
        assert!(with(&["agent", "--check"]).failure(1).contains("state directory"), "{state}");
        assert_found(&with(&["doctor"]).out, &["fault", "state directory"]);
    }
    fs::set_permissions(path, Permissions::from_mode(0o700)).expect("changed");
    run(folder.check().arg("--state-dir").arg(path.join("new/state"))).success();
    assert_eq!(paths(path).count(), 1, "the check creates nothing");
}

#[test]
fn check_fails_on_an_unreadable_key_only_if_the_start_would_read_it() {
    let config = Folder::with("cluster = 'test'\ntransport = 'udp'\ninsecure = true");
    let state = config.0.path();
    let check = |node| {
        for path in paths(state).chain([state.to_owned()]) {
            let mode = if path.to_string_lossy().contains("/key-") { 0 } else { 0o777 };
            fs::set_permissions(path, Permissions::from_mode(mode)).expect("changed");
        }
        let mut check = without_privileges(["agent", "--check", "--node", node, "--config"]);
        run(check.arg(config.file()).arg("--state-dir").arg(state))
    };

    start(state, &[]).run(&["set", "zone", "a"]).success();
    assert!(check("a").failure(1).contains("key-"));
    check("b").success();

    drop(start_as("test", "b", state));
    assert!(check("a").failure(1).contains("key-"), "the key would return with its owner");
}

/// Runs the command of an agent through another program.
fn start_through(wrapper: &mut Command, state: &Path, args: &[&str]) -> Agent {
    let folder = crate::short_folder();
    let inner = command(folder.path(), "a");
    wrapper.arg(inner.get_program()).args(inner.get_args()).args(args);
    wrapper.args(["--transport=udp", "--admin-http=127.0.0.1:0", "--state-dir"]).arg(state);
    Agent::start_command(wrapper, folder)
}

/// A limit on the size of files stands in for a full disk.
fn start_on_full_disk(state: &Path, args: &[&str]) -> Agent {
    let mut limited = Command::new("/bin/sh");
    limited.args(["-c", "trap '' XFSZ; ulimit -f 0; exec \"$@\"", "sh"]).env_clear();
    start_through(&mut limited, state, args)
}

#[test]
fn a_reload_on_a_full_disk_replaces_several_stored_keys_for_good() {
    let config = Folder::with("");
    let state = crate::short_folder();
    start(state.path(), &[]).run(&["set", "zone=a", "tier=a", "kept=a"]).success();
    let flag = format!("--config={}", config.file().display());
    let mut agent = start_on_full_disk(state.path(), &[&flag]);

    fs::write(config.file(), "keys = { zone = 'b', tier = 'b' }").expect("written");
    agent.process.signal("HUP");

    assert!(agent.process.log_line("configuration reloaded").contains("complete=true"));
    assert_eq!(agent.keys_of("a"), json!({"zone": "b", "tier": "b", "kept": "a"}));
    drop(agent);
    assert_eq!(start(state.path(), &[]).keys_of("a"), json!({"kept": "a"}));
}

#[test]
fn an_agent_on_a_full_disk_runs_and_says_so() {
    let state = crate::short_folder();
    let mut agent = start_on_full_disk(state.path(), &[]);
    agent.process.log_line("the state folder cannot be written");
    assert_eq!(agent.get("/ready"), "ready: the state folder cannot be written\n");
    assert_found(&doctor(&agent), &["fault state"]);
    agent.run(&["set", "lease", "1", "--ttl", "1h"]).success();
    agent.run(&["set", "zone=a", "tier=b"]).failure(1);
    assert_eq!(agent.keys_of("a"), json!({"lease": "1"}));
}

#[test]
fn a_storage_problem_is_logged_once_and_ends_without_another_write() {
    let folder = crate::short_folder();
    let [state, moved] = ["state", "moved"].map(|name| folder.path().join(name));
    let mut agent = start(&state, &[]);
    fs::rename(&state, &moved).expect("moved");
    agent.run(&["set", "zone", "a"]).failure(1);
    // After a reload, the agent checks its health immediately.
    agent.process.signal("HUP");
    agent.process.log_line("the state folder cannot be written");
    agent.process.signal("HUP");
    agent.process.log_line("configuration reloaded");

    fs::rename(&moved, &state).expect("moved");
    let next_change = agent.process.log_line("ready=");
    assert!(next_change.contains("is over"), "{next_change}");
}

#[test]
fn only_the_stored_write_waits_for_a_disk_that_hangs() {
    let probe = output(Command::new("strace").args(["-o/dev/null", "true"]));
    if !probe.is_ok_and(|probe| probe.status.success()) {
        return println!("skipped: strace is missing or not allowed");
    }
    let (config, state) = (Folder::with("keys.role = 'a'"), crate::short_folder());
    let mut strace = Command::new("strace");
    strace.args(["-Df", "--seccomp-bpf", "-o/dev/null", "-etrace=fsync"]);
    strace.arg("-einject=fsync:delay_enter=2000s");
    let file = config.file();
    let mut agent =
        start_through(&mut strace, state.path(), &["--config", file.to_str().expect("text")]);
    let _stored = Running::start(chitchat(["set", "note", "1", "--socket"]).arg(agent.socket()));
    block_until("the write has begun", || paths(state.path()).count() >= 2);

    agent.run(&["set", "lease", "1", "--ttl", "1h"]).success();
    fs::write(&file, "keys.role = 'b'").expect("written");
    agent.process.signal("HUP");
    agent.process.log_line("configuration reloaded");
    assert_eq!(agent.get("/live"), "live\n");
    assert_eq!(agent.keys_of("a"), json!({"lease": "1", "role": "b"}));
}
