//! Runs hubs against each other through seeded schedules of faults, in virtual time.
//!
//! Two or three nodes, with two addresses each, send each other requests. A schedule changes how
//! their ports behave, and crashes and restarts them. Then the network is repaired. `checks` has the
//! properties that must hold.
//!
//! `CHITCHAT_TEST_SEEDS=n` runs more seeds, and `CHITCHAT_TEST_SEED=n` prints the trace of one.
//!
//! `.ci/fingerprints` copies this directory into other commits. Apart from the jitter, it therefore
//! uses only what other crates can use too.

mod checks;
mod cluster;
mod network;
mod node;
mod paths;
pub(super) mod port;
mod protocol;
#[allow(clippy::duplicate_mod, unreachable_pub, reason = "other commits may lack `crate::salt`")]
#[path = "../../salt.rs"]
mod salt;
mod schedule;
mod socket;
mod trace;

use std::time::Duration;

use chitchat_test_support::size::seeds_to_run;

use crate::connections::Carrier;
use checks::{Check, Defect, Violation};
use cluster::Cluster;
use port::Port;
use schedule::{Carriers, Change, Schedule, Step};
use trace::Trace;

const SECOND: Duration = Duration::from_secs(1);

/// Runs a schedule in a runtime of its own, so that tasks can be counted.
fn run(schedule: &Schedule, defect: Option<Defect>) -> (Result<(), Violation>, Trace) {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_time().start_paused(true).build().unwrap().block_on(async {
        let mut cluster = Cluster::start(schedule, defect);
        let verdict = cluster.follow(schedule).await;
        (verdict, cluster.into_trace())
    })
}

fn number_from_env(name: &str) -> Option<u64> {
    let value = std::env::var(name).ok()?;
    Some(value.parse().unwrap_or_else(|_| panic!("{name} is {value:?}; set it to a whole number")))
}

#[allow(clippy::print_stdout, reason = "it prints the trace on request")]
fn check_seeds(full_count: u64, schedule: impl Fn(u64) -> Schedule) {
    let only_seed = number_from_env("CHITCHAT_TEST_SEED");
    let count = number_from_env("CHITCHAT_TEST_SEEDS").unwrap_or(seeds_to_run(full_count));

    let mut failures = Vec::new();
    for seed in only_seed.map_or(0..count, |seed| seed..seed + 1) {
        let (verdict, trace) = run(&schedule(seed), None);
        trace.save_fingerprint(seed);
        if only_seed.is_some() {
            println!("{trace}");
        }
        if let Err(Violation { check, detail }) = verdict {
            failures.push(format!("CHITCHAT_TEST_SEED={seed}: {check:?}: {detail}"));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn hubs_with_two_carriers_pass_all_checks() {
    check_seeds(200, |seed| Schedule::random(seed, Carriers::Both));
}

#[test]
fn hubs_with_one_carrier_pass_all_checks() {
    check_seeds(50, |seed| Schedule::random(seed, Carriers::PreferredOnly));
}

/// Returns a schedule in which the preferred port of the second of two nodes changes after 10 s.
///
/// Only the first node can fail over, because its own fallback port is blocked.
fn one_fault(port: Port, latency_millis: u64) -> Schedule {
    let changes = [
        Change::SetPorts(0, Carrier::Fallback, Port::Silent),
        Change::SetPorts(1, Carrier::Preferred, port),
    ];
    Schedule {
        carriers: Carriers::Both,
        nodes: 2,
        latencies: [Duration::from_millis(latency_millis); 2],
        stagger: Duration::ZERO,
        steps: changes
            .map(|change| Step { change, jitter: 0.5, pause: SECOND * 10, expected: None })
            .into(),
    }
}

#[test]
fn a_distant_peer_that_closes_one_port_is_not_reported() {
    for latency_millis in [200, 270, 400] {
        run(&one_fault(Port::Closed, latency_millis), None).0.unwrap();
    }
}

#[test]
fn messages_from_a_peer_that_receives_nothing_do_not_prevent_a_failover() {
    let (verdict, trace) = run(&one_fault(Port::Silent, 40), None);
    verdict.unwrap();

    let dialled_at = trace.time_of("n0 -> n1 (IPv6, Fallback): dial begins");
    assert!(dialled_at.is_some_and(|at| at < SECOND * 12), "{dialled_at:?}");
}

#[test]
fn a_seed_determines_its_fingerprint() {
    let fingerprint = |seed| run(&Schedule::random(seed, Carriers::Both), None).1.fingerprint();
    let first = [0, 1].map(fingerprint);
    assert_eq!(first, [0, 1].map(fingerprint));
    assert_ne!(first[0], first[1]);
}

#[test]
fn each_check_fails_on_a_broken_transport() {
    for (defect, check) in [
        (Defect::ReportsEveryClosedPort, Check::NoFalseRefusal),
        (Defect::NeverCloses, Check::BoundedConnections),
        (Defect::LeaksDials, Check::BoundedDials),
        (Defect::LeaksTasks, Check::BoundedTasks),
        (Defect::IgnoresQueueLimit, Check::BoundedQueues),
        (Defect::NeverDialsPreferred, Check::Settles),
        (Defect::LosesMessages, Check::MessagesArrive),
    ] {
        let is_caught = (0..200).any(|seed| {
            let (verdict, _) = run(&Schedule::random(seed, Carriers::Both), Some(defect));
            verdict.is_err_and(|violation| violation.check == check)
        });
        assert!(is_caught, "{check:?} misses {defect:?}");
    }
}
