//! Agents with a shared secret, and the recipes of docs/certificates.md.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime};

use chitchat::tls::{CaOptions, ClusterCa, IssueOptions};
use chitchat_test_support::size::quick_or_full;
use chitchat_test_support::wait::block_until;
use serde_json::Value;
use tempfile::TempDir;

use crate::agent::Agent;
use crate::process::{Ended, Running, chitchat, run};
use crate::storage::state::has_peer;

const SECRET_FILE: &str = "secret_file = 'secret'\n";
pub(super) const CA: &str = "tls.ca = 'ca.pem'\n";
pub(super) const CERTIFICATE: &str = "tls.cert = 'cert.pem'\ntls.key = 'key.pem'\n";

/// With its line break.
pub(super) fn new_secret() -> String {
    run(&mut chitchat(["secret"])).success()
}

pub(super) fn folder_with(config: &str, secret: &str) -> TempDir {
    let folder = crate::short_folder();
    fs::write(folder.path().join("config"), config).expect("written");
    fs::write(folder.path().join("secret"), secret).expect("written");
    folder
}

fn agent(folder: &Path, node: &str) -> Command {
    let mut command = chitchat(["agent", "--json", "--cluster", "test", "--node", node]);
    command.args(["--config", "config", "--listen", "127.0.0.1:0", "--admin-socket", "./socket"]);
    command.current_dir(folder);
    command
}

pub(super) struct Member {
    pub(super) id: &'static str,
    addr: String,
    pub(super) process: Running,
    pub(super) folder: TempDir,
}

impl Member {
    pub(super) fn start(
        id: &'static str,
        transport: &str,
        secret: &str,
        seed: Option<&Member>,
    ) -> Member {
        Member::start_in(folder_with(SECRET_FILE, secret), id, transport, seed)
    }

    pub(super) fn start_in(
        folder: TempDir,
        id: &'static str,
        transport: &str,
        seed: Option<&Member>,
    ) -> Member {
        let mut command = agent(folder.path(), id);
        command.args(["--transport", transport, "--key", "role=indexer", "--state-dir", "state"]);
        command.args(seed.iter().flat_map(|seed| ["--seeds", &seed.addr]));
        let mut process = Running::start(&mut command);
        let addr = process.json_line()["listen"][0].as_str().expect("an address").to_owned();
        Member { id, addr, process, folder }
    }

    pub(super) fn command(&self, args: &[&str]) -> Command {
        let mut command = chitchat(args);
        command.arg("--socket").arg(self.folder.path().join("socket"));
        command
    }

    pub(super) fn run(&self, args: &[&str]) -> Ended {
        run(&mut self.command(args))
    }

    fn members(&self) -> Vec<Value> {
        self.run(&["members", "--json", "--no-wait"]).json()["nodes"]
            .as_array()
            .expect("a list")
            .clone()
    }

    fn certificate_of(&self, id: &str) -> Value {
        self.run(&["members", id, "--json"]).json()["certificate"].clone()
    }

    fn until_it_reads(&self, owner: &str, key: &str, value: &str) {
        block_until("the value arrives", || self.run(&["get", owner, key]).out.trim() == value);
    }
}

/// Three members, and all events that each of them has.
pub(super) struct Cluster {
    pub(super) members: [Member; 3],
    watchers: [Running; 3],
    writes: usize,
}

impl Cluster {
    pub(super) fn start(transport: &str, secret: &str) -> Cluster {
        Cluster::start_with(|id, seed| Member::start(id, transport, secret, seed))
    }

