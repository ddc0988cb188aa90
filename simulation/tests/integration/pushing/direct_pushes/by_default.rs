//! Without a fast network, only small and rare writes are direct, and only over long links.

use std::assert_matches;

use super::*;

fn quic_network(round_trip: Duration) -> Sim {
    let mut sim = distant_network(1, Transport::Quic);
    sim.links.delay = round_trip / 2..round_trip / 2 + MS / 10;
    sim
}

fn with_link(mut sim: Sim, count: usize, link: LinkLimits) -> Sim {
    start(&mut sim, count, link, DEFAULT);
    sim.run_rounds(60);
    sim
}

fn is_direct(sim: &mut Sim, len: usize) -> bool {
    sim.run_rounds(4);
    latency(sim, len);
    pushes(sim).iter().any(|(sent, push)| sent.from == Sim::addr_of(0) && push.part.index == 1)
}

fn connections_per_node(sim: &Sim) -> usize {
    let counts = sim.running().map(|(host, _)| sim.links.connections.count(host, sim.now()));
    counts.sum::<usize>() / sim.running().count()
}

#[test]
fn a_small_write_reaches_up_to_32_nodes_in_one_hop() {
    let indirect_writes = |transport, count| {
        let mut sim = settled(distant_network(1, transport), count, DEFAULT);
        let mut indirect = 0;
        for _ in 0..quick_or_full(2, 10) {
            let figures = (hops(latency(&mut sim, 100)), pushes(&sim).len());
            indirect += usize::from(figures != (1, count - 1));
            sim.run_rounds(13);
        }
        indirect
    };

    assert_eq!([20, 32].map(|count| indirect_writes(Transport::Quic, count)), [0, 0]);
    // An occasional write takes a second hop.
    usual_figure(
        || indirect_writes(Transport::Udp, 16),
        |indirect| *indirect <= quick_or_full(0, 1),
    );
}

#[test]
fn the_copies_must_fit_into_16_kibibytes() {
    let mut sim = settled(quic_network(200 * MS), 20, DEFAULT);
    assert!(is_direct(&mut sim, 500));
    assert!(!is_direct(&mut sim, 650));
}

#[test]
fn the_copies_must_leave_an_uplink_of_2_megabits_within_a_round_trip() {
    let mut sim = settled(quic_network(50 * MS), 20, DEFAULT);
    assert!(is_direct(&mut sim, 300));
    assert!(!is_direct(&mut sim, 450));

    // The rounds alone keep so few nodes connected.
    let mut nearby = settled(quic_network(2 * MS), 12, DEFAULT);
    assert!(!is_direct(&mut nearby, 10));
}

#[test]
fn both_limits_grow_with_the_headroom() {
    let mut sim = settled(quic_network(50 * MS), 20, 2 * DEFAULT);
    assert!(is_direct(&mut sim, 900));
    assert!(!is_direct(&mut sim, 1_200));

    let mut sim = settled(quic_network(200 * MS), 20, 3 * DEFAULT / 2);
    assert!(is_direct(&mut sim, 900));
    assert!(!is_direct(&mut sim, 1_200));
}

#[test]
fn the_limits_do_not_apply_to_the_fast_group() {
    let mut sim = settled(quic_network(50 * MS), 16, FAST / 2);
    assert!(is_direct(&mut sim, 40_000));
}

#[test]
fn a_busy_writer_uses_the_tree_until_it_pauses() {
    let mut sim = settled(quic_network(50 * MS), 20, DEFAULT);
    sim.set(0, "first", "value");

    // A quarter of the budget pays for the copies after about 330 ms.
    sim.run_for(MS);
    sim.tap = Some(Vec::new());
    for write in 0..20 {
        sim.run_for(250 * MS);
        sim.set(0, "busy", &write.to_string());
    }
    sim.run_for(400 * MS);
    assert_eq!(direct_pushes(&sim), 0);

    assert_eq!(hops(latency(&mut sim, 10)), 1);
}

#[test]
fn a_low_budget_is_left_to_the_tree_however_long_the_writer_has_paused() {
    let mut sim = settled(quic_network(50 * MS), 20, 2_048);
    sim.run_rounds(120);
    assert!(!is_direct(&mut sim, 10));
}

