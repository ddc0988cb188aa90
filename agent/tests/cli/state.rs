//! The state folder. Dropping an agent kills it with SIGKILL.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc;
use std::time::Duration;

use chitchat_test_support::size::quick_or_full;
use chitchat_test_support::wait::{BLOCKING_LIMIT, block_until, finishes};
use serde_json::{Value, json};

use crate::agent::{Agent, command, detecting};
use crate::config::Folder;
use crate::process::{chitchat, run};

pub(crate) fn start(state: &Path, args: &[&str]) -> Agent {
    Agent::start("a", &[&["--state-dir", state.to_str().expect("text")], args].concat())
}

fn keys(agent: &Agent) -> Value {
    agent.run(&["members", "a", "--json"]).json()["keys"].take()
}

/// Without the file that names the owner.
fn files(folder: &Path) -> Vec<PathBuf> {
    let all = folder.read_dir().expect("a folder").map(|entry| entry.expect("a file").path());
    all.filter(|file| !file.ends_with("owner.json")).collect()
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
        "set lease 2 --ttl 1h",
        "set later 1",
        "delete later --ttl 1h",
    ] {
        agent.run(&change.split(' ').collect::<Vec<_>>()).success();
    }
    agent.run(&["set", "drain", &"x".repeat(70_000)]).failure(1);
    block_until("the peer is stored", || {
        fs::read_to_string(state.join("peers.json")).is_ok_and(|text| text.contains(peer.addr()))
    });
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

/// Whether the agent has acknowledged the write.
fn put(socket: &Path, key: &str, value: u64) -> bool {
    send(socket, &format!("PUT /v1/keys/{key}"), &format!("{value:09}"))
}

