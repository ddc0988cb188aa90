//! What the rules for speed and traffic are good for. Each test has a mean over several seeds, and a
//! limit between the figures with and without its rule.

use std::net::SocketAddr;
use std::time::Duration;

use chitchat_protocol::{LinkLimits, Target, Timestamp};
use chitchat_simulation::{
    Bottleneck, HostId, Sim, quick_or_full, skips_in_quick_run, text_of, usual_figure,
};

use crate::networks::topologies::{crash, network, start};

const MS: Duration = Duration::from_millis(1);

/// The means of some figures. Every second network has connections.
fn means<const N: usize>(seeds: u32, figures: impl Fn(Sim) -> [f64; N]) -> [f64; N] {
    let seeds = quick_or_full(seeds.min(2), seeds);
    let runs: Vec<_> =
        (0..seeds).map(|seed| figures(network(seed.into(), seed % 2 == 1))).collect();
    std::array::from_fn(|index| runs.iter().map(|run| run[index]).sum::<f64>() / f64::from(seeds))
}

fn link(sim: &Sim) -> LinkLimits {
    Sim::limits_of(sim.links.is_reliable)
}

fn seconds_until(sim: &mut Sim, condition: impl Fn(&Sim) -> bool) -> f64 {
    let begin = sim.now();
    while !condition(sim) {
        assert!(sim.now().since(begin).as_secs() < 200, "{}", sim.describe());
        sim.run_for(10 * MS);
    }
    sim.now().since(begin).as_secs_f64()
}

/// The seconds until all have a write, and the earlier ones of its host.
fn write(sim: &mut Sim, host: HostId, value: &str) -> f64 {
    sim.set(host, "last", value);
    let name = format!("node-{host}");
    seconds_until(sim, |sim| sim.running().all(|(_, it)| it.get(&name, "last") == Some(value)))
}

fn fill(sim: &mut Sim, host: HostId, count: u64, len: usize, seed: u64) {
    (0..count).for_each(|key| sim.set(host, &key.to_string(), &text_of(len, seed + key)));
}

fn join(sim: &mut Sim, seeds: &[HostId]) -> HostId {
    let config = Sim::config(&format!("node-{}", sim.hosts().count()));
    let host = sim.add_host_with(config, link(sim), seeds);
    sim.start(host);
    host
}

#[test]
fn lists_bring_long_writes_to_all_and_pushes_announce_new_members() {
    let figures @ [long, joined] = means(2, |mut sim| {
        start(&mut sim, 40, |_| vec![0]);
        sim.run_rounds(12);
        let long = write(&mut sim, 1, &text_of(8_000, 1));
        sim.run_rounds(4);
        join(&mut sim, &[0]);
        [long, seconds_until(&mut sim, Sim::all_see_all)]
    });
    assert!(long < 0.6 && joined < 0.5, "{figures:?}");
}

#[test]
fn a_write_leaves_a_slow_owner_about_once() {
    let [copies] = means(6, |mut sim| {
        start(&mut sim, 13, |_| vec![0]);
        sim.run_rounds(6);
        sim.links.uplinks.insert(0, Bottleneck::new(10_000, 300 * MS));
        fill(&mut sim, 0, 50, 10_000, 0);
        write(&mut sim, 0, "end");
        [sim.links.uplinks[&0].carried as f64 / 500_000.0]
    });
    assert!(copies < 2.5, "{copies}");
}

#[test]
fn trains_stay_shorter_than_a_queue_that_they_have_filled() {
    let [copies] = means(4, |mut sim| {
        (sim.links.is_reliable, sim.ca, sim.links.delay) = (false, None, 5 * MS..6 * MS);
        start(&mut sim, 2, |_| vec![0]);
        sim.links.downlinks.insert(1, Bottleneck::new(50_000, 5 * MS));
        fill(&mut sim, 0, 400, 10_000, 0);
        write(&mut sim, 0, "end");
        [sim.traffic.bytes as f64 / 4e6]
    });
    assert!(copies < 1.35, "{copies}");
}

