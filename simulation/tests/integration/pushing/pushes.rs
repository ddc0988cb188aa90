//! Pushes along the tree (rules N1 to N4): their messages and hops, and what fills their gaps.

use std::time::Duration;

use chitchat_protocol::Event;
use chitchat_protocol::message::{Content, Gossip};
use chitchat_simulation::{
    Captured, HostId, Sim, for_seeds, for_seeds_at_least, quick_or_full, skips_in_quick_run,
    text_of, usual_figure, usually,
};

use crate::networks::topologies::{network, start};

const MS: Duration = Duration::from_millis(1);

/// The time that each message takes.
const HOP: Duration = MS;

/// Time for one list, and for the request and the pushes that follow. A round takes 500 ms.
const AFTER_A_LIST: Duration = Duration::from_millis(90);

/// An idle cluster in which every node has the same view.
fn settled(seed: u64, count: usize, has_connections: bool) -> Sim {
    let mut sim = network(seed, has_connections);
    sim.links.delay = HOP..HOP + Duration::from_nanos(1);
    start(&mut sim, count, |_| vec![0]);
    sim.run_rounds(16);
    sim
}

/// Writes a new value, waits until all have it, and returns after how long each node had it.
fn write(sim: &mut Sim, owner: HostId) -> Vec<Duration> {
    write_value(sim, owner, &format!("{}", sim.now()))
}

fn write_value(sim: &mut Sim, owner: HostId, value: &str) -> Vec<Duration> {
    let begin = sim.now();
    let name = format!("node-{owner}");
    sim.tap = Some(Vec::new());
    sim.set(owner, "key", value);
    let readers: Vec<HostId> =
        sim.running().map(|(host, _)| host).filter(|host| !sim.is_stopped(*host)).collect();
    sim.expect_within(10, "the write", |sim| {
        sim.all_have(readers.clone(), &name, "key", Some(value))
    });
    sim.run_rounds(1);
    let is_write = |event: &Event| matches!(event, Event::KeySet { .. } | Event::Joined { .. });
    let last_write = |host: HostId| sim.host(host).times_of(is_write).pop();
    readers.into_iter().filter_map(last_write).map(|at| at.since(begin)).collect()
}

/// The time until all have a write.
fn delay(sim: &mut Sim, owner: HostId) -> Duration {
    write(sim, owner).into_iter().max().expect("a reader")
}

/// The content of a push or a list.
fn as_push(sent: &Captured) -> Option<Gossip<'static>> {
    let message = sent.message();
    let Content::Gossip(gossip) = message.content else { return None };
    (!gossip.is_reply && gossip.wants == 0 && message.header.echo == 0).then_some(gossip)
}

/// The pushes with entries since the last write.
fn pushes(sim: &Sim) -> Vec<Captured> {
    let has_delta = |sent: &&Captured| as_push(sent).is_some_and(|push| !push.give.is_empty());
    sim.tap.iter().flatten().filter(has_delta).cloned().collect()
}

/// The nodes that have passed on the last write of node 0, that of the largest branch first.
fn relays(sim: &Sim) -> Vec<HostId> {
    let pushes = pushes(sim);
    let host_of = |addr| sim.hosts().position(|host| host.addr() == addr).expect("a host");
    let recipients = pushes.iter().map(|push| push.to);
    recipients.filter(|to| pushes.iter().any(|push| push.from == *to)).map(host_of).collect()
}

fn ninth_decile(mut delays: Vec<Duration>) -> Duration {
    delays.sort();
    delays[delays.len() * 9 / 10]
}

fn each_node_gets_one_push(count: usize, has_connections: bool) {
    let mut sim = settled(1, count, has_connections);
    let most_hops = if count <= 8 { 1 } else { count.ilog2() };
    for owner in [0, count / 2, count - 1] {
        // The first write opens the connections.
        write(&mut sim, owner);
        let taken = delay(&mut sim, owner);
        let mut recipients: Vec<_> = pushes(&sim).iter().map(|push| push.to).collect();
        recipients.sort();
        let others = (0..count).filter(|host| *host != owner);
        assert_eq!(recipients, others.map(Sim::addr_of).collect::<Vec<_>>(), "{count} nodes");
        let hops = (taken.as_micros() / HOP.as_micros()) as u32;
        // The best member of a branch may have changed, and need a handshake.
        assert!(has_connections || hops <= most_hops, "{count} nodes: {hops} hops");
        assert!(hops <= most_hops + 4, "{count} nodes: {hops} hops");
        let lists =
            sim.tap.iter().flatten().filter_map(as_push).filter(|push| push.give.is_empty());
        assert_eq!(lists.count(), count * 2.min(count - 1), "{count} nodes");
    }
}

