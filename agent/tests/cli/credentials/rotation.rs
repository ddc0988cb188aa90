//! `chitchat trust`, and the scripts for rotations in docs/certificates.md.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, SystemTime};

use chitchat::tls::{CaOptions, ClusterCa};
use chitchat_test_support::process::output;
use chitchat_test_support::size::{quick_or_full, skips_in_quick_run};
use chitchat_test_support::wait::{block_for, block_until};
use serde_json::Value;

use super::secret::{CA, CERTIFICATE, Cluster, Member, folder_with, new_secret};
use crate::process::{Ended, Running, chitchat, run};

const MANUAL: &str = include_str!("../../../../docs/certificates.md");

/// Runs a command in the directory of a member, which stands for `/etc/chitchat` on its host.
///
/// Each command fails once on the last host. It differs from others in its text or its input.
const SSH: &str = r#"#!/bin/sh
cat > input
failed="failed-$(echo "$2" | cat - input | cksum)"
if [ "$1" = c ] && ! [ -e "$failed" ]; then touch "$failed"; exit 255; fi
exec < input
cd "hosts/$1" && CHITCHAT_ADMIN_SOCKET=./socket exec sh -c "$(echo "$2" | sed 's|/etc/chitchat/|./|g')"
"#;

#[allow(clippy::print_stderr, reason = "the output has to say what was not run")]
fn lacks(program: &str) -> bool {
    let is_missing = output(Command::new(program).arg("--version")).is_err();
    if is_missing {
        eprintln!("skipped: {program} is not installed");
    }
    is_missing
}

/// Runs the first script under a heading on the host of the first member, until it succeeds.
fn run_script(heading: &str, cluster: &Cluster, directory: &Path) {
    let (_, section) = MANUAL.split_once(heading).expect("the heading");
    let (_, script) = section.split_once("```sh\n").expect("a script");
    let (script, _) = script.split_once("```").expect("its end");
    assert!(!script.contains("sleep"));

    fs::create_dir(directory.join("hosts")).expect("created");
    for Member { id, folder, .. } in &cluster.members {
        std::os::unix::fs::symlink(folder, directory.join("hosts").join(id)).expect("a link");
    }
    let ssh = directory.join("ssh");
    fs::write(&ssh, SSH).expect("written");
    fs::set_permissions(ssh, fs::Permissions::from_mode(0o755)).expect("changed");

    let binaries = Path::new(env!("CARGO_BIN_EXE_chitchat")).parent().expect("a directory");
    let path = std::env::var("PATH").expect("a path");
    let mut shell = Command::new("bash");
    shell.args(["-c", script]).current_dir(directory).env_clear().env("HOSTS", "a b c");
    shell.env("PATH", format!("{}:{}:{path}", directory.display(), binaries.display()));

    shell.env("CHITCHAT_ADMIN_SOCKET", directory.join("hosts/a/socket")).stdin(Stdio::null());

    for failures in 0..10 {
        let ended = run(&mut shell);
        assert!(!ended.err.contains("warning") && !ended.err.contains("error"), "{ended:?}");
        if ended.code == Some(0) {
            return assert!(failures >= 4, "each step was interrupted");
        }
    }
    panic!("the script never finishes");
}

fn only_id(member: &Member) -> String {
    let trust = member.run(&["trust", "--json"]).json();
    let [only] = &trust["authorities"].as_array().expect("a list")[..] else { panic!("{trust}") };
    only["id"].as_str().expect("an id").to_owned()
}

/// Checks that only a new authority is left, and that the members did not notice anything else.
fn assert_rotated(mut cluster: Cluster, old_id: &str) {
    cluster.assert_nothing_was_lost();
    for member in &cluster.members {
        assert_ne!(only_id(member), old_id);
    }

    for member in &mut cluster.members {
        fs::write(member.folder.path().join("config"), "end_of_test = 1").expect("written");
        member.run(&["reload"]).failure(1);

        let log = std::iter::repeat_with(|| member.process.log_line(""));
        let log: Vec<_> = log.take_while(|line| !line.contains("end_of_test")).collect();
        let rotation = log.iter().skip_while(|line| !line.contains("reloaded"));
        // Other tests share the machine.
        let is_about_load = |line: &str| line.contains("CPU time") || line.contains("did not run");
        let mut lines = rotation.filter(|line| !is_about_load(line));
        assert!(!lines.any(|line| line.contains("WARN") || line.contains("ERROR")), "{log:#?}");
    }
}