#[test]
fn a_train_that_is_stuck_in_a_queue_is_not_requested_again() {
    let [copies] = means(4, |mut sim| {
        sim.links.is_reliable = true;
        for host in 0..3 {
            let trains = LinkLimits::new(64 << 10, 1_100_000);
            sim.add_host_with(Sim::config(&format!("node-{host}")), trains, &[0]);
            sim.start(host);
        }
        sim.run_rounds(8);
        sim.links.downlinks.insert(2, Bottleneck::new(10_000, 300 * MS));
        fill(&mut sim, 0, 200, 10_000, 0);
        sim.run_for(1_000 * MS);
        let fast = sim.links.downlinks.insert(2, Bottleneck::new(256, 3_000 * MS)).expect("a link");
        seconds_until(&mut sim, |sim| sim.host(2).get("node-0", "199").is_some());
        [(fast.carried + sim.links.downlinks[&2].carried) as f64 / 2e6]
    });
    assert!(copies < 1.6, "{copies}");
}

#[test]
fn short_logs_do_not_wait_behind_a_long_one_of_the_same_source() {
    let [seconds] = means(2, |mut sim| {
        start(&mut sim, 6, |_| vec![0]);
        fill(&mut sim, 0, 9, 60_000, 0);
        (1..6).for_each(|host| fill(&mut sim, host, 1, 6_000, 0));
        sim.run_rounds(12);
        sim.links.partition(&[6], &[1, 2, 3, 4, 5]);
        sim.links.downlinks.insert(6, Bottleneck::new(1_000, 300 * MS));
        let joiner = join(&mut sim, &[0]);
        let has = |sim: &Sim, host| sim.host(joiner).state_of(&format!("node-{host}")).is_some();
        [seconds_until(&mut sim, |sim| (1..6).all(|host| has(sim, host)))]
    });
    assert!(seconds < 1.5, "{seconds}");
}

#[test]
fn four_long_streams_do_not_keep_a_fifth_source_waiting() {
    let mut sim = network(1, true);
    for host in 0..5 {
        join(&mut sim, &[]);
        sim.links.partition(&[host], &Vec::from_iter(0..host));
    }
    let reader = join(&mut sim, &[0, 1, 2, 3, 4]);
    sim.expect_within(100, "it sees all", |sim| sim.host(reader).live() == 6);
    sim.links.downlinks.insert(reader, Bottleneck::new(1_000, 300 * MS));
    (0..4).for_each(|host| fill(&mut sim, host, 100, 10_000, 0));
    sim.run_rounds(6);
    fill(&mut sim, 4, 1, 10_000, 0);
    // The four streams take 64 rounds.
    sim.expect_within(20, "the fifth", |sim| sim.host(reader).get("node-4", "0").is_some());
}

#[test]
fn a_member_that_a_node_does_not_trust_is_not_requested_after_every_push() {
    let mut sim = network(1, true);
    start(&mut sim, 8, |_| vec![0]);
    sim.run_rounds(20);
    sim.links.partition(&[1], &[7]);
    // Only node 1 has the new revocation list.
    let ca = sim.ca.clone().expect("a CA");
    ca.replace("node-7");
    sim.with(1, |node, now| node.set_notary(ca.notary("node-1"), now));
    sim.run_rounds(4);
    sim.tap = Some(Vec::new());
    for number in 0..20 {
        sim.set(7, "key", &number.to_string());
        sim.run_rounds(1);
    }
    let tap = sim.tap.iter().flatten();
    let requests = tap.filter(|it| it.from == Sim::addr_of(1) && it.is_request()).count();
    assert!(requests < 52, "{requests}");
}

