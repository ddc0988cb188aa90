//! A source that leaves does not delay the transfers that other peers can continue (rule T3).

use std::time::Duration;

use chitchat_protocol::NodeStatus;
use chitchat_simulation::{Bottleneck, HostId, Sim, for_seeds, text_of};

use crate::networks::topologies::{network, start};

const MS: Duration = Duration::from_millis(1);
const LEN: usize = 400_000;

const OWNER: HostId = 0;
const SOURCE: HostId = 1;
const FALLBACK: HostId = 2;
const READER: HostId = 3;

/// The time in which the reader's link carries the owner's value.
const TRANSFER_TIME: Duration = Duration::from_millis(1_600);

/// Allows for the parts in flight, which are sent again. A stream's timeout is twice as long.
const FAILOVER_TIME: Duration = Duration::from_millis(800);

/// Returns a cluster with a new reader that pulls the owner's value from `SOURCE`, and cannot reach
/// any other node yet.
fn pulling_from_source(seed: u64) -> Sim {
    let mut sim = network(seed, true);
    sim.links.is_multiplexed = seed.is_multiple_of(2);
    start(&mut sim, 3, |_| vec![OWNER]);
    sim.set(OWNER, "key", &text_of(LEN, seed));
    sim.expect_within(10, "all have the value", Sim::all_equal);

    sim.add_host_with(Sim::config("reader"), Sim::CONNECTED, &[SOURCE]);
    sim.links.downlinks.insert(READER, Bottleneck::new(2_000, 50 * MS));
    sim.links.partition(&[READER], &[OWNER, FALLBACK]);
    sim.start(READER);
    sim.expect_within(2, "the transfer", |sim| source_of(sim, "node-0").is_some());
    sim
}

/// Like [`pulling_from_source`], after the reader has had time to find the other nodes.
fn pulling_with_fallbacks(seed: u64) -> Sim {
    let mut sim = pulling_from_source(seed);
    sim.links.heal();
    sim.run_for(TRANSFER_TIME / 2);
    assert_eq!(source_of(&sim, "node-0").as_deref(), Some("node-1"));
    sim
}

/// Returns the peer from which the reader pulls an owner's log.
fn source_of(sim: &Sim, owner: &str) -> Option<String> {
    let transfers = sim.host(READER).running().transfers(sim.now());
    let transfer = transfers.iter().find(|transfer| *transfer.owner == *owner)?;
    transfer.source.as_deref().map(str::to_owned)
}

fn has_value(sim: &Sim) -> bool {
    sim.host(READER).get("node-0", "key").is_some()
}

fn has_seen_leave(sim: &Sim) -> bool {
    sim.host(READER).status_of("node-1") == Some(NodeStatus::Left)
}

/// Lets the source leave, and waits until its peers have confirmed that.
fn leave(sim: &mut Sim) {
    sim.with(SOURCE, |node, now| node.leave(now));
    sim.expect_within(10, "the leave", |sim| sim.host(SOURCE).running().leave_outcome().is_some());
}

/// In neither case does the reader get a refusal.
#[test]
fn a_source_that_leaves_and_vanishes_or_restarts_is_replaced_without_a_timeout() {
    for_seeds(20, |seed| {
        for restarts in [false, true] {
            let mut sim = pulling_with_fallbacks(seed);
            let began_at = sim.now();
            leave(&mut sim);
            sim.kill(SOURCE);
            if restarts {
                sim.start(SOURCE);
            }

            sim.expect_within(20, "the value", has_value);
            let taken = sim.now().since(began_at);
            assert!(taken <= TRANSFER_TIME / 2 + FAILOVER_TIME, "restarts: {restarts}, {taken:?}");
        }
    });
}

#[test]
fn a_source_is_replaced_when_another_peer_forwards_its_leave() {
    for_seeds(20, |seed| {
        let mut sim = pulling_with_fallbacks(seed);
        sim.links.partition(&[READER], &[SOURCE]);
        sim.with(SOURCE, |node, now| node.leave(now));

        sim.expect_within(3, "the leave", has_seen_leave);
        assert_ne!(source_of(&sim, "node-0").as_deref(), Some("node-1"));
    });
}

#[test]
fn a_source_is_replaced_before_its_own_last_write_has_arrived() {
    for_seeds(20, |seed| {
        let mut sim = pulling_with_fallbacks(seed);
        sim.set(SOURCE, "handover", &text_of(LEN, seed));
        sim.with(SOURCE, |node, now| node.leave(now));

        sim.run_for(400 * MS);
        assert!(sim.host(READER).lists_live("node-1"));
        assert!(source_of(&sim, "node-0").is_some_and(|source| source != "node-1"));
    });
}

#[test]
fn a_source_that_has_left_serves_a_reader_that_has_no_other() {
    for_seeds(10, |seed| {
        let mut sim = pulling_from_source(seed);
        sim.with(SOURCE, |node, now| node.leave(now));
        sim.expect_within(1, "the leave", has_seen_leave);

        assert!(!has_value(&sim));
        assert!(sim.run_until(TRANSFER_TIME + 500 * MS, has_value).is_some());
    });
}

/// The reader has missed the owner's leave, and so takes it for a source that stays.
#[test]
fn a_leaving_node_hands_over_the_write_of_a_predecessor_that_was_the_readers_source() {
    for_seeds(10, |seed| {
        let mut sim = network(seed, true);
        start(&mut sim, 4, |_| vec![OWNER]);
        sim.run_rounds(10);

        sim.links.downlinks.insert(READER, Bottleneck::new(2_000, 50 * MS));
        sim.links.partition(&[READER], &[SOURCE, FALLBACK]);
        sim.set(OWNER, "key", &text_of(LEN, seed));
        sim.expect_within(2, "the transfer", |sim| source_of(sim, "node-0").is_some());
        sim.links.partition(&[READER], &[OWNER]);

        let has_ended = |sim: &Sim, host| sim.host(host).running().leave_outcome().is_some();
        sim.with(OWNER, |node, now| node.leave(now));
        sim.expect_within(10, "the owner's leave", |sim| has_ended(sim, OWNER));
        sim.kill(OWNER);

        for host in [SOURCE, FALLBACK] {
            sim.with(host, |node, now| node.leave(now));
        }
        sim.links.heal();

        // On a starved host, the verdict on the owner would come after the others have given up.
        let is_replaced = |sim: &Sim| source_of(sim, "node-0").is_some_and(|peer| peer != "node-0");
        sim.expect_within(31, "another source", is_replaced);
        assert!(sim.host(READER).lists_live("node-0"));

        sim.expect_within(31, "the next leave", |sim| has_ended(sim, SOURCE));
        assert!(has_value(&sim));
    });
}