#[test]
fn the_script_rotates_a_secret_despite_interruptions_without_a_warning_or_a_lost_member() {
    if lacks("jq") {
        return;
    }

    for transport in quick_or_full(vec!["quic"], vec!["quic", "tcp-tls", "auto"]) {
        let (secret, directory) = (new_secret(), crate::short_folder());
        fs::write(directory.path().join("old"), secret.trim_end()).expect("written");
        let cluster = Cluster::start(transport, &secret);
        let old_id = only_id(&cluster.members[0]);

        run_script("### Rotating a secret\n", &cluster, directory.path());

        assert_rotated(cluster, &old_id);
    }
}

#[test]
fn the_script_replaces_a_ca_despite_interruptions_without_a_warning_or_a_lost_member() {
    if skips_in_quick_run() {
        return;
    }

    if lacks("openssl") {
        return;
    }

    for transport in ["quic", "tcp-tls", "auto"] {
        let [old, new] = [(); 2].map(|()| ClusterCa::generate("test").expect("a CA"));
        let directory = crate::short_folder();
        for (name, ca) in [("old", &old), ("new", &new)] {
            let directory = directory.path().join(name);
            for id in ["a", "b", "c"] {
                fs::create_dir_all(directory.join(id)).expect("created");
                ca.issue(id).expect("issued").write_pem_files(directory.join(id)).expect("written");
            }
            fs::write(directory.join("ca.pem"), ca.certificate_pem()).expect("written");
        }
        let cluster = Cluster::start_with(|id, seed| {
            let folder = folder_with(&[CA, CERTIFICATE].concat(), "");
            old.issue(id).expect("issued").write_pem_files(&folder).expect("written");
            Member::start_in(folder, id, transport, seed)
        });
        let old_id = only_id(&cluster.members[0]);

        run_script("### The CA\n", &cluster, directory.path());

        assert_rotated(cluster, &old_id);
    }
}

#[test]
fn each_wait_lasts_until_the_last_live_member_is_done_and_names_the_dead() {
    let (old, new) = (new_secret(), new_secret());
    let [a, b, mut c] = Cluster::start("quic", &old).members;
    let old_id = only_id(&a);
    let deploy = |member: &Member, secrets: [&str; 2]| {
        fs::write(member.folder.path().join("secret"), secrets.concat()).expect("written");
        member.run(&["reload"]).success();
    };

    deploy(&a, [&old, &new]);
    let trust = a.run(&["trust", "--json"]).json();
    let new_id = trust["authorities"][1]["id"].as_str().expect("the reload has been announced");
    let mut waiting = Running::start(&mut a.command(&["trust", "--trusted", new_id]));
    waiting.log_line("is not trusted by b, c");
    deploy(&b, [&old, &new]);
    waiting.log_line("is not trusted by c");
    deploy(&c, [&old, &new]);
    assert_eq!(waiting.wait(), Some(0));

    deploy(&a, [&new, &old]);
    deploy(&b, [&new, &old]);
    let mut waiting = Running::start(&mut a.command(&["trust", "--json", "--unused", &old_id]));
    waiting.log_line("is used by c");
    c.process.kill();
    waiting.log_line("were not counted; update them before they return: c");
    assert_eq!(waiting.wait(), Some(0));

    let table = a.run(&["trust"]).success();
    let row = table.lines().find(|line| line.starts_with(&old_id)).expect("a row");
    assert!(row.contains("2 of 2") && row.ends_with("0 of 2"), "{table}");

    b.run(&["leave"]).success();
    block_until("b is named too", || a.run(&["trust"]).err.contains("they return: b, c"));
}

#[test]
fn a_dead_node_needs_an_update_only_once_a_rotation_has_begun() {
    let (old, new) = (new_secret(), new_secret());
    let a = Member::start("a", "quic", &old, None);
    let mut b = Member::start("b", "quic", &old, Some(&a));
    let summary = || a.run(&["trust", "--json"]).json();
    block_until("they meet", || summary()["authorities"][0]["trusted_by"] == 2);

    b.process.kill();
    block_until("b is dead", || summary()["absent_nodes"][0] == "b");
    assert_eq!(a.run(&["trust"]).err, "");

    fs::write(a.folder.path().join("secret"), old + &new).expect("written");
    a.run(&["reload"]).success();
    assert!(a.run(&["trust"]).err.contains("update them before they return: b"));
}

