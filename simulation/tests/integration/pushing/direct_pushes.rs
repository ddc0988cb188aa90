//! A node serves its wide group itself, on a fast network even with large writes (rule N8).

mod by_default;

use std::time::Duration;

use chitchat_protocol::message::{Content, Gossip, Message};
use chitchat_protocol::{LinkLimits, NodeStatus};
use chitchat_simulation::{
    Bottleneck, Captured, HostId, Sim, first_cases, for_seeds, quick_or_full, skips_in_quick_run,
    text_of, usual_figure,
};

use crate::networks::topologies::{expect_no_false_death, network};

const MS: Duration = Duration::from_millis(1);
const HOP: Duration = Duration::from_millis(25);

/// In bytes per second.
const FAST: u64 = 4 << 20;
const DEFAULT: u64 = 64 << 10;

/// A node that assumes so few connections neither keeps a wide group nor serves one by default.
const NARROW: LinkLimits = Sim::CONNECTED.with_max_connections(Some(12));

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Transport {
    Quic,
    Tcp,
    Udp,
}

fn distant_network(seed: u64, transport: Transport) -> Sim {
    let mut sim = network(seed, transport != Transport::Udp);
    sim.links.is_multiplexed = transport == Transport::Quic;
    sim.links.delay = HOP..HOP + MS / 10;
    sim
}

fn usual_link(sim: &Sim) -> LinkLimits {
    Sim::limits_of(sim.links.is_reliable)
}

/// Starts all nodes at the same time, and returns how long they take to see each other.
fn start(sim: &mut Sim, count: usize, link: LinkLimits, rate: u64) -> Duration {
    for host in 0..count {
        let mut config = Sim::config(&format!("node-{host}"));
        config.push_bytes_per_second = rate;
        sim.add_host_with(config, link, &[0]);
        sim.start(host);
    }
    sim.expect_within(400, "all see all", Sim::all_see_all)
}

fn settled(mut sim: Sim, count: usize, rate: u64) -> Sim {
    let link = usual_link(&sim);
    start(&mut sim, count, link, rate);
    sim.run_rounds(60);
    sim
}

/// Returns a cluster without direct pushes, for comparison.
fn settled_as_tree(mut sim: Sim, count: usize) -> Sim {
    let link = usual_link(&sim).with_max_connections(NARROW.max_connections);
    start(&mut sim, count, link, DEFAULT);
    sim.run_rounds(60);
    sim
}

fn fast_cluster(seed: u64, count: usize) -> Sim {
    settled(distant_network(seed, Transport::Quic), count, FAST)
}

/// Writes `len` bytes on host 0, and returns when all running nodes but the `excused` have them.
fn latency_without(sim: &mut Sim, len: usize, excused: &[HostId]) -> Duration {
    let value = format!("{} {}", sim.now(), text_of(len, 0));
    let written_at = sim.now();
    sim.tap = Some(Vec::new());
    sim.set(0, "key", &value);
    wait_for(sim, &value, excused);

    let latency = sim.now().since(written_at);
    sim.run_rounds(1);
    latency
}

fn latency(sim: &mut Sim, len: usize) -> Duration {
    latency_without(sim, len, &[])
}

fn wait_for(sim: &mut Sim, value: &str, excused: &[HostId]) {
    let deadline = sim.now() + 10_000 * MS;
    let readers: Vec<_> =
        sim.running().map(|(host, _)| host).filter(|host| !excused.contains(host)).collect();
    while !sim.all_have(readers.clone(), "node-0", "key", Some(value)) {
        assert!(sim.now() < deadline, "the write does not arrive");
        sim.run_for(MS);
    }
}

fn hops(latency: Duration) -> u128 {
    latency.as_millis() / HOP.as_millis()
}

/// The pushes and offers since the last write.
fn pushes(sim: &Sim) -> Vec<(&Captured, Gossip<'static>)> {
    let as_push = |sent: &Captured| {
        let Message { header, content: Content::Gossip(gossip) } = sent.message() else {
            return None;
        };
        let is_push = !gossip.is_reply && gossip.wants == 0 && header.echo == 0;
        (is_push && !gossip.give.is_empty()).then_some(gossip)
    };
    sim.tap.iter().flatten().filter_map(|sent| Some((sent, as_push(sent)?))).collect()
}

