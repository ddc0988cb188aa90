//! State folders that belong to another node, cannot be written, or are damaged.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use chitchat::tls::generate_secret;
use chitchat_test_support::wait::block_until;
use serde_json::json;

use crate::agent::{Agent, command, silent_address};
use crate::diagnosis::condition::doctor;
use crate::diagnosis::doctor::assert_found;
use crate::process::{chitchat, run, without_privileges};
use crate::settings::config::Folder;
use crate::storage::state::{has_empty_log, has_peer, has_row, start, stop};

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
    block_until("the peers are stored", || has_peer(state, peer.addr()) == Some(true));
    drop(original);
    let checked = run(command(state, "b").arg("--check").arg("--state-dir").arg(state));
    assert!(checked.code == Some(0) && checked.err.contains("belongs to"), "{checked:?}");
    for (cluster, node) in [("test", "b"), ("other", "a")] {
        let mut clone = start_as(cluster, node, state);
        assert!(clone.process.log_line("belongs to").contains("adopt"));
        assert_eq!(clone.keys_of(node), json!({}));
        assert!(!clone.get("/v1/seeds").contains(peer.addr()));
        drop(clone);

        let mut owner = start(state, &[]);
        assert_eq!(owner.keys_of("a"), json!({"primary": "yes"}));
        // The files move back after the start. Until then, the next node has nothing to set aside.
        owner.process.log_line("is in use again");
    }
}

