//! Which parts and pieces are stored, and what counts as progress (rules K4, K5 and T3).

use super::*;
use crate::tuning::{MISMATCH_TIMEOUT, ORPHAN_TIMEOUT};

#[test]
fn all_logs_share_the_room_for_early_parts() {
    const ROOM: usize = 40 * VALUE_LEN;
    let mut fixture = Fixture::new();
    fixture.limits.max_early_bytes = ROOM;

    for owner in MEMBERS {
        let free = ROOM - fixture.members.early_bytes();
        let state = state(owner, 50);
        for version in 2..=50 {
            fixture.deliver(owner, &part(&state, version));
        }

        let used = fixture.members.get(owner).unwrap().incoming.early_bytes();
        assert!(used <= free / 2 + 2 * VALUE_LEN, "{owner} has {used} of {free} bytes");
        assert!(fixture.members.early_bytes() <= ROOM);
    }
    assert!(fixture.members.early_bytes() > ROOM * 3 / 4);
}

#[test]
fn only_the_source_can_add_parts_and_pieces() {
    let mut fixture = Fixture::new();
    let state = state("owner", 10);
    fixture.offer("a", &state);

    assert_eq!(fixture.deliver("b", &part(&state, 1)), Collected::Gap);
    assert_eq!(fixture.deliver_piece("b", &part(&state, 2)), Collected::Unwanted);
    assert_eq!(fixture.deliver("a", &part(&state, 1)), Collected::Staged);
    assert_eq!(fixture.deliver_piece("a", &part(&state, 2)), Collected::Staged);
}

#[test]
fn no_pieces_are_kept_of_an_entry_that_has_arrived() {
    let mut fixture = Fixture::new();
    let state = state("owner", 10);
    fixture.offer("a", &state);
    assert_eq!(fixture.deliver_piece("a", &part(&state, 1)), Collected::Staged);

    fixture.deliver("a", &part(&state, 1));
    assert_eq!(fixture.transfer("owner").pieces.bytes(), 0);
    assert_eq!(fixture.deliver_piece("a", &part(&state, 1)), Collected::Stale);
}

/// Returns the last part of a state, without the entry that its head requires.
fn false_end(state: &LogDelta<'static>) -> LogDelta<'static> {
    LogDelta { from: state.to - 1, entries: Vec::new(), ..state.clone() }
}

#[test]
fn a_source_is_replaced_after_a_mismatch_only_if_it_has_sent_all_parts() {
    for (first_sender, providers) in [("a", ["b", "a"]), ("c", ["a", "b"])] {
        let mut fixture = Fixture::new();
        let state = state("owner", 2);
        fixture.deliver(first_sender, &part(&state, 1));
        fixture.reader.remove_provider(&mut fixture.members, &"c".into(), fixture.now);
        fixture.offer("a", &state);
        fixture.offer("b", &state);

        let is_blameless = first_sender != "a";
        assert_eq!(fixture.deliver("a", &false_end(&state)), Collected::Mismatch { is_blameless });
        assert_eq!(fixture.providers("owner"), providers);
    }
}

#[test]
fn mismatches_restart_an_entire_log_at_increasing_intervals() {
    let mut fixture = Fixture::new();
    fixture.deliver("a", &state("owner", 1));

    let mut restarts = Vec::new();
    for timeouts in 0..=21 {
        fixture.now = Timestamp::ZERO + MISMATCH_TIMEOUT.of(INTERVAL) * timeouts;
        fixture.deliver("a", &false_end(&state("owner", 2)));
        if fixture.members.get("owner").unwrap().version() == 0 {
            restarts.push(timeouts);
            fixture.members.drop_fetch("owner");
        }
    }
    assert_eq!(restarts, [1, 5, 21]);
}

#[test]
fn parts_that_arrive_again_after_a_mismatch_are_no_progress() {
    let mut fixture = Fixture::new();
    let state = state("owner", 3);
    for version in [1, 2] {
        fixture.deliver("a", &part(&state, version));
    }
    fixture.deliver("a", &false_end(&state));

    let now = fixture.now + INTERVAL;
    fixture.now = now;
    assert_eq!(fixture.deliver("a", &part(&state, 1)), Collected::Staged);
    assert_eq!(fixture.transfer("owner").idle_for(now), INTERVAL);

    fixture.members.transfer_mut("owner").unwrap().record_busy(now);
    assert_eq!(fixture.transfer("owner").idle_for(now), INTERVAL);
}

#[test]
fn parts_without_a_source_are_kept_for_as_long_as_they_took_to_arrive() {
    let min_wait = ORPHAN_TIMEOUT.of(INTERVAL);
    for (taken, kept) in [(MS, min_wait), (min_wait * 5, min_wait * 5)] {
        let mut fixture = Fixture::new();
        let state = state("owner", 10);
        fixture.offer("a", &state);
        fixture.now = fixture.now + taken;
        fixture.deliver("a", &part(&state, 1));

        let Fixture { reader, members, now, .. } = &mut fixture;
        reader.remove_provider(members, &"a".into(), *now);
        for (elapsed, is_kept) in [(kept, true), (kept + MS, false)] {
            reader.tick(members, Vec::new(), *now + elapsed);
            assert_eq!(members.get("owner").unwrap().incoming.fetch().is_some(), is_kept);
        }
    }
}