fn direct_pushes(sim: &Sim) -> usize {
    pushes(sim).iter().filter(|(_, push)| push.part.index == 1).count()
}

#[test]
fn a_small_write_takes_one_hop_and_one_push_per_node_over_quic_and_udp() {
    let hops_and_pushes = |transport| {
        let mut sim = settled(distant_network(1, transport), 20, FAST);
        (hops(latency(&mut sim, 100)), pushes(&sim).len())
    };

    assert_eq!(hops_and_pushes(Transport::Quic), (1, 19));
    // An occasional write takes a second hop.
    usual_figure(|| hops_and_pushes(Transport::Udp), |figures| *figures == (1, 19));
}

#[test]
fn over_tcp_writes_use_the_tree_and_need_no_more_connections() {
    // Only in the smaller cluster does gossip alone connect the writer to all others.
    for count in [12, 20] {
        let mut sim = settled(distant_network(1, Transport::Tcp), count, FAST);
        latency(&mut sim, 100);
        assert_eq!(direct_pushes(&sim), 0, "{count} nodes");
    }

    let connections = |rate| -> usize {
        let sim = settled(distant_network(1, Transport::Tcp), 32, rate);
        (0..32).map(|host| sim.links.connections.count(host, sim.now())).sum()
    };
    assert_eq!(connections(FAST), connections(DEFAULT));
}

#[test]
fn a_first_large_write_takes_one_hop_only_over_quic() {
    let mut sim = fast_cluster(1, 20);
    assert_eq!(hops(latency(&mut sim, 100_000)), 1);

    for transport in [Transport::Tcp, Transport::Udp] {
        let mut sim = settled(distant_network(1, transport), 20, FAST);
        latency(&mut sim, 30_000);
        assert_eq!(direct_pushes(&sim), 0, "{transport:?}");
    }
}

#[test]
fn copies_that_exceed_the_budget_or_one_round_trip_use_the_tree() {
    let from_writer =
        |sim: &Sim| pushes(sim).iter().filter(|(sent, _)| sent.from == Sim::addr_of(0)).count();

    let mut distant = fast_cluster(1, 20);
    latency(&mut distant, 200_000);
    assert!(from_writer(&distant) < 12);

    // These copies fit into one round trip, but not into the budget.
    let mut small_budget = settled(distant_network(1, Transport::Quic), 16, FAST / 2);
    latency(&mut small_budget, 100_000);
    assert_eq!(direct_pushes(&small_budget), 0);

    let mut nearby = distant_network(1, Transport::Quic);
    nearby.links.delay = MS / 2..MS;
    let mut nearby = settled(nearby, 20, FAST);
    latency(&mut nearby, 100_000);
    assert!(from_writer(&nearby) < 12);
}

/// No other node helps to keep the connections open.
#[test]
fn a_single_fast_node_keeps_reaching_31_others_in_one_hop() {
    let mut sim = settled_as_tree(distant_network(1, Transport::Quic), 32);
    sim.kill_process(0);
    sim.reconfigure(0, |config| config.push_bytes_per_second = FAST);
    sim.set_seeds(0, vec![Sim::addr_of(1)]);
    sim.start(0);
    sim.run_rounds(60);

    for write in 0..quick_or_full(8, 30) {
        assert_eq!(hops(latency(&mut sim, 100)), 1, "write {write}");
        sim.run_rounds(13);
    }
}

#[test]
fn a_large_cluster_starts_as_fast_as_with_the_tree_and_needs_fewer_hops() {
    if skips_in_quick_run() {
        return;
    }

    let count = 100;
    let run = |link, rate| {
        let mut sim = distant_network(1, Transport::Quic);
        let convergence = start(&mut sim, count, link, rate);
        sim.run_rounds(60);
        expect_no_false_death(&sim, rate);
        (convergence, hops(latency(&mut sim, 100)), pushes(&sim).len())
    };

    let (fast_start, fast_hops, fast_pushes) = run(Sim::CONNECTED, FAST);
    let (usual_start, usual_hops, _) = run(NARROW, DEFAULT);
    assert!(fast_start <= usual_start * 11 / 10, "{fast_start:?} against {usual_start:?}");
    assert!(fast_hops <= 3 && fast_hops < usual_hops, "{fast_hops} against {usual_hops}");
    assert_eq!(fast_pushes, count - 1);
}

