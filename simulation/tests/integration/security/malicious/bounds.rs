//! Bounds on the memory, work and delay that malicious members can cause.

use std::time::Duration;

use chitchat_protocol::digest::{Digest, Scope};
use chitchat_protocol::message::{Content, Gossip};
use chitchat_protocol::wire::Envelope;
use chitchat_protocol::{DeltaOp, Head, Incarnation, Lease, LogDelta, NodeStatus};
use chitchat_simulation::{Puppet, text_of};

use super::harness::Harness;
use super::{logs_in, reload};

/// Returns 100 writes that follow version 1 of the owner's state, each in a separate part.
fn writes_in_parts(harness: &Harness, value: &str) -> Vec<LogDelta<'static>> {
    let names: Vec<String> = (0..100).map(|index| index.to_string()).collect();
    let keys: Vec<_> = names.iter().map(|name| (&**name, value)).collect();
    let mut state =
        harness.owner.signed(Puppet::delta("owner", harness.owner.incarnation, 1, 1, &keys));

    let entries = std::mem::take(&mut state.entries).into_iter();
    entries
        .map(|entry| LogDelta {
            from: entry.version - 1,
            to: entry.version,
            entries: vec![entry],
            ..state.clone()
        })
        .collect()
}

/// Limits are checked against the head, so an owner could evade them by signing false sizes.
#[test]
fn a_state_that_is_larger_than_its_head_declares_is_rejected() {
    let understatements: [fn(&mut Head); 2] = [|head| head.entries -= 1, |head| head.bytes -= 1];

    for understate in understatements {
        let mut harness = Harness::new();
        harness.relay([harness.state(1, "value")]);

        let keys = [("key", "value"), ("extra", "value")];
        let mut delta = Puppet::delta("owner", harness.owner.incarnation, 1, 0, &keys);
        delta.from = 1;
        delta.entries.remove(0);
        understate(&mut delta.head);
        harness.relay([harness.owner.signed(delta)]);

        assert_eq!(harness.sim.host(0).get("owner", "extra"), None);
        assert_eq!(harness.sim.host(0).running().counters().deltas_mismatched, 1);
    }
}

#[test]
fn rapid_restarts_of_a_member_are_rate_limited() {
    let mut harness = Harness::new();
    for run in 1..=10 {
        harness.owner.incarnation.generation_id += 1;
        harness.relay([harness.state(1, &format!("run {run}"))]);
    }
    assert_ne!(harness.value(), Some("run 10"));

    harness.sim.run_rounds(1);
    harness.relay([harness.state(1, "run 10")]);
    assert_eq!(harness.value(), Some("run 10"));
}

#[test]
fn a_claimed_interval_delays_detection_by_at_most_twenty_timeouts() {
    let Harness { mut sim, mut mallory, .. } = Harness::new();
    mallory.heartbeat += 1;
    let mut message = mallory.message(3, mallory.token, Content::Gossip(Gossip::default()));
    message.header.gossip_interval = Duration::from_hours(1);
    mallory.say(&mut sim, 0, &message.encode());

    // On a node that has just started, the timeout is seven rounds.
    sim.run_rounds(3 * 7);
    assert!(sim.host(0).lists_live("mallory"), "the claim had no effect");
    sim.run_rounds(17 * 7);
    assert!(!sim.host(0).lists_live("mallory"));
}

#[test]
fn trickling_the_last_writes_of_a_node_delays_detection_by_at_most_15_seconds() {
    let mut harness = Harness::new();
    harness.relay([harness.state(1, "first")]);
    let crashed_at = harness.sim.now();

    for next in writes_in_parts(&harness, "value") {
        harness.mallory.beat(&mut harness.sim, 0);
        harness.relay([next]);
        harness.sim.run_rounds(1);
        if !harness.sim.host(0).lists_live("owner") {
            break;
        }
    }

    // The usual timeout and a probe come on top of the delay.
    let seconds = harness.sim.now().since(crashed_at).as_secs();
    assert!((15..=20).contains(&seconds), "detected after {seconds} s");
}

