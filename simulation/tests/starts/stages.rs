//! The stage that a driver reads, without any rule of its own (rule P14).

use chitchat_protocol::{JoinStage, SeedFacts};
use chitchat_simulation::{HostId, Sim, for_seeds, text_of};

use crate::harness::{MS, SECOND, first};

fn stage(sim: &Sim, host: HostId) -> JoinStage {
    sim.host(host).running().join_stage()
}

/// Starts host 0 with these seeds, and reports facts about them before its first publication.
fn first_node(seeds: &[HostId], describe: impl FnOnce(&mut SeedFacts)) -> Sim {
    let mut facts = SeedFacts::default();
    describe(&mut facts);

    let mut sim = Sim::new(1);
    sim.add_host(Sim::config("node-0"), &[9]);
    sim.start(0);
    sim.with(0, |node, _| node.set_seed_facts(facts));
    sim.set_seeds(0, seeds.iter().copied().map(Sim::addr_of).collect());
    sim
}

#[test]
fn an_only_seed_is_ready_immediately_and_synced_after_six_intervals() {
    for seeds in [&[][..], &[0]] {
        let mut sim = first_node(seeds, |_| {});
        assert_eq!(stage(&sim, 0), JoinStage::Ready);

        sim.run_rounds(5);
        assert_eq!(stage(&sim, 0), JoinStage::Ready);
        sim.run_rounds(2);
        assert_eq!(stage(&sim, 0), JoinStage::Synced);
    }
}

#[test]
fn new_seeds_restart_the_wait_only_for_a_node_that_has_received_no_state() {
    for (nodes, expected) in [(1, JoinStage::Started), (2, JoinStage::Synced)] {
        let mut sim = Sim::cluster(1, nodes);
        sim.run_rounds(20);
        assert_eq!(stage(&sim, 0), JoinStage::Synced);

        sim.set_seeds(0, vec![Sim::addr_of(9)]);
        assert_eq!(stage(&sim, 0), expected);
    }
}

#[test]
fn a_node_is_not_its_only_seed_while_a_name_is_unresolved() {
    let mut sim = first_node(&[0], |facts| facts.has_unresolved_name = true);
    sim.run_rounds(200);
    assert_eq!(stage(&sim, 0), JoinStage::Started);

    sim.with(0, |node, _| node.set_seed_facts(SeedFacts::default()));
    assert_eq!(stage(&sim, 0), JoinStage::Synced);
}

#[test]
fn stored_peers_are_awaited_for_a_minute_unless_one_has_rejected_the_node() {
    for (has_met_rejection, expected) in [(false, JoinStage::Synced), (true, JoinStage::Started)] {
        let mut sim = first_node(&[0, 1], |facts| {
            facts.stored_peers = [Sim::addr_of(1)].into();
            facts.has_met_rejection = has_met_rejection;
        });

        sim.run_for(58 * SECOND);
        assert_eq!(stage(&sim, 0), JoinStage::Started);
        sim.run_for(3 * SECOND);
        assert_eq!(stage(&sim, 0), expected);
    }
}

#[test]
fn a_seed_stops_waiting_for_stored_peers_early_only_if_all_ports_are_closed() {
    // Hosts 1 and 2 are stored peers.
    let cases: [(&[HostId], &[HostId], _); 7] = [
        (&[1, 2], &[1, 2], JoinStage::Synced),
        (&[0, 1, 2], &[1, 2], JoinStage::Synced),
        (&[0, 1, 2, 3], &[1, 2, 3], JoinStage::Synced),
        (&[0, 1, 2], &[1], JoinStage::Started),
        (&[0, 1, 2, 3], &[3], JoinStage::Started),
        (&[0, 1, 2, 3], &[1, 2], JoinStage::Started),
        (&[1, 2, 3], &[1, 2, 3], JoinStage::Started),
    ];
    for (seeds, closed, expected) in cases {
        let mut sim = first_node(seeds, |facts| {
            facts.stored_peers = [1, 2].map(Sim::addr_of).into();
            facts.closed = closed.iter().copied().map(Sim::addr_of).collect();
        });
        sim.run_rounds(5);
        assert_eq!(stage(&sim, 0), JoinStage::Started);

        for rounds in [2, 100] {
            sim.run_rounds(rounds);
            assert_eq!(stage(&sim, 0), expected, "seeds {seeds:?}, closed {closed:?}");
        }
    }
}

#[test]
fn a_node_catches_up_although_its_oversized_seed_fails_before_it_can_vouch() {
    let mut sim = first_node(&[0], |_| {});
    sim.set(0, "key", &text_of(20_000, 1));

    let mut config = Sim::config("new");
    config.limits.max_bytes_per_node = 5_000;
    let new = sim.add_host(config, &[]);
    sim.set_seeds(new, first(1));
    sim.start(new);
    sim.run_for(400 * MS);
    assert_eq!(stage(&sim, new), JoinStage::Ready);

    sim.kill(0);
    sim.expect_within(12, "it catches up", |sim| stage(sim, new) == JoinStage::CaughtUp);
}

#[test]
fn only_a_node_that_is_a_seed_itself_stops_waiting_for_closed_seeds() {
    let cases: [(&[HostId], _); 3] = [
        (&[0, 1], JoinStage::Synced),
        (&[1], JoinStage::Started),
        (&[0, 1, 2], JoinStage::Started),
    ];
    for (seeds, expected) in cases {
        let mut sim = first_node(seeds, |facts| facts.closed = [Sim::addr_of(1)].into());
        sim.run_rounds(5);
        assert_eq!(stage(&sim, 0), JoinStage::Started);

        for rounds in [2, 200] {
            sim.run_rounds(rounds);
            assert_eq!(stage(&sim, 0), expected, "seeds {seeds:?}");
        }
    }
}

#[test]
fn a_seed_is_synced_although_the_other_seed_fails_before_either_has_vouched() {
    let mut sim = first_node(&[0, 1], |_| {});
    let other = sim.add_host(Sim::config("node-1"), &[0, 1]);
    sim.start(other);
    sim.run_rounds(3);
    assert_eq!((sim.host(0).live(), stage(&sim, 0)), (2, JoinStage::Started));

    sim.kill(other);
    sim.expect_within(40, "it is synced", |sim| stage(sim, 0) == JoinStage::Synced);
}

#[test]
fn the_first_of_many_seeds_to_return_waits_until_a_few_members_have_tried_it() {
    const SEEDS: usize = 8;

    for_seeds(200, |seed| {
        let mut sim = Sim::new(seed);
        for host in 0..SEEDS + 2 {
            sim.add_host(Sim::config(&format!("node-{host}")), &Vec::from_iter(0..SEEDS));
            sim.start(host);
        }
        sim.run_rounds(20);
        (0..SEEDS).for_each(|host| sim.kill_process(host));
        sim.run_for(60 * SECOND);

        let mut facts = SeedFacts::default();
        facts.closed = (1..SEEDS).map(Sim::addr_of).collect();
        sim.start(0);
        sim.with(0, |node, _| node.set_seed_facts(facts));
        sim.expect_within(60, "it is synced", |sim| stage(sim, 0) == JoinStage::Synced);
        assert_eq!(sim.host(0).live(), 3);
    });
}
