use super::*;
use crate::transfers::source::tests::{INTERVAL, LINK, PULL, request};

/// Readers that all want a slot, and share an uplink.
struct Fixture {
    slots: Slots,
    now: Timestamp,
}

impl Fixture {
    fn new() -> Fixture {
        Fixture { slots: Slots::new(INTERVAL), now: Timestamp::ZERO }
    }

    fn admit(&mut self, reader: &str) -> bool {
        self.slots.expire(self.now);
        self.slots.admit(&request(reader, PULL), LINK, self.now)
    }

    /// Returns the number of readers that are served in each interval, if the uplink is as fast as
    /// `capacity` of them together.
    fn serve(&mut self, capacity: usize, intervals: usize) -> Vec<usize> {
        let serve_once = |_| {
            let readers = (0..2 * MAX_SLOTS).map(|reader| reader.to_string());
            let served: Vec<String> = readers.filter(|reader| self.admit(reader)).collect();
            let share = 100_000 * capacity.min(served.len()) / served.len();
            served.iter().for_each(|reader| self.slots.record_sent(reader, share));

            self.now = self.now + INTERVAL;
            served.len()
        };
        (0..intervals).map(serve_once).collect()
    }
}

#[test]
fn slots_double_on_a_fast_uplink_after_one_reader_was_measured_alone() {
    assert_eq!(Fixture::new().serve(1_000, 10), [2, 2, 1, 2, 4, 8, 16, 32, 64, 64]);
}

#[test]
fn a_slow_uplink_mostly_serves_one_reader() {
    let served = Fixture::new().serve(1, 14);
    assert_eq!(served, [2, 2, 1, 2, 1, 1, 1, 1, 1, 1, 1, 1, 1, 2]);
}

#[test]
fn slots_follow_an_uplink_that_slows_down_and_recovers() {
    let mut fixture = Fixture::new();
    fixture.serve(1_000, 10);

    assert_eq!(fixture.serve(4, 6), [64, 32, 16, 8, 4, 4]);
    assert_eq!(fixture.serve(1_000, 12).last(), Some(&MAX_SLOTS));
}

#[test]
fn a_reader_with_a_reserved_slot_is_measured_alone_several_times() {
    let mut fixture = Fixture::new();
    fixture.slots.reserve(&request("0", PULL), LINK, fixture.now);
    assert_eq!(fixture.serve(1_000, 6), [1, 1, 1, 1, 2, 4]);
}

#[test]
fn silent_readers_lose_their_slots_and_an_idle_source_starts_over() {
    let mut fixture = Fixture::new();
    fixture.serve(1_000, 10);
    assert!(!fixture.admit("a"));

    fixture.now = fixture.now + INTERVAL * 20;
    assert_eq!(["a", "b", "c"].map(|reader| fixture.admit(reader)), [true, true, false]);
}
