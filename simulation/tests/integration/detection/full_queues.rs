//! A node whose data is arriving is alive, even if its heartbeats are queued behind it (rule D14).

use std::time::Duration;

use chitchat_protocol::{Event, NodeStatus};
use chitchat_simulation::{
    Bottleneck, Captured, HostId, Sim, for_seeds, for_seeds_at_least, text_of, usually,
};

use crate::networks::topologies::{expect_no_false_death, network, start};

const MS: Duration = Duration::from_millis(1);
const INTERVAL: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Transport {
    Quic,
    Tcp,
    Udp,
}

impl Transport {
    /// A network with round trips of 50 ms.
    fn network(self, seed: u64) -> Sim {
        let mut sim = network(seed, self != Transport::Udp);
        sim.links.is_multiplexed = self == Transport::Quic;
        sim.links.delay = 25 * MS..26 * MS;
        sim
    }
}

/// Starts a cluster whose seed is host 0, and runs it until a random phase of the rounds.
fn settled(mut sim: Sim, count: usize) -> Sim {
    start(&mut sim, count, |_| vec![0]);
    sim.run_for(30 * INTERVAL + (sim.seed() * 137 % 500) as u32 * MS);
    sim
}

/// Makes writes while the links are fast, so that the next one gets large windows.
fn warm_up(sim: &mut Sim, writer: HostId, len: usize) {
    for seed in 1..6 {
        sim.set(writer, "key", &text_of(len, seed));
        sim.run_rounds(2);
    }
}

fn deep_queue(kbit: u64) -> Bottleneck {
    Bottleneck::new(kbit, 30_000 * MS)
}

/// Makes a write in the cluster that `prepare` returns, and expects no false positive.
///
/// The only exception is a rare one by a node whose own probes wait in its queue (rule D10).
#[track_caller]
fn expect_harmless_write(writer: HostId, len: usize, prepare: impl Fn() -> Sim) {
    let false_deaths = || {
        let mut sim = prepare();
        let written_at = sim.now();
        sim.set(writer, "key", &text_of(len, 0));
        sim.expect_within(120, "all have the write", Sim::all_equal);
        sim.run_rounds(30);

        let queued: Vec<&str> =
            sim.links.uplinks.keys().map(|host| sim.host(*host).node_id()).collect();
        let deaths = sim.false_deaths_since(written_at);
        let are_by_queued = deaths.iter().all(|(_, observer, _)| queued.contains(observer));
        assert!(are_by_queued, "{len} bytes, {} nodes: {deaths:?}", sim.hosts().count());
        deaths.len()
    };
    usually(false_deaths, |deaths| *deaths == 0);
}

#[test]
fn a_writer_behind_a_traffic_shaper_stays_alive() {
    for_seeds(10, |seed| {
        for (count, kbit, burst_kib, len) in [
            (2, 400, 128, 500_000),
            (3, 400, 128, 300_000),
            (8, 256, 16, 100_000),
            (8, 400, 64, 100_000),
            (24, 400, 128, 100_000),
            (8, 1_000, 512, 900_000),
        ] {
            expect_harmless_write(0, len, || {
                let mut sim = settled(Transport::Quic.network(seed), count);
                sim.links.uplinks.insert(0, deep_queue(kbit).with_burst(burst_kib << 10));
                sim
            });
        }
    });
}

#[test]
fn a_writer_whose_uplink_has_slowed_down_stays_alive_on_every_transport() {
    for_seeds(10, |seed| {
        for (transport, len) in
            [(Transport::Quic, 100_000), (Transport::Tcp, 100_000), (Transport::Udp, 40_000)]
        {
            expect_harmless_write(3, len, || {
                let mut sim = settled(transport.network(seed), 8);
                warm_up(&mut sim, 3, len);
                sim.links.uplinks.insert(3, deep_queue(300));
                sim
            });
        }
    });
}

#[test]
fn a_relay_behind_a_traffic_shaper_stays_alive() {
    for_seeds(10, |seed| {
        expect_harmless_write(0, 100_000, || {
            let mut sim = settled(Transport::Quic.network(seed), 14);
            let shaper = deep_queue(256).with_burst(128 << 10);
            sim.links.uplinks.extend((1..14).map(|host| (host, shaper.clone())));
            sim
        });
    });
}

#[test]
fn a_hub_that_relays_a_write_through_a_full_queue_stays_alive() {
    for_seeds(10, |seed| {
        expect_harmless_write(1, 100_000, || {
            let mut sim = Transport::Quic.network(seed);
            sim.links.connections.put_behind_nat(1..8);
            let mut sim = settled(sim, 8);
            sim.links.uplinks.insert(0, deep_queue(400).with_burst(256 << 10));
            sim
        });
    });
}

