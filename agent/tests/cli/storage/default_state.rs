//! The state directory of an agent without `state_dir`. Dropping an agent kills it with SIGKILL.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::process::Command;

use chitchat_admin::api::NodeCondition;
use chitchat_test_support::wait::block_until;
use serde_json::json;
use tempfile::TempDir;

use crate::agent::{Agent, command};
use crate::process::{Ended, Running, chitchat, run};
use crate::settings::config::setting;
use crate::storage::durability::has_strace;
use crate::storage::state::{files, has_peer};

fn start(home: &Path, args: &[&str]) -> Agent {
    let folder = crate::short_folder();
    let mut agent = command(folder.path(), "a");
    agent.env("HOME", home).env_remove("XDG_STATE_HOME");
    Agent::start_command(agent.args(args), folder)
}

fn paths(folder: &Path) -> Vec<PathBuf> {
    folder.read_dir().expect("a directory").map(|entry| entry.expect("a file").path()).collect()
}

#[track_caller]
fn only_directory(home: &Path) -> PathBuf {
    let [directory] = paths(&home.join(".local/state/chitchat")).try_into().expect("only one");
    directory
}

#[track_caller]
fn assert_stored(ended: &Ended) {
    assert_eq!((ended.code, &*ended.err), (Some(0), ""));
}

#[track_caller]
fn assert_refused(ended: Ended, reason: &str) {
    let error = ended.failure(1);
    assert!(error.contains(reason) && error.contains("no key is changed"), "{error}");
}

#[test]
fn keys_survive_a_restart_in_private_files_but_peers_on_loopback_do_not() {
    let home = crate::short_folder();
    let peer = Agent::start("peer", &[]);
    let agent = start(home.path(), &["--seeds", peer.addr(), "--key=role=web"]);
    agent.until_alive(2);
    assert_stored(&agent.run(&["set", "drain", "yes"]));
    assert_stored(&agent.run(&["delete", "role"]));
    drop(agent);

    let agent = start(home.path(), &["--key=role=web"]);

    assert_eq!(agent.keys_of("a"), json!({"drain": "yes"}));
    assert!(!agent.get("/v1/seeds").contains(peer.addr()));
    let directory = only_directory(home.path());
    // With another name, an upgraded agent would lose its keys.
    assert!(directory.ends_with("test.a.4fb4d7dd7b5f73ac"), "{directory:?}");
    for path in paths(&directory).into_iter().chain([directory]) {
        let mode = path.metadata().expect("it exists").permissions().mode();
        assert_eq!(mode & 0o077, 0, "{path:?}: {mode:o}");
    }
}

#[test]
fn nothing_is_created_before_the_first_persistent_write() {
    let home = crate::short_folder();
    let agent = start(home.path(), &["--key=role=web"]);

    for change in
        ["set lease 1 --ttl 59s", "delete lease", "set role db --ttl 59s", "hold role v -- true"]
    {
        let socket = agent.socket();
        assert_stored(&run(chitchat(change.split(' ')).env("CHITCHAT_ADMIN_SOCKET", socket)));
    }
    agent.run(&["doctor"]);

    assert_eq!(paths(home.path()), [] as [PathBuf; 0]);
}

#[test]
fn storing_can_be_turned_off_but_not_by_an_empty_setting() {
    for (flag, is_off) in [("--state-dir=/dev/null", true), ("--state-dir=", false)] {
        let home = crate::short_folder();

        assert_stored(&start(home.path(), &[flag]).run(&["set", "drain", "yes"]));

        assert_eq!(paths(home.path()).is_empty(), is_off, "{flag}");
    }
}

/// The peer advertises an IPv6 address, to which this agent cannot send.
fn has_remote_peer(home: &Path) -> bool {
    let parent = home.join(".local/state/chitchat");
    parent.exists() && paths(&parent).iter().any(|it| has_peer(it, "2001:db8::2") == Some(true))
}

/// The home of an agent without seeds, which has stored a peer that is not on loopback.
fn home_with_remote_peer() -> TempDir {
    let home = crate::short_folder();
    let agent = start(home.path(), &[]);
    let _peer = Agent::start("peer", &["--seeds", agent.addr(), "--advertise=[2001:db8::2]:7280"]);
    block_until("the peer is stored", || has_remote_peer(home.path()));
    drop(agent);
    home
}

#[test]
fn a_node_with_other_seeds_does_not_merge_its_old_cluster_with_the_new_one() {
    let home = home_with_remote_peer();
    let seed = Agent::start("seed", &[]);

    let agent = start(home.path(), &["--seeds", seed.addr()]);

    assert!(!agent.get("/v1/seeds").contains("2001:db8::2"));
    block_until("the peer is dropped", || !has_remote_peer(home.path()));
}