#[test]
fn a_crashed_or_paused_member_does_not_send_writes_back_to_the_tree() {
    for_seeds(10, |seed| {
        for is_paused in [false, true] {
            let slowest_until_dead = || {
                let mut sim = fast_cluster(seed, 20);
                let victim = 1 + seed as usize % 19;
                if is_paused {
                    sim.stop_for(victim, 60_000 * MS)
                } else {
                    sim.kill(victim)
                }

                let name = format!("node-{victim}");
                let mut slowest = Duration::ZERO;
                while sim.host(0).status_of(&name) == Some(NodeStatus::Alive) {
                    slowest = slowest.max(latency_without(&mut sim, 30_000, &[victim]));
                }
                for len in [100, 30_000, 100_000] {
                    assert_eq!(hops(latency_without(&mut sim, len, &[victim])), 1, "{len} bytes");
                }
                slowest
            };

            // Once the writer has given up on it, the tree looks for another path.
            usual_figure(slowest_until_dead, |slowest| *slowest < 10 * HOP);
        }
    });
}

#[test]
fn one_starved_member_does_not_send_writes_back_to_the_tree() {
    for_seeds(10, |seed| {
        let mut sim = fast_cluster(seed, 20);
        let victim = 1 + seed as usize % 19;
        sim.starve(victim, Some(200 * MS));

        let latencies: Vec<_> =
            (0..40).map(|_| hops(latency_without(&mut sim, 8_000, &[victim]))).collect();
        let slow = latencies.iter().filter(|hops| **hops > 1).count();

        // Writes only use the tree while the member rests after two missed replies (rule P7).
        assert!(slow <= 15, "{latencies:?}");
    });
}

#[test]
fn a_writer_uses_the_tree_while_its_uplink_is_slow_and_recovers_afterwards() {
    let mut sim = fast_cluster(1, 20);
    sim.links.uplinks.insert(0, Bottleneck::new(2_000, 2_000 * MS));
    for _ in 0..3 {
        latency(&mut sim, 20_000);
        sim.run_rounds(4);
    }
    assert!(
        pushes(&sim)
            .iter()
            .all(|(sent, push)| sent.from != Sim::addr_of(0) || push.part.index == 0)
    );

    sim.links.uplinks.clear();
    sim.run_rounds(140);
    latency(&mut sim, 20_000);
    assert_eq!(hops(latency(&mut sim, 20_000)), 1);
    expect_no_false_death(&sim, "a slow uplink");
}

#[test]
fn a_write_spreads_if_its_writer_crashes_halfway_through_the_copies() {
    for_seeds(10, |seed| {
        for (len, reached) in [(100, 1), (100, 10), (30_000, 1), (30_000, 10)] {
            let mut sim = fast_cluster(seed, 20);
            let missed: Vec<_> = (0..19 - reached).map(|n| 1 + (n + seed as usize) % 19).collect();
            sim.links.partition(&[0], &missed);

            let value = text_of(len, seed);
            sim.set(0, "key", &value);
            sim.run_for(HOP + MS);
            sim.kill(0);

            let crashed_at = sim.now();
            wait_for(&mut sim, &value, &[]);
            let repair = sim.now().since(crashed_at);
            assert!(repair < 1_200 * MS, "{len} bytes at {reached} nodes: {repair:?}");
        }
    });
}

