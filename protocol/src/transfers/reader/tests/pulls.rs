//! The limits on pulls, which hold whatever a source replies (rules P4, T2, T3 and T7).

use super::*;
use crate::message::Part;
use crate::snapshot::NodeStatus;
use crate::tuning::{MAX_BACKOFF, REQUEST_LIFETIME};

/// Returns the pulls to a peer, of which the one with the nonce 1 is open.
fn open_pull(flow: Flow) -> PeerPulls {
    let mut pulls = PeerPulls::new(Some(MS), Fixture::new().reader.settings, Timestamp::ZERO);
    pulls.begin(peer("a"), MS, 1, flow, Timestamp::ZERO);
    pulls
}

/// Returns a part with new data of the reply to that pull.
fn useful_part(index: u32) -> PulledPart {
    PulledPart {
        nonce: 1,
        part: Part { index, last: false, more: true },
        bytes: 100,
        max_credit: None,
        progressed: true,
        is_busy: false,
        is_ready: false,
    }
}

#[test]
fn a_silent_source_is_dropped_only_if_it_is_not_alive() {
    for (status, is_kept) in [(NodeStatus::Alive, true), (NodeStatus::Dead, false)] {
        let mut fixture = Fixture::new();
        fixture.offer("a", &state("owner", 10));
        fixture.members.set_status("a", status);

        for _ in 0..100 {
            fixture.poll();
            fixture.now = fixture.now + INTERVAL;
            fixture.reader.tick(&mut fixture.members, Vec::new(), fixture.now);
        }
        assert_eq!(fixture.members.get("owner").unwrap().has_source(), is_kept);
    }
}

#[test]
fn nothing_remains_of_the_pulls_to_a_former_source() {
    let mut fixture = Fixture::new();
    fixture.offer("a", &state("owner", 10));
    assert_eq!(fixture.poll().len(), 1);
    fixture.deliver("a", &state("owner", 10));

    for _ in 0..3 {
        fixture.now = fixture.now + REQUEST_LIFETIME.of(INTERVAL);
        fixture.poll();
        fixture.reader.tick(&mut fixture.members, Vec::new(), fixture.now);
    }
    assert!(fixture.reader.pulls.is_empty());
}

#[test]
fn a_peer_that_keeps_opening_streams_leaves_only_a_few_expected() {
    let mut pulls = open_pull(Flow::Train);
    for nonce in 2..100 {
        pulls.expect_stream(peer("a"), MS, nonce, Timestamp::ZERO);
    }

    let expected: Vec<u64> = (2..100).filter(|nonce| pulls.expects(*nonce).is_some()).collect();
    assert_eq!(expected, Vec::from_iter(92..100));
}

#[test]
fn the_backoff_is_limited_and_a_new_token_skips_it_only_once() {
    let now = Timestamp::ZERO;
    let mut pulls = open_pull(Flow::Train);
    let with_new_token = ValidatedPeer { token: Token::new(7), ..peer("a") };
    let empty = PulledPart { bytes: 0, progressed: false, ..useful_part(0) };

    for failures in 0..20 {
        pulls.record(&with_new_token, &empty, now);
        pulls.end(true, now);
        assert_eq!(pulls.ready_at == now, failures == 0);
        assert!(pulls.ready_at <= now + MAX_BACKOFF.of(INTERVAL));
        pulls.begin(peer("a"), MS, 1, Flow::Train, now);
    }
}

#[test]
fn a_trial_counts_no_more_bytes_than_were_requested() {
    let now = Timestamp::from_millis(1_000);
    let mut pulls = open_pull(Flow::Trial { window: 8_000 });
    pulls.record(&peer("a"), &PulledPart { bytes: 1 << 20, ..useful_part(0) }, now);
    pulls.end(true, now);
    assert_eq!(pulls.last_trial.map(|trial| trial.bytes_per_second as u64), Some(8_000));
}

#[test]
fn useless_parts_do_not_keep_a_stream_open() {
    let mut pulls = open_pull(Flow::Train);
    let streamed = |index| PulledPart { max_credit: Some(100_000), ..useful_part(index) };
    pulls.record(&peer("a"), &streamed(0), Timestamp::ZERO);
    let due = pulls.due();

    pulls.record(&peer("a"), &PulledPart { progressed: false, ..streamed(1) }, due - MS);
    assert_eq!(pulls.due(), due);
}

#[test]
fn a_trial_requests_no_more_than_a_train_can_have() {
    let trial = Trial { owner: "owner".into(), peer: peer("a"), turn_bytes: u64::MAX };
    let connected = Fixture::new().reader.settings;
    assert_eq!(trial.window(&connected), connected.max_train);
    assert_eq!(trial.window(&Settings { link: LinkLimits::default(), ..connected }), LOSSY_WINDOW);
}