/// A node checks the credentials of its members in batches.
#[test]
fn a_revocation_removes_any_number_of_members() {
    let mut sim = Harness::new().sim;
    let node_ids: Vec<String> = (0..120).map(|index| format!("revoked-{index}")).collect();
    for node_id in &node_ids {
        Puppet::member(&mut sim, node_id, &[]);
        sim.ca.as_ref().expect("a CA").replace(node_id);
    }

    reload(&mut sim);
    sim.run_rounds(1);

    assert!(node_ids.iter().all(|node_id| sim.host(0).state_of(node_id).is_none()));
    assert!(sim.host(0).lists_live("mallory"));
}

#[test]
fn a_value_above_the_readers_limit_is_rejected() {
    let mut harness = Harness::with_limits(|limits| limits.max_value_len = 2_000);

    harness.relay([harness.state(1, &text_of(2_000, 0))]);
    harness.relay([harness.state(2, &text_of(2_001, 0))]);

    assert_eq!(harness.value().map(str::len), Some(2_000));
}

#[test]
fn a_key_above_the_readers_limit_is_rejected() {
    for (len, is_accepted) in [(500, true), (501, false)] {
        let mut harness = Harness::with_limits(|limits| limits.max_key_len = 500);
        let key = "k".repeat(len);
        let delta = Puppet::delta("owner", harness.owner.incarnation, 1, 0, &[(&key, "value")]);

        harness.relay([harness.owner.signed(delta)]);
        assert_eq!(harness.sim.host(0).get("owner", &key).is_some(), is_accepted);
    }
}

/// Rule L8: otherwise, a member could erase the states of the dead by relaying invented nodes.
#[test]
fn a_full_node_evicts_a_dead_member_only_for_a_node_that_joins_directly() {
    let mut harness = Harness::with_limits(|limits| limits.max_nodes = 3);
    Puppet::member(&mut harness.sim, "dead", &[]);
    for _ in 0..30 {
        harness.mallory.beat(&mut harness.sim, 0);
        harness.sim.run_rounds(1);
    }
    assert!(!harness.sim.host(0).lists_live("dead"));

    harness.relay([harness.state(1, "value")]);
    assert_eq!(harness.value(), None);
    assert!(harness.sim.host(0).state_of("dead").is_some());

    Puppet::member(&mut harness.sim, "joiner", &[]);
    assert!(harness.sim.host(0).state_of("dead").is_none());
}

#[test]
fn a_reply_whose_digest_covers_other_members_than_the_request_is_rejected() {
    let Harness { mut sim, mut mallory, .. } = Harness::new();
    sim.tap = Some(Vec::new());
    sim.run_rounds(1);
    let sent = sim.tap.take().expect("a tap");
    let request = sent.iter().rfind(|message| message.is_request()).expect("a request");
    let nonce = Envelope::parse(&request.bytes).expect("an envelope").nonce;

    let scope = Scope::AsRequested { count: 1_000, same_set: false };
    let have = Some(Digest { scope, ..Digest::default() });
    let gossip = Gossip { is_reply: true, have, ..Gossip::default() };
    let reply = mallory.message(1, nonce, Content::Gossip(gossip)).encode();
    mallory.say(&mut sim, 0, &reply);

    assert_eq!(sim.host(0).running().counters().rejected_malformed, 1);
}

#[test]
fn a_state_with_a_gap_occupies_at_most_half_of_max_early_bytes() {
    const LIMIT: usize = 1_000_000;
    let mut harness = Harness::with_limits(|limits| limits.max_early_bytes = LIMIT);

    for part in writes_in_parts(&harness, &text_of(10_000, 0)).into_iter().skip(1) {
        harness.relay([part]);
    }

    let buffered = harness.sim.host(0).footprint().early_bytes;
    assert!((LIMIT / 3..=LIMIT / 2).contains(&buffered), "{buffered} bytes");
}

#[test]
fn a_state_that_is_repeated_in_one_message_is_verified_once() {
    let checks_for = |copies| {
        let mut harness = Harness::new();
        // Without an age, the owner is not admitted, so every copy is new to the node.
        let delta = LogDelta { age: None, ..harness.state(1, "value") };
        harness.relay(vec![delta; copies]);
        harness.sim.ca.as_ref().expect("a CA").checks()
    };

    assert_eq!(checks_for(20), checks_for(1));
}

