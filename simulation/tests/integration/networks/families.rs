//! Nodes with one address family together with nodes that have both.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use chitchat_protocol::{Event, HostAddr, LinkLimits, NodeState, NodeStatus};
use chitchat_simulation::{HostId, Sim, fixed_seeds, for_seeds, quick_or_full, skips_in_quick_run};

/// Has both families in clusters of three.
const A: HostId = 0;
/// Has only IPv4.
const B: HostId = 1;
/// Has only IPv6.
const C: HostId = 2;

#[derive(Clone, Copy, PartialEq)]
enum Stack {
    V4,
    V6,
    Dual,
}

fn addrs(host: HostId, stack: Stack) -> Vec<SocketAddr> {
    match stack {
        Stack::V4 => vec![Sim::addr_of(host)],
        Stack::V6 => vec![Sim::v6_addr_of(host)],
        Stack::Dual => vec![Sim::addr_of(host), Sim::v6_addr_of(host)],
    }
}

fn wildcards(stack: Stack) -> Vec<SocketAddr> {
    let texts: &[&str] = match stack {
        Stack::V4 => &["0.0.0.0:7280"],
        Stack::V6 => &["[::]:7280"],
        Stack::Dual => &["0.0.0.0:7280", "[::]:7280"],
    };
    texts.iter().map(|text| text.parse().expect("an address")).collect()
}

/// The first host is the seed of all, with both its addresses. Advertised addresses are either
/// configured or learned from peers.
fn cluster(seed: u64, stacks: &[Stack], configured: bool) -> Sim {
    let mut sim = Sim::new(seed);
    for (host, stack) in stacks.iter().enumerate() {
        let mut config = Sim::config(&format!("node-{host}"));
        config.bound_addrs = wildcards(*stack);
        if configured {
            config.advertise_addrs = addrs(host, *stack);
        }
        let seeds = addrs(0, stacks[0]);
        let host = sim.add_host_at(config, LinkLimits::default(), addrs(host, *stack), seeds);
        sim.start(host);
    }
    sim
}

fn wasted(sim: &Sim) -> Vec<u64> {
    sim.hosts().map(|host| host.wasted).collect()
}

fn failed(sim: &Sim, by: HostId, node_id: &str) -> usize {
    let is_failure =
        |event: &Event| matches!(event, Event::Failed { id } if &*id.node_id == node_id);
    sim.host(by).times_of(is_failure).len()
}

#[test]
fn nodes_of_one_family_each_converge_through_one_of_both_and_waste_no_round() {
    for configured in [true, false] {
        for seed in fixed_seeds(20) {
            let mut sim = cluster(seed, &[Stack::Dual, Stack::V4, Stack::V6], configured);
            sim.expect_within(8, "all see all", Sim::all_see_all);
            for host in [A, B, C] {
                sim.set(host, "key", "value");
            }
            sim.expect_within(8, "all agree", Sim::all_equal);
            let rounds = |sim: &Sim, host| sim.host(host).running().counters().rounds;
            let before = [B, C].map(|host| rounds(&sim, host));
            sim.tap = Some(Vec::new());
            sim.run_rounds(100);
            let tap = sim.tap.take().expect("a tap");
            for (host, before) in [B, C].into_iter().zip(before) {
                let from = sim.host(host).addr();
                let questions = tap.iter().filter(|it| it.from == from && it.is_request()).count();
                let rounds = rounds(&sim, host) - before;
                assert!(questions as u64 >= rounds, "seed {seed}: {questions} in {rounds} rounds");
            }
            assert_eq!(wasted(&sim), [0, 0, 0], "seed {seed}");
            assert!(sim.all_see_all() && sim.false_deaths() == 0, "{}", sim.describe());
            for by in [A, B, C] {
                let state = sim.host(by).state_of("node-0").expect("known");
                assert_eq!(**state.advertise_addrs(), addrs(A, Stack::Dual)[..], "seed {seed}");
            }
        }
    }
}

#[test]
fn a_node_that_loses_a_family_goes_on_in_the_other_and_is_the_same_when_it_is_back() {
    // The generation must not change.
    for configured in [true, false] {
        for seed in fixed_seeds(20) {
            let mut sim = cluster(seed, &[Stack::Dual, Stack::V4, Stack::V6], configured);
            sim.expect_within(8, "all see all", Sim::all_see_all);
            let before = sim.host(A).running().incarnation();

            sim.set_addrs(A, addrs(A, Stack::V6));
            sim.run_rounds(1);
            let wasted_by_c = wasted(&sim)[C];
            sim.set(A, "written", "with one family");
            sim.expect_within(3, "A and C go on", |sim| {
                sim.host(C).get("node-0", "written") == Some("with one family")
            });
            sim.expect_within(12, "B is dead for both", |sim| {
                [A, C].iter().all(|by| sim.host(*by).status_of("node-1") == Some(NodeStatus::Dead))
            });
            sim.run_rounds(60);
            assert_eq!(wasted(&sim)[C], wasted_by_c, "seed {seed}: nothing goes to B");
            assert_eq!(failed(&sim, C, "node-0") + failed(&sim, A, "node-2"), 0, "seed {seed}");

            sim.set_addrs(A, addrs(A, Stack::Dual));
            sim.expect_within(10, "all see all again", |sim| sim.all_see_all() && sim.all_equal());
            assert_eq!(sim.host(A).running().incarnation(), before, "seed {seed}");
            sim.expect_within(12, "A is at both addresses", |sim| {
                (0..3).all(|by| {
                    let state = sim.host(by).state_of("node-0");
                    state.is_some_and(|it| **it.advertise_addrs() == addrs(A, Stack::Dual)[..])
                })
            });
        }
    }
}