#[test]
fn with_equal_views_each_node_gets_a_write_once_in_few_hops() {
    for count in [2, 3, 8, 9, 17, quick_or_full(30, 60)] {
        each_node_gets_one_push(count, false);
        each_node_gets_one_push(count, true);
    }
}

#[test]
#[ignore = "minutes"]
fn among_a_thousand_nodes_each_gets_a_write_once() {
    each_node_gets_one_push(1_000, false);
}

#[test]
fn a_busy_cluster_pushes_as_fast_as_a_quiet_one_and_sends_few_lists() {
    let mut sim = settled(2, 25, false);
    for number in 0..150 {
        if number == 50 {
            sim.tap = Some(Vec::new());
        }
        sim.set(number % 25, "key", &number.to_string());
        sim.run_for(4 * HOP);
        let name = format!("node-{}", number % 25);
        assert!(sim.all_have(0..25, &name, "key", Some(&number.to_string())), "write {number}");
        sim.run_for(40 * MS - 4 * HOP);
    }
    assert_eq!(pushes(&sim).len(), 100 * 24);
    let lists = sim.tap.iter().flatten().filter_map(as_push).count() - 100 * 24;
    assert!(lists < 25 * 4 * 8, "{lists} lists of 25 nodes in 4 s");
}

/// A cluster in which the first relay of node 0 has just been paused, or has crashed.
fn without_relay(seed: u64) -> Sim {
    let mut sim = settled(seed, 40, seed % 2 == 1);
    write(&mut sim, 0);
    let relay = relays(&sim)[0];
    if seed % 4 < 2 {
        sim.stop_for(relay, Duration::from_secs(1));
    } else {
        sim.kill(relay);
    }
    sim
}

/// The next test has the exception.
#[test]
fn a_branch_whose_relay_is_paused_or_has_crashed_gets_the_write_after_one_list() {
    for seed in 0..quick_or_full(4, 8) {
        usual_figure(|| delay(&mut without_relay(seed), 0), |taken| *taken < AFTER_A_LIST);
    }
}

/// A push gets no reply, so the tree that fills the gap may lead through the same relay, as with
/// seed 64.
#[test]
fn a_relay_that_is_chosen_again_costs_one_more_list() {
    for_seeds_at_least(4, 8, |seed| {
        let taken = delay(&mut without_relay(64 + seed), 0);
        assert!(taken < 2 * AFTER_A_LIST, "{taken:?}");
    });
}

/// In these runs, a round brings the write to the edge of the missed branch before a list does.
#[test]
fn a_node_whose_round_has_overtaken_a_list_pushes_the_write_and_not_the_whole_log() {
    for seed in [33, 49] {
        let mut sim = without_relay(seed);
        write(&mut sim, 0);
        for push in pushes(&sim).iter().filter_map(as_push) {
            assert_eq!(push.give[0].from + 1, push.give[0].head.version, "seed {seed}");
            assert!(push.have.is_none(), "seed {seed}: a push leaves parts of the tree out");
        }
    }
}

#[test]
fn a_member_that_withholds_pushes_delays_its_branch_until_the_lists() {
    let longest_delay = || {
        let mut sim = settled(3, 40, false);
        write(&mut sim, 0);
        let withholder = relays(&sim)[0];
        sim.kill(withholder);
        sim.reconfigure(withholder, |config| config.push_fanout = 0);
        sim.start(withholder);
        sim.run_rounds(40);
        let honest = || (0..40).filter(|host| *host != withholder);
        let mut longest = Duration::ZERO;
        for owner in honest() {
            let times = write(&mut sim, owner);
            longest = honest().map(|host| times[host]).fold(longest, Duration::max);
        }
        // The tree of a node that has requested the write may lead through that member again.
        assert!(longest < 2 * AFTER_A_LIST, "{longest:?}");
        longest
    };

    // After its restart, the member may not be a relay for any writer.
    usually(longest_delay, |longest| *longest >= 10 * HOP);
}