#[test]
fn frequent_writes_stay_fast_during_a_rolling_restart() {
    let network = || distant_network(1, Transport::Quic);
    let mean_latency = |mut sim: Sim| {
        let mut latencies = Vec::new();
        for host in 1..quick_or_full(6, 20) {
            sim.with(host, |node, now| node.leave(now));
            latencies.push(latency_without(&mut sim, 100, &[host]));
            sim.kill_process(host);
            sim.start(host);
            latencies.extend((0..5).map(|_| latency_without(&mut sim, 100, &[host])));
        }

        sim.run_rounds(30);
        expect_no_false_death(&sim, "a rolling restart");
        let mean = latencies.iter().sum::<Duration>() / latencies.len() as u32;
        (mean, hops(latency(&mut sim, 100)))
    };

    let (by_tree, _) = mean_latency(settled_as_tree(network(), 20));
    for rate in [FAST, DEFAULT] {
        let (mean, hops_afterwards) = mean_latency(settled(network(), 20, rate));
        assert!(mean <= by_tree, "{rate}: {mean:?} against {by_tree:?}");
        assert_eq!(hops_afterwards, 1, "{rate}");
    }
}

#[test]
fn writes_behind_hubs_and_nat_are_no_slower_than_with_the_tree() {
    for transport in first_cases(1, [Transport::Quic, Transport::Udp]) {
        // Host 0 is the seed and the writer. The others behind NAT cannot reach each other.
        for public in [1, 3, 16] {
            let network = || {
                let mut sim = distant_network(1, transport);
                sim.links.connections.put_behind_nat(public..20);
                sim
            };
            let slowest = |mut sim: Sim| {
                let slowest = (0..6).map(|_| latency(&mut sim, 100)).max();
                expect_no_false_death(&sim, (transport, public));
                slowest
            };

            let by_tree = slowest(settled_as_tree(network(), 20));
            for rate in [FAST, DEFAULT] {
                let direct = slowest(settled(network(), 20, rate));
                assert!(direct <= by_tree, "{transport:?}, {public} public nodes, {rate}");
            }
        }
    }
}

#[test]
fn a_member_that_the_writer_cannot_reach_gets_writes_through_a_relay() {
    for victim in 1..quick_or_full(2, 20) {
        let network = || distant_network(1, Transport::Quic);
        let latency = |mut sim: Sim| {
            sim.links.partition(&[0], &[victim]);
            sim.run_rounds(140);
            latency(&mut sim, 100)
        };

        let by_tree_and_direct = || {
            let direct = [FAST, DEFAULT].map(|rate| latency(settled(network(), 20, rate)));
            (latency(settled_as_tree(network(), 20)), direct)
        };
        usual_figure(by_tree_and_direct, |(by_tree, direct)| {
            direct.iter().all(|time| time <= by_tree)
        });
    }
}

/// The malicious member is nearer to all others than the writer is, so its pushes arrive first.
#[test]
fn a_push_that_is_wrongly_marked_as_direct_does_not_keep_relays_from_forwarding() {
    const MALLORY: HostId = 39;

    for_seeds(5, |seed| {
        let mut sim = settled_as_tree(distant_network(seed, Transport::Quic), 40);
        let usual = latency(&mut sim, 100);
        let is_list = |sent: &&Captured| {
            sent.from == Sim::addr_of(MALLORY) && sent.message().header.echo == 0
        };
        let mallory = sim.tap.iter().flatten().find(is_list).unwrap().message().header.sender;

        sim.tap = Some(Vec::new());
        sim.set(0, "key", "value");
        sim.run_for(MS);
        let honest: Vec<_> = pushes(&sim).into_iter().map(|(sent, _)| sent.clone()).collect();
        let mut relays = Vec::new();
        for sent in honest.iter().filter(|sent| sent.to != Sim::addr_of(MALLORY)) {
            let mut message = sent.message();
            message.header.sender = mallory.clone();
            let Content::Gossip(push) = &mut message.content else { unreachable!() };
            push.part.index = 1;

            let relay = sim.hosts().position(|host| host.addr() == sent.to).unwrap();
            sim.inject_from(relay, Sim::addr_of(MALLORY), "node-39".into(), &message.encode());
            relays.push(relay);
        }
        sim.run_for(HOP / 2);
        assert!(sim.all_have(relays, "node-0", "key", Some("value")));

        sim.run_for(usual);
        assert!(sim.all_have(0..40, "node-0", "key", Some("value")));
    });
}
