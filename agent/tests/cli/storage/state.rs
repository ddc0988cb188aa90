//! The state folder. Dropping an agent kills it with SIGKILL.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use chitchat_test_support::wait::block_until;
use rusqlite::{Connection, OpenFlags};
use serde_json::{Value, json};

use crate::agent::{Agent, command, detecting, silent_address};
use crate::diagnosis::doctor::assert_found;
use crate::process::{Running, chitchat, run};
use crate::settings::config::{Folder, setting};

pub(crate) fn start(state: &Path, args: &[&str]) -> Agent {
    Agent::start("a", &[&["--state-dir", state.to_str().expect("text")], args].concat())
}

fn keys(agent: &Agent) -> Value {
    agent.run(&["members", "a", "--json"]).json()["keys"].take()
}

/// The content of all files in a directory, and below it.
pub(crate) fn files(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = folder.read_dir().expect("a folder").map(|entry| entry.expect("a file").path());
    let read = |path: PathBuf| match fs::read(&path) {
        Ok(content) => BTreeMap::from([(path, content)]),
        Err(_) => files(&path),
    };
    paths.flat_map(read).collect()
}

/// Whether any file in a directory, or below it, contains this text.
pub(crate) fn has_text(folder: &Path, text: &str) -> bool {
    files(folder).values().any(|content| String::from_utf8_lossy(content).contains(text))
}

/// The log stays allocated, and has zeros for its header once it is erased.
pub(crate) fn has_empty_log(state: &Path) -> bool {
    fs::read(state.join("state.db-wal")).is_ok_and(|log| log.iter().take(32).all(|&it| it == 0))
}

/// Whether a running agent has stored a peer with this text in its addresses. `None` if its database
/// cannot be read yet.
pub(crate) fn has_peer(state: &Path, text: &str) -> Option<bool> {
    has_row(state, "peer", text)
}

/// Like [`has_peer`], for the value of any kind of row.
pub(crate) fn has_row(state: &Path, kind: &str, text: &str) -> Option<bool> {
    let uri = format!("file:{}/state.db?readonly_shm=1", state.display());
    let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_URI;
    let query = "SELECT count(*) > 0 FROM entries WHERE kind = ?1 AND instr(value, ?2)";
    let connection = Connection::open_with_flags(uri, flags).ok()?;
    connection.query_row(query, [kind, text], |row| row.get(0)).ok()
}

pub(crate) fn write_format_1(file: &Path, data: &Value) {
    let checksum = &blake3::hash(data.to_string().as_bytes()).to_hex()[..32];
    let content = json!({"version": 1, "checksum": checksum, "data": data});
    fs::write(file, content.to_string()).expect("written");
}

pub(crate) fn stop(mut agent: Agent) {
    agent.process.signal("TERM");
    assert_eq!(agent.process.wait(), Some(0));
}

#[test]
fn an_agent_that_restarts_without_its_seed_has_its_peers_and_keys_again() {
    let folder = crate::short_folder();
    let state = &folder.path().join("new/state");
    let seed = Agent::start("seed", &[]);
    let seeds = ["--seeds", seed.addr(), &detecting()];
    let (agent, peer) = (start(state, &seeds), Agent::start("peer", &seeds));
    for change in [
        "set drain yes",
        "set ../ü/k v",
        "set gone 1",
        "delete gone",
        "set lease 1",
        "set lease 2 --ttl 30s",
    ] {
        agent.run(&change.split(' ').collect::<Vec<_>>()).success();
    }
    agent.run(&["set", "drain", &"x".repeat(70_000)]).failure(1);
    block_until("the peer is stored", || has_peer(state, peer.addr()) == Some(true));
    // The agent returns on another port, so the peer cannot find it.
    seed.process.signal("STOP");
    peer.process.signal("STOP");
    drop(agent);
    // A run that meets nobody must not forget them.
    drop(start(state, &seeds));
    peer.process.signal("CONT");

    let agent = start(state, &seeds);
    assert_eq!(keys(&agent), json!({"drain": "yes", "../ü/k": "v"}));
    let generation = &agent.started["generation_id"];
    peer.until(&["members", "--json"], |members| {
        members["nodes"][0]["generation_id"] == *generation
    });
    assert_eq!(keys(&peer), keys(&agent));
    block_until("the peer is no longer a seed", || !agent.get("/v1/seeds").contains(peer.addr()));
    agent.until_alive(2);
}

