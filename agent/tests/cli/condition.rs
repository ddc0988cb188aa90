//! Commands, the log and the probe agree on what is wrong with an agent.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use chitchat::ChitchatConfig;
use chitchat::udp::PlainUdpTransport;

use crate::agent::{Agent, silent_address};
use crate::doctor::{assert_found, findings};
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
    let warning = loop {
        let loser = twins.iter().find(|twin| twin.get("/ready").contains("duplicate"));
        let ended = loser.map(|loser| loser.run(&["set", "k", "v"]));
        // On a busy machine, the two may change places.
        if let Some(ended) = ended.filter(|ended| ended.err.contains("duplicate")) {
            break ended;
        }
    };
    assert!(warning.code == Some(0) && warning.err.contains("no other node gets"), "{warning:?}");
}

#[test]
fn the_doctors_of_both_sides_name_the_owner_and_the_limit() {
    let strict = Agent::start("strict", &["--limits-max-keys-per-node=8", "--phi-threshold=1000"]);
    let port = strict.started["http"].as_str().and_then(|http| http.rsplit(':').next());
    strict.run(&["set", "metrics-port", port.expect("a port")]).success();
    let owner = Agent::start("owner", &["--seeds", strict.addr(), "--phi-threshold=1000"]);
    strict.until_alive(2);
    let pairs: Vec<String> = (0..100).map(|number| format!("{number}=v")).collect();
    owner.run(&[vec!["set"], pairs.iter().map(String::as_str).collect()].concat()).success();
    for agent in [&strict, &owner] {
        let mut all = std::iter::repeat_with(|| doctor(agent));
        let found = all.find(|found| found.contains("limits")).expect("it never ends");
        assert_found(&found, &["fault limits", "owner", "max_keys_per_node"]);
    }
}

/// A generation is the time of a start, so a seed with a late one looks like one with such a clock.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_clock_that_is_far_behind_is_named_instead_of_the_seed() {
    let ahead = SystemTime::now() + Duration::from_secs(3 * 86_400);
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