#[test]
fn a_relay_cannot_exhaust_the_range_of_a_heartbeat() {
    let mut harness = Harness::new();
    let state = harness.state(1, "value");
    harness.relay([state.clone()]);
    harness.sim.run_rounds(3);
    harness.relay([LogDelta { heartbeat: (1 << 60) + 2, ..state }]);

    let states = logs_in(&harness.mallory.beat(&mut harness.sim, 0));

    let owner = states.iter().find(|state| state.node_id == "owner").expect("a member");
    assert!(owner.heartbeat < 1 << 21, "{}", owner.heartbeat);
}

#[test]
fn an_authenticated_owner_overrides_an_overstated_heartbeat() {
    let mut harness = Harness::new();
    harness.relay([LogDelta { heartbeat: 1_000, ..harness.state(1, "value") }]);
    harness.owner.verified = Some("owner".into());

    for round in 0..30 {
        harness.owner.beat(&mut harness.sim, 0);
        harness.sim.run_rounds(1);
        assert!(harness.sim.host(0).lists_live("owner"), "round {round}");
    }
}

/// The verdict may be a false positive, which must not cost the node its state.
#[test]
fn a_peer_cannot_remove_a_node_that_was_only_just_marked_dead() {
    let mut harness = Harness::new();
    harness.relay([harness.state(1, "value")]);
    let Harness { mut sim, owner, .. } = harness;
    let Incarnation { generation_id, boot } = owner.incarnation;
    let request = format!("{generation_id} {boot} {}", u64::MAX);
    Puppet::member(&mut sim, "requester", &[("\0forget/owner", &request)]);

    sim.expect_within(40, "it is dead", |sim| !sim.host(0).lists_live("owner"));
    sim.run_rounds(3);

    assert_eq!(sim.host(0).status_of("owner"), Some(NodeStatus::Dead));
    sim.expect_within(20, "it is removed", |sim| sim.host(0).state_of("owner").is_none());
}

#[test]
fn unanswered_requests_are_limited_to_max_pending_exchanges() {
    let mut sim = Harness::with_limits(|limits| limits.max_pending_exchanges = 16).sim;
    for index in 0..20 {
        let mut silent = Puppet::member(&mut sim, &format!("silent-{index}"), &[]);

        // A push that mentions a write without containing it draws a request.
        silent.version += 1;
        silent.say(&mut sim, 0, &silent.push(Vec::new()));
    }

    assert_eq!(sim.host(0).footprint().pending, 16);
}

/// Rule E1: the message may have been queued for the whole pause.
#[test]
fn a_ttl_is_not_trusted_right_after_a_pause() {
    const PAUSE: Duration = Duration::from_secs(5);
    let mut harness = Harness::new();
    let mut state = harness.state(1, "value");
    let lease = Some(Lease { ttl_ms: 1_000, left_ms: 1_000 });
    state.entries[0].op = DeltaOp::Set { value: "value".into(), lease };
    state.head = Head::of_state(1, &state.entries);
    let state = harness.owner.signed(state);

    harness.sim.run_rounds(2);
    harness.sim.stop_for(0, PAUSE);
    harness.sim.run_for(PAUSE + Duration::from_millis(1));
    harness.relay([state.clone()]);
    assert_eq!(harness.value(), None);

    harness.sim.run_rounds(4);
    harness.relay([state]);
    assert_eq!(harness.value(), Some("value"));
}

/// The request may have been queued for the whole pause, and its sender may have crashed since.
#[test]
fn a_request_that_arrives_right_after_a_pause_does_not_revive_its_sender() {
    const PAUSE: Duration = Duration::from_secs(30);
    let Harness { mut sim, mut mallory, .. } = Harness::new();
    sim.expect_within(20, "it is marked dead", |sim| !sim.host(0).lists_live("mallory"));

    sim.stop_for(0, PAUSE);
    sim.run_for(PAUSE + Duration::from_millis(1));
    mallory.beat(&mut sim, 0);
    assert!(!sim.host(0).lists_live("mallory"));

    sim.run_rounds(10);
    mallory.beat(&mut sim, 0);
    assert!(sim.host(0).lists_live("mallory"));
}