#[test]
fn of_a_stored_and_a_configured_value_the_later_change_wins() {
    let folder = Folder::with("[keys]\nkept = 'old'\nedited = 'old'\nreloaded = 'old'");
    let (state, file) = (folder.0.path(), folder.file());
    let args = ["--config", file.to_str().expect("text")];
    let mut agent = start(state, &args);
    for key in ["kept", "edited", "reloaded"] {
        agent.run(&["set", key, "set"]).success();
    }
    let reloaded = "[keys]\nkept = 'old'\nedited = 'old'\nreloaded = 'new'\nadded = 'new'";
    fs::write(&file, reloaded).expect("written");
    agent.process.signal("HUP");
    agent.process.log_line("reloaded");
    agent.run(&["set", "added", "set"]).success();
    drop(agent);
    fs::write(&file, reloaded.replace("edited = 'old'", "edited = 'new'")).expect("written");
    let expected = json!({"kept": "set", "edited": "new", "reloaded": "new", "added": "set"});
    assert_eq!(keys(&start(state, &args)), expected);
}

#[test]
fn a_deletion_lasts_until_the_key_is_set_or_changes_in_the_configuration() {
    let names = ["one", "batch", "stored", "delayed", "set", "leased", "edited", "reloaded"];
    let config = names.map(|key| format!("keys.{key} = 'old'\n")).concat();
    let folder = Folder::with(&config);
    let (state, file) = (folder.0.path(), folder.file());
    let args = ["--config", file.to_str().expect("text")];
    let mut agent = start(state, &args);
    for change in [
        "delete one",
        "set lease=1 --ttl 30s --delete batch",
        "set stored new",
        "delete stored",
        "delete delayed --ttl 1ms",
        "delete set leased edited reloaded",
        "set set new",
        "set leased new --ttl 30s",
    ] {
        agent.run(&change.split(' ').collect::<Vec<_>>()).success();
    }

    for config in [config.replace("reloaded = 'old'", "reloaded = 'new'"), config.clone()] {
        fs::write(&file, config).expect("written");
        agent.process.signal("HUP");
        agent.process.log_line("configuration reloaded");
    }
    drop(agent);

    for value in ["new", "old"] {
        let edited = config.replace("edited = 'old'", &format!("edited = '{value}'"));
        fs::write(&file, edited).expect("written");
        let expected = json!({"set": "new", "edited": value, "reloaded": "old"});
        assert_eq!(keys(&start(state, &args)), expected);
    }
}

#[test]
fn a_configured_key_returns_after_a_time_to_live_or_a_hold() {
    let folder = crate::short_folder();
    let args = ["--key=leased=old", "--key=held=old"];
    let agent = start(folder.path(), &args);
    agent.run(&["set", "leased", "new", "--ttl=30s"]).success();
    let mut hold = chitchat(["hold", "held", "new", "--", "true"]);
    run(hold.env("CHITCHAT_ADMIN_SOCKET", agent.socket())).success();
    drop(agent);

    assert_eq!(keys(&start(folder.path(), &args)), json!({"leased": "old", "held": "old"}));
}

#[test]
fn a_change_that_the_node_refuses_is_not_stored() {
    let folder = crate::short_folder();
    let agent = start(folder.path(), &["--limits-max-bytes-per-node=4KiB"]);
    agent.run(&["set", "kept=old", &format!("large={}", "x".repeat(2_500))]).success();

    agent.run(&["set", "kept=new", &format!("second={}", "x".repeat(2_500))]).failure(1);

    let before = keys(&agent);
    drop(agent);
    assert_eq!(keys(&start(folder.path(), &[])), before);
}

#[test]
fn a_hold_replaces_a_stored_value_for_good() {
    let folder = crate::short_folder();
    let agent = start(folder.path(), &[]);
    agent.run(&["set", "web", "stored"]).success();
    let mut hold = chitchat(["hold", "web", "held", "--", "true"]);
    run(hold.env("CHITCHAT_ADMIN_SOCKET", agent.socket())).success();

    agent.run(&["set", "later", "1"]).success();

    drop(agent);
    assert_eq!(keys(&start(folder.path(), &[])), json!({"later": "1"}));
}

#[test]
fn a_holder_yields_to_a_value_that_was_stored_between_two_restarts() {
    let folder = crate::short_folder();
    let socket = folder.path().join("link");
    let start_behind_link = || {
        let agent = start(folder.path(), &[]);
        std::os::unix::fs::symlink(agent.socket(), &socket).expect("a link");
        agent
    };
    let agent = start_behind_link();
    let mut hold = chitchat(["hold", "web", "held", "--", "sleep", "600"]);
    let mut hold = Running::start(hold.env("CHITCHAT_ADMIN_SOCKET", &socket));
    block_until("the key is held", || keys(&agent)["web"] == "held");
    fs::remove_file(&socket).expect("removed");
    drop(agent);

    start(folder.path(), &[]).run(&["set", "web", "stored"]).success();
    let agent = start_behind_link();

    hold.log_line("another client has changed it");
    assert_eq!(keys(&agent), json!({"web": "stored"}));
}