#[test]
fn a_busy_relay_uses_the_tree_but_sends_its_own_rare_write_directly() {
    let mut sim = settled(quic_network(50 * MS), 50, DEFAULT);
    let direct_senders = |sim: &Sim| -> Vec<HostId> {
        let direct = pushes(sim).into_iter().filter(|(_, push)| push.part.index == 1);
        direct.flat_map(|(sent, _)| sim.hosts().position(|host| host.addr() == sent.from)).collect()
    };
    let write_often = |sim: &mut Sim| {
        sim.tap = Some(Vec::new());
        for write in 0..10 {
            sim.set(0, "busy", &write.to_string());
            sim.run_for(30 * MS);
        }
    };

    write_often(&mut sim);
    let relay = direct_senders(&sim).into_iter().find(|host| *host != 0).unwrap();

    write_often(&mut sim);
    assert!(!direct_senders(&sim).contains(&relay));

    sim.set(relay, "rare", "value");
    sim.run_for(MS);
    assert!(direct_senders(&sim).contains(&relay));
}

#[test]
fn only_distant_nodes_keep_connections_to_the_wide_group() {
    let kept = |round_trip| connections_per_node(&settled(quic_network(round_trip), 32, DEFAULT));

    assert_matches!(kept(19 * MS), 0..=20);
    assert_eq!(kept(20 * MS), 31);
}

#[test]
fn a_slow_start_does_not_make_a_lan_look_distant() {
    let mut sim = quic_network(100 * MS);
    start(&mut sim, 32, Sim::CONNECTED, DEFAULT);
    sim.links.delay = MS / 2..MS;
    sim.run_rounds(60);
    assert_matches!(connections_per_node(&sim), 0..=20);
}

#[test]
fn a_lack_of_cpu_time_does_not_make_a_lan_look_distant() {
    let mut sim = quic_network(MS);
    start(&mut sim, 32, Sim::CONNECTED, DEFAULT);

    // All hosts share a machine that runs them only every 37 ms.
    for _ in 0..800 {
        (0..32).for_each(|host| sim.stop_for(host, 37 * MS));
        sim.run_for(37 * MS);
    }
    assert_matches!(connections_per_node(&sim), 0..=20);
}

#[test]
fn the_connections_follow_the_distance_when_it_changes_and_changes_back() {
    let mut sim = settled(quic_network(2 * MS), 32, DEFAULT);

    sim.links.delay = HOP..HOP + MS / 10;
    sim.run_rounds(300);
    assert_eq!(connections_per_node(&sim), 31);

    sim.links.delay = MS / 2..MS;
    sim.run_rounds(300);
    assert_matches!(connections_per_node(&sim), 0..=20);
}

#[test]
fn a_node_needs_room_for_all_its_peers_or_for_two_wide_groups() {
    for (count, needed) in quick_or_full(vec![(20, 19)], vec![(20, 19), (70, 64)]) {
        let sends_directly = |max_connections| {
            let link = Sim::CONNECTED.with_max_connections(Some(max_connections));
            is_direct(&mut with_link(quic_network(50 * MS), count, link), 10)
        };
        assert!(sends_directly(needed) && !sends_directly(needed - 1), "{count} nodes");
    }
}

/// Nodes of 0.3.0 behave like these peers.
#[test]
fn a_writer_reaches_peers_that_keep_no_wide_group_in_one_hop() {
    let mut sim = quic_network(50 * MS);
    for host in 0..32 {
        let link = if host == 0 { Sim::CONNECTED } else { NARROW };
        sim.add_host_with(Sim::config(&format!("node-{host}")), link, &[1]);
        sim.start(host);
    }
    sim.expect_within(400, "all see all", Sim::all_see_all);
    sim.run_rounds(60);

    for write in 0..quick_or_full(6, 30) {
        assert_eq!(hops(latency(&mut sim, 100)), 1, "write {write}");
        sim.run_rounds(13);
    }
}

#[test]
fn a_large_cluster_needs_fewer_hops_and_at_most_a_tenth_more_idle_traffic() {
    if skips_in_quick_run() {
        return;
    }

    let count = 100;
    let run = |link| {
        let mut sim = with_link(quic_network(50 * MS), count, link);
        sim.tap = Some(Vec::new());
        sim.run_rounds(160);
        let idle_bytes: usize = sim.tap.iter().flatten().map(|sent| sent.bytes.len()).sum();

        expect_no_false_death(&sim, link);
        (idle_bytes, hops(latency(&mut sim, 100)), pushes(&sim).len())
    };

    let (wide_bytes, wide_hops, wide_pushes) = run(Sim::CONNECTED);
    let (narrow_bytes, narrow_hops, _) = run(NARROW);
    assert!(wide_bytes <= narrow_bytes * 11 / 10, "{wide_bytes} against {narrow_bytes} bytes");
    assert!(wide_hops < narrow_hops, "{wide_hops} against {narrow_hops} hops");
    assert_eq!(wide_pushes, count - 1);
}
