//! A refusal is evidence, and silence is not (rules R1 to R3).
#![allow(clippy::print_stdout)]

use std::time::Duration;

use chitchat_protocol::message::{Content, Gossip};
use chitchat_protocol::{Event, LinkLimits, NodeStatus, Timestamp};
use chitchat_simulation::{
    Bottleneck, Captured, HostId, Puppet, Sim, expect_figure, first_cases, for_seeds,
    for_seeds_at_least, quick_or_full, skips_in_quick_run, text_of, usual_figure,
};

use crate::networks::topologies::{expect_no_false_death, network, start};

const INTERVAL: Duration = Duration::from_millis(500);

fn name(host: HostId) -> String {
    format!("node-{host}")
}

fn settled(seed: u64, count: usize, is_reliable: bool) -> Sim {
    let mut sim = network(seed, is_reliable);
    start(&mut sim, count, |_| vec![0]);
    sim.run_rounds(20);
    sim
}

fn is_port_closed(sim: &Sim, observer: HostId, host: HostId) -> bool {
    let health = sim.host(observer).running().node_health(&name(host), sim.now());
    health.expect("it is a member").port_closed
}

/// Kills the last `crashes` processes one after the other. Returns the median time until all have
/// noticed one, and checks that none comes back.
fn median_time_to_notice(sim: &mut Sim, crashes: usize) -> Duration {
    let count = sim.hosts().count();
    let mut times = Vec::new();
    for host in count - crashes..count {
        sim.kill_process(host);
        let is_noticed = |sim: &Sim| !sim.anybody_lists_live(&name(host));
        times.push(sim.expect_within(20, "the crash is noticed", is_noticed));
        sim.run_for(INTERVAL.mul_f64(4.3));
    }
    let is_recovery = |event: &Event| matches!(event, Event::Recovered { .. });
    assert!(sim.running().all(|(_, host)| host.times_of(is_recovery).is_empty()), "{times:?}");
    expect_no_false_death(sim, count);
    times.sort();
    println!("{count} nodes, connections: {}: {times:?}", sim.links.is_reliable);
    times[crashes / 2]
}

/// The time to notice a crash depends on who happens to send to it first.
fn median_of_seeds(time: impl Fn(u64) -> Duration) -> Duration {
    let mut times = [1, 2, 3, 4, 5].map(time);
    times.sort();
    times[times.len() / 2]
}

#[test]
fn a_crashed_process_is_noticed_by_all_within_two_or_three_intervals() {
    let cases = [(2, 1, 2), (6, 5, 2), (20, 9, 2), (100, 9, 3)];
    for (count, crashes, intervals) in first_cases(2, cases) {
        for is_reliable in [false, true] {
            let median = median_of_seeds(|seed| {
                let mut sim = settled(seed, count, is_reliable);
                let median = median_time_to_notice(&mut sim, crashes);
                assert!(is_port_closed(&sim, 0, count - 1));
                median
            });
            let is_prompt = median <= INTERVAL * intervals;
            expect_figure(is_prompt, format!("{count}, {is_reliable}: {median:?}"));
        }
    }
}

#[test]
#[ignore = "takes minutes"]
fn a_crash_among_a_thousand_nodes_is_noticed_within_three_intervals() {
    for is_reliable in [false, true] {
        let link = Sim::limits_of(is_reliable);
        let mut sim = Sim::cluster_with(1, 1_000, link, |_| {});
        sim.links.is_reliable = is_reliable;
        sim.expect_within(80, "all see all", Sim::all_see_all);
        sim.run_rounds(20);
        assert!(median_time_to_notice(&mut sim, 9) <= INTERVAL * 3);
    }
}

#[test]
fn processes_that_crash_together_get_no_extra_time() {
    for (count, crashed, rounds) in first_cases(2, [(4, 2, 4), (6, 2, 5), (60, 20, 8)]) {
        for is_reliable in [false, true] {
            let mut sim = settled(1, count, is_reliable);
            (count - crashed..count).for_each(|host| sim.kill_process(host));
            let taken = sim.expect_within(rounds, "the crashes are noticed", Sim::all_see_all);
            println!("{crashed} of {count}, connections: {is_reliable}: {taken:?}");
            expect_no_false_death(&sim, (count, is_reliable));
        }
    }
}

