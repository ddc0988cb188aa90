//! What SIGHUP applies, and what the log and `doctor` say about the rest.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use chitchat::tls::ClusterCa;
use serde_json::json;

use crate::agent::{Agent, silent_address};
use crate::diagnosis::condition::doctor;
use crate::diagnosis::doctor::{assert_found, findings};
use crate::process::{chitchat, run};

const BASE: &str = "cluster = 'test'\nnode = 'a'\nlisten = '127.0.0.1:0'\n\
                    admin.socket = 'admin.sock'";
const PLAIN: &str = "transport = 'udp'\ninsecure = true";
const SECURE: &str = "secret_file = 'secret'";

/// A new value for each setting that a reload applies. The test adds `seeds`.
const RELOADED: &str = "\
    log = 'info,hyper=warn'
    on_sigterm = 'stop'
    secret_file = 'other-secret'
    tls.ca = 'ca.pem'
    tls.cert = 'cert.pem'
    tls.key = 'key.pem'
    tls.crls = 'crl.pem'";

/// A new value for each of the other settings.
const FIXED: &str = "\
    cluster = 'other'
    node = 'b'
    listen = '127.0.0.1:7280'
    advertise = '127.0.0.1:7280'
    state_dir = 'state'
    ready_min_nodes = 2
    transport = 'auto'
    insecure = true
    gossip_interval = '1s'
    dead_node_grace_period = '12h'
    log_format = 'json'
    tls.crl_required = true
    tls.san_template = 'other://{cluster_id}/{node_id}'
    admin.socket = 'other.sock'
    admin.http = '127.0.0.1:0'
    admin.http_hosts = 'example.org'
    admin.show = 'role'
    phi_threshold = 9
    max_interval = '20s'
    shared_silence_grace_period = '7s'
    detect_closed_ports = false
    fanout = 2
    push_fanout = 2
    push_delay = '7ms'
    max_push_delay = '70ms'
    push_bytes_per_second = '3MiB'
    marked_for_deletion_grace_period = '3h'
    seeds_interval = '70s'
    reject_future_generations = false
    limits.max_nodes = 700
    limits.max_key_len = 700
    limits.max_value_len = 7000
    limits.max_keys_per_node = 7000
    limits.max_bytes_per_node = '7MiB'
    limits.max_pending_exchanges = 700
    limits.max_early_bytes = '7MiB'
    limits.max_train_bytes = '3MiB'
    limits.max_decompressed_len = '3MiB'
    limits.max_removed_nodes = 700
    max_message_len = 60000
    preferred_message_len = 7000
    send_queue_bytes = '3MiB'
    receive_queue_bytes = '7MiB'
    receive_queue_messages = 700
    socket_buffer_bytes = '3MiB'
    send_queue_bytes_total = '70MiB'
    max_connections = 700
    gossip_connections = 70
    idle_timeout = '70s'
    keep_alive = '7s'
    max_handshakes = 70
    max_handshakes_per_network = 7
    max_unproven_handshakes = 7";

/// Starts an agent that has all its settings in a file, next to two secrets.
fn start(settings: &str) -> Agent {
    let folder = crate::short_folder();
    for name in ["secret", "other-secret"] {
        let path = folder.path().join(name);
        fs::write(&path, run(&mut chitchat(["secret"])).success()).expect("written");
        fs::set_permissions(path, Permissions::from_mode(0o600)).expect("changed");
    }

    let file = folder.path().join("chitchat.toml");
    fs::write(&file, format!("{BASE}\n{settings}")).expect("written");
    Agent::start_command(chitchat(["agent", "--json", "--config"]).arg(file), folder)
}

fn file_of(agent: &Agent) -> PathBuf {
    agent.socket().with_file_name("chitchat.toml")
}

fn edit(agent: &Agent, settings: &str) {
    fs::write(file_of(agent), format!("{BASE}\n{settings}")).expect("written");
}

/// Sends SIGHUP, checks whether the reload is complete, and returns the log up to its end.
#[track_caller]
fn reload(agent: &mut Agent, is_complete: bool) -> String {
    agent.process.signal("HUP");
    let mut log = String::new();
    while !log.contains("configuration reloaded") && !log.contains("previous configuration") {
        log += &agent.process.log_line("");
    }
    assert!(log.contains(&format!("complete={is_complete}")), "{log}");
    log
}

fn names(settings: &str) -> BTreeSet<&str> {
    settings.lines().filter_map(|line| line.split_whitespace().next()).collect()
}

/// Returns the quoted names on the lines that contain `marker`.
fn named<'a>(text: &'a str, marker: &str) -> BTreeSet<&'a str> {
    let lines = text.lines().filter(|line| line.contains(marker));
    lines.flat_map(|line| line.split(['"', '`']).skip(1).step_by(2)).collect()
}