#[test]
fn a_probe_gets_more_time_only_while_the_probers_uplink_has_a_queue() {
    for_seeds(10, |seed| {
        let mut sim = settled(Transport::Tcp.network(seed), 5);

        for (victim, queue, rounds, expected_ms) in
            [(4, 2_000 * MS, 10, 3_500..6_000), (3, MS, 100, 0..3_500)]
        {
            sim.links.distances.extend((1..5).map(|peer| ((0, peer), queue)));
            sim.run_rounds(rounds);
            sim.kill(victim);

            let is_detected = |sim: &Sim| !sim.host(0).lists_live(sim.host(victim).node_id());
            let taken = sim.run_until(20 * INTERVAL, is_detected).unwrap();
            assert!(expected_ms.contains(&taken.as_millis()), "{taken:?} behind {queue:?}");
        }
    });
}

#[test]
fn a_reader_with_a_slow_downlink_does_not_hide_the_crash_of_a_writer() {
    for_seeds(10, |seed| {
        let mut sim = settled(Transport::Udp.network(seed), 5);
        warm_up(&mut sim, 0, 60_000);
        sim.links.downlinks.insert(4, deep_queue(64));
        sim.set(0, "key", &text_of(60_000, 0));
        sim.run_for(400 * MS);

        sim.kill(0);
        sim.run_rounds(9);
        assert!((1..4).all(|host| !sim.host(host).lists_live("node-0")));
    });
}

/// The readers' checks find nothing, because the refusals wait behind the data.
#[test]
fn data_that_is_queued_for_some_readers_does_not_revive_a_crashed_writer() {
    for_seeds(20, |seed| {
        for case @ (transport, len, slow_readers, crash_after) in [
            (Transport::Quic, 100_000, 1, 500 * MS),
            (Transport::Quic, 100_000, 1, 1_500 * MS),
            (Transport::Quic, 100_000, 2, 500 * MS),
            (Transport::Udp, 60_000, 1, 500 * MS),
        ] {
            let mut sim = settled(transport.network(seed), 6);
            warm_up(&mut sim, 0, len);
            sim.links.sites.insert(0, 0);
            for reader in 1..=slow_readers {
                sim.links.sites.insert(reader, reader);
                sim.links.trunks.insert((0, reader), deep_queue(64));
            }
            sim.set(0, "key", &text_of(len, 0));
            sim.run_for(crash_after);

            sim.kill_process(0);
            let crashed_at = sim.now();
            sim.run_rounds(50);

            assert!(sim.all_give("node-0", Some(NodeStatus::Dead)), "{case:?}");
            for host in slow_readers + 1..6 {
                let deaths = sim.host(host).times_of(|event| matches!(event, Event::Failed { .. }));
                assert_eq!(deaths.len(), 1, "{case:?}: host {host}");
                assert!(deaths[0].since(crashed_at) < 10 * INTERVAL, "{case:?}: {deaths:?}");
            }
        }
    });
}

#[test]
fn an_earlier_accusation_does_not_count_against_a_writer_with_a_full_queue() {
    for_seeds(10, |seed| {
        expect_harmless_write(0, 500_000, || {
            let mut sim = settled(Transport::Quic.network(seed), 3);
            sim.stop_for(0, 10 * INTERVAL);
            sim.run_rounds(40);
            assert_eq!(sim.false_deaths(), 2);

            sim.links.uplinks.insert(0, deep_queue(400).with_burst(128 << 10));
            sim
        });
    });
}

#[test]
fn a_part_of_an_expired_pull_counts_only_on_the_validated_path() {
    for (sender, status) in [(0, NodeStatus::Alive), (9, NodeStatus::Dead)] {
        let mut sim = settled(Transport::Udp.network(1), 2);
        sim.tap = Some(Vec::new());
        sim.set(0, "key", &text_of(10_000, 0));
        sim.run_rounds(15);

        let part = sim.tap.take().unwrap().into_iter().rfind(|sent| sent.bytes.len() > 1_000);
        let message = Captured { from: Sim::addr_of(sender), ..part.unwrap() };
        let mut replay = Replay { sim, message };
        replay.sim.kill(0);
        replay.run_rounds(15);
        replay.expect_final_status(Some(status));
    }
}

/// A cluster, and a validated message that host 0 has just sent to host 1.
struct Replay {
    sim: Sim,
    message: Captured,
}

impl Replay {
    fn new(mut sim: Sim) -> Replay {
        sim = settled(sim, 4);
        sim.tap = Some(Vec::new());
        let is_wanted = |sent: &Captured| {
            (sent.from, sent.to) == (Sim::addr_of(0), Sim::addr_of(1)) && sent.is_request()
        };
        sim.expect_within(100, "a request", |sim| sim.tap.iter().flatten().any(is_wanted));

        let message = sim.tap.take().unwrap().into_iter().find(is_wanted).unwrap();
        sim.run_for(50 * MS);
        Replay { sim, message }
    }

    /// Delivers the message again, twice in each round.
    fn run_rounds(&mut self, rounds: u32) {
        let Replay { sim, message } = self;
        for _ in 0..2 * rounds {
            match sim.ca {
                Some(_) => sim.inject_from(1, message.from, "node-0".into(), &message.bytes),
                None => sim.inject(1, message.from, &message.bytes),
            }
            sim.run_for(INTERVAL / 2);
        }
    }

    #[track_caller]
    fn expect_final_status(&self, status: Option<NodeStatus>) {
        assert!(self.sim.all_give("node-0", status), "{}", self.sim.describe());
        for (_, host) in self.sim.running() {
            assert_eq!(host.times_of(|event| matches!(event, Event::Recovered { .. })), []);
        }
    }
}