#[test]
fn few_peers_send_the_same_short_logs_over_a_slow_link() {
    if skips_in_quick_run() {
        return;
    }

    let figures @ [at_join, at_return] = means(6, |mut sim| {
        start(&mut sim, 40, |_| vec![0]);
        (0..40).for_each(|host| fill(&mut sim, host, 10, 300, host as u64 * 10));
        sim.run_rounds(10);
        sim.links.downlinks.insert(40, Bottleneck::new(256, 300 * MS));
        let slow = join(&mut sim, &[0, 1, 2]);
        let copies = |sim: &mut Sim| {
            sim.expect_within(60, "it has all", Sim::all_equal);
            sim.run_rounds(4);
            let link = sim.links.downlinks.get_mut(&slow).expect("a link");
            std::mem::take(&mut link.carried) as f64 / 120_000.0
        };
        let at_join = copies(&mut sim);
        sim.links.partition(&[slow], &Vec::from_iter(0..40));
        (0..40).for_each(|host| fill(&mut sim, host, 10, 300, 1_000 + host as u64 * 10));
        sim.run_rounds(4);
        sim.links.heal();
        [at_join, copies(&mut sim)]
    });
    assert!(at_join < 1.95 && at_return < 2.4, "{figures:?}");
}

/// Messages per node and second while 20 nodes write so often, on machines that are so slow.
fn messages_when_busy(period: Duration, starved: Option<Duration>) -> f64 {
    let [messages] = means(2, |mut sim| {
        start(&mut sim, 20, |_| vec![0]);
        (0..20).for_each(|host| sim.starve(host, starved));
        let per_second = (20_000 * MS).div_duration_f64(period) as usize;
        for number in 0..8 * per_second {
            if number == 2 * per_second {
                sim.traffic = Default::default();
            }
            sim.set(number % 20, "key", &number.to_string());
            sim.run_for(period / 20);
        }
        [sim.traffic.messages as f64 / 20.0 / 6.0]
    });
    messages
}

#[test]
fn nodes_collect_for_longer_under_more_writes_and_on_a_slower_machine() {
    if skips_in_quick_run() {
        return;
    }

    let figures @ [many, slow] =
        [messages_when_busy(50 * MS, None), messages_when_busy(500 * MS, Some(60 * MS))];
    assert!(many < 45.0 && slow < 24.0, "{figures:?}");
}

#[test]
fn a_node_that_does_not_answer_is_seldom_asked() {
    if skips_in_quick_run() {
        return;
    }

    let [in_vain] = means(2, |mut sim| {
        sim.links.connections.put_behind_nat(18..20);
        sim.links.partition(&[18], &[19]);
        start(&mut sim, 20, |_| vec![0]);
        sim.run_rounds(100);
        sim.tap = Some(Vec::new());
        sim.run_rounds(400);
        let pair = [18, 19].map(Sim::addr_of);
        let tap = sim.tap.iter().flatten();
        [tap.filter(|it| pair.contains(&it.from) && pair.contains(&it.to)).count() as f64]
    });
    assert!(in_vain < 15.0, "{in_vain}");
}

#[test]
fn one_lost_reply_does_not_make_the_network_look_restricted() {
    if skips_in_quick_run() {
        return;
    }

    let [bytes] = means(4, |mut sim| {
        (sim.links.is_reliable, sim.ca) = (false, None);
        start(&mut sim, 30, |_| vec![0]);
        sim.links.loss = 0.1;
        sim.run_rounds(20);
        sim.traffic = Default::default();
        sim.run_rounds(80);
        [sim.traffic.bytes as f64 / 30.0 / 40.0]
    });
    assert!(bytes < 470.0, "{bytes} bytes per node and second");
}

#[test]
fn behind_nat_pushes_and_leaves_go_to_the_hubs_and_a_crash_is_noticed_in_time() {
    let figures @ [to_spokes, confirmed, noticed] = means(4, |mut sim| {
        sim.links.connections.put_behind_nat(2..30);
        start(&mut sim, 30, |_| vec![0, 1]);
        sim.run_rounds(40);
        sim.tap = Some(Vec::new());
        write(&mut sim, 20, "value");
        let is_spoke = |addr| ![0, 1].map(Sim::addr_of).contains(&addr);
        let tap = sim.tap.take().into_iter().flatten();
        let to_spokes =
            tap.filter(|it| is_spoke(it.from) && is_spoke(it.to) && !it.is_request()).count();
        sim.with(28, |node, now| node.leave(now));
        sim.run_for(100 * MS);
        let is_confirmed = sim.host(28).running().leave_outcome().is_some();
        [to_spokes as f64, f64::from(is_confirmed), crash(&mut sim, 29, 20).as_secs_f64()]
    });
    assert!(to_spokes == 0.0 && confirmed == 1.0 && noticed < 4.5, "{figures:?}");
}