#[test]
fn every_setting_is_either_applied_or_named_by_each_reload_and_the_doctor() {
    let (_silent, seed) = silent_address();
    let reloaded = format!("{RELOADED}\nseeds = '{seed}'");
    let all = format!("{FIXED}\n{reloaded}");
    let flags: BTreeSet<_> = names(&all).iter().map(|name| name.replace(['.', '_'], "-")).collect();
    for flag in crate::settings::config::settings() {
        assert!(flags.contains(&flag), "add {flag} to RELOADED or FIXED");
    }

    let mut agent = start(SECURE);
    let folder = agent.socket().with_file_name("");
    let ca = ClusterCa::generate("test").expect("a CA");
    ca.issue("a").expect("a certificate").write_pem_files(&folder).expect("written");
    ca.revoke(&[]).expect("a list").write_pem_file(folder.join("crl.pem")).expect("written");
    fs::write(file_of(&agent), &all).expect("written");
    let found = doctor(&agent);
    assert_eq!(named(&found, "in effect; reload"), names(&reloaded), "{found}");

    for _ in 0..2 {
        assert_eq!(named(&reload(&mut agent, true), "after a restart"), names(FIXED));
        let found = agent.run(&["doctor"]).out;
        assert_eq!(named(&found, "in effect; restart"), names(FIXED));
        assert!(!found.contains("in effect; reload"), "{found}");
        assert_found(&found, &["good", "certificate", "valid for"]);
        assert_found(&found, &["good", "seeds"]);
    }

    edit(&agent, &reloaded);
    assert!(!reload(&mut agent, true).contains("after a restart"));
    assert!(!doctor(&agent).contains("pending"));
}

#[test]
fn another_spelling_of_a_value_is_no_change() {
    let spellings = [
        ("gossip_interval", ["'500ms'", "'0.5s'"]),
        ("keep_alive", ["'off'", "false"]),
        ("detect_closed_ports", ["true", "'yes'"]),
        ("fanout", ["2", "'02'"]),
        ("phi_threshold", ["9", "9.0"]),
        ("limits.max_key_len", ["1024", "'1KiB'"]),
        ("transport", ["'tcp-tls'", "'TCP_TLS'"]),
        ("log", ["'info'", "'INFO'"]),
        ("log_format", ["'text'", "'Text'"]),
        ("state_dir", ["'state'", "'./state/'"]),
        ("admin.http", ["'127.0.0.1:0'", "'127.0.0.1:00'"]),
        ("admin.show", ["['a', 'b']", "['b', 'a']"]),
    ];
    let [before, after] = [0, 1].map(|index| {
        spellings.map(|(name, values)| format!("{name} = {}\n", values[index])).concat() + SECURE
    });
    let mut agent = start(&before);

    edit(&agent, &after);

    let found = doctor(&agent) + &reload(&mut agent, true);
    assert!(!found.contains("pending") && !found.contains("after a restart"), "{found}");
}

#[test]
fn the_doctor_warns_of_plaintext_for_as_long_as_it_is_in_use() {
    let mut agent = start(PLAIN);
    edit(&agent, SECURE);
    reload(&mut agent, true);

    assert!(!agent.run(&["doctor"]).success().contains("certificate"));
    for found in [doctor(&agent), findings(&["--config", file_of(&agent).to_str().expect("text")])]
    {
        assert_found(&found, &["warning transport", "no authentication"]);
        assert_found(&found, &["warning pending", "`transport`", "`secret_file`", "restart"]);
    }

    edit(&agent, "mistake = true");
    let found = doctor(&agent);
    assert_found(&found, &["fault configuration", "mistake"]);
    assert_found(&found, &["warning transport", "no authentication"]);
}

#[test]
fn credentials_stay_in_effect_if_the_new_ones_are_unreadable_or_the_transport_needs_none() {
    let mut agent = start(SECURE);
    for (settings, is_complete, remedy, problem) in [
        ("secret_file = 'gone'", false, "reload", "gone"),
        (PLAIN, true, "restart", "no authentication"),
    ] {
        edit(&agent, settings);
        reload(&mut agent, is_complete);

        let found = agent.run(&["doctor"]).out;
        assert_found(&found, &["good", "from a shared secret"]);
        assert_found(&found, &["`secret_file`", "not in effect", remedy]);
        assert_found(&found, &["with the pending changes", problem]);
    }
}

