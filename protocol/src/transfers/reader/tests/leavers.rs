//! Which transfers a peer keeps after its leave (rule T3).

use super::*;
use crate::log::{KEY_STATUS, STATUS_LEFT};

/// Returns the last part of a large log, which is its owner's leave.
fn leave_of(owner: &'static str) -> LogDelta<'static> {
    let op = DeltaOp::Set { value: STATUS_LEFT.into(), lease: None };
    let entries = vec![DeltaEntry { key: KEY_STATUS.into(), version: 10, op }];
    LogDelta { from: 9, entries, ..state(owner, 10) }
}

#[test]
fn a_leaver_keeps_only_its_own_log() {
    let mut fixture = Fixture::new();
    for owner in ["owner", "a"] {
        fixture.offer("a", &state(owner, 10));
        fixture.offer("b", &state(owner, 10));
    }

    fixture.deliver("a", &leave_of("a"));
    assert_eq!(fixture.providers("owner"), ["b"]);
    assert_eq!(fixture.providers("a"), ["a", "b"]);

    // Its last parts were still in flight.
    fixture.deliver("a", &part(&state("owner", 10), 1));
    assert_eq!(fixture.providers("owner"), ["b"]);
}

#[test]
fn leavers_are_kept_until_a_peer_that_stays_has_the_log() {
    let mut fixture = Fixture::new();
    for leaver in ["a", "b"] {
        fixture.offer(leaver, &state("owner", 10));
    }
    for leaver in ["b", "a"] {
        fixture.deliver(leaver, &leave_of(leaver));
    }
    assert_eq!(fixture.providers("owner"), ["a"]);

    fixture.offer("c", &state("owner", 10));
    assert_eq!(fixture.providers("owner"), ["c"]);
}

#[test]
fn an_unverified_leave_from_another_peer_replaces_no_source() {
    let mut fixture = Fixture::new();
    for peer in ["a", "b"] {
        fixture.offer(peer, &state("owner", 10));
    }

    fixture.deliver("b", &leave_of("a"));
    assert_eq!(fixture.providers("owner"), ["a", "b"]);
}