#[test]
fn a_deleted_value_is_erased_from_the_disk() {
    let home = crate::short_folder();
    let mut agent = start(home.path(), &[]);
    assert_stored(&agent.run(&["set", "token", &"confidential".repeat(2_000)]));
    assert_stored(&agent.run(&["delete", "token"]));

    agent.process.signal("TERM");
    assert_eq!(agent.process.wait(), Some(0));

    for path in paths(&only_directory(home.path())) {
        let content = fs::read(&path).expect("a file");
        assert!(!String::from_utf8_lossy(&content).contains("confidential"), "{path:?}");
    }
}

#[test]
fn other_peers_are_awaited_until_they_are_forgotten() {
    let home = home_with_remote_peer();

    let agent = start(home.path(), &[]);

    let condition =
        || -> NodeCondition { serde_json::from_str(&agent.get("/v1/condition")).expect("JSON") };
    block_until("the node is ready", || condition().ready);
    assert_eq!(condition().problems[0].reason, "no stored peer has responded");

    agent.run(&["forget", "peer"]).success();
    block_until("the node is caught up", || condition().caught_up);
    assert_eq!(condition().problems, []);
    assert!(!has_remote_peer(home.path()));
}

#[test]
fn each_cluster_and_node_has_its_own_directory_in_the_state_home() {
    let home = crate::short_folder();
    let long = "x".repeat(254);
    let (long_1, long_2) = (format!("{long}1"), format!("{long}2"));
    let mut directories = Vec::new();

    for (cluster, node) in [
        ("a", "b"),
        ("a", "B"),
        ("b", "a"),
        ("a/b", "c"),
        ("a", "b/c"),
        ("a.b", "c"),
        ("a", "b.c"),
        ("..", ".."),
        ("/etc", "../../ü"),
        (&long_1, &long_1),
        (&long_1, &long_2),
    ] {
        let mut check = chitchat(["agent", "--check", "--json", "--transport=udp", "--insecure"]);
        check.args(["--config=/dev/null", "--cluster", cluster, "--node", node]);
        let settings = run(check.env("XDG_STATE_HOME", home.path())).json();
        let directory = Path::new(setting(&settings, "state_dir").0[0].as_str().expect("a path"));

        assert_eq!(directory.parent(), Some(&*home.path().join("chitchat")));
        // Some file systems ignore case.
        let name = directory.file_name().expect("a name").to_ascii_lowercase();
        assert!(name.len() <= 255 && !directories.contains(&name), "{name:?}");
        directories.push(name);
    }
}

#[test]
fn without_a_usable_home_a_change_fails_until_it_can_be_stored() {
    let home = crate::short_folder();
    fs::write(home.path().join(".local"), "").expect("written");
    let agent = start(home.path(), &["--key=role=web"]);

    assert_eq!(agent.get("/ready"), "ready\n");
    let doctor = agent.run(&["doctor"]);
    assert!(doctor.code == Some(0) && doctor.out.contains(".local/state"), "{doctor:?}");

    for change in ["set drain yes", "set one=1 two=2", "delete role"] {
        assert_refused(agent.run(&change.split(' ').collect::<Vec<_>>()), ".local/state");
    }
    assert_stored(&agent.run(&["set", "two", "3", "--ttl=59s"]));
    assert_eq!(agent.keys_of("a"), json!({"role": "web", "two": "3"}));
    assert_eq!(agent.get("/ready"), "ready: the state folder cannot be written\n");

    fs::remove_file(home.path().join(".local")).expect("removed");
    assert_stored(&agent.run(&["set", "drain", "yes"]));
    drop(agent);
    assert_eq!(start(home.path(), &[]).keys_of("a"), json!({"drain": "yes"}));
}

/// A limit on the size of files stands in for a full disk.
#[test]
fn on_a_full_disk_the_stored_keys_return_and_a_change_fails() {
    let [home, folder] = [(); 2].map(|()| crate::short_folder());
    assert_stored(&start(home.path(), &[]).run(&["set", "drain=yes", "role=web"]));
    let inner = command(folder.path(), "a");
    let mut limited = Command::new("/bin/sh");
    limited.args(["-c", "trap '' XFSZ; ulimit -f 0; exec \"$@\"", "sh"]).env_clear();
    limited.arg(inner.get_program()).args(inner.get_args()).arg("--transport=udp");
    let agent = Agent::start_command(limited.env("HOME", home.path()), folder);

    assert_refused(agent.run(&["set", "drain=yes", "zone=a"]), "too large");

    let stored = json!({"drain": "yes", "role": "web"});
    assert_eq!(agent.keys_of("a"), stored);
    drop(agent);
    assert_eq!(start(home.path(), &[]).keys_of("a"), stored);
}

#[test]
fn a_directory_that_was_deleted_is_created_again() {
    let home = crate::short_folder();
    let agent = start(home.path(), &[]);
    assert_stored(&agent.run(&["set", "zone", "a"]));
    fs::remove_dir_all(only_directory(home.path())).expect("removed");

    assert_stored(&agent.run(&["set", "drain", "yes"]));

    drop(agent);
    assert_eq!(start(home.path(), &[]).keys_of("a"), json!({"drain": "yes"}));
}