    pub(super) fn start_with(start: impl Fn(&'static str, Option<&Member>) -> Member) -> Cluster {
        let a = start("a", None);
        let [b, c] = ["b", "c"].map(|id| start(id, Some(&a)));
        let members = [a, b, c];
        let watchers = members.each_ref().map(|member| {
            members.iter().for_each(|owner| member.until_it_reads(owner.id, "role", "indexer"));
            let mut watcher = Running::start(&mut member.command(&["watch"]));
            while watcher.json_line()["type"] != "snapshot_end" {}
            watcher
        });
        Cluster { members, watchers, writes: 0 }
    }

    /// Changes a file on one member after the other, and waits for what the live page shows.
    fn roll_out(&mut self, file: &str, content: &[&str]) {
        self.roll_out_with(|member| {
            fs::write(member.folder.path().join(file), content.concat()).expect("written");
        });
    }

    fn roll_out_with(&mut self, change_files: impl Fn(&Member)) {
        for at in 0..self.members.len() {
            let member = &self.members[at];
            let before = member.certificate_of(member.id);
            change_files(member);
            member.process.signal("HUP");
            block_until("all see the new certificate", || {
                self.members.iter().all(|reader| reader.certificate_of(member.id) != before)
            });
            self.assert_nothing_was_lost();
        }
    }

    /// Every member writes, and no member loses anything before it has read all these writes.
    pub(super) fn assert_nothing_was_lost(&mut self) {
        self.writes += 1;
        for member in &self.members {
            member.run(&["set", "step", &self.writes.to_string()]).success();
        }
        for watcher in &mut self.watchers {
            let mut missing = self.members.len();
            while missing > 0 {
                let event = watcher.json_line();
                let kind = event["type"].as_str().expect("a type");
                assert!(
                    !["removed", "joined", "key_deleted", "snapshot"].contains(&kind),
                    "{event}"
                );
                missing -= usize::from(event["key"] == "step");
            }
        }
    }

    fn assert_excludes(&mut self, transport: &str, secrets: &str) {
        let mut stranger = Member::start("stranger", transport, secrets, Some(&self.members[0]));
        stranger.process.log_line("peer authentication failed");
        assert_eq!((stranger.members().len(), self.members[0].members().len()), (1, 3));
    }
}

#[test]
fn a_stranger_with_another_secret_gets_nothing() {
    for transport in ["quic", "tcp-tls"] {
        let secret = new_secret();
        let mut member = Member::start("member", transport, &secret, None);
        let mut stranger = Member::start("stranger", transport, &new_secret(), Some(&member));
        stranger.process.log_line("wrong secret or cluster id");
        // This one accepts the member's certificate, so it is the member that has to reject.
        let trusting =
            Member::start("trusting", transport, &(new_secret() + &secret), Some(&member));
        member.process.log_line("wrong secret or cluster id");
        for node in [member, stranger, trusting] {
            assert_eq!(node.members().len(), 1);
        }
    }
}

#[test]
fn a_rotation_loses_no_member_and_no_key() {
    for transport in quick_or_full(vec!["quic"], vec!["quic", "tcp-tls"]) {
        let (old, new) = (new_secret(), new_secret());
        let mut cluster = Cluster::start(transport, &old);
        cluster.roll_out("secret", &[&old, &new]);
        cluster.roll_out("secret", &[&new, &old]);
        cluster.roll_out("secret", &[&new]);
        cluster.assert_excludes(transport, &old);
    }
}

#[test]
fn a_move_from_a_secret_to_a_ca_loses_no_member_and_no_key() {
    for transport in quick_or_full(vec!["tcp-tls"], vec!["quic", "tcp-tls"]) {
        let (secret, ca) = (new_secret(), ClusterCa::generate("test").expect("a CA"));
        let mut cluster = Cluster::start(transport, &secret);
        for Member { id, folder, .. } in &cluster.members {
            ca.issue(id).expect("issued").write_pem_files(folder).expect("written");
        }
        cluster.roll_out("config", &[SECRET_FILE, CA]);
        cluster.roll_out("config", &[SECRET_FILE, CA, CERTIFICATE]);
        cluster.roll_out("config", &[CA, CERTIFICATE]);
        cluster.assert_excludes(transport, &secret);
    }
}

/// Writes the CA file, and a file with the revocation lists of `with_list`.
fn trust(directory: &TempDir, cas: &[&ClusterCa], with_list: &[&ClusterCa]) {
    let certificates: String = cas.iter().map(|ca| ca.certificate_pem()).collect();
    let list = |ca: &&ClusterCa| ca.revoke(&[]).expect("a list").pem().to_owned();
    let lists: String = with_list.iter().map(list).collect();

    fs::write(directory.path().join("trusted.pem"), certificates).expect("written");
    fs::write(directory.path().join("crl.pem"), lists).expect("written");
}

fn issue(directory: &TempDir, ca: &ClusterCa, id: &str) {
    ca.issue(id).expect("issued").write_pem_files(directory).expect("written");
}

fn directory_with_required_list(ca: &ClusterCa, id: &str) -> TempDir {
    let lists = "tls.ca = 'trusted.pem'\ntls.crls = ['crl.pem']\ntls.crl_required = true\n";
    let directory = folder_with(&[CERTIFICATE, lists].concat(), "");
    issue(&directory, ca, id);
    trust(&directory, &[ca], &[ca]);
    directory
}

fn named_ca(name: &str) -> ClusterCa {
    ClusterCa::generate_with("test", CaOptions::default().common_name(name)).expect("a CA")
}

#[test]
fn replacing_a_ca_with_required_lists_loses_no_member_and_no_key() {
    for new_name in quick_or_full(vec!["CA"], vec!["CA", "next"]) {
        let [old, new] = ["CA", new_name].map(named_ca);
        let mut cluster = Cluster::start_with(|id, seed| {
            Member::start_in(directory_with_required_list(&old, id), id, "quic", seed)
        });

        cluster.roll_out_with(|member| trust(&member.folder, &[&old, &new], &[&old, &new]));
        cluster.roll_out_with(|member| issue(&member.folder, &new, member.id));
        cluster.roll_out_with(|member| trust(&member.folder, &[&new], &[&new]));

        let [seed, _other, mut stopped] = cluster.members;
        stopped.process.signal("TERM");
        assert_eq!(stopped.process.wait(), Some(0));
        let restarted = Member::start_in(stopped.folder, stopped.id, "quic", Some(&seed));
        restarted.until_it_reads(seed.id, "step", &cluster.writes.to_string());
    }
}

#[test]
fn a_list_that_is_forgotten_while_replacing_a_ca_is_reported() {
    const MISSING: &str = "revocation lists are required, but the trusted CA";
    let [old, new] = ["CA", "CA"].map(named_ca);
    let mut member = Member::start_in(directory_with_required_list(&old, "a"), "a", "quic", None);

    trust(&member.folder, &[&old, &new], &[&old]);
    member.process.signal("HUP");
    member.process.log_line(MISSING);
    let checked = run(agent(member.folder.path(), "a").arg("--check"));
    assert!(checked.code == Some(0) && checked.err.contains(MISSING), "{checked:?}");
    let doctor = member.run(&["doctor", "--json"]);
    assert!(doctor.out.contains(MISSING), "{doctor:?}");

    issue(&member.folder, &new, "a");
    trust(&member.folder, &[&new], &[&old, &new]);
    member.process.signal("HUP");
    member.process.log_line("if you have removed an old CA, remove its list too");
}

#[test]
fn secure_agents_take_over_from_plain_ones_beside_them() {
    let plain_a = Agent::start("a", &["--key", "role=indexer"]);
    let plain_b = Agent::start("b", &["--seeds", plain_a.addr()]);
    block_until("the key arrives", || plain_b.run(&["get", "a", "role"]).code == Some(0));

    let secret = new_secret();
    let secure_a = Member::start("a", "quic", &secret, None);
    let secure_b = Member::start("b", "quic", &secret, Some(&secure_a));
    secure_b.until_it_reads("a", "role", "indexer");
    assert_eq!(plain_b.run(&["get", "a", "role"]).success().trim(), "indexer");

    for mut plain in [plain_a, plain_b] {
        plain.process.signal("TERM");
        assert_eq!(plain.process.wait(), Some(0));
        assert_eq!(secure_b.run(&["get", "a", "role"]).success().trim(), "indexer");
    }
    secure_a.run(&["set", "role", "searcher"]).success();
    secure_b.until_it_reads("a", "role", "searcher");
}

#[test]
fn the_variable_overrides_the_file_and_is_never_printed() {
    let (folder, secret) = (folder_with(SECRET_FILE, "hunter2"), new_secret());
    let secret = secret.trim();
    let check = |args: &[&str], variables: &[(&str, &str)]| {
        let mut command = agent(folder.path(), "a");
        command.env("CHITCHAT_SECRET", secret).envs(variables.iter().copied());
        let ended = run(command.arg("--check").args(args));
        assert!(!format!("{ended:?}").contains(secret), "{ended:?}");
        ended
    };
    let valid = check(&[], &[]);
    assert!(valid.out.contains("CHITCHAT_SECRET") && valid.err.is_empty(), "{valid:?}");
    check(&["--help"], &[]).success();
    check(&["--secret", secret], &[]).failure(2);
    check(&["--secret-file", secret], &[]).failure(2);
    assert!(check(&["--secret-file", "secret"], &[]).failure(2).contains("offline"));
    assert!(check(&[], &[("CHITCHAT_SECRET", "x")]).failure(2).contains("in CHITCHAT_SECRET"));
    assert!(check(&[], &[("CHITCHAT_SECRET_FILE", "x")]).failure(2).contains("unset one"));
    assert!(check(&["--tls-cert", "x"], &[]).failure(2).contains("`tls.ca` is not set"));
    assert!(check(&["--transport", "udp", "--insecure"], &[]).err.contains("nothing is protected"));
}

#[test]
fn the_agent_starts_with_a_certificate_that_is_about_to_become_valid() {
    let folder = folder_with(&[CA, CERTIFICATE].concat(), "");
    let issue = |seconds| {
        let start = SystemTime::now() + Duration::from_secs(seconds);
        let options = IssueOptions::new("a").validity(start, start + Duration::from_hours(24));
        let certificate = ClusterCa::generate("test").and_then(|ca| ca.issue_with(options));
        certificate.expect("issued").write_pem_files(&folder).expect("written");
    };
    issue(240);
    assert_eq!(Running::start(&mut agent(folder.path(), "a")).json_line()["node_id"], "a");
    issue(3_600);
    assert!(run(&mut agent(folder.path(), "a")).failure(1).contains("is valid only from"));
}

#[test]
fn a_cluster_without_its_seed_survives_a_new_secret_for_all_at_once() {
    let (old, new) = (new_secret(), new_secret());
    let mut seed = Member::start("seed", "quic", &old, None);
    let members = ["a", "b"].map(|id| Member::start(id, "quic", &old, Some(&seed)));
    let stores = |member: &Member, text: &str| {
        has_peer(&member.folder.path().join("state"), text) == Some(true)
    };
    let [a, b] = &members;
    block_until("each has stored the other", || stores(a, &b.addr) && stores(b, &a.addr));
    seed.process.signal("TERM");
    seed.process.wait();
    for member in &members {
        fs::write(member.folder.path().join("secret"), &new).expect("written");
        member.process.signal("HUP");
        block_until("the seed is removed", || {
            member.members().iter().all(|node| node["node_id"] != "seed")
        });
    }
    a.run(&["set", "role", "searcher"]).success();
    b.until_it_reads("a", "role", "searcher");

    // A node that stays alone keeps its peers for the next start.
    fs::write(a.folder.path().join("secret"), new_secret()).expect("written");
    a.process.signal("HUP");
    block_until("the problem is reported", || {
        a.run(&["set", "k", "v"]).err.contains("trusts none of its peers")
    });
    assert!(stores(a, &b.addr));
}

#[test]
fn a_node_keeps_reporting_that_it_rejects_the_peers_that_it_has_removed() {
    /// Longer than the agent remembers a rejection.
    const EXPIRY: Duration = Duration::from_secs(32);

    let secret = new_secret();
    let a = Member::start("a", "quic", &secret, None);
    let _b = Member::start("b", "quic", &secret, Some(&a));
    block_until("the peer is stored with its address", || {
        has_peer(&a.folder.path().join("state"), "127.0.0.1") == Some(true)
    });

    fs::write(a.folder.path().join("secret"), new_secret()).expect("written");
    a.process.signal("HUP");
    block_until("the peer is removed", || a.members().len() == 1);

    // The reload has rejected the peer while it was still a member, which would hide the bug.
    std::thread::sleep(EXPIRY);
    block_until("the problem is reported", || {
        a.run(&["set", "k", "v"]).err.contains("trusts none of its peers")
    });
}

#[test]
fn the_log_says_that_a_secret_never_expires() {
    let mut member = Member::start("a", "quic", &new_secret(), None);
    fs::write(member.folder.path().join("secret"), new_secret()).expect("written");
    member.process.signal("HUP");
    let line = member.process.log_line("credentials reloaded");
    assert!(line.contains("expires=never"), "{line}");
}

#[test]
fn a_secret_in_the_wrong_place_is_never_printed() {
    let secret = new_secret();
    let secret = secret.trim();
    let plain = "transport = 'udp'\ninsecure = true\n";
    for (config, expected) in [
        (format!("secret_file = '{secret}'"), "looks like a secret"),
        (format!("secret_file = \"'{secret}'\""), "looks like a secret"),
        (
            format!("{CA}tls.cert = 'c'\ntls.key = 'BEGIN PRIVATE KEY {secret}'"),
            "looks like a secret",
        ),
        (format!("{plain}secret_file = '{secret}'"), "nothing is protected"),
        (format!("secret = '{secret}'"), "CHITCHAT_SECRET"),
        (secret.replace(['+', '/'], "a"), "invalid TOML"),
    ] {
        let folder = folder_with(&config, "");
        let mut command = chitchat(["agent", "--check", "--cluster=c", "--config"]);
        let Ended { out, err, .. } = run(command.arg(folder.path().join("config")));
        assert!(err.contains(expected), "{config}: {err}");
        let printed = (out + &err).replace(['+', '/'], "a");
        assert!(!printed.contains(&secret.replace(['+', '/'], "a")[..20]), "{printed}");
    }
}

#[test]
fn a_configuration_and_a_secret_from_pipes_are_read_once() {
    let folder = crate::short_folder();
    let [config, secret] = ["config", "secret"].map(|name| folder.path().join(name));
    for pipe in [&config, &secret] {
        run(Command::new("mkfifo").args(["-m", "700"]).arg(pipe)).success();
    }
    let mut process = Running::start(&mut agent(folder.path(), "a"));
    fs::write(config, SECRET_FILE).expect("written");
    fs::write(secret, new_secret()).expect("written");
    process.json_line();
    process.signal("HUP");
    process.log_line("configuration reloaded");
    run(chitchat(["doctor", "--socket"]).arg(folder.path().join("socket"))).success();
}