#[test]
fn lists_make_up_for_lost_pushes_and_for_links_that_are_cut() {
    if skips_in_quick_run() {
        return;
    }

    let delays = |trouble: fn(&mut Sim)| {
        let of_seed = |seed| {
            let mut sim = settled(seed, 20, false);
            trouble(&mut sim);
            (0..20).map(|owner| delay(&mut sim, owner)).collect::<Vec<_>>()
        };
        ninth_decile((0..4).flat_map(of_seed).collect())
    };
    let lossy = delays(|sim| sim.links.loss = 0.05);
    let cut = delays(|sim| {
        let pairs = (0..20).flat_map(|one| (0..one).map(move |other| (one, other)));
        pairs.step_by(10).for_each(|(one, other)| sim.links.partition(&[one], &[other]));
    });
    assert!(lossy < AFTER_A_LIST && cut < AFTER_A_LIST, "{lossy:?}, {cut:?}");
}

#[test]
fn a_push_that_a_round_has_overtaken_is_still_passed_on() {
    let mut sim = settled(4, 40, false);
    write(&mut sim, 0);
    let relay = relays(&sim)[0];
    // The push to the relay is slow, so it learns of the write from its neighbours or in a round.
    sim.links.distances.insert((0, relay), 50 * MS);
    sim.tap = Some(Vec::new());
    sim.set(0, "key", "value");
    sim.run_for(5 * HOP);
    let mut as_follow_up = pushes(&sim)[0].message();
    as_follow_up.header.echo = token_of(&mut sim, 0, relay);
    sim.inject(relay, Sim::addr_of(0), &as_follow_up.encode());
    assert_eq!(sim.host(relay).get("node-0", "key"), Some("value"));
    assert!(pushes(&sim).iter().all(|push| push.from != Sim::addr_of(relay)));
    sim.run_for(50 * MS);
    assert!(sim.all_have(0..40, "node-0", "key", Some("value")));
    assert_eq!(pushes(&sim).len(), 39);
}

/// The token that `issuer` gives to the address of `holder`: the nonce of its reply to any request.
fn token_of(sim: &mut Sim, holder: HostId, issuer: HostId) -> u64 {
    let mut request = pushes(sim)[0].message();
    request.content = Content::Gossip(Gossip { wants: 1, ..Gossip::default() });
    sim.inject(issuer, Sim::addr_of(holder), &request.encode());
    sim.tap.iter().flatten().next_back().expect("a reply").message().header.nonce
}

#[test]
fn a_push_that_leaves_a_gap_is_passed_on_when_that_is_filled() {
    let delay_after_gap = || {
        let mut sim = settled(5, 40, false);
        write(&mut sim, 0);
        let relay = relays(&sim)[0];
        sim.links.cut(0, relay);
        sim.set(0, "first", "value");
        sim.run_for(25 * MS);
        sim.links.heal();
        delay(&mut sim, 0)
    };
    usual_figure(delay_after_gap, |taken| *taken < 10 * HOP);
}

#[test]
fn during_a_rollout_views_differ_and_writes_still_beat_the_rounds() {
    if skips_in_quick_run() {
        return;
    }

    for_seeds(4, |seed| {
        let mut sim = settled(seed, 30, seed % 2 == 0);
        let mut of_others = Vec::new();
        let mut of_restarted = Vec::new();
        for host in 10..30 {
            sim.kill(host);
            sim.start(host);
            sim.run_for(3 * HOP);
            sim.set(host - 10, "early", "value");
            sim.run_for(300 * MS);
            assert!(sim.all_have(0..10, &format!("node-{}", host - 10), "early", Some("value")));
            of_restarted.push(delay(&mut sim, host));
            of_others.push(delay(&mut sim, host - 10));
        }
        let delays = [of_others, of_restarted].map(ninth_decile);
        assert!(delays.iter().all(|delay| *delay < AFTER_A_LIST), "{delays:?}");
    });
}