#[test]
fn in_a_mixed_cluster_no_message_goes_where_it_cannot_arrive() {
    for seed in 0..quick_or_full(2, 5) {
        let mut stacks = vec![Stack::Dual; 4];
        stacks.extend([Stack::V4; 6]);
        stacks.extend([Stack::V6; 6]);
        let mut sim = cluster(seed, &stacks, seed % 2 == 0);
        sim.expect_within(12, "all see all", Sim::all_see_all);
        for host in 0..stacks.len() {
            sim.set(host, "key", "value");
        }
        sim.expect_within(12, "all agree", Sim::all_equal);
        sim.run_rounds(100);
        assert_eq!(wasted(&sim), vec![0; stacks.len()], "seed {seed}");
        assert!(sim.all_see_all() && sim.false_deaths() == 0, "{}", sim.describe());
    }
}

/// Any member can announce an address that nobody can use.
#[test]
fn a_single_member_out_of_reach_does_not_make_all_others_ask_more_peers() {
    if skips_in_quick_run() {
        return;
    }

    let mut stacks = vec![Stack::V4; 60];
    stacks[0] = Stack::Dual;
    stacks.push(Stack::V6);
    let mut sim = cluster(1, &stacks, true);
    sim.expect_within(12, "all see all", |sim| sim.all_see_all() && sim.all_equal());
    sim.run_rounds(20);
    sim.tap = Some(Vec::new());
    sim.run_rounds(40);
    let tap = sim.tap.take().expect("a tap");
    let requests = tap.iter().filter(|it| it.is_request()).count();
    let rounds = 40 * stacks.len();
    assert!(requests < rounds * 3 / 2, "{requests} requests in {rounds} rounds");
}

#[test]
fn a_peer_whose_addresses_are_of_no_use_is_reached_the_way_that_it_came() {
    // It advertises only IPv4, but connects over IPv6, such as through a translator.
    for seed in fixed_seeds(10) {
        let mut sim = cluster(seed, &[Stack::V6], true);
        let mut config = Sim::config("translated");
        config.bound_addrs = wildcards(Stack::Dual);
        config.advertise_addrs = addrs(1, Stack::V4);
        let seeds = addrs(0, Stack::V6);
        let host = sim.add_host_at(config, LinkLimits::default(), addrs(1, Stack::Dual), seeds);
        sim.start(host);
        sim.expect_within(6, "they see each other", Sim::all_see_all);
        sim.tap = Some(Vec::new());
        sim.run_rounds(40);
        let tap = sim.tap.take().expect("a tap");
        let requests = tap.iter().filter(|it| it.to == Sim::v6_addr_of(1) && it.is_request());
        assert!(requests.count() >= 39, "seed {seed}");
        assert_eq!(wasted(&sim), [0, 0], "seed {seed}");
    }
}

/// Adds a dual-stack host whose routes name this IPv6 address. Its seed has only IPv4.
fn add_with_routes(sim: &mut Sim, ipv6: HostAddr, configured: bool) -> HostId {
    let host = sim.hosts().count();
    let mut config = Sim::config(&format!("node-{host}"));
    config.bound_addrs = wildcards(Stack::Dual);
    if configured {
        config.advertise_addrs = addrs(host, Stack::V4);
    }
    sim.add_host_at(config, LinkLimits::default(), addrs(host, Stack::Dual), addrs(0, Stack::V4));
    sim.start(host);
    let routes = [HostAddr::new(Sim::addr_of(host).ip(), false), ipv6];
    sim.with(host, |node, _| node.set_host_addrs(&routes));
    host
}

fn true_ipv6(host: HostId) -> HostAddr {
    HostAddr::new(Sim::v6_addr_of(host).ip(), false)
}

fn all_list(sim: &Sim, host: HostId, addrs: &[SocketAddr]) -> bool {
    let listed = |state: &std::sync::Arc<NodeState>| **state.advertise_addrs() == *addrs;
    sim.hosts().all(|it| it.state_of(&format!("node-{host}")).is_some_and(listed))
}