#[test]
fn the_last_messages_of_a_crashed_process_do_not_disprove_its_refusals() {
    for_seeds(40, |seed| {
        let mut sim = settled(seed, 5, false);
        sim.links.delay = Duration::from_millis(1)..Duration::from_millis(10);
        // A long write keeps it busy with all its peers.
        sim.set(4, "key", &text_of(20_000, seed));
        sim.run_for(Duration::from_millis(20 + seed % 40));
        sim.kill_process(4);
        sim.expect_within(10, "the crash is noticed", Sim::all_see_all);
        assert!((0..4).all(|host| is_port_closed(&sim, host, 4)));
    });
}

#[test]
fn a_silent_host_and_a_node_with_the_setting_off_keep_the_timeout() {
    let mut sim = Sim::cluster_with(1, 8, LinkLimits::default(), |config| {
        config.detect_closed_ports = &*config.node_id != "node-0";
    });
    sim.run_rounds(60);
    sim.kill_process(7);
    // Rounds alone might not contact it in time.
    sim.set(1, "key", "value");
    sim.expect_within(4, "the others notice", |sim| (1..7).all(|host| sim.host(host).live() == 7));
    assert!(sim.host(0).lists_live("node-7"));
    sim.expect_within(8, "its timeout ends", Sim::all_see_all);
    sim.kill(6);
    assert!(sim.expect_within(10, "the timeout ends", Sim::all_see_all) > INTERVAL * 4);
    assert!(is_port_closed(&sim, 1, 7) && !is_port_closed(&sim, 0, 7));
    assert!(!is_port_closed(&sim, 1, 6));
}

#[test]
fn a_process_that_is_restarted_is_alive_and_its_next_crash_is_noticed_as_fast() {
    let slowest_of_three = median_of_seeds(|seed| {
        let mut sim = settled(seed, 10, true);
        let mut slowest = Duration::ZERO;
        for _ in 0..3 {
            let sent_by = |sim: &Sim, host| {
                sim.host(host).running().node_health("node-9", sim.now()).unwrap().bytes_sent
            };
            let sent = |sim: &Sim| (0..9).map(|host| sent_by(sim, host)).sum::<u64>();
            let before = sent(&sim);
            sim.kill_process(9);
            // Peers are drawn at random, and nothing refuses before it is asked.
            let unasked = sim.expect_within(10, "it is asked", |sim| sent(sim) > before);
            let verdict = sim.expect_within(2, "the crash is noticed", Sim::all_see_all);
            slowest = slowest.max(unasked + verdict);
            assert!(is_port_closed(&sim, 0, 9));
            sim.start(9);
            sim.expect_within(4, "it is back", Sim::all_see_all);
            assert!(!is_port_closed(&sim, 0, 9));
            sim.run_rounds(10);
        }
        slowest
    });
    assert!(slowest_of_three <= INTERVAL * 4, "{slowest_of_three:?}");
}

/// Until its log arrives, the new run is not a member, and the crashed one is still listed.
#[test]
fn messages_of_the_next_run_do_not_answer_the_check_of_a_crashed_one() {
    for_seeds(10, |seed| {
        let mut sim = settled(seed, 4, true);
        let mut next_run = Puppet::new("node-3", 1);
        next_run.verified = Some("node-3".into());
        next_run.incarnation.generation_id = sim.wall_clock();
        sim.kill_process(3);
        // Rounds alone might not contact the crashed run in time.
        sim.set(0, "key", "value");

        for _ in 0..3 * 10 {
            for host in 0..3 {
                next_run.beat(&mut sim, host);
            }
            sim.run_for(INTERVAL / 10);
        }
        assert!(sim.all_give("node-3", Some(NodeStatus::Dead)), "{}", sim.describe());
        assert!((0..3).all(|host| is_port_closed(&sim, host, 3)));
    });
}

/// A node that still lacks the leave tells it from a crash by that version.
#[test]
fn requests_have_the_version_of_a_leave_for_as_long_as_it_may_be_on_its_way() {
    let mut sim = settled(1, 4, true);
    sim.with(3, |node, now| node.leave(now));
    sim.run_rounds(2);
    sim.kill_process(3);
    let has_version = |sent: &Captured| {
        let Content::Gossip(Gossip { have: Some(digest), .. }) = sent.message().content else {
            return false;
        };
        sent.is_request() && digest.versions.listed.iter().any(|log| log.position == 3)
    };
    for is_expected in [true, false] {
        sim.run_rounds(24);
        sim.tap = Some(Vec::new());
        sim.run_rounds(2);
        let mut sent = sim.tap.iter().flatten().filter(|sent| sent.to != Sim::addr_of(3));
        assert_eq!(sent.any(has_version), is_expected);
    }
}

