//! Slowness makes no work: a slow cluster takes longer, but does little more than a fast one.

use std::ops::Range;
use std::time::Duration;

use chitchat_protocol::{Event, NodeStatus};
use chitchat_simulation::{HostId, Sim, SimCa, Work, for_seeds, skips_in_quick_run, text_of};

const NODES: usize = 40;

/// Hosts with certificates and connections, which have host 0 as their seed. None runs yet.
fn hosts(seed: u64, count: usize) -> Sim {
    let mut sim = Sim::new(seed);
    (sim.checker, sim.ca, sim.links.is_reliable) = (None, Some(SimCa::new("ca")), true);
    for index in 0..count {
        sim.add_host_with(Sim::config(&format!("node-{index}")), Sim::CONNECTED, &[0]);
    }
    sim
}

fn start(sim: &mut Sim, hosts: Range<HostId>) {
    for host in hosts {
        sim.start(host);
        sim.run_for(Duration::from_millis(7));
    }
}

fn is_one_cluster(sim: &Sim) -> bool {
    sim.all_see_all() && sim.running().all(|(_, host)| host.running().is_synced())
}

/// The work of all hosts from an event until they are one cluster again, and for 20 rounds more.
fn work_after(event: fn(&mut Sim, usize), parts: u32) -> Work {
    let mut sim = hosts(1, NODES);
    event(&mut sim, NODES);
    sim.take_work(0..NODES);
    (0..NODES).for_each(|host| sim.share_core(host, parts));
    let since = sim.now();
    if sim.running().count() == 0 {
        start(&mut sim, 0..NODES);
    }
    sim.expect_within(100, "one cluster", is_one_cluster);
    sim.run_rounds(20);
    assert_eq!(sim.false_deaths_since(since), [], "with one part in {parts} of a core");
    sim.take_work(0..NODES)
}

/// The fast hosts have one part in `parts` of a core.
fn a_tenth_of_the_speed_makes_little_work(event: fn(&mut Sim, usize), parts: u32) {
    let (fast, slow) = (work_after(event, parts), work_after(event, parts * 10));
    assert!(
        slow.signatures <= fast.signatures
            && slow.handshakes * 2 <= fast.handshakes * 3
            && slow.messages <= fast.messages * 2,
        "{fast:?}, and at a tenth of the speed {slow:?}"
    );
}

fn settle(sim: &mut Sim, count: usize) {
    start(sim, 0..count);
    sim.expect_within(40, "one cluster", is_one_cluster);
    sim.run_rounds(20);
}

fn end_of_partition(sim: &mut Sim, count: usize) {
    settle(sim, count);
    let hosts: Vec<_> = (0..count).collect();
    let (left, right) = hosts.split_at(count / 2);
    sim.links.partition(left, right);
    sim.run_rounds(40);
    sim.links.heal();
}

fn new_ca_on_all(sim: &mut Sim, count: usize) {
    settle(sim, count);
    sim.replace_ca(SimCa::new("other"));
    sim.run_for(Duration::from_millis(1));
}

fn restart_of_hub(sim: &mut Sim, count: usize) {
    for (from, to) in (1..count).flat_map(|from| (1..count).map(move |to| (from, to))) {
        sim.links.connections.forbid_dial(from, to);
    }
    settle(sim, count);
    sim.kill(0);
    sim.run_rounds(2);
    sim.start(0);
}

#[test]
fn slowness_makes_little_work_when_all_nodes_start() {
    a_tenth_of_the_speed_makes_little_work(|_, _| {}, 7);
}

#[test]
fn slowness_makes_little_work_when_a_partition_ends() {
    if skips_in_quick_run() {
        return;
    }

    a_tenth_of_the_speed_makes_little_work(end_of_partition, 7);
}

#[test]
fn slowness_makes_little_work_when_all_nodes_get_a_new_ca() {
    if skips_in_quick_run() {
        return;
    }

    a_tenth_of_the_speed_makes_little_work(new_ca_on_all, 7);
}

#[test]
fn slowness_makes_little_work_when_a_hub_restarts() {
    a_tenth_of_the_speed_makes_little_work(restart_of_hub, 1);
}

#[test]
fn a_seed_that_does_not_reply_is_soon_asked_only_once_per_interval() {
    let mut sim = hosts(1, 2);
    sim.start(1);
    sim.run_rounds(4);
    sim.take_work([1]);
    sim.run_rounds(20);
    assert_eq!(sim.take_work([1]).messages, 20);
}

/// The seed has a heartbeat of host 1 that is older than a new node tolerates.
#[test]
fn a_new_node_asks_a_member_before_it_believes_the_old_news_of_a_slow_seed() {
    for is_running in [true, false] {
        let mut sim = hosts(1, 3);
        settle(&mut sim, 2);
        sim.links.partition(&[0], &[1]);
        if !is_running {
            sim.kill(1);
        }
        sim.run_rounds(10);
        sim.stop_for(0, Duration::from_millis(400));
        sim.start(2);
        let since = sim.now();
        // The probe has four of the seed's round trips for its reply.
        sim.run_rounds(6);
        let status = if is_running { NodeStatus::Alive } else { NodeStatus::Dead };
        assert_eq!(sim.host(2).status_of("node-1"), Some(status));
        let mut deaths = sim.false_deaths_since(since);
        deaths.retain(|(_, by, id)| *by == "node-2" && &*id.node_id == "node-1");
        assert_eq!(deaths, []);
    }
}