fn for_replays(check: impl Fn(Replay) + Sync) {
    for_seeds(10, |seed| {
        for transport in [Transport::Quic, Transport::Udp] {
            check(Replay::new(transport.network(seed)));
        }
    });
}

#[test]
fn old_messages_keep_a_crashed_node_alive_for_at_most_48_intervals_and_a_timeout() {
    for_replays(|mut replay| {
        replay.sim.kill(0);
        replay.run_rounds(40);
        assert!(replay.sim.all_give("node-0", Some(NodeStatus::Alive)));

        for rounds in [20, 100] {
            replay.run_rounds(rounds);
            replay.expect_final_status(Some(NodeStatus::Dead));
        }
    });
}

/// Its first request reports all other nodes as dead.
#[test]
fn a_node_that_returns_from_a_partition_does_not_stop_implied_heartbeats() {
    for_replays(|mut replay| {
        replay.sim.kill(0);
        replay.sim.links.partition(&[1, 2], &[3]);
        replay.run_rounds(28);
        assert_eq!(replay.sim.host(3).live(), 1);

        replay.sim.links.heal();
        replay.sim.set_seeds(3, vec![Sim::addr_of(1)]);
        replay.run_rounds(12);
        assert!(replay.sim.all_give("node-0", Some(NodeStatus::Alive)));
    });
}

#[test]
fn a_message_from_an_unvalidated_address_implies_nothing() {
    let mut replay = Replay::new(Transport::Udp.network(1));
    replay.message.from = Sim::addr_of(9);
    replay.sim.kill(0);
    replay.run_rounds(8);
    replay.expect_final_status(Some(NodeStatus::Dead));
}

#[test]
fn old_messages_do_not_revive_a_node_that_is_dead_or_forgotten() {
    for_replays(|mut replay| {
        replay.sim.kill(0);
        replay.sim.run_rounds(10);
        replay.run_rounds(10);
        replay.expect_final_status(Some(NodeStatus::Dead));

        replay.sim.with(2, |node, now| node.forget("node-0", now)).unwrap();
        replay.run_rounds(30);
        replay.expect_final_status(None);
    });
}

#[test]
fn old_messages_do_not_revive_a_node_that_has_left() {
    for_replays(|mut replay| {
        replay.sim.with(0, |node, now| node.leave(now));
        replay.sim.run_rounds(2);
        replay.sim.kill(0);
        replay.run_rounds(30);
        replay.expect_final_status(Some(NodeStatus::Left));

        let sim = &replay.sim;
        let heartbeat = sim.host(1).running().node_health("node-0", sim.now()).unwrap().heartbeat;
        assert!(heartbeat <= replay.message.message().header.sender.heartbeat + 3);
    });
}

#[test]
fn old_messages_do_not_override_a_closed_port() {
    for_replays(|mut replay| {
        replay.sim.kill_process(0);
        replay.run_rounds(30);
        replay.expect_final_status(Some(NodeStatus::Dead));
    });
}

/// Replies on other connections can overtake the backlog of the pause.
#[test]
fn a_message_that_has_waited_during_a_pause_of_its_recipient_revives_nobody() {
    for_replays(|mut replay| {
        replay.sim.kill(0);
        replay.sim.stop_for(1, 20 * INTERVAL);
        replay.sim.run_for(20 * INTERVAL + 150 * MS);
        replay.run_rounds(1);
        replay.sim.run_rounds(10);

        assert!(replay.sim.all_give("node-0", Some(NodeStatus::Dead)));
        let is_revival =
            |event: &Event| matches!(event, Event::Recovered { id } if id.node_id == "node-0");
        assert!(replay.sim.running().all(|(_, host)| host.times_of(is_revival).is_empty()));
    });
}

#[test]
fn implied_heartbeats_do_not_mask_those_of_a_node_that_was_paused() {
    for rounds in [3, 8, 13] {
        for_replays(|mut replay| {
            replay.sim.stop_for(0, rounds * INTERVAL);
            replay.run_rounds(rounds);
            replay.sim.run_rounds(80);
            expect_no_false_death(&replay.sim, rounds);

            replay.sim.kill(0);
            replay.sim.run_rounds(8);
            replay.expect_final_status(Some(NodeStatus::Dead));
        });
    }
}

/// The spokes depend on the hub's digests, which must not count as delayed for good.
#[test]
fn a_hub_behind_a_standing_queue_keeps_relaying_heartbeats() {
    for_seeds_at_least(4, 10, |seed| {
        let false_deaths = || {
            let mut sim = Transport::Udp.network(seed);
            sim.links.connections.put_behind_nat(1..8);
            let mut sim = settled(sim, 8);

            for delay in [1_525, 3_025, 0] {
                sim.links.distances.extend((1..8).map(|spoke| ((0, spoke), delay * MS)));
                sim.run_rounds(50);
            }
            sim.false_deaths()
        };

        // Its replies take a whole timeout, so one late heartbeat causes a false positive.
        usually(false_deaths, |deaths| *deaths == 0);
    });
}