#[test]
fn the_files_of_another_node_can_be_adopted_before_and_after_a_start() {
    let folder = crate::short_folder();
    let state = folder.path();
    start(state, &[]).run(&["set", "primary", "yes"]).success();
    fs::remove_file(state.join("owner.json")).expect("removed");
    let renamed = start_as("test", "b", state);
    assert_eq!(renamed.keys_of("b"), json!({"primary": "yes"}));
    renamed.run(&["set", "primary", "yes"]).success();
    drop(renamed);

    let other = start_as("test", "c", state);
    assert_eq!(other.keys_of("c"), json!({}));
    other.run(&["set", "zone", "c"]).success();
    drop(other);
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
fn check_fails_on_an_unreadable_database_only_if_the_start_would_read_it() {
    let config = Folder::with("cluster = 'test'\ntransport = 'udp'\ninsecure = true");
    let state = config.0.path();
    let check = |node| {
        let below =
            paths(state).filter(|path| path.is_dir()).flat_map(|it| Vec::from_iter(paths(&it)));
        for path in paths(state).chain(below).chain([state.to_owned()]) {
            // Writable, but not readable.
            let mode = if path.ends_with("state.db") { 0o222 } else { 0o777 };
            fs::set_permissions(path, Permissions::from_mode(mode)).expect("changed");
        }
        let mut check = without_privileges(["agent", "--check", "--node", node, "--config"]);
        run(check.arg(config.file()).arg("--state-dir").arg(state))
    };

    start(state, &[]).run(&["set", "zone", "a"]).success();
    assert!(check("a").failure(1).contains("state.db"));
    check("b").success();

    start_as("test", "b", state).run(&["set", "zone", "b"]).success();
    assert!(check("a").failure(1).contains("state.db"), "the key would return with its owner");
}

/// Runs the command of an agent through another program.
pub(crate) fn start_through(wrapper: &mut Command, state: &Path, args: &[&str]) -> Agent {
    let folder = crate::short_folder();
    let inner = command(folder.path(), "a");
    wrapper.arg(inner.get_program()).args(inner.get_args()).args(args);
    wrapper.args(["--transport=udp", "--admin-http=127.0.0.1:0", "--state-dir"]).arg(state);
    Agent::start_command(wrapper, folder)
}

/// A limit on the size of files stands in for a full disk.
pub(crate) fn start_on_full_disk(state: &Path, args: &[&str]) -> Agent {
    let mut limited = Command::new("/bin/sh");
    limited.args(["-c", "trap '' XFSZ; ulimit -f 0; exec \"$@\"", "sh"]).env_clear();
    start_through(&mut limited, state, args)
}

#[test]
fn a_reload_on_a_full_disk_replaces_several_stored_keys() {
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
    let restored = start(state.path(), &[&flag]).keys_of("a");
    assert_eq!(restored, json!({"zone": "b", "tier": "b", "kept": "a"}));
}

#[test]
fn a_stored_key_that_a_reload_has_replaced_is_removed_once_the_disk_works() {
    let (config, folder) = (Folder::with(""), crate::short_folder());
    let [state, moved] = ["state", "moved"].map(|name| folder.path().join(name));
    let mut agent = start(&state, &[&format!("--config={}", config.file().display())]);
    agent.run(&["set", "zone=replaced", "tier=kept"]).success();
    fs::rename(&state, &moved).expect("moved");
    fs::write(config.file(), "keys.zone = 'configured'").expect("written");
    agent.process.signal("HUP");
    agent.process.log_line("configuration reloaded");
    assert_eq!(has_row(&moved, "key", "replaced"), Some(true));

    fs::rename(&moved, &state).expect("moved");

    block_until("the row is removed", || has_row(&state, "key", "replaced") == Some(false));
    drop(agent);
    assert_eq!(start(&state, &[]).keys_of("a"), json!({"tier": "kept"}));
}

#[test]
fn an_agent_on_a_full_disk_runs_and_says_so() {
    let state = crate::short_folder();
    let mut agent = start_on_full_disk(state.path(), &[]);
    agent.process.log_line("the state folder cannot be written");
    assert_eq!(agent.get("/ready"), "ready: the state folder cannot be written\n");
    assert_found(&doctor(&agent), &["fault state"]);
    agent.run(&["set", "lease", "1", "--ttl", "1h"]).success();
    let error = agent.run(&["set", "zone=a", "tier=b"]).failure(1);
    assert!(["`state_dir`", "/dev/null", "--ttl"].iter().all(|it| error.contains(it)), "{error}");
    assert_eq!(agent.keys_of("a"), json!({"lease": "1"}));
}

#[test]
fn a_storage_problem_is_logged_once_and_ends_without_another_write() {
    let folder = crate::short_folder();
    let [state, moved] = ["state", "moved"].map(|name| folder.path().join(name));
    let mut agent = start(&state, &[]);
    agent.run(&["set", "tier", "a"]).success();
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
fn confirmed_writes_survive_the_deletion_of_the_log() {
    let state = crate::short_folder();
    let agent = start(state.path(), &[]);
    agent.run(&["set", "earlier=1", "gone=1"]).success();

    fs::remove_file(state.path().join("state.db-wal")).expect("removed");
    agent.run(&["set", "later=1"]).success();
    agent.run(&["delete", "gone"]).success();
    drop(agent);

    assert_eq!(start(state.path(), &[]).keys_of("a"), json!({"earlier": "1", "later": "1"}));
}

#[test]
fn writes_to_the_open_database_do_not_hide_an_unwritable_directory() {
    let folder = crate::short_folder();
    let state = folder.path().join("state");
    fs::set_permissions(folder.path(), Permissions::from_mode(0o777)).expect("changed");
    let mut command = without_privileges(command(folder.path(), "a").get_args());
    command.args(["--transport=udp", "--admin-http=127.0.0.1:0", "--state-dir"]).arg(&state);
    let agent = Agent::start_command(&mut command, folder);
    let has_problem = || agent.get("/v1/condition").contains("the state folder cannot be written");
    agent.run(&["set", "zone", "a"]).success();

    fs::set_permissions(&state, Permissions::from_mode(0o555)).expect("changed");
    assert_found(&doctor(&agent), &["fault state"]);
    block_until("the problem is reported", has_problem);
    agent.run(&["set", "zone", "b"]).success();
    assert!(has_problem());

    fs::set_permissions(&state, Permissions::from_mode(0o700)).expect("changed");
    doctor(&agent);
    block_until("the problem ends", || !has_problem());
}

#[test]
fn a_read_only_directory_gives_its_keys_and_fails_writes() {
    for sample in ["0.2.0/state", "0.3.0/state"] {
        let (state, folder) = (crate::storage::stored::copy_of(sample), crate::short_folder());
        run(Command::new("chmod").args(["-R", "a=rX"]).arg(state.path())).success();
        fs::set_permissions(folder.path(), Permissions::from_mode(0o777)).expect("changed");
        let mut command = without_privileges(command(folder.path(), "a").get_args());
        command.args(crate::storage::stored::CONFIGURED).args(["--transport=udp", "--state-dir"]);
        let agent = Agent::start_command(command.arg(state.path()), folder);

        let error = agent.run(&["set", "drain", "no"]).failure(1);

        assert!(error.contains("ermission denied"), "{error}");
        assert_eq!(agent.keys_of("a"), crate::storage::stored::keys_of_sample());
        run(Command::new("chmod").args(["-R", "u+w"]).arg(state.path())).success();
    }
}

#[test]
fn a_damaged_database_is_set_aside_and_its_intact_rows_stay() {
    type Damage = fn(&mut Vec<u8>);
    let flip_a_value: Damage = |bytes| {
        let at = bytes.windows(7).position(|text| text == b"fragile").expect("the value");
        bytes[at] ^= 1;
    };
    let cases: [(Damage, _); 3] = [
        (flip_a_value, json!({"good": "1"})),
        (|bytes| bytes[..100].fill(0xff), json!({})),
        (Vec::clear, json!({})),
    ];

    for (damage, mut expected) in cases {
        let [state, folder] = [(); 2].map(|()| crate::short_folder());
        let agent = start(state.path(), &[]);
        agent.run(&["set", "flipped=fragile", "good=1"]).success();
        let file = state.path().join("state.db");
        block_until("the idle agent empties its log", || has_empty_log(state.path()));
        drop(agent);
        let mut bytes = fs::read(&file).expect("a database");
        damage(&mut bytes);
        fs::write(&file, &bytes).expect("written");

        let checked =
            run(command(folder.path(), "a").arg("--check").arg("--state-dir").arg(state.path()));
        assert!(checked.code == Some(0) && checked.err.contains("damaged"), "{checked:?}");
        let mut agent = start(state.path(), &[]);
        agent.process.log_line("is damaged");
        agent.process.log_line("state.db.aside-1");
        agent.run(&["set", "later", "1"]).success();
        drop(agent);

        expected["later"] = json!("1");
        assert_eq!(start(state.path(), &[]).keys_of("a"), expected);
        assert!(fs::read(state.path().join("state.db.aside-1")).expect("a file") == bytes);
    }
}

#[test]
fn keys_stay_with_their_cluster_unless_only_its_secret_or_its_seeds_change() {
    let (config, state) = (Folder::with(""), crate::short_folder());
    let secrets = [(); 3].map(|()| generate_secret().expect("a secret"));
    let seeds = [(); 3].map(|()| silent_address());
    let configure = |secret: usize, seed: usize| {
        fs::write(config.0.path().join("secret"), &secrets[secret]).expect("written");
        let settings = format!("secret_file = 'secret'\nseeds = ['{}']", seeds[seed].1);
        fs::write(config.file(), settings).expect("written");
    };
    let flag = format!("--config={}", config.file().display());
    let start_with = |secret, seed| {
        configure(secret, seed);
        let agent = start(state.path(), &[&flag, "--transport=quic"]);
        // This also waits until the owner is recorded.
        agent.run(&["set", "other", "1"]).success();
        agent
    };
    let has_token = |agent: Agent| agent.run(&["get", "token", "--no-wait"]).code == Some(0);

    start_with(0, 0).run(&["set", "token", "private"]).success();
    assert!(!has_token(start_with(1, 1)));
    assert!(has_token(start_with(0, 2)), "it returns, and the seeds may differ");
    assert!(has_token(start_with(2, 2)));

    let agent = start_with(2, 2);
    configure(0, 0);
    agent.process.signal("HUP");
    block_until("the reload is recorded", || {
        fs::read_to_string(state.path().join("owner.json")).is_ok_and(|it| it.contains(&seeds[0].1))
    });
    stop(agent);
    assert!(!has_token(start_with(2, 2)));
    assert!(has_token(start_with(0, 0)));
}