#[test]
fn a_second_agent_starts_without_the_keys_and_stores_once_the_first_is_gone() {
    let home = crate::short_folder();
    let first = start(home.path(), &[]);
    assert_stored(&first.run(&["set", "zone", "a"]));

    let second = start(home.path(), &[]);
    assert_eq!(second.keys_of("a"), json!({}));
    assert_refused(second.run(&["set", "tier", "b"]), "another agent");

    drop(first);
    assert_stored(&second.run(&["set", "tier", "b"]));
    drop(second);
    assert_eq!(start(home.path(), &[]).keys_of("a"), json!({"zone": "a", "tier": "b"}));
}

#[test]
fn an_agent_waits_for_its_predecessor_to_release_the_directory() {
    let [home, folder] = [(); 2].map(|()| crate::short_folder());
    let first = start(home.path(), &[]);
    assert_stored(&first.run(&["set", "zone", "a"]));
    let mut second = command(folder.path(), "a");
    let mut second = Running::start(second.env("HOME", home.path()).env_remove("XDG_STATE_HOME"));

    second.log_line("opening the state directory");
    drop(first);

    second.log_line("restored the stored keys");
}

#[test]
fn a_directory_in_a_newer_format_is_left_alone() {
    let home = crate::short_folder();
    assert_stored(&start(home.path(), &[]).run(&["set", "zone", "a"]));
    fs::write(only_directory(home.path()).join("owner.json"), r#"{"version":3}"#).expect("written");
    let before = files(home.path());

    assert_refused(start(home.path(), &[]).run(&["set", "zone", "b"]), "version 3");

    assert!(files(home.path()) == before);
}

#[test]
#[allow(clippy::print_stderr, reason = "the output has to say what was not run")]
fn a_directory_of_another_user_is_neither_read_nor_written() {
    if !rustix::process::getuid().is_root() {
        return eprintln!("skipped: only root can give a directory to another user");
    }
    let home = crate::short_folder();
    assert_stored(&start(home.path(), &[]).run(&["set", "zone", "a"]));
    let directory = only_directory(home.path());
    chown(&directory, Some(65_534), None).expect("the owner is set");
    fs::set_permissions(&directory, Permissions::from_mode(0o777)).expect("the mode is set");

    let agent = start(home.path(), &[]);

    assert_eq!(agent.keys_of("a"), json!({}));
    assert_refused(agent.run(&["set", "zone", "b"]), "another user");
}

#[test]
#[allow(clippy::print_stderr, reason = "the output has to say what was not run")]
fn root_creates_nothing_in_the_home_of_another_user() {
    if !rustix::process::getuid().is_root() {
        return eprintln!("skipped: only root can give a directory to another user");
    }
    let home = crate::short_folder();
    chown(home.path(), Some(65_534), None).expect("the owner is set");

    assert_refused(start(home.path(), &[]).run(&["set", "zone", "a"]), "another user");

    assert_eq!(paths(home.path()), [] as [PathBuf; 0]);
}

/// The agent is told another user id, so even its own files seem to be those of another user. A
/// restart would reject them.
#[test]
fn on_a_share_that_shows_one_owner_the_first_write_fails() {
    if !has_strace() {
        return;
    }
    let [home, folder] = [(); 2].map(|()| crate::short_folder());
    fs::create_dir_all(home.path().join(".local/state/chitchat")).expect("created");
    let inner = command(folder.path(), "a");
    let mut strace = Command::new("strace");
    strace.args(["-Df", "-o/dev/null", "--seccomp-bpf", "-etrace=/^geteuid"]);
    strace.arg("-einject=/^geteuid:retval=54321").env_remove("XDG_STATE_HOME");
    strace.arg(inner.get_program()).args(inner.get_args()).arg("--transport=udp");
    let agent = Agent::start_command(strace.env("HOME", home.path()), folder);

    assert_refused(agent.run(&["set", "zone", "a"]), "it belongs to another user");

    assert_eq!(paths(&only_directory(home.path())), [] as [PathBuf; 0]);
}

#[test]
fn stored_keys_that_leave_no_room_for_a_configured_one_do_not_prevent_the_start() {
    let home = crate::short_folder();
    let agent = start(home.path(), &[]);
    assert_stored(&agent.run(&["set", "drain=yes", &format!("large={}", "x".repeat(2_500))]));
    drop(agent);
    let zone = "z".repeat(2_000);

    let key = format!("--key=zone={zone}");
    let agent = start(home.path(), &["--limits-max-bytes-per-node=4KiB", &key]);

    assert_eq!(agent.keys_of("a"), json!({"drain": "yes", "zone": zone}));
}
