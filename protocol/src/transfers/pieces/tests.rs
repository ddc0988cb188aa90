use super::*;
use crate::id::Incarnation;
use crate::log::Head;

/// The size of the state that all pieces belong to.
const STATE_BYTES: usize = 10_000;

/// Returns a delta with `len` bytes of the value that has this version.
fn delta(version: u64, len: usize) -> LogDelta<'static> {
    let op = DeltaOp::Set { value: "x".repeat(len).into(), lease: None };
    LogDelta {
        node_id: "owner".into(),
        incarnation: Incarnation::default(),
        heartbeat: 1,
        age: None,
        credential: None,
        head: Head { version: 1_000, bytes: STATE_BYTES as u64, ..Head::default() },
        from: version - 1,
        to: version,
        kept: Vec::new(),
        entries: vec![DeltaEntry { key: "key".into(), version, op }],
    }
}

/// The first piece of a value that is as large as the state.
const FIRST: Piece = Piece { offset: 0, total: STATE_BYTES };

#[test]
fn pieces_of_many_versions_take_no_more_memory_than_twice_the_state() {
    for len in [1, 1_000] {
        let mut pieces = Pieces::default();
        for version in 1..=1_000 {
            assert_eq!(pieces.add(&delta(version, len), FIRST), Ok(None));

            let earlier_pieces = pieces.values.len() - 1;
            assert!(earlier_pieces * (len + PIECE_OVERHEAD) <= 2 * STATE_BYTES, "{len} bytes");
        }
    }
}

#[test]
fn a_piece_must_fit_its_value_and_the_value_its_state() {
    let beyond_value = Piece { offset: 95, total: 100 };
    let beyond_state = Piece { offset: 0, total: STATE_BYTES + 1 };
    for piece in [beyond_value, beyond_state] {
        assert_eq!(Pieces::default().add(&delta(1, 10), piece), Err(DropReason::Mismatch));
    }
}

#[test]
fn a_piece_with_another_total_length_replaces_the_stored_ones() {
    let mut pieces = Pieces::default();
    pieces.add(&delta(1, 100), Piece { offset: 5_000, ..FIRST }).unwrap();
    assert_eq!(pieces.add(&delta(1, 10), Piece { offset: 0, total: 20 }), Ok(None));
    assert_eq!(pieces.held(), [(1, 0..10)]);
}

#[test]
fn pieces_of_overwritten_values_are_dropped() {
    let mut pieces = Pieces::default();
    for version in 1..=5 {
        pieces.add(&delta(version, 10), FIRST).unwrap();
    }

    let skips_neighbours = LogDelta { from: 1, to: 4, ..delta(3, 10) };
    pieces.add(&skips_neighbours, Piece { offset: 10, ..FIRST }).unwrap();
    assert_eq!(pieces.held(), [(1, 0..10), (3, 0..20), (5, 0..10)]);
}

/// A source rejects a request with more.
#[test]
fn a_request_lists_a_limited_number_of_ranges() {
    let mut pieces = Pieces::default();
    for gaps in 0..2 * MAX_HELD {
        pieces.add(&delta(1, 10), Piece { offset: gaps * 20, ..FIRST }).unwrap();
    }
    assert_eq!(pieces.held().len(), MAX_HELD);
}

#[test]
fn a_held_range_that_the_value_cannot_have_is_sent_again() {
    let splits_character = 0..1;
    let exceeds_value = 2..100;
    for range in [splits_character, exceeds_value] {
        let splitter = Splitter::new(Held { pieces: vec![(1, range)], ..Held::default() });
        assert_eq!(splitter.next_gap(1, "ééé", 0), Some(0..6));
    }
}
