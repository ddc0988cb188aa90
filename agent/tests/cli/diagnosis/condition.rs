//! Commands, the log and the probe agree on what is wrong with an agent.

use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use chitchat::ChitchatConfig;
use chitchat::tls::{ClusterCa, IssueOptions};
use chitchat::udp::PlainUdpTransport;
use chitchat_test_support::detector::MAX_STALL;
use chitchat_test_support::wait::{block_for, block_until};

use crate::agent::{Agent, detecting, silent_address};
use crate::diagnosis::doctor::{assert_found, findings, until_found};
use crate::process::{Running, chitchat};

pub(crate) fn doctor(agent: &Agent) -> String {
    findings(&["--socket", agent.socket().to_str().expect("text")])
}

#[test]
fn a_watcher_waits_for_the_cluster_and_says_why() {
    let seed = Agent::start("seed", &[]);
    seed.process.signal("STOP");
    let agent = Agent::start("a", &["--seeds", seed.addr()]);
    let watch = |args: &[&str]| {
        Running::start(chitchat(["watch", "--socket"]).arg(agent.socket()).args(args))
    };
    assert_eq!(watch(&["--no-wait"]).json_line()["node_count"], 1);
    let mut waiting = watch(&["--exec", "cat"]);
    assert!(waiting.log_line("--no-wait").contains(seed.addr()));
    seed.process.signal("CONT");
    assert_eq!(waiting.json_line()["node_count"], 2);
}

#[test]
fn the_loser_of_a_name_is_not_ready_and_warns_of_writes() {
    let seed = Agent::start("seed", &[]);
    let twins = [(); 2].map(|()| Agent::start("twin", &["--seeds", seed.addr()]));
    // The two may change places between the probe and the write.
    let warning = block_for("a write to the loser", || {
        let loser = twins.iter().find(|twin| twin.get("/ready").contains("duplicate"))?;
        Some(loser.run(&["set", "k", "v"])).filter(|ended| ended.err.contains("duplicate"))
    });
    assert!(warning.code == Some(0) && warning.err.contains("not replicated yet"), "{warning:?}");
}

#[test]
fn the_doctors_of_both_sides_name_the_owner_and_the_limit() {
    let strict = Agent::start("strict", &["--limits-max-keys-per-node=8"]);
    let port = strict.started["http"].as_str().and_then(|http| http.rsplit(':').next());
    strict.run(&["set", "metrics-port", port.expect("a port")]).success();
    let owner = Agent::start("owner", &["--seeds", strict.addr()]);
    strict.until_alive(2);
    let pairs: Vec<String> = (0..100).map(|number| format!("{number}=v")).collect();
    owner.run(&[vec!["set"], pairs.iter().map(String::as_str).collect()].concat()).success();
    for agent in [&strict, &owner] {
        let found = until_found("limits", || doctor(agent));
        assert_found(&found, &["fault limits", "owner", "max_keys_per_node"]);
    }
}

/// A generation is the time of a start, so a seed with a late one looks like one with such a clock.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_clock_that_is_far_behind_is_named_instead_of_the_seed() {
    let ahead = SystemTime::now() + Duration::from_hours(72);
    let ahead = ahead.duration_since(UNIX_EPOCH).expect("a time").as_secs() * 1_000;
    let config = ChitchatConfig::builder("test", "seed").listen(["127.0.0.1:0"]);
    let config = config.generation_id(ahead).reject_future_generations(false).build();
    let seed = chitchat::spawn(config.expect("a configuration"), PlainUdpTransport::new()).await;
    let seed = seed.expect("it starts");
    let mut agent = Agent::start("a", &["--seeds", &seed.local_addrs()[0].to_string()]);
    agent.process.log_line("clock is more than a day behind");
    assert!(agent.get("/ready").contains("error"));
    let found = doctor(&agent);
    assert_found(&found, &["fault clock", "seed", "NTP"]);
    assert!(!found.contains("firewall"), "{found}");
}

#[test]
fn the_doctor_names_a_silent_seed_once() {
    let (_silent, seed) = silent_address();
    assert_eq!(doctor(&Agent::start("a", &["--seeds", &seed])).matches(&seed).count(), 1);
}

#[test]
fn the_doctor_of_a_node_without_peers_suspects_its_network_and_not_the_peers() {
    let agent = Agent::start("a", &[&detecting()]);
    let peers = ["b", "c"].map(|name| Agent::start(name, &["--seeds", agent.addr()]));
    agent.until_alive(3);
    drop(peers);
    agent.until_alive(1);
    let found = doctor(&agent);
    assert_found(&found, &["fault peers", "own network"]);
    assert!(!found.contains("forget"), "{found}");
    assert!(agent.run(&["set", "k", "v"]).err.contains("not replicated yet"));
}