#[test]
fn a_start_that_fails_changes_nothing() {
    let [state, folder] = [(); 2].map(|()| crate::short_folder());
    start(state.path(), &["--key=drain=no"]).run(&["set", "drain", "yes"]).success();
    let (_taken, addr) = silent_address();
    let before = files(state.path());

    for node in ["a", "b"] {
        let mut failing = chitchat(["agent", "--cluster=test", "--transport=udp", "--insecure"]);
        failing.args(["--node", node, "--listen", &addr, "--state-dir"]).arg(state.path());
        let ended = run(failing.arg("--admin-socket").arg(folder.path().join("socket")));
        assert!(ended.code == Some(1) && ended.err.contains(&addr), "{ended:?}");
    }

    assert!(files(state.path()) == before);
}

#[test]
fn the_log_the_check_and_the_doctor_show_what_overrides_the_configuration() {
    let [state, folder] = [(); 2].map(|()| crate::short_folder());
    let args = ["--key=role=web", "--key=zone=a", "--key=tier=1"];
    let check = || {
        let mut check = command(folder.path(), "a");
        let settings = run(check.args(args).arg("--check").arg("--state-dir").arg(state.path()));
        let settings = settings.json();
        ["role", "zone", "tier"].map(|key| setting(&settings, &format!("keys.{key}")).0.clone())
    };
    let effective = [json!(["db"]), json!([]), json!(["1"])];

    let agent = start(state.path(), &args);
    agent.run(&["set", "role=db", "other=1", "--delete", "zone"]).success();
    assert_eq!(check(), effective);
    assert_found(
        &agent.run(&["doctor"]).out,
        &["override", r#""role" is "db", "zone" is deleted"#],
    );
    drop(agent);

    let before = files(state.path());
    assert_eq!(check(), effective);
    assert!(files(state.path()) == before);

    let mut agent = start(state.path(), &args);
    agent.process.log_line(state.path().to_str().expect("text"));
    let restored = agent.process.log_line("restored the stored keys");
    assert!(restored.contains(r#"count=3 overridden=["role", "zone"]"#), "{restored}");
}

#[test]
fn a_stored_value_of_format_1_wins_over_a_deletion() {
    let state = crate::short_folder();
    let file = |prefix| state.path().join(format!("{prefix}-{}.json", "0".repeat(32)));
    write_format_1(&file("deleted"), &json!({"key": "role", "configured": "web"}));
    write_format_1(
        &file("key"),
        &json!({"key": "role", "value": "db", "configured": "web", "x": 1}),
    );

    let agent = start(state.path(), &["--key=role=web"]);
    assert_eq!(keys(&agent), json!({"role": "db"}));
    agent.run(&["set", "zone", "a"]).success();
    drop(agent);
    assert_eq!(keys(&start(state.path(), &["--key=role=web"])), json!({"role": "db", "zone": "a"}));
}

#[test]
fn values_that_exceed_a_limit_are_set_aside_and_leave_room_for_the_keys_of_the_agent() {
    let [state, folder] = [(); 2].map(|()| crate::short_folder());
    let agent = start(state.path(), &[]);
    let many: BTreeMap<_, _> = (0..999).map(|number| (format!("k{number}"), "v")).collect();
    assert!(crate::storage::kills::send(&agent.socket(), &json!({"set": many})));
    agent.run(&["set", "a", &"x".repeat(2_000)]).success();
    drop(agent);

    let mut limited = command(folder.path(), "a");
    limited.args(["--limits-max-value-len=1500", "--limits-max-keys-per-node=100"]);
    limited.args(["--admin-http=0.0.0.0:0", "--state-dir"]).arg(state.path());
    let mut agent = Agent::start_command(&mut limited, folder);

    let restored = keys(&agent);
    assert_eq!(
        [&restored["k0"], &restored["k998"], &restored["a"]],
        [&json!("v"), &Value::Null, &Value::Null]
    );
    assert!(restored[chitchat_admin::api::METRICS_PORT].is_string(), "{restored}");
    agent.process.log_line("exceed a limit");
    agent.process.log_line("state.db.aside-1");
    stop(agent);

    for suffix in ["", "-wal"] {
        let file = |name| state.path().join(format!("{name}{suffix}"));
        fs::rename(file("state.db.aside-1"), file("state.db")).expect("moved");
    }
    assert_eq!(keys(&start(state.path(), &[])).as_object().expect("keys").len(), 1_000);
}

#[test]
fn a_second_agent_and_a_newer_format_are_rejected() {
    let [state, folder] = [(); 2].map(|()| crate::short_folder());
    let mut second = command(folder.path(), "b");
    second.arg("--state-dir").arg(state.path());
    let first = start(state.path(), &[]);
    assert!(run(&mut second).failure(1).contains("another agent"));
    drop(first);

    // On NFS, only the lock of the file reaches other hosts.
    let lock = fs::File::open(state.path().join("lock")).expect("a file");
    rustix::fs::flock(&lock, rustix::fs::FlockOperation::LockExclusive).expect("locked");
    assert!(run(&mut second).failure(1).contains("another agent"));

    fs::remove_file(state.path().join("lock")).expect("removed");
    fs::write(state.path().join("owner.json"), r#"{"version":3}"#).expect("written");
    let before = files(state.path());
    assert!(run(&mut second).failure(1).contains("version 3"));
    assert!(files(state.path()) == before);
}

/// Never change the sample. Its peer has an IPv6 address, to which this agent cannot send.
#[test]
fn the_sample_of_version_1_opens() {
    let folder = crate::storage::stored::copy_of("../state-v1");
    let agent = start(folder.path(), &["--key=role=indexer"]);
    assert_eq!(keys(&agent), json!({"drain": "yes", "role": "searcher"}));
    assert!(agent.get("/v1/seeds").contains("[2001:db8::7]:7280"));

    agent.run(&["delete", "drain"]).success();
    drop(agent);
    assert_eq!(keys(&start(folder.path(), &["--key=role=indexer"])), json!({"role": "searcher"}));
}

#[test]
fn stored_peers_can_be_forgotten_by_id_and_by_address() {
    let folder = crate::short_folder();
    let peers = json!({"b": ["[2001:db8::2]:7280"], "c": ["[2001:db8::3]:7280"]});
    write_format_1(&folder.path().join("peers.json"), &peers);
    let agent = start(folder.path(), &[]);

    agent.run(&["forget", "d"]).failure(4);
    agent.run(&["forget", "b"]).success();
    agent.run(&["forget", "[2001:db8::3]:7280"]).success();

    agent.run(&["members"]).success();
    drop(agent);
    assert!(!start(folder.path(), &[]).get("/v1/seeds").contains("2001:db8"));
}

#[test]
fn an_agent_without_seeds_says_that_it_waits_for_stored_peers() {
    let folder = crate::short_folder();
    let sample = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/state-v1/peers.json");
    fs::copy(sample, folder.path().join("peers.json")).expect("copied");

    let condition = start(folder.path(), &[]).get("/v1/condition");
    assert!(condition.contains("no stored peer has responded"), "{condition}");
}

/// 0.1.1 has stored public addresses of peers on a private network. This agent cannot send to IPv6.
#[test]
fn a_stored_peer_with_a_private_address_is_no_seed_at_its_public_one() {
    let folder = crate::short_folder();
    let data = json!({"b": ["[2001:db8::2]:7280", "[fd00::2]:7280"], "c": ["[2001:db8::3]:7280"]});
    write_format_1(&folder.path().join("peers.json"), &data);
    let seeds: Value =
        serde_json::from_str(&start(folder.path(), &[]).get("/v1/seeds")).expect("JSON");
    assert_eq!(seeds["seeds"], json!(["[fd00::2]:7280", "[2001:db8::3]:7280"]));
}

#[test]
fn peers_that_have_left_are_dropped_from_the_folder() {
    let folder = crate::short_folder();
    let file = folder.path().join("peers.json");
    let sample = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/state-v1/peers.json");
    fs::copy(sample, &file).expect("copied");
    let is_stored = |addr: &str| has_peer(folder.path(), addr);
    let seed = Agent::start("seed", &[]);
    let seeds = ["--seeds", seed.addr()];
    let agent = start(folder.path(), &seeds);
    let peer = Agent::start("peer", &seeds);
    block_until("the peer is stored", || is_stored(peer.addr()) == Some(true));
    peer.process.signal("TERM");
    block_until("the peer is dropped", || is_stored(peer.addr()) == Some(false));
    block_until("that of the last run is dropped", || is_stored("2001:db8::7") == Some(false));
    block_until("the seed is stored", || is_stored(seed.addr()) == Some(true));
    assert!(!agent.get("/v1/seeds").contains("2001:db8::7"));
}