fn send(socket: &Path, line: &str, body: &str) -> bool {
    let request = format!("{line} HTTP/1.0\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    let mut status = [0; 12];
    let exchanged = UnixStream::connect(socket).and_then(|mut stream| {
        stream.write_all(request.as_bytes())?;
        stream.read_exact(&mut status)
    });
    exchanged.is_ok() && status.ends_with(b"200")
}

#[test]
fn kills_during_writes_lose_no_acknowledged_key() {
    let folder = crate::short_folder();
    let mut acknowledged = BTreeMap::<String, u64>::new();
    for round in (0..=200).step_by(quick_or_full(10, 1)) {
        let mut agent = start(folder.path(), &[]);
        let restored = keys(&agent);
        for (key, least) in &acknowledged {
            let value = restored[key].as_str().and_then(|value| value.parse().ok());
            assert!(value >= Some(*least), "round {round}: {key} is {value:?}, and was {least}");
        }
        let (sender, writes) = mpsc::channel();
        for writer in 0..2 {
            let (socket, sender) = (agent.socket(), sender.clone());
            std::thread::spawn(move || {
                for value in round * 1_000_000.. {
                    let key = format!("{writer}/{}", value % 17);
                    if !put(&socket, &key, value) || sender.send((key, value)).is_err() {
                        return;
                    }
                }
            });
        }
        drop(sender);
        acknowledged.extend([writes.recv_timeout(BLOCKING_LIMIT).expect("a write succeeds")]);
        // Varies the step of a write at which the kill arrives.
        std::thread::sleep(Duration::from_micros(round * 20));
        agent.process.kill();
        acknowledged.extend(writes);
    }
    let _agent = start(folder.path(), &[]);
    assert!(files(folder.path()).iter().all(|file| file.extension() == Some("json".as_ref())));
}

#[test]
fn a_kill_leaves_all_or_none_of_several_keys() {
    let folder = crate::short_folder();
    // Each change replaces the values of 6 keys, and moves a mark from one key to another.
    let state = |number: u64| -> BTreeMap<String, String> {
        let keys = (0..6).map(|key| key.to_string()).chain([format!("mark-{}", number % 2)]);
        keys.map(|key| (key, number.to_string())).collect()
    };
    let mut acknowledged = 0;
    for round in 0..quick_or_full(8, 24) {
        let mut agent = start(folder.path(), &[]);
        let restored = keys(&agent);
        let number = restored["0"].as_str().map_or(0, |it| it.parse().expect("a number"));
        assert!(number >= acknowledged, "round {round}");
        assert!(round == 0 || restored == json!(state(number)), "round {round}: {restored}");
        let (socket, (sender, writes)) = (agent.socket(), mpsc::channel());
        std::thread::spawn(move || {
            (number + 1..).all(|number| {
                let mark = format!("mark-{}", (number + 1) % 2);
                let body = json!({"set": state(number), "delete": [mark]}).to_string();
                send(&socket, "POST /v1/keys", &body) && sender.send(number).is_ok()
            })
        });
        acknowledged = writes.recv_timeout(BLOCKING_LIMIT).expect("a write succeeds");
        // Most kills should come while files are renamed.
        let path = folder.path().to_owned();
        finishes("a journal", move || {
            let is_journal = |file: &PathBuf| file.extension() == Some("journal".as_ref());
            while round % 4 > 0 && !files(&path).iter().any(is_journal) {}
            agent.process.kill();
        });
        acknowledged = writes.iter().last().unwrap_or(acknowledged);
    }
}

#[test]
fn several_keys_with_a_time_to_live_are_not_stored() {
    let folder = crate::short_folder();
    start(folder.path(), &[]).run(&["set", "zone=a", "tier=b", "--ttl=1h"]).success();
    assert_eq!(keys(&start(folder.path(), &[])), json!({}));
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
        "set lease=1 --ttl 1h --delete batch",
        "set stored new",
        "delete stored",
        "delete delayed --ttl 1h",
        "delete set leased edited reloaded",
        "set set new",
        "set leased new --ttl 1h",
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
    agent.run(&["set", "leased", "new", "--ttl=1h"]).success();
    let mut hold = chitchat(["hold", "held", "new", "--", "true"]);
    run(hold.env("CHITCHAT_ADMIN_SOCKET", agent.socket())).success();
    drop(agent);

    assert_eq!(keys(&start(folder.path(), &args)), json!({"leased": "old", "held": "old"}));
}

/// An agent that is rolled back reads the files with these names, and ignores all others.
#[test]
fn files_of_keys_are_as_in_the_sample_of_version_1_and_deletions_have_their_own() {
    let folder = crate::short_folder();
    let sample = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/state-v1");
    let agent = start(folder.path(), &["--key=role=indexer", "--key=zone=a"]);

    agent.run(&["set", "drain=yes", "role=searcher", "zone=b"]).success();
    agent.run(&["delete", "zone"]).success();

    let key_files = |folder: &Path| -> BTreeMap<_, _> {
        let files = files(folder).into_iter();
        let named = files.map(|file| (file.file_name().expect("a name").to_owned(), file));
        named
            .filter(|(name, _)| name.to_string_lossy().starts_with("key-"))
            .map(|(name, file)| (name, fs::read_to_string(file).expect("text")))
            .collect()
    };
    assert_eq!(key_files(folder.path()), key_files(&sample));
}

/// An agent that is rolled back does not remove a deletion when it stores the key.
#[test]
fn a_stored_value_wins_over_a_stored_deletion() {
    let [deleted, set] = [(); 2].map(|()| crate::short_folder());
    let args = ["--key=role=web"];
    start(deleted.path(), &args).run(&["delete", "role"]).success();
    start(set.path(), &args).run(&["set", "role", "db"]).success();
    for file in files(set.path()) {
        fs::copy(&file, deleted.path().join(file.file_name().expect("a name"))).expect("copied");
    }

    assert_eq!(keys(&start(deleted.path(), &args)), json!({"role": "db"}));
}

#[test]
fn the_checksum_covers_the_stored_bytes_including_unknown_fields() {
    let folder = crate::short_folder();
    start(folder.path(), &[]).run(&["set", "drain", "no"]).success();
    let data = r#"{"key":"drain","value":"yes","configured":null,"unknown":1}"#;
    let checksum = &blake3::hash(data.as_bytes()).to_hex()[..32];
    let content = format!(r#"{{"version":1,"checksum":"{checksum}","data":{data}}}"#);
    fs::write(&files(folder.path())[0], content).expect("written");

    assert_eq!(keys(&start(folder.path(), &[])), json!({"drain": "yes"}));
}

/// A limit on the size of files stands in for a full disk.
#[test]
fn a_set_that_cannot_be_stored_fails_and_changes_nothing() {
    let [state, folder] = [(); 2].map(|()| crate::short_folder());
    let inner = command(folder.path(), "a");
    let mut limited = Command::new("/bin/sh");
    limited.args(["-c", "trap '' XFSZ; ulimit -f 4; exec \"$@\"", "sh"]).env_clear();
    limited.arg(inner.get_program()).args(inner.get_args()).arg("--transport=udp");
    let agent = Agent::start_command(limited.arg("--state-dir").arg(state.path()), folder);
    agent.run(&["set", "k", "short"]).success();
    agent.run(&["set", "k", &"x".repeat(9_000)]).failure(1);
    assert_eq!((keys(&agent), files(state.path()).len()), (json!({"k": "short"}), 1));
    drop(agent);
    assert_eq!(keys(&start(state.path(), &[])), json!({"k": "short"}));
}

#[test]
fn files_that_are_damaged_or_exceed_a_limit_are_set_aside_and_reported() {
    let folder = crate::short_folder();
    let agent = start(folder.path(), &[]);
    for (key, value) in [("good", "1"), ("flipped", "yes"), ("long", &"x".repeat(2_000))] {
        agent.run(&["set", key, value]).success();
    }
    drop(agent);
    for file in files(folder.path()) {
        fs::write(&file, fs::read_to_string(&file).expect("text").replace("yes", "yet"))
            .expect("written");
    }
    fs::write(folder.path().join("peers.json"), "{\"vers").expect("written");
    let mut agent = start(folder.path(), &["--limits-max-value-len=1500"]);
    assert_eq!(keys(&agent), json!({"good": "1"}));
    for _ in 0..3 {
        agent.process.log_line(".aside-1");
    }
    assert_eq!(files(folder.path()).len(), 4);
}

#[test]
fn a_second_agent_and_a_newer_format_are_rejected() {
    let [state, folder] = [(); 2].map(|()| crate::short_folder());
    let mut second = command(folder.path(), "b");
    second.arg("--state-dir").arg(state.path());
    let first = start(state.path(), &[]);
    assert!(run(&mut second).failure(1).contains("another agent"));
    drop(first);
    let file = state.path().join("peers.json");
    fs::write(&file, r#"{"version":2}"#).expect("written");
    assert!(run(&mut second).failure(1).contains("version 2"));
    assert_eq!(files(state.path()), [file]);
}

/// Never change the sample. Its peer has an IPv6 address, to which this agent cannot send.
#[test]
fn the_sample_of_version_1_opens() {
    let folder = crate::short_folder();
    for file in files(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/state-v1").as_ref()) {
        fs::copy(&file, folder.path().join(file.file_name().expect("a name"))).expect("copied");
    }
    let agent = start(folder.path(), &["--key=role=indexer"]);
    assert_eq!(keys(&agent), json!({"drain": "yes", "role": "searcher"}));
    assert!(agent.get("/v1/seeds").contains("[2001:db8::7]:7280"));
    agent.run(&["delete", "drain"]).success();
    assert_eq!(files(folder.path()).len(), 2);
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
    let checksum = &blake3::hash(data.to_string().as_bytes()).to_hex()[..32];
    let file = json!({"version": 1, "checksum": checksum, "data": data});
    fs::write(folder.path().join("peers.json"), file.to_string()).expect("written");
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
    let is_stored = |addr: &str| fs::read_to_string(&file).expect("a file").contains(addr);
    let seed = Agent::start("seed", &[]);
    let seeds = ["--seeds", seed.addr()];
    let agent = start(folder.path(), &seeds);
    let peer = Agent::start("peer", &seeds);
    block_until("the peer is stored", || is_stored(peer.addr()));
    peer.process.signal("TERM");
    block_until("the peer is dropped", || !is_stored(peer.addr()));
    block_until("that of the last run is dropped", || !is_stored("2001:db8::7"));
    assert!(is_stored(seed.addr()) && !agent.get("/v1/seeds").contains("2001:db8::7"));
}