#[test]
fn a_node_that_leaves_and_closes_its_port_is_never_dead() {
    for_seeds(24, |seed| {
        let mut sim = settled(seed, 30, seed % 2 == 0);
        for host in 25..30 {
            sim.with(host, |node, now| node.leave(now));
            while sim.host(host).running().leave_outcome().is_none() {
                sim.run_for(Duration::from_millis(1));
            }
            sim.kill_process(host);
            let has_left = |sim: &Sim| sim.all_give(&name(host), Some(NodeStatus::Left));
            sim.expect_within(8, "it has left", has_left);
        }
        assert_eq!(sim.false_deaths(), 0);
    });
}

/// Lets a node write and leave, and ends its process as soon as the leave is confirmed.
fn leave_after_write(sim: &mut Sim, host: HostId, len: usize) {
    sim.set(host, "handover", &text_of(len, sim.seed()));
    sim.with(host, |node, now| node.leave(now));
    while sim.host(host).running().leave_outcome().is_none() {
        sim.run_for(Duration::from_millis(1));
    }
    assert!(sim.host(host).running().leave_outcome().is_some_and(|left| left.confirmed >= 3));
    sim.kill_process(host);
    let has_left = |sim: &Sim| sim.all_give(&name(host), Some(NodeStatus::Left));
    sim.expect_within(30, "it has left", has_left);
}

#[test]
fn a_node_that_leaves_after_a_long_write_is_never_dead() {
    for_seeds(12, |seed| {
        let count = [10, 30, 80][seed as usize % 3];
        let mut sim = settled(seed, count, seed % 2 == 0);
        for (host, len) in (count - 4..count).zip([3_000, 6_000, 20_000, 60_000]) {
            leave_after_write(&mut sim, host, len);
            assert_eq!(sim.false_deaths(), 0, "{count} nodes, {len} bytes");
        }
    });
}

#[test]
fn a_node_that_needs_longer_than_the_timeout_for_the_last_write_still_sees_a_leave() {
    for_seeds_at_least(2, 4, |seed| {
        let mut sim = settled(seed, 8, seed % 2 == 0);

        // On a slower link, a stream's reader can time out on one source after another (rule T7).
        let kbit = if sim.links.is_reliable { 120 } else { 80 };
        sim.links.downlinks.insert(1, Bottleneck::new(kbit, INTERVAL / 2));
        leave_after_write(&mut sim, 7, 60_000);
        assert_eq!(sim.false_deaths(), 0);
    });
}

#[test]
fn a_host_that_rejects_its_own_messages_marks_nobody_dead() {
    for_seeds_at_least(16, 16, |seed| {
        let count = 3 + seed as usize % 4;
        let mut sim = settled(seed, count, seed % 8 < 4);
        sim.links.rejected.extend((0..count).map(|peer| (1, peer)));
        // With a proxy that is down, nothing arrives either.
        (0..count).filter(|_| seed >= 8).for_each(|peer| sim.links.cut(peer, 1));
        sim.run_rounds(3);
        sim.links.heal();
        sim.run_rounds(10);
        expect_no_false_death(&sim, seed);
    });
}

#[test]
fn two_hosts_that_have_rejected_their_own_messages_do_not_confirm_each_other_afterwards() {
    for_seeds(24, |seed| {
        let mut sim = settled(seed, 6, seed % 2 == 0);
        for (host, peer) in (1..3).flat_map(|host| (0..6).map(move |peer| (host, peer))) {
            sim.links.rejected.insert((host, peer));
            sim.links.cut(peer, host);
        }
        sim.run_rounds(4);
        sim.links.heal();
        sim.run_rounds(10);
        expect_no_false_death(&sim, seed);
    });
}