#[test]
fn hosts_with_both_families_advertise_both_although_their_seed_has_one() {
    for_seeds(10, |seed| {
        let mut sim = Sim::new(seed);
        // The first is alone with its family for a long time.
        add_with_routes(&mut sim, true_ipv6(0), false);
        let mut config = Sim::config("node-1");
        config.bound_addrs = wildcards(Stack::V4);
        sim.add_host_at(config, LinkLimits::default(), addrs(1, Stack::V4), addrs(0, Stack::V4));
        sim.start(1);
        sim.run_rounds(100);
        assert!(all_list(&sim, 0, &addrs(0, Stack::V4)));
        for host in 2..6 {
            add_with_routes(&mut sim, true_ipv6(host), host == 5);
        }
        sim.expect_within(60, "all advertise both", |sim| {
            [0, 2, 3, 4].iter().all(|host| all_list(sim, *host, &addrs(*host, Stack::Dual)))
        });
        sim.run_rounds(20);
        assert!(all_list(&sim, 5, &addrs(5, Stack::V4)), "`advertise` is never added to");
    });
}

#[test]
fn a_candidate_that_nobody_reaches_gets_ever_fewer_tests_and_costs_no_write() {
    for_seeds(10, |seed| {
        let mut sim = Sim::new(seed);
        for host in 0..4 {
            let private = format!("fd99::{}", host + 1).parse().expect("an address");
            add_with_routes(&mut sim, HostAddr::new(private, false), false);
        }
        sim.run_rounds(90);
        let tests = wasted(&sim);
        assert!(tests.iter().all(|count| (1..=8).contains(count)), "{tests:?}");
        let versions = |sim: &Sim| -> Vec<u64> {
            let own = |host| sim.host(host).state_of(&format!("node-{host}")).expect("its state");
            (0..4).map(|host| own(host).max_version()).collect()
        };
        let written = versions(&sim);
        // The pauses double until they last 1,200 rounds.
        for (rounds, most) in [(2_000, 5), (2_400, 2)] {
            let before = wasted(&sim);
            sim.run_rounds(rounds);
            let tests = wasted(&sim);
            assert!((0..4).all(|host| tests[host] - before[host] <= most), "{before:?} {tests:?}");
        }
        assert_eq!(versions(&sim), written);
        assert!((0..4).all(|host| all_list(&sim, host, &addrs(host, Stack::V4))));
    });
}

#[test]
fn a_family_that_is_repaired_comes_into_use() {
    for (blocked, limit) in [(90, 120), (3_000, 1_250)] {
        for_seeds(4, |seed| {
            let mut sim = Sim::new(seed);
            for host in 0..4 {
                add_with_routes(&mut sim, true_ipv6(host), false);
                sim.set_addrs(host, addrs(host, Stack::V4));
            }
            sim.run_rounds(blocked);
            assert!((0..4).all(|host| all_list(&sim, host, &addrs(host, Stack::V4))));
            (0..4).for_each(|host| sim.set_addrs(host, addrs(host, Stack::Dual)));
            sim.expect_within(limit, "all advertise both", |sim| {
                (0..4).all(|host| all_list(sim, host, &addrs(host, Stack::Dual)))
            });
        });
    }
}

#[test]
fn peers_correct_a_candidate_unless_they_see_a_temporary_address_of_its_subnet() {
    for has_temporaries in [false, true] {
        let mut sim = Sim::new(1);
        let seen = Sim::v6_addr_of(1);
        let IpAddr::V6(ip) = seen.ip() else { unreachable!() };
        let stable = SocketAddr::from((Ipv6Addr::from(ip.to_bits() ^ 1 << 40), seen.port()));
        add_with_routes(&mut sim, true_ipv6(0), false);
        add_with_routes(&mut sim, HostAddr::new(stable.ip(), has_temporaries), false);
        let expected = [Sim::addr_of(1), if has_temporaries { stable } else { seen }];
        sim.expect_within(60, "it advertises both", |sim| all_list(sim, 1, &expected));
    }
}

#[test]
fn a_new_address_in_the_family_without_traffic_is_tested_and_advertised() {
    for_seeds(10, |seed| {
        let mut sim = Sim::new(seed);
        for host in 0..3 {
            add_with_routes(&mut sim, true_ipv6(host), false);
        }
        sim.run_rounds(60);
        assert!(all_list(&sim, 2, &addrs(2, Stack::Dual)));

        let renumbered = [Sim::addr_of(2), Sim::v6_addr_of(9)];
        sim.set_addrs(2, renumbered.to_vec());
        let host_addrs = renumbered.map(|addr| HostAddr::new(addr.ip(), false));
        sim.with(2, |node, _| node.set_host_addrs(&host_addrs));
        sim.expect_within(20, "all list the new address", |sim| all_list(sim, 2, &renumbered));
    });
}
