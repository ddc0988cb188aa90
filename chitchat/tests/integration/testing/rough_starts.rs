//! Ten nodes start together on busy hosts.
//!
//! `CHITCHAT_TEST_SEEDS=n` sets the number of starts, and `--nocapture` shows the slowest one.

use std::cell::Cell;
use std::time::Duration;

use chitchat::testing::{Cluster, ClusterBuilder, for_each_seed};
use chitchat::transport::memory::Conditions;
use chitchat_test_support::salt::salted;
use chitchat_test_support::size::quick_or_full;

use crate::common::Random;

const NODES: usize = 10;
const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

async fn start_on_a_jittery_network(seed: u64) -> Cluster {
    let conditions = Conditions::default().with_latency(MS..=300 * MS);
    ClusterBuilder::new(seed, NODES).conditions(conditions).start().await
}

/// Every 10 ms, pauses each running node with a probability of a tenth, for up to 600 ms.
async fn run_on_busy_hosts(cluster: &mut Cluster, random: &mut Random, duration: Duration) {
    let end = cluster.elapsed() + duration;
    let mut resumes_at = [None; NODES];

    while cluster.elapsed() < end {
        let now = cluster.elapsed();
        for node in cluster.running() {
            match resumes_at[node] {
                Some(due) if due <= now => {
                    cluster.resume(node);
                    resumes_at[node] = None;
                }
                None if random.below(10) == 0 => {
                    cluster.pause(node);
                    resumes_at[node] = Some(now + MS * random.below(600) as u32);
                }
                _ => {}
            }
        }
        cluster.run_for(10 * MS).await;
    }

    for node in (0..NODES).filter(|node| resumes_at[*node].is_some()) {
        cluster.resume(node);
    }
}

#[test]
#[allow(clippy::print_stdout, reason = "it reports the slowest start")]
fn every_node_is_synced_once_the_network_is_calm() {
    let slowest = Cell::new((Duration::ZERO, 0));
    for_each_seed(quick_or_full(10, 300), async |seed| {
        let mut cluster = start_on_a_jittery_network(seed).await;
        run_on_busy_hosts(&mut cluster, &mut Random(salted(seed)), 5 * SECOND).await;
        cluster.set_conditions(Conditions::default());

        let are_synced = |cluster: &Cluster| (0..NODES).all(|node| cluster.node(node).is_synced());
        let took = cluster.until_within(30 * SECOND, "all are synced", are_synced).await;
        slowest.set(slowest.get().max((took, seed)));
    });

    let (took, seed) = slowest.get();
    println!("the slowest start was synced after {took:?}, with seed {seed}");
}

/// Busy nodes overestimate each other's heartbeats. That must not go on for a crashed node.
#[test]
fn a_crashed_node_is_marked_dead_although_the_hosts_stay_busy() {
    for_each_seed(quick_or_full(3, 50), async |seed| {
        let random = &mut Random(salted(seed));
        let mut cluster = start_on_a_jittery_network(seed).await;
        run_on_busy_hosts(&mut cluster, random, 8 * SECOND).await;

        let crashed = NODES - 1;
        cluster.crash(crashed);
        let crashed_at = cluster.elapsed();
        let is_listed =
            |cluster: &Cluster| (0..crashed).any(|node| cluster.live(node).contains(&crashed));
        while is_listed(&cluster) {
            assert!(cluster.elapsed() < crashed_at + 30 * SECOND, "{}", cluster.report());
            run_on_busy_hosts(&mut cluster, random, 2 * SECOND).await;
        }
    });
}
