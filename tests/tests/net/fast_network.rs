//! Direct pushes, with real QUIC on the in-memory network (rule N8).

use std::time::Duration;

use chitchat::quic::QuicConfig;
use chitchat::{ChitchatConfigBuilder, ChitchatHandle};
use chitchat_conditions::{LinkProfile, Network};
use chitchat_test_support::figure::expect_figure;
use chitchat_test_support::size::skips_in_quick_run;
use chitchat_test_support::wait::until;
use tokio::time::{Instant, sleep};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

type Preset = fn(ChitchatConfigBuilder) -> ChitchatConfigBuilder;

/// The cost of 20 small writes, one per second.
#[derive(Debug)]
struct Cost {
    mean_latency: Duration,
    handshakes: u64,
}

fn cluster(network: &Network, quic: &QuicConfig, preset: Preset) -> Vec<ChitchatHandle> {
    let hosts: Vec<_> = (0..20).map(|_| network.add_host()).collect();
    let spawn = |index: usize| {
        let configure = |config| preset(config).seeds([hosts[0].addr()]);
        hosts[index].spawn_with(&format!("node-{index}"), quic.clone(), configure)
    };
    (0..hosts.len()).map(spawn).collect()
}

/// Lets all nodes write in turn.
async fn write_in_turn(nodes: &[ChitchatHandle], value: &str) -> Cost {
    let opened = || nodes.iter().map(|node| node.stats().transport.connections_opened).sum::<u64>();
    let opened_before = opened();

    let mut total = Duration::ZERO;
    for (index, writer) in nodes.iter().enumerate() {
        let name = format!("node-{index}");
        let has_value = |node: &ChitchatHandle| {
            node.snapshot().node(&name).is_some_and(|state| state.get("key") == Some(value))
        };

        let written_at = Instant::now();
        writer.set("key", value).unwrap();
        until("the write arrives", || nodes.iter().all(has_value)).await;
        total += written_at.elapsed();
        sleep(SECOND).await;
    }

    Cost { mean_latency: total / nodes.len() as u32, handshakes: opened() - opened_before }
}

/// Returns the cost of writes after `rounds` earlier turns of all nodes.
async fn cost(quic: &QuicConfig, preset: Preset, rounds: usize) -> Cost {
    let network = Network::new(LinkProfile { delay: MS * 25, ..LinkProfile::default() }, 0);
    let nodes = cluster(&network, quic, preset);
    sleep(SECOND * 12).await;

    for round in 0..rounds {
        write_in_turn(&nodes, &round.to_string()).await;
    }
    write_in_turn(&nodes, "last").await
}

#[tokio::test(start_paused = true)]
async fn a_write_takes_one_hop_with_and_without_the_preset() {
    for preset in [ChitchatConfigBuilder::fast_network, ChitchatConfigBuilder::lan] {
        let cost = cost(&QuicConfig::default(), preset, 0).await;
        assert!(cost.mean_latency < MS * 40 && cost.handshakes == 0, "{cost:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn by_default_nodes_that_cannot_keep_all_connections_do_not_reopen_them() {
    let mut quic = QuicConfig::default();
    quic.connections.max_connections = 16;

    let cost = cost(&quic, ChitchatConfigBuilder::lan, 0).await;
    // Direct pushes would reopen at least three per write, and each counts at both of its ends.
    expect_figure(cost.handshakes <= 70, format!("{cost:?}"));
}

#[tokio::test(start_paused = true)]
async fn nodes_that_cannot_keep_all_connections_are_about_as_fast_as_with_the_default() {
    if skips_in_quick_run() {
        return;
    }

    // Without a spare connection, most writes wait for handshakes, and their latency varies widely.
    for (gossip_connections, max_connections, slowdown) in
        [(12, 16, 1.1), (8, 8, 1.4), (8, 256, 1.1)]
    {
        let mut quic = QuicConfig::default();
        quic.connections.gossip_connections = gossip_connections;
        quic.connections.max_connections = max_connections;

        let fast = cost(&quic, ChitchatConfigBuilder::fast_network, 4).await;
        let usual = cost(&quic, ChitchatConfigBuilder::lan, 4).await;
        let is_as_fast = fast.mean_latency < usual.mean_latency.mul_f64(slowdown);
        // Small counts vary widely, so allow one more handshake per write.
        let is_as_cheap = fast.handshakes <= usual.handshakes * 5 / 4 + 20;
        let costs = format!("{max_connections}: {fast:?} against {usual:?}");
        expect_figure(is_as_fast && is_as_cheap, costs);
    }
}
