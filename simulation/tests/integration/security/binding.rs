//! With a transport that authenticates peers, they can only act as the node in their certificate.

use std::net::SocketAddr;
use std::time::Duration;

use chitchat_protocol::digest::{Digest, Scope};
use chitchat_protocol::message::{Content, Gossip, Message, Rejection};
use chitchat_protocol::{
    ClusterStateSnapshot, Counters, Incarnation, LogDelta, NodeHealth, NodeId, Notice, Origin, Path,
};
use chitchat_simulation::{Captured, Puppet, Replayed, Sim, fixed_seeds};

fn cluster(seed: u64, count: usize) -> Sim {
    let mut sim = Sim::new(seed);
    sim.verified = true;
    for index in 0..count {
        let host = sim.add_host(Sim::config(&format!("node-{index}")), &[0]);
        sim.start(host);
    }
    sim.expect_within(8, "all see all", |sim| sim.all_see_all() && sim.all_equal());
    sim
}

/// A member with its own certificate, known to host 0.
fn mallory(sim: &mut Sim) -> Puppet {
    Puppet::member(sim, "mallory", &[])
}

/// The next request from host 0 to an address.
fn question(sim: &mut Sim, to: SocketAddr) -> Message<'static> {
    for _ in 0..200 {
        sim.tap = Some(Vec::new());
        sim.run_for(sim.host(0).interval() / 10);
        let tap = sim.tap.take().expect("a tap");
        let from = Sim::addr_of(0);
        let asks = |it: &&Captured| it.from == from && it.to == to && it.is_request();
        if let Some(question) = tap.iter().find(asks) {
            return question.message();
        }
    }
    panic!("seed {}: host 0 sends no request to {to}", sim.seed());
}

/// Changes that only node-2 can have: a key, and a later heartbeat.
fn forged_changes(sim: &Sim) -> (Incarnation, u64, Vec<LogDelta<'static>>) {
    let state = sim.host(0).state_of("node-2").expect("known");
    let (incarnation, version) = (state.incarnation(), state.max_version());
    let heartbeat = health(sim).heartbeat + 1_000;
    let delta = Puppet::delta("node-2", incarnation, heartbeat, version, &[("forged", "value")]);
    (incarnation, heartbeat, vec![delta])
}

fn health(sim: &Sim) -> NodeHealth {
    sim.host(0).running().node_health("node-2", sim.now()).expect("known")
}

struct Before {
    snapshot: ClusterStateSnapshot,
    health: NodeHealth,
    counters: Counters,
    notices: usize,
}

fn look(sim: &Sim) -> Before {
    Before {
        snapshot: sim.host(0).snapshot().clone(),
        health: health(sim),
        counters: sim.host(0).running().counters(),
        notices: sim.host(0).notices.len(),
    }
}