#[test]
fn starts_and_leaves_open_no_connections_along_the_tree() {
    if skips_in_quick_run() {
        return;
    }

    let mut sim = settled(6, 60, true);
    // After its seats have been drawn, a node dials one of them per minute.
    sim.run_rounds(40);
    sim.take_work(0..60);
    let newcomer = sim.add_host_with(Sim::config("node-60"), Sim::CONNECTED, &[0]);
    sim.start(newcomer);
    sim.run_for(200 * MS);
    assert!(sim.anybody_lists_live("node-60") && (0..60).all(|host| sim.host(host).live() == 61));
    sim.with(30, |node, now| node.leave(now));
    sim.run_for(200 * MS);
    assert!((0..60).all(|host| !sim.host(host).lists_live("node-30")));
    let handshakes = sim.take_work(0..60).handshakes;
    assert!(handshakes < 40, "{handshakes}");
}

#[test]
fn a_hub_pushes_for_the_nodes_behind_it() {
    for has_connections in [false, true] {
        let mut sim = network(7, has_connections);
        sim.links.connections.put_behind_nat(1..8);
        start(&mut sim, 8, |_| vec![0]);
        sim.run_rounds(40);
        for owner in 0..8 {
            let taken = delay(&mut sim, owner);
            assert!(taken < 5 * MS, "{taken:?}");
        }
    }
}

/// The list asks its recipient to start a new tree (rule N2).
#[test]
fn one_push_with_a_list_reaches_all() {
    let mut sim = settled(8, 40, false);
    sim.links.partition_one_way(&[0], &(1..40).collect::<Vec<_>>());
    sim.tap = Some(Vec::new());
    sim.set(0, "key", "value");
    sim.run_for(70 * MS);
    let list = sim.tap.iter().flatten().filter_map(as_push).find_map(|push| push.have);
    let mut with_list = pushes(&sim)[0].message();
    let Content::Gossip(push) = &mut with_list.content else { panic!("a push is gossip") };
    push.have = Some(list.expect("a list"));
    sim.inject(13, Sim::addr_of(0), &with_list.encode());
    sim.run_for(5 * HOP);
    assert!(sim.all_have(0..40, "node-0", "key", Some("value")));
}

#[test]
fn a_member_that_repeats_a_push_to_everybody_causes_no_further_one() {
    let mut sim = settled(9, 30, false);
    write(&mut sim, 0);
    sim.tap = Some(Vec::new());
    sim.set(0, "key", "value");
    sim.run_for(10 * HOP);
    let push = pushes(&sim).swap_remove(0);
    sim.tap = Some(Vec::new());
    for _ in 0..100 {
        (1..30).for_each(|host| sim.inject(host, push.from, &push.bytes));
        sim.run_for(30 * MS);
    }
    assert_eq!(pushes(&sim).len(), 0);
}

#[test]
fn a_member_that_writes_all_the_time_keeps_every_node_within_its_budget() {
    let mut sim = settled(10, 30, false);
    sim.tap = Some(Vec::new());
    for number in 0..3_000 {
        sim.set(0, "key", &text_of(900, number));
        sim.run_for(MS);
    }
    // The budget of these three seconds, and that of the two before.
    let allowed = 5 * sim.host(0).running().config().push_bytes_per_second;
    for host in 0..30 {
        let sent = sim.tap.iter().flatten().filter(|sent| sent.from == Sim::addr_of(host));
        let pushed = sent.filter(|sent| as_push(sent).is_some());
        let bytes: usize = pushed.map(|sent| sent.bytes.len()).sum();
        assert!(bytes as u64 <= allowed, "{bytes} bytes of node {host}");
    }
    let taken = delay(&mut sim, 1);
    assert!(taken < 2 * AFTER_A_LIST, "the write of another node took {taken:?}");
}

#[test]
fn a_long_write_reaches_all_before_the_next_round() {
    for_seeds(8, |seed| {
        let mut sim = settled(seed, 20, true);
        let times = write_value(&mut sim, 3, &text_of(100_000, seed));
        assert!(times.iter().all(|taken| *taken < 250 * MS), "{times:?}");
    });
}

#[test]
fn a_write_crosses_to_a_distant_region_once() {
    let mut sim = network(11, true);
    let pairs = (0..12).flat_map(|from| (0..12).map(move |to| (from, to)));
    for (from, to) in pairs {
        let ms = [[0, 40, 125], [40, 0, 75], [125, 75, 0]][from / 4][to / 4];
        sim.links.distances.insert((from, to), ms * MS);
    }
    start(&mut sim, 12, |_| vec![0]);
    sim.run_rounds(60);
    let taken = ninth_decile((0..12).map(|owner| delay(&mut sim, owner)).collect());
    assert!(taken < 160 * MS, "{taken:?}");
}