fn forge_refusals_of_distant_member(seed: u64) {
    let near = if seed.is_multiple_of(5) { 40 } else { 8 };
    let mut sim = settled(seed, near, seed % 2 == 1);
    let link = Sim::limits_of(sim.links.is_reliable);
    let far = sim.add_host_with(Sim::config(&name(near)), link, &[0]);
    let one_way = Duration::from_millis([40, 100, 400][seed as usize % 3]);
    let pairs = (0..near).flat_map(|host| [(far, host), (host, far)]);
    sim.links.distances.extend(pairs.map(|pair| (pair, one_way)));
    sim.start(far);
    sim.run_rounds(4 + seed as u32 % 12);
    for _ in 0..10 * 25 {
        for host in 0..near {
            sim.with(host, |node, now| node.handle_refusal(&name(far), Sim::addr_of(far), now));
        }
        sim.run_for(INTERVAL / 25);
    }
    let is_failure = |event: &Event| matches!(event, Event::Failed { .. });
    assert!((0..near).all(|host| sim.host(host).times_of(is_failure).is_empty()));
}

#[test]
fn forged_refusals_do_not_get_a_distant_member_marked_dead() {
    for_seeds(24, forge_refusals_of_distant_member);
}

/// In these runs, a node first hears the member while its own requests wait for a handshake.
#[test]
fn a_handshake_does_not_use_up_the_time_of_a_distant_member_to_answer() {
    [89, 113].into_iter().for_each(forge_refusals_of_distant_member);
}

#[test]
fn a_late_message_does_not_revive_a_crashed_process() {
    for_seeds(20, |seed| {
        let mut sim = settled(seed, 5, false);
        sim.links.distances.extend((0..4).map(|host| ((4, host), Duration::from_millis(900))));
        sim.run_rounds(1);
        sim.links.distances.clear();
        sim.kill_process(4);
        sim.run_rounds(10);
        let is_recovery = |event: &Event| matches!(event, Event::Recovered { .. });
        assert!(sim.running().all(|(_, host)| host.times_of(is_recovery).is_empty()));
        assert!((0..4).all(|host| is_port_closed(&sim, host, 4)), "{}", sim.describe());
    });
}

#[test]
fn a_firewall_that_rejects_one_link_marks_nobody_dead() {
    for_seeds(12, |seed| {
        let mut sim = settled(seed, 3 + seed as usize % 6 * 3, seed % 2 == 0);
        sim.links.rejected.insert((1, 2));
        if seed % 3 > 0 {
            sim.links.rejected.insert((2, 1));
        }
        sim.run_rounds(300);
        expect_no_false_death(&sim, seed);
    });
}

#[test]
fn a_member_that_two_nodes_find_closed_while_it_lives_does_not_flap() {
    for_seeds(8, |seed| {
        let mut sim = settled(seed, 6, false);
        sim.links.rejected.extend([(1, 5), (2, 5)]);
        sim.run_rounds(400);
        assert!(sim.false_deaths() <= 2, "{:?}", sim.false_deaths_since(Timestamp::MIN));
        assert!(sim.all_see_all());
    });
}

#[test]
fn gateways_that_refuse_strangers_get_no_node_behind_them_marked_dead() {
    for case @ (count, behind_nat, is_reliable) in [
        (8, 1, false),
        (quick_or_full(20, 50), 3, false),
        (24, 3, true),
        (12, 10, false),
        (12, 10, true),
    ] {
        let mut sim = network(1, is_reliable);
        sim.links.connections.nat_refuses = true;
        sim.links.connections.put_behind_nat(count - behind_nat..count);
        start(&mut sim, count, |_| vec![0, 1]);
        sim.run_rounds(quick_or_full(40, 240));
        expect_no_false_death(&sim, case);
    }
}

#[test]
fn a_gateway_that_opens_after_the_last_request_of_a_check_does_not_count_as_closed() {
    let is_check = |sent: &&Captured| {
        let Content::Gossip(Gossip { have: Some(digest), .. }) = sent.message().content else {
            return false;
        };
        let is_to_gateway = (sent.from, sent.to) == (Sim::addr_of(1), Sim::addr_of(2));
        is_to_gateway && sent.is_request() && digest.heartbeats.cells.is_empty()
    };
    let checks = |sim: &Sim| sim.tap.iter().flatten().filter(is_check).count();

    for_seeds_at_least(2, 8, |seed| {
        let mut sim = settled(seed, 3, true);
        sim.tap = Some(Vec::new());
        sim.links.rejected.insert((1, 2));
        sim.set(1, "word", "refused");
        for _ in 0..1_000 {
            if checks(&sim) < 2 {
                sim.run_for(Duration::from_millis(2));
            }
        }
        assert_eq!(checks(&sim), 2);

        sim.links.rejected.clear();
        sim.set(2, "word", "opens the gateway");
        sim.run_for(Duration::from_millis(2));

        // The earlier refusals must not count, even if further requests get no reply.
        if seed % 2 == 1 {
            sim.stop_for(2, INTERVAL);
        }
        sim.run_for(Duration::from_millis(60));
        assert!(!is_port_closed(&sim, 1, 2));
    });
}