#[test]
fn the_doctor_of_a_node_whose_seed_has_left_finds_no_fault() {
    let mut seed = Agent::start("seed", &[]);
    let agent = Agent::start("a", &["--seeds", seed.addr()]);
    block_until("it has caught up", || agent.get("/v1/condition").contains(r#""caught_up":true"#));
    seed.until_alive(2);
    seed.process.signal("TERM");
    seed.process.wait();
    agent.until_alive(1);
    let found = doctor(&agent);
    assert!(!found.contains("fault"), "{found}");
}

#[test]
fn advice_names_the_protocol_and_port_that_a_firewall_must_open() {
    let (_silent, seed) = silent_address();
    let port = seed.rsplit(':').next().expect("a port");
    for (transport, protocol) in [("udp", "UDP"), ("tcp", "TCP")] {
        let mut agent = Agent::start("a", &["--seeds", &seed, "--transport", transport]);
        let advice = format!("{protocol} port {port}");
        assert_found(&doctor(&agent), &["fault peers", "firewall", &advice]);
        if transport == "tcp" {
            assert!(agent.process.log_line("seed is unreachable").contains(&advice));
        }
    }
}

#[test]
fn advice_names_the_transport_if_the_seed_has_another() {
    let seed = Agent::start("seed", &[]);
    let folder = crate::short_folder();
    let mut command = crate::agent::command(folder.path(), "a");
    command.env("CHITCHAT_SECRET", crate::process::run(&mut chitchat(["secret"])).success());
    command.args(["--transport=quic", "--seeds", seed.addr()]);
    let agent = Agent::start_command(&mut command, folder);
    assert_found(&doctor(&agent), &["fault peers", "same transport", "`auto`"]);
}

#[test]
fn a_node_that_its_expired_certificate_cuts_off_is_not_ready_until_the_renewal() {
    let ca = ClusterCa::generate("test").expect("a CA");
    let issue = |agent_folder: &Path, name: &str, lifetime: Duration| {
        let (now, hour) = (SystemTime::now(), Duration::from_hours(1));
        let issued = ca.issue_with(IssueOptions::new(name).validity(now - hour, now + lifetime));
        issued.expect("a certificate").write_pem_files(agent_folder).expect("written");
    };
    let long = Duration::from_hours(720);
    let start = |name: &str, args: &[&str]| {
        let folder = crate::short_folder();
        issue(folder.path(), name, long);
        let mut command = chitchat(["agent", "--json", "--cluster=test", "--node", name]);
        command.current_dir(folder.path()).args(args);
        command.args(["--listen=127.0.0.1:0", "--admin-http=127.0.0.1:0"]);
        command.args(["--tls-ca=ca.pem", "--tls-cert=cert.pem", "--tls-key=key.pem"]);
        command.args(["--admin-socket=admin.sock", "--gossip-interval=50ms", &detecting()]);
        Agent::start_command(&mut command, folder)
    };
    let seed = start("seed", &[]);
    let agents = [("a", start("a", &["--seeds", seed.addr()])), ("seed", seed)];
    agents.iter().for_each(|(_, agent)| agent.until_alive(2));
    let renew = |name: &str, agent: &Agent, lifetime| {
        issue(agent.socket().parent().expect("a folder"), name, lifetime);
        agent.process.signal("HUP");
    };
    agents.iter().for_each(|(name, agent)| renew(name, agent, MAX_STALL));
    for (_, agent) in &agents {
        block_until("it is not ready", || agent.get("/ready").contains("error"));
        agent.until_alive(1);
        let ready = agent.get("/ready");
        assert!(ready.contains("certificate has expired"), "{ready}");
    }
    agents.iter().for_each(|(name, agent)| renew(name, agent, long));
    for (_, agent) in &agents {
        agent.until_alive(2);
        let found = doctor(agent);
        assert!(!found.contains("peers") && !found.contains("expired"), "{found}");
    }
}

#[test]
fn the_pods_of_the_manifests_are_not_ready_alone_and_can_start_together() {
    let setting = r#"CHITCHAT_READY_MIN_NODES, value: "2""#;
    for manifest in [
        include_str!("../../../../deploy/kubernetes/chitchat.yaml"),
        include_str!("../../../../deploy/kubernetes/cert-manager.yaml"),
    ] {
        // Without the other two, the first pod would wait for a peer that never starts or is found.
        for line in [setting, "podManagementPolicy: Parallel", "publishNotReadyAddresses: true"] {
            assert!(manifest.contains(line), "{line}");
        }
    }
    let first = Agent::start("a", &["--ready-min-nodes=2"]);
    // For its first milliseconds, a node does not know yet that it has no seeds.
    block_until("it lacks a peer", || first.get("/ready").contains("fewer than 2"));
    let second = Agent::start("b", &["--ready-min-nodes=2", "--seeds", first.addr()]);
    for pod in [&first, &second] {
        block_until("it is ready", || pod.get("/ready") == "ready\n");
    }
}