#[test]
fn a_wrong_id_is_an_error_that_does_not_repeat_a_secret() {
    let secret = new_secret();
    let member = Member::start("a", "quic", &secret, None);

    // The second one could be a secret, too.
    for id in ["0123abcd".to_owned(), "77".repeat(32)] {
        let Ended { code, err: error, .. } = member.run(&["trust", "--unused", &id]);
        assert_eq!(code, Some(4), "{error}");
        assert!(error.contains("compare the id") && !error.contains("77"), "{error}");
    }
    let sha_1 = format!("SHA1 Fingerprint={}", ["AB"; 20].join(":"));
    for id in [&sha_1, &"ab".repeat(20)] {
        assert!(member.run(&["trust", "--trusted", id]).failure(2).contains("-sha256"));
    }
    for id in ["", "null", "AA:01", secret.trim_end()] {
        let error = member.run(&["trust", &format!("--trusted={id}")]).failure(2);
        assert!(!error.contains(secret.trim_end()), "{error}");
    }
}

#[test]
fn a_node_that_has_not_found_its_cluster_keeps_waiting() {
    let (_socket, nobody) = crate::agent::silent_address();
    let folder = crate::short_folder();
    let mut command = crate::agent::command(folder.path(), "a");
    command.args(["--transport=quic", "--seeds", &nobody]).env("CHITCHAT_SECRET", new_secret());
    let agent = crate::agent::Agent::start_command(&mut command, folder);
    let trust: Value = serde_json::from_str(&agent.get("/v1/trust?wait=false")).expect("JSON");
    let id = trust["authorities"][0]["id"].as_str().expect("an id");

    let mut command = chitchat(["trust", "--trusted", id, "--socket"]);
    let mut waiting = Running::start(command.arg(agent.socket()));

    // Without "yet", the node has given up, and counts as caught up.
    waiting.log_line("waiting: no seed has responded (");
}

#[test]
fn a_node_that_has_lost_all_its_peers_keeps_waiting_until_they_are_forgotten() {
    let (old, new) = (new_secret(), new_secret());
    let a = Member::start("a", "quic", &(old.clone() + &new), None);
    let mut b = Member::start("b", "quic", &old, Some(&a));
    let summary = || a.run(&["trust", "--json"]).json();
    block_until("they meet", || summary()["live_nodes"] == 2);
    let new_id = summary()["authorities"][1]["id"].as_str().expect("an id").to_owned();
    let mut waiting = Running::start(&mut a.command(&["trust", "--trusted", &new_id]));
    waiting.log_line("is not trusted by b");

    b.process.kill();

    waiting.log_line("waiting: this node has lost all its peers");
    assert_eq!(summary()["level"], "warning");
    block_until("b is forgotten", || a.run(&["forget", "b"]).code == Some(0));
    assert_eq!(waiting.wait(), Some(0));
}

/// Starts a node with a certificate from the first of the CAs that it trusts.
fn trusting(id: &'static str, cas: &[&ClusterCa], seed: Option<&Member>) -> Member {
    let folder = folder_with(&[CA, CERTIFICATE].concat(), "");
    cas[0].issue(id).expect("issued").write_pem_files(&folder).expect("written");
    write_ca_file(folder.path(), cas);
    Member::start_in(folder, id, "quic", seed)
}

fn write_ca_file(directory: &Path, cas: &[&ClusterCa]) {
    let file: String = cas.iter().map(|ca| ca.certificate_pem()).collect();
    fs::write(directory.join("ca.pem"), file).expect("written");
}

/// The id under which a node lists this CA.
fn id_of(ca: &ClusterCa) -> String {
    let tls = ca.issue("a").expect("issued").tls_config().expect("valid");
    tls.bind("test", "a").expect("valid").current().issuer().expect("an issuer").to_owned()
}

#[track_caller]
fn assert_waits(member: &Member, goal: &str, ca: &ClusterCa, reason: &str) {
    Running::start(&mut member.command(&["trust", goal, &id_of(ca)])).log_line(reason);
}