/// Checks that mallory's message in the name of node-2 is counted, reported and ignored.
fn is_rejected(content: impl Fn(Vec<LogDelta<'static>>) -> Content<'static>, answers: bool) {
    for seed in fixed_seeds(5) {
        let mut sim = cluster(seed, 4);
        let mut mallory = mallory(&mut sim);
        let echo =
            if answers { question(&mut sim, mallory.addr).header.nonce } else { mallory.token };
        let (incarnation, heartbeat, deltas) = forged_changes(&sim);
        mallory.node_id = "node-2".into();
        (mallory.incarnation, mallory.heartbeat) = (incarnation, heartbeat);
        mallory.version = deltas[0].to;
        let bytes = mallory.message(7, echo, content(deltas)).encode();

        let before = look(&sim);
        let answers = mallory.say(&mut sim, 0, &bytes);
        let after = look(&sim);

        assert!(answers.is_empty(), "seed {seed}: {answers:?}");
        let mut expected = before.counters;
        expected.messages_received += 1;
        expected.bytes_received += bytes.len() as u64;
        expected.rejected_identity += 1;
        assert_eq!(after.counters, expected, "seed {seed}");
        assert_eq!(after.health, before.health, "seed {seed}");
        assert_eq!(Replayed::of(&after.snapshot), Replayed::of(&before.snapshot), "seed {seed}");
        let notices: Vec<&Notice> =
            sim.host(0).notices[before.notices..].iter().map(|(_, notice)| notice).collect();
        let (claimed, verified) = (NodeId::from("node-2"), NodeId::from("mallory"));
        assert_eq!(notices, [&Notice::IdentityMismatch { claimed, verified }], "seed {seed}");
    }
}

#[test]
fn a_question_under_another_name_than_the_certificates_is_rejected() {
    let have = || Some(Digest { scope: Scope::UnknownSet, ..Digest::default() });
    let content = |_| Content::Gossip(Gossip { have: have(), wants: 60_000, ..Gossip::default() });
    is_rejected(content, false);
}

#[test]
fn an_answer_under_another_name_than_the_certificates_is_rejected() {
    let content = |give| Content::Gossip(Gossip { is_reply: true, give, ..Gossip::default() });
    is_rejected(content, true);
}

#[test]
fn a_push_under_another_name_than_the_certificates_is_rejected() {
    // With a token, it is the last message of an exchange.
    is_rejected(|give| Content::Gossip(Gossip { give, ..Gossip::default() }), false);
}

#[test]
fn a_rejection_under_another_name_than_the_certificates_is_rejected() {
    is_rejected(|_| Content::Rejected { reason: Rejection::TooManyNodes }, true);
}

#[test]
fn every_mismatch_is_counted_and_only_so_many_are_noticed() {
    let mut sim = cluster(1, 3);
    let mut puppet = Puppet::new("node-2", 1);
    let request = puppet.request(Vec::new());
    let path = Path { remote: puppet.addr, handle: 0 };
    let origin = Origin::new(path, Some(NodeId::from("mallory")));
    sim.with(0, |node, now| (0..2_000).for_each(|_| node.handle_message(&origin, &request, now)));
    let host = sim.host(0);
    let is_mismatch = |notice: &Notice| matches!(notice, Notice::IdentityMismatch { .. });
    let noticed = host.notices.iter().filter(|(_, notice)| is_mismatch(notice)).count();
    let counters = host.running().counters();
    assert_eq!((counters.rejected_identity, noticed), (2_000, 512));
    assert_eq!(counters.notices_dropped, 2_000 - 512);
}

#[test]
fn a_member_that_is_too_large_in_each_of_its_runs_leaves_room_for_other_notices() {
    let mut sim = cluster(1, 3);
    let mut puppet = Puppet::new("mallory", 1);
    let path = Path { remote: puppet.addr, handle: 0 };
    let origin = Origin::new(path, Some(NodeId::from("mallory")));
    sim.with(0, |node, now| {
        for run in 0..600 {
            puppet.incarnation.boot += 1;
            let mut log = puppet.own_log(&[]);
            log.head.bytes = 1 << 60;
            let gossip = Gossip { give: vec![log], wants: 1, ..Gossip::default() };
            let message = puppet.message(1, 0, Content::Gossip(gossip)).encode();
            // The node handles only so many restarts in a second.
            node.handle_message(&origin, &message, now + Duration::from_millis(101) * run);
        }
    });
    let is_frozen = |notice: &Notice| matches!(notice, Notice::OwnerFrozen { .. });
    let noticed = sim.host(0).notices.iter().filter(|(_, notice)| is_frozen(notice)).count();
    assert_eq!(noticed, 512);
}

#[test]
fn only_whom_we_asked_may_answer_whatever_its_certificate() {
    // Mallory uses its own name, and knows the nonce of a request to node-2.
    for seed in fixed_seeds(5) {
        let mut sim = cluster(seed, 4);
        let mut mallory = mallory(&mut sim);
        let bodies = [
            Content::Gossip(Gossip { is_reply: true, ..Gossip::default() }),
            Content::Rejected { reason: Rejection::TooManyNodes },
        ];
        for content in bodies {
            // Cut off the real recipient, which would reply immediately.
            sim.links.cut(0, 2);
            let nonce = question(&mut sim, Sim::addr_of(2)).header.nonce;
            sim.links.heal();
            mallory.heartbeat += 1;
            let before = look(&sim);
            let bytes = mallory.message(7, nonce, content).encode();
            assert!(mallory.say(&mut sim, 0, &bytes).is_empty());
            let after = look(&sim);
            let mut expected = before.counters;
            expected.messages_received += 1;
            expected.bytes_received += bytes.len() as u64;
            expected.rejected_unsolicited += 1;
            expected.messages_without_notary += 1;
            assert_eq!(after.counters, expected, "seed {seed}");
            assert_eq!(after.notices, before.notices, "seed {seed}");
        }
    }
}

#[test]
fn what_a_verified_peer_relays_of_others_is_taken_as_hearsay() {
    // Two nodes that cannot reach each other receive each other's state through the rest.
    for seed in fixed_seeds(5) {
        let mut sim = cluster(seed, 4);
        sim.links.partition(&[0], &[3]);
        sim.set(3, "key", "value");
        sim.expect_within(8, "it arrives", |sim| sim.host(0).get("node-3", "key") == Some("value"));
        sim.run_rounds(60);
        assert!(sim.all_see_all() && sim.false_deaths() == 0, "{}", sim.describe());
        for (_, host) in sim.running() {
            assert_eq!(host.running().counters().rejected_identity, 0);
        }
    }
}

#[test]
fn another_process_with_our_certificate_is_an_identity_conflict() {
    // Rule C3, for requests and pushes. The certificate is sufficient, so no token is needed.
    for asks in [true, false] {
        let mut sim = cluster(2, 3);
        sim.run_rounds(10);
        sim.checker = None;
        let own = sim.host(0).running().incarnation();
        let mut twin = Puppet::new("node-0", 1);
        twin.verified = Some(NodeId::from("node-0"));
        let generation_id = own.generation_id + 1_000;
        twin.incarnation = Incarnation { generation_id, boot: 1 };
        let bytes = if asks { twin.request(Vec::new()) } else { twin.push(Vec::new()) };
        twin.say(&mut sim, 0, &bytes);
        let host = sim.host(0);
        let conflict =
            |notice: &Notice| *notice == Notice::IdentityConflict { other: twin.incarnation };
        assert!(host.notices.iter().any(|(_, notice)| conflict(notice)), "asks: {asks}");
        assert_eq!(host.running().counters().rejected_identity, 0);
        sim.expect_within(16, "it takes a later generation when the other is silent", |sim| {
            sim.host(0).running().incarnation().generation_id > generation_id && sim.all_see_all()
        });
    }
}

#[test]
fn a_verified_peer_may_close_an_exchange_over_another_connection() {
    // If two nodes dial each other at the same time, the exchange may continue on another
    // connection.
    for verified in [true, false] {
        let mut sim = cluster(3, 3);
        sim.checker = None;
        let mut peer = Puppet::new("peer", 1);
        peer.verified = verified.then(|| NodeId::from("peer"));
        let request = peer.request(Vec::new());
        peer.say(&mut sim, 0, &request);
        peer.addr.set_port(50_000);
        let log = [("\0wire", "2-2"), ("key", "value")];
        let delta = Puppet::delta("peer", peer.incarnation, peer.heartbeat, 0, &log);
        let follow_up = peer.follow_up(vec![delta]);
        peer.say(&mut sim, 0, &follow_up);
        let expected = verified.then_some("value");
        assert_eq!(sim.host(0).get("peer", "key"), expected, "verified: {verified}");
    }
}

#[test]
fn what_a_push_of_a_verified_peer_lacks_is_asked_for_where_it_came_from() {
    // The node has moved since its last message. Without authentication, anyone could claim that.
    for verified in [true, false] {
        let mut sim = cluster(4, 3);
        let mut mallory = mallory(&mut sim);
        let before = mallory.addr;
        mallory.addr.set_port(50_000);
        if !verified {
            mallory.verified = None;
        }
        mallory.version += 5;
        sim.tap = Some(Vec::new());
        let push = mallory.push(Vec::new());
        match mallory.verified.clone() {
            Some(peer) => sim.inject_from(0, mallory.addr, peer, &push),
            None => sim.inject(0, mallory.addr, &push),
        }
        let tap = sim.tap.take().expect("a tap");
        let asked: Vec<_> = tap.iter().filter(|it| it.is_request()).map(|it| it.to).collect();
        let expected = if verified { mallory.addr } else { before };
        assert_eq!(asked, [expected], "verified: {verified}");
    }
}