/// Its turn comes with a prompt reply that names few members, as in a small and healthy cluster.
#[test]
fn a_node_that_has_waited_long_to_join_asks_a_member_before_it_believes_old_news() {
    let mut sim = hosts(1, 3);
    settle(&mut sim, 2);
    sim.links.partition(&[0], &[2]);
    sim.start(2);
    sim.run_rounds(10);
    sim.links.partition(&[0], &[1, 2]);
    sim.run_rounds(8);
    sim.links.heal();
    sim.links.partition(&[0], &[1]);
    let since = sim.now();
    sim.expect_within(10, "host 1", |sim| sim.host(2).lists_live("node-1"));
    let mut deaths = sim.false_deaths_since(since);
    deaths.retain(|(_, by, _)| *by == "node-2");
    assert_eq!(deaths, []);
}

#[test]
fn a_joining_node_fetches_from_other_members_what_a_slow_seed_had_no_room_for() {
    let mut sim = hosts(1, NODES + 1);
    settle(&mut sim, NODES);
    (0..NODES).for_each(|host| sim.set(host, "key", &text_of(300, host as u64)));
    sim.run_rounds(20);
    sim.links.distances.insert((0, NODES), Duration::from_millis(200));
    sim.tap = Some(Vec::new());
    sim.start(NODES);
    sim.expect_within(20, "one cluster", is_one_cluster);
    let tap = sim.tap.take().expect("a tap");
    let received = tap.iter().filter(|message| message.to == Sim::addr_of(NODES));
    let of_members = received.filter(|message| message.from != Sim::addr_of(0));
    let bytes: usize = of_members.map(|message| message.bytes.len()).sum();
    assert!(bytes > NODES * 300 / 3, "{bytes}");
}

/// Lets time pass, in which a CPU quota stops these hosts for most of each `period`.
fn run_throttled(sim: &mut Sim, hosts: Range<HostId>, period: Duration, time: Duration) {
    let end = sim.now() + time;
    while sim.now() < end {
        hosts.clone().for_each(|host| sim.stop_for(host, period * 9 / 10));
        sim.run_for(period);
    }
}

#[test]
fn a_slow_seed_leaves_it_to_the_members_to_spread_the_joins() {
    let (mut sim, period) = (hosts(1, NODES), Duration::from_millis(370));
    settle(&mut sim, NODES / 2);
    run_throttled(&mut sim, 0..1, period, Duration::from_secs(5));
    let pushes = |sim: &Sim| sim.host(0).running().counters().pushes;
    let before = pushes(&sim);
    for host in NODES / 2..NODES {
        sim.start(host);
        run_throttled(&mut sim, 0..1, period, Duration::from_secs(2));
    }
    assert!(pushes(&sim) - before <= NODES as u64 / 10, "{}", pushes(&sim) - before);
    sim.expect_within(10, "one cluster", is_one_cluster);
}

#[test]
fn a_node_that_has_waited_long_for_its_seed_learns_of_it_from_the_first_reply() {
    let mut sim = hosts(1, 2);
    sim.start(1);
    sim.run_rounds(10);
    sim.links.distances.insert((0, 1), Duration::from_millis(200));
    sim.start(0);
    let is_answered = |sim: &Sim| sim.host(1).running().counters().messages_received > 0;
    sim.expect_within(10, "a reply", is_answered);
    sim.run_for(Duration::from_millis(100));
    assert!(sim.host(1).lists_live("node-0"));
}

/// As if the messages of host 0 to host 1 waited for handshakes, or in a queue.
#[test]
fn a_series_of_late_messages_invents_no_heartbeat_of_a_crashed_member() {
    for_seeds(10, |seed| {
        let mut sim = hosts(seed, 4);
        settle(&mut sim, 4);
        sim.links.distances.insert((0, 1), Duration::from_secs(4));
        sim.run_rounds(4);
        let health = |sim: &Sim, host| sim.host(host).running().node_health("node-3", sim.now());
        let highest =
            |sim: &Sim| (0..3).filter_map(|host| Some(health(sim, host)?.heartbeat)).max();
        sim.kill(3);
        sim.run_for(Duration::from_millis(100));
        let last = highest(&sim);
        sim.run_rounds(30);
        assert_eq!(highest(&sim), last);
    });
}

#[test]
fn a_member_that_stalls_gets_more_time_from_nodes_whose_own_machines_are_busy() {
    for_seeds(10, |seed| {
        for (busy, is_marked_dead) in [(0..11, false), (0..0, true)] {
            let (mut sim, period) = (hosts(seed, 12), Duration::from_millis(70));
            settle(&mut sim, 12);
            run_throttled(&mut sim, busy.clone(), period, Duration::from_secs(10));
            // Longer than the shortest timeout among the idle nodes, which is up to 3.2 s.
            sim.stop_for(11, Duration::from_millis(3_400));
            run_throttled(&mut sim, busy, period, Duration::from_secs(10));
            let is_failure = |event: &Event| matches!(event, Event::Failed { .. });
            let has_failed = sim.running().any(|(_, host)| !host.times_of(is_failure).is_empty());
            assert_eq!(has_failed, is_marked_dead);
        }
    });
}

#[test]
fn nodes_that_join_after_a_long_pause_of_their_slow_seed_do_not_look_dead() {
    for_seeds(4, |seed| {
        let mut sim = hosts(seed, 8);
        let pause = Duration::from_secs(12);
        let period = Duration::from_millis(400);
        sim.start(0);
        sim.stop_for(0, pause);
        sim.run_for(pause);
        let since = sim.now();
        for host in 1..8 {
            sim.start(host);
            run_throttled(&mut sim, 0..1, period, period);
        }
        sim.expect_within(20, "one cluster", is_one_cluster);
        assert_eq!(sim.false_deaths_since(since), []);
    });
}