#[test]
fn a_rejected_key_changes_no_other_and_fails_each_reload() {
    for state in ["", "state_dir = 'state'"] {
        let settings = |limit: usize, keys: &str| {
            format!("{PLAIN}\n{state}\nlimits.max_value_len = {limit}\nkeys = {{ {keys} }}")
        };
        let mut agent = start(&settings(2_000, "old = 1, role = 1"));

        let large = "x".repeat(3_000);
        edit(&agent, &settings(4_000, &format!("added = 2, large = '{large}', role = 2")));
        for _ in 0..2 {
            assert_found(&reload(&mut agent, false), &["cannot set a key", "key=\"large\""]);
            assert_eq!(agent.keys_of("a"), json!({"old": "1", "role": "1"}));
        }
        assert_found(&doctor(&agent), &["warning pending", "`keys`"]);

        edit(&agent, &settings(2_000, "added = 2, role = 2"));
        reload(&mut agent, true);
        assert_eq!(agent.keys_of("a"), json!({"added": "2", "role": "2"}));

        // A change that was applied is not applied again.
        agent.run(&["set", "role", "3"]).success();
        reload(&mut agent, true);
        assert_eq!(agent.keys_of("a"), json!({"added": "2", "role": "3"}));
    }
}

#[test]
fn a_rejected_reload_loses_no_stored_key() {
    let state = crate::short_folder();
    let settings = format!("{PLAIN}\nstate_dir = {:?}", state.path());
    let mut agent = start(&format!("{settings}\nlimits.max_value_len = 2000"));
    agent.run(&["set", "before", "stored"]).success();

    let large = "x".repeat(3_000);
    edit(&agent, &format!("{settings}\nkeys = {{ before = 1, after = 1, large = '{large}' }}"));
    reload(&mut agent, false);
    agent.run(&["set", "after", "stored"]).success();
    drop(agent);

    assert_eq!(start(&settings).keys_of("a"), json!({"before": "stored", "after": "stored"}));
}

#[test]
fn a_reload_changes_the_log_level_and_the_response_to_sigterm() {
    let mut agent = start(&format!("{PLAIN}\nlog = 'error'\non_sigterm = 'stop'"));
    edit(&agent, PLAIN);
    reload(&mut agent, true);

    agent.process.signal("TERM");
    agent.process.log_line("left the cluster;");
}

#[test]
fn a_reload_does_not_wait_for_a_new_state_directory_that_hangs() {
    let agent = start(PLAIN);
    let hung = crate::short_folder();
    let pipe = hung.path().join("owner.json");
    run(std::process::Command::new("mkfifo").arg(pipe)).success();

    edit(&agent, &format!("{PLAIN}\nstate_dir = {:?}", hung.path()));
    let reloaded = agent.run(&["reload"]);
    assert!(reloaded.code == Some(0) && reloaded.err.contains("`state_dir`"), "{reloaded:?}");
}

#[cfg(target_os = "linux")]
#[test]
fn the_periodic_check_of_pending_changes_neither_logs_nor_writes_nor_loads_credentials_again() {
    use chitchat_test_support::wait::block_until;
    use rustix::fs::inotify::{self, CreateFlags, WatchFlags};

    let watch = |path: &std::path::Path, events| {
        let watcher = inotify::init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC).expect("created");
        inotify::add_watch(&watcher, path, events).expect("added");
        move || rustix::io::read(&watcher, &mut [0; 1_024]).is_ok()
    };
    let mut agent = start(SECURE);
    let is_reported = |text| agent.run(&["ready", "--json"]).out.contains(text);

    let secret = agent.socket().with_file_name("other-secret");
    // A secret together with a CA causes a warning.
    let issued = ClusterCa::generate("test").and_then(|ca| ca.issue("a")).expect("a certificate");
    issued.write_pem_files(secret.with_file_name("")).expect("written");
    // The state directory is checked last, so its fault shows when a check has finished.
    let state = crate::short_folder();
    let owner = state.path().join("owner.json");
    fs::write(&owner, r#"{"version":99}"#).expect("written");
    let was_written = watch(state.path(), WatchFlags::MODIFY);

    let credentials = "secret_file = 'other-secret'\ntls.ca = 'ca.pem'";
    edit(&agent, &format!("{credentials}\nstate_dir = {:?}", state.path()));
    block_until("the first check", || is_reported("needs a newer agent"));
    let was_read = watch(&secret, WatchFlags::OPEN);
    fs::remove_file(owner).expect("removed");
    block_until("the second check", || !is_reported("needs a newer agent"));
    let (was_written, was_read) = (was_written(), was_read());

    fs::write(secret, "too short").expect("written");
    block_until("a changed file is loaded", || is_reported("secret 1 in"));

    edit(&agent, SECURE);
    let log = reload(&mut agent, true);
    let was_logged = log.contains("a shared secret is trusted");
    assert_eq!((was_written, was_read, was_logged), (false, false, false), "{log}");
}