#[test]
fn forged_refusals_mark_nobody_dead_and_cost_little() {
    for_seeds_at_least(2, 8, |seed| {
        let count = 2 + seed as usize % 4 * 2;
        let mut sim = settled(seed, count, seed % 2 == 1);
        sim.links.loss = 0.01;
        // One member is far from all others.
        let far = (1..count).flat_map(|host| [(0, host), (host, 0)]);
        sim.links.distances.extend(far.map(|pair| (pair, Duration::from_millis(60))));
        sim.run_rounds(200);
        sim.traffic = Default::default();
        sim.run_rounds(40);
        let idle = std::mem::take(&mut sim.traffic).messages;
        for _ in 0..40 * 25 {
            for (host, victim) in (0..count * count).map(|pair| (pair / count, pair % count)) {
                let addr = Sim::addr_of(victim);
                sim.with(host, |node, now| node.handle_refusal(&name(victim), addr, now));
            }
            sim.run_for(INTERVAL / 25);
        }
        expect_no_false_death(&sim, seed);
        assert!(sim.traffic.messages < idle * 3 / 2, "{:?}, idle: {idle}", sim.traffic);
    });
}

/// Its digests say "not alive" of members that all others can reach, as those of a liar would.
#[test]
fn the_word_of_a_peer_alone_marks_nobody_dead_and_spreads_no_further() {
    let mut sim = settled(1, 12, false);
    sim.links.rejected.extend((2..12).map(|host| (1, host)));
    sim.run_rounds(100);
    let deaths = sim.false_deaths_since(Timestamp::MIN);
    assert!(deaths.is_empty(), "{deaths:?}");
    sim.kill_process(11);
    // Rounds alone might not contact it in time.
    sim.set(0, "key", "value");
    let others = || (0..11).filter(|host| *host != 1);
    let is_noticed = |sim: &Sim| others().all(|host| !sim.host(host).lists_live("node-11"));
    sim.expect_within(4, "a real crash is still noticed", is_noticed);
}

#[test]
fn a_member_with_two_addresses_is_dead_only_if_both_refuse() {
    let detection_time = || {
        let mut sim = Sim::new(1);
        for host in 0..5 {
            let mut config = Sim::config(&name(host));
            let addrs = vec![Sim::addr_of(host), Sim::v6_addr_of(host)];
            config.advertise_addrs.clone_from(&addrs);
            sim.add_host_at(config, LinkLimits::default(), addrs, vec![Sim::addr_of(0)]);
            sim.start(host);
        }
        sim.run_rounds(60);
        // It cannot reply for a while, and one family refuses.
        sim.stop_for(4, INTERVAL * 2);
        for _ in 0..40 {
            for host in 0..4 {
                sim.with(host, |node, now| node.handle_refusal("node-4", Sim::addr_of(4), now));
            }
            sim.run_for(INTERVAL / 20);
        }
        expect_no_false_death(&sim, "one family");

        sim.kill_process(3);
        let crashed_at = sim.now();
        sim.expect_within(8, "the crash is noticed", Sim::all_see_all);
        assert!(is_port_closed(&sim, 0, 3));
        sim.now().since(crashed_at)
    };

    // With about one seed of 35, it takes one or two rounds more.
    usual_figure(detection_time, |time| *time <= INTERVAL * 4);
}

#[test]
fn the_deadlines_of_a_silent_third_are_judged_in_few_passes() {
    if skips_in_quick_run() {
        return;
    }

    let mut sim = settled(1, 150, false);
    (100..150).for_each(|host| sim.kill(host));
    let mut most = 0;
    while !sim.all_see_all() {
        let before = sim.host(0).wake_ups;
        sim.run_rounds(1);
        most = most.max(sim.host(0).wake_ups - before);
    }
    assert!(most <= 20, "{most} wake-ups in one round");
}