#[test]
fn two_sites_with_one_link_between_them_soon_see_each_other() {
    let seconds_to_meet = |mut sim: Sim| {
        for (one, other) in (0..20).flat_map(|one| (20..40).map(move |other| (one, other))).skip(1)
        {
            sim.links.connections.forbid_dial(one, other);
            sim.links.connections.forbid_dial(other, one);
        }
        let begin = sim.now();
        start(&mut sim, 40, |host| vec![if host <= 20 { 0 } else { 20 }]);
        [sim.now().since(begin).as_secs_f64()]
    };
    usual_figure(|| means(4, seconds_to_meet), |[seconds]| *seconds < 1.6);
}

#[test]
fn members_that_are_often_late_do_not_delay_the_notice_of_a_crash() {
    if skips_in_quick_run() {
        return;
    }

    let [seconds] = means(6, |mut sim| {
        // Four hubs, each with spokes of its own.
        for (late, early) in (4..32).flat_map(|late| (0..late).map(move |early| (late, early))) {
            if early != late % 4 {
                sim.links.connections.forbid_dial(late, early);
                sim.links.connections.forbid_dial(early, late);
            }
        }
        start(&mut sim, 32, |host| vec![if host < 4 { 0 } else { host % 4 }]);
        sim.run_rounds(100);
        [crash(&mut sim, 31, 30).as_secs_f64()]
    });
    assert!(seconds < 5.4, "{seconds}");
}

#[test]
fn nodes_ask_more_peers_if_some_members_have_the_other_family() {
    let [requests] = means(2, |mut sim| {
        for host in 0..30 {
            let (v4, v6) = (Sim::addr_of(host), Sim::v6_addr_of(host));
            let addrs: Vec<SocketAddr> = match host {
                0..2 => vec![v4, v6],
                2..26 => vec![v4],
                _ => vec![v6],
            };
            let mut config = Sim::config(&format!("node-{host}"));
            (config.advertise_addrs, config.bound_addrs) = (addrs.clone(), addrs.clone());
            sim.add_host_at(config, link(&sim), addrs, vec![Sim::addr_of(0), Sim::v6_addr_of(0)]);
            sim.start(host);
        }
        sim.run_rounds(30);
        sim.tap = Some(Vec::new());
        sim.run_rounds(20);
        assert_eq!(sim.false_deaths_since(Timestamp::MIN), []);
        let tap = sim.tap.iter().flatten();
        [tap.filter(|it| it.from == Sim::addr_of(5) && it.is_request()).count() as f64 / 20.0]
    });
    assert!(requests > 2.5, "{requests} per round");
}

#[test]
fn after_a_sudden_heavy_loss_nodes_learn_that_silences_are_longer() {
    let [bytes] = means(6, |mut sim| {
        (sim.links.is_reliable, sim.ca) = (false, None);
        start(&mut sim, 20, |_| vec![0]);
        sim.run_rounds(50);
        (sim.links.loss, sim.traffic) = (0.65, Default::default());
        sim.run_rounds(60);
        [sim.traffic.bytes as f64 / 20.0 / 30.0]
    });
    assert!(bytes < 1_030.0, "{bytes} bytes per node and second");
}

/// The node that was reached through a load balancer may advertise the balancer's address.
#[test]
fn a_young_node_dials_its_seed_afresh_although_a_member_advertises_that_address() {
    let mut sim = network(1, true);
    start(&mut sim, 2, |_| vec![0]);
    let seed = Target { node_id: None, addrs: [Sim::addr_of(0)].into(), last_path: None };
    assert!(sim.host(1).running().wants_fresh_dial(&seed));
    sim.run_rounds(250);
    assert!(!sim.host(1).running().wants_fresh_dial(&seed));
}