#[test]
fn a_root_with_an_intermediate_in_use_is_not_unused_and_an_expired_ca_is_not_trusted() {
    let root = ClusterCa::generate("test").expect("a CA");
    let middle = root.intermediate(CaOptions::default()).expect("a CA");
    let yesterday = SystemTime::now() - Duration::from_hours(24);
    let expired = CaOptions::default().validity(yesterday - Duration::from_hours(24), yesterday);
    let expired = ClusterCa::generate_with("test", expired).expect("a CA");
    let member = trusting("a", &[&middle, &root, &expired], None);

    assert_waits(&member, "--unused", &root, "is used by a");
    assert_waits(&member, "--trusted", &expired, "no live node trusts this id");

    let without_colons = id_of(&root).replace(':', "").to_lowercase();
    for id in [&without_colons, &format!("{without_colons:0<64}")] {
        member.run(&["trust", "--trusted", id]).success();
    }
}

#[test]
fn a_ca_that_a_full_list_leaves_out_is_unknown() {
    let cas = [(); 17].map(|()| ClusterCa::generate("test").expect("a CA"));
    let member = trusting("a", &cas.each_ref(), None);
    let announced = member.run(&["trust"]).success();
    let omitted = cas.iter().find(|ca| !announced.contains(&id_of(ca))).expect("one is too many");

    for goal in ["--trusted", "--unused"] {
        assert_waits(&member, goal, omitted, "it is unknown whether 1 of the live nodes");
    }
}

/// Returns the same CA with a certificate that lasts longer.
fn renewed(ca: &ClusterCa) -> ClusterCa {
    let directory = crate::short_folder();
    fs::write(directory.path().join("ca.pem"), ca.certificate_pem()).expect("written");
    fs::write(directory.path().join("ca.key"), ca.key_pem()).expect("written");

    let mut openssl = Command::new("openssl");
    openssl.args(["x509", "-in", "ca.pem", "-signkey", "ca.key", "-days", "5000"]);
    let certificate = output(openssl.current_dir(&directory)).expect("it runs").stdout;
    let certificate = String::from_utf8(certificate).expect("PEM");
    ClusterCa::from_pem("test", &certificate, &ca.key_pem(), CaOptions::default()).expect("a CA")
}

/// Waits until a member counts this many live nodes, and the CA is trusted by `trusted_by`.
fn summary_when(member: &Member, live_nodes: usize, ca: &ClusterCa, trusted_by: usize) -> Value {
    let id = id_of(ca);
    block_for("the announcements arrive", || {
        let trust = member.run(&["trust", "--json"]).json();
        let count =
            &trust["authorities"].as_array()?.iter().find(|it| it["id"] == id)?["trusted_by"];
        (trust["live_nodes"] == live_nodes && *count == trusted_by).then_some(trust)
    })
}

#[test]
fn a_ca_that_is_renewed_on_one_node_is_no_rejection() {
    if lacks("openssl") {
        return;
    }

    let old = ClusterCa::generate("test").expect("a CA");
    let new = renewed(&old);
    let a = trusting("a", &[&old], None);
    let b = trusting("b", &[&old], Some(&a));

    for (file, trusting_old) in [(&[&new][..], 1), (&[&old, &new], 2)] {
        write_ca_file(a.folder.path(), file);
        a.run(&["reload"]).success();

        for member in [&a, &b] {
            summary_when(member, 2, &new, 1);
            let trust = summary_when(member, 2, &old, trusting_old);
            let advice = trust["advice"].as_str().expect("a text");
            assert!(trust["level"] == "warning" && !advice.contains("reject"), "{trust}");
        }
    }

    let unknown_ca = b.run(&["members", "a"]).success();
    assert!(unknown_ca.contains("it or its CA expires in"), "{unknown_ca}");
}

#[test]
fn a_new_key_under_the_same_name_is_rejected_by_nodes_that_lack_it() {
    let options = || CaOptions::default().common_name("same");
    let [old, new] = [(); 2].map(|()| ClusterCa::generate_with("test", options()).expect("a CA"));
    let a = trusting("a", &[&old, &new], None);
    let _others = [trusting("b", &[&old], Some(&a)), trusting("c", &[&new, &old], Some(&a))];

    let trust = summary_when(&a, 3, &new, 2);

    let advice = trust["advice"].as_str().expect("a text");
    assert!(trust["level"] == "bad" && advice.starts_with("1 of 3 nodes reject"), "{trust}");
}
