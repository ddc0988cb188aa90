//! About one node relays, on any link.

use chitchat_test_support::size::skips_in_quick_run;

use super::*;

const NODES: usize = 20;
const SENDER: usize = 7;
const LONG_TTL: Duration = Duration::from_mins(10);

/// Restarts a sender of `count` broadcasts. Returns the number of relays, and the bytes on the
/// network for sending and for relaying.
async fn restart_sender(seed: u64, link: Conditions, count: u64, len: usize) -> (usize, u64, u64) {
    let builder = ClusterBuilder::new(seed, NODES).conditions(link);
    let mut cluster = builder.pace(Duration::from_millis(250)).start().await;
    cluster.until_converged().await;
    let start = cluster.network_stats().bytes_sent;
    for number in 0..count {
        cluster.node(SENDER).broadcast(TOPIC, noise(number, len), LONG_TTL).unwrap();
    }
    cluster.until_converged().await;
    let sent = cluster.network_stats().bytes_sent;
    restart(&mut cluster, SENDER).await;
    cluster.until("it is relayed", |cluster| relayed(cluster) > 0).await;
    cluster.until_converged().await;
    // Beyond the last turn.
    cluster.run_rounds(16).await;
    cluster.until_converged().await;
    assert_eq!(unexpired(cluster.node(SENDER)).len() as u64, count);
    let relays = (0..NODES).filter(|node| relayed_by(cluster.node(*node)) > 0).count();
    (relays, sent - start, cluster.network_stats().bytes_sent - sent)
}

fn with_round_trip(millis: u64) -> Conditions {
    let latency = Duration::from_millis(millis / 2);
    Conditions::default().with_latency(latency..=latency)
}

#[test]
fn about_one_node_relays_on_a_long_link() {
    if skips_in_quick_run() {
        return;
    }

    for round_trip in [240, 800] {
        for_each_seed(1, async |seed| {
            let (relays, ..) = restart_sender(seed, with_round_trip(round_trip), 400, 200).await;
            assert!(relays <= 2, "{relays} relays at a round trip of {round_trip} ms");
        });
    }
}

#[expect(clippy::print_stdout, reason = "the figure is in the documentation")]
fn check_traffic(bytes_per_second: u64, count: u64) {
    for_each_seed(1, async |seed| {
        let link = with_round_trip(10).with_rate(bytes_per_second);
        let (relays, sending, relaying) = restart_sender(seed, link, count, 30_000).await;
        println!("{relays} relays; {sending} bytes for sending, {relaying} after the restart");
        assert!(relaying <= 2 * sending, "{relays} relays: {relaying} bytes after {sending}");
    });
}

#[test]
fn a_restart_costs_at_most_twice_the_traffic_of_sending_on_a_slow_link() {
    if skips_in_quick_run() {
        return;
    }

    check_traffic(125_000, 12);
}

#[test]
#[ignore = "takes long"]
fn a_restart_of_a_sender_of_megabytes_costs_at_most_twice_the_traffic() {
    check_traffic(1_250_000, 120);
}

#[tokio::test(start_paused = true)]
async fn a_claim_that_is_not_honoured_only_delays_the_relay() {
    let mut cluster = start(ClusterBuilder::new(1, 3)).await;
    cluster.node(0).set(format!("{PREFIX}claim/0"), "node-2").unwrap();
    cluster.isolate(0);
    cluster.node(2).broadcast(TOPIC, "text", TTL).unwrap();
    cluster.until("node 1 has it", |cluster| texts(cluster, 1) == ["text"]).await;
    cluster.crash(2);
    cluster.heal();
    cluster.until_converged().await;
    // Node 0 lies: whatever it relays, it withdraws, and it keeps its claim.
    cluster.always("the liar relays nothing", |cluster| {
        let claim = [(format!("{PREFIX}claim/0"), "node-2")];
        cluster.node(0).replace_prefix(PREFIX, claim).is_ok()
    });
    cluster.restart(2).await;
    cluster.run_rounds(10).await;
    assert_eq!(relayed_by(cluster.node(1)), 0, "node 1 waits");
    cluster.run_rounds(30).await;
    assert_eq!(relayed_by(cluster.node(1)), 1);
}
