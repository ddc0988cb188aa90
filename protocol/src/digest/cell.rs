//! Abbreviates heartbeats to *cells* of about seven bits, and reconstructs them (rule P12).
//!
//! Each node increments its *heartbeat* counter once per gossip *interval*. The *age* of a
//! heartbeat is the time since that increment. Nodes relay the latest heartbeat of every member in
//! their digests, so its encoding must be small.
//!
//! A [`Cell`] holds the heartbeat modulo [`HEARTBEAT_WRAP`], and a *code* for a range of ages. The
//! remainder alone cannot order two heartbeats, because it wraps. The recipient therefore uses
//! both: the ages show which heartbeat is later, and the remainders show by how much.
//!
//! For example, a node that holds heartbeat 41 with an age of three intervals reads "remainder 3,
//! one interval old" as 43, but "remainder 3, nine intervals old" as an older heartbeat.

use std::ops::Range;
use std::time::Duration;

use crate::digest::{Cell, HEARTBEAT_WRAP, MAX_CELL_AGE};

/// Age codes below this one cover half an interval each. Relays add errors of their own, so wider
/// ranges would hide that a heartbeat is newer.
const NARROW_CODES: u8 = 22;

/// Each later code covers this many intervals. A heartbeat of that age needs little precision,
/// because peers nearly always have a later one.
const WIDE_CODE_INTERVALS: u8 = 3;

/// How a cell compares with the heartbeat that its recipient already has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Reading {
    /// The cell's heartbeat is older than the recipient's.
    Older,
    /// The cell shows no difference.
    Same,
    /// The cell's heartbeat is newer. The fields are its reconstructed number and age.
    Newer { heartbeat: u64, age: Duration },
}

impl Cell {
    /// Marks the cell as a *doubt*: the sender has found the member's port closed (rule R2).
    ///
    /// A doubt is encoded as the highest age, which no recipient can mistake for a later heartbeat.
    pub(crate) fn doubted(self) -> Cell {
        match self {
            Cell::Live { heartbeat, .. } => Cell::Live { heartbeat, age: MAX_CELL_AGE },
            Cell::NotAlive => self,
        }
    }

    /// Returns whether the cell has the age code of a [doubt](Cell::doubted).
    pub(crate) fn is_doubted(self) -> bool {
        matches!(self, Cell::Live { age: MAX_CELL_AGE, .. })
    }
}

/// Returns the cell for a live member's heartbeat. `interval` is this node's gossip interval.
pub(crate) fn cell_of(heartbeat: u64, age: Duration, interval: Duration) -> Cell {
    let half_intervals = age.as_micros() / (interval / 2).as_micros().max(1);
    let narrow_steps = half_intervals.min(u128::from(NARROW_CODES));
    let wide_steps = (half_intervals - narrow_steps) / u128::from(2 * WIDE_CODE_INTERVALS);
    let code = u8::try_from(narrow_steps + wide_steps).unwrap_or(MAX_CELL_AGE);

    let [low, ..] = heartbeat.to_le_bytes();
    Cell::Live { heartbeat: low % HEARTBEAT_WRAP, age: code.min(MAX_CELL_AGE) }
}

/// Returns the range of ages that a code stands for. `interval` is that of the cell's sender.
pub(crate) fn cell_age(code: u8, interval: Duration) -> Range<Duration> {
    let start_of = |code: u8| {
        let narrow_steps = u32::from(code.min(NARROW_CODES));
        let wide_steps = u32::from(code.saturating_sub(NARROW_CODES));
        let half_intervals = narrow_steps + wide_steps * u32::from(2 * WIDE_CODE_INTERVALS);
        interval / 2 * half_intervals
    };

    let start = start_of(code);
    let end = if code < MAX_CELL_AGE { start_of(code + 1) } else { Duration::MAX };
    start..end
}

/// Compares the `heartbeat` and `age` of a cell with the `known` heartbeat of the same member.
///
/// `interval` is the recipient's gossip interval, scaled up if the member or a relay has a longer
/// one (rule D11).
pub(crate) fn read(
    heartbeat: u8,
    age: &Range<Duration>,
    known: u64,
    known_age: Duration,
    interval: Duration,
) -> Reading {
    // A cell's heartbeat wraps around, so it could be either ahead of ours or behind it.
    let difference = u64::from(heartbeat).wrapping_sub(known);
    let ahead = apparent_difference(difference);
    let behind = apparent_difference(difference.wrapping_neg());

    // Each must hold even at the end of the age range that is least favourable to it.
    if is_later(ahead, known_age, age.end, interval) {
        // The true heartbeat may be higher by a multiple of the modulus. That does no harm, because
        // both give the same cells.
        let newer = known + u64::from(ahead);
        Reading::Newer { heartbeat: newer, age: estimate_age(age, ahead, known_age, interval) }
    } else if is_later(behind, age.start, known_age, interval) {
        Reading::Older
    } else {
        Reading::Same
    }
}

/// Picks an age within `range` for a heartbeat that is `ahead` steps after the known one.
#[inline]
fn estimate_age(
    range: &Range<Duration>,
    ahead: u8,
    known_age: Duration,
    interval: Duration,
) -> Duration {
    // A guess within a wide range could make the heartbeat younger with each relay, faster than it
    // ages, and keep a dead node alive.
    let is_wide = range.end.saturating_sub(range.start) > interval * 2;
    let min_age = if is_wide { range.end } else { range.start };

    // Assume one heartbeat per interval, so that rounding errors do not add up with each relay.
    let expected = known_age.saturating_sub(interval * u32::from(ahead));
    expected.clamp(min_age, range.end)
}

/// Returns the difference between two heartbeats as their remainders show it.
///
/// This is `difference` modulo [`HEARTBEAT_WRAP`], except that equal remainders count as a full
/// wrap.
pub(crate) fn apparent_difference(difference: u64) -> u8 {
    let [low, ..] = difference.wrapping_sub(1).to_le_bytes();
    low % HEARTBEAT_WRAP + 1
}

/// Returns whether a heartbeat that appears to be `ahead` steps after another is really later.
///
/// Its `age` must be lower than `other_age` by a margin that grows with `ahead`, because ages
/// become less exact with every relay. Without the margin, an old heartbeat could be mistaken for a
/// later one, and dead nodes would stay alive.
pub(crate) fn is_later(ahead: u8, other_age: Duration, age: Duration, interval: Duration) -> bool {
    let margin = match ahead {
        1 => interval / 10,
        2..=4 => interval / 2,
        _ => interval * u32::from(ahead - HEARTBEAT_WRAP / 2),
    };
    other_age.checked_sub(age).is_some_and(|difference| difference >= margin)
}

#[cfg(test)]
mod tests {
    use super::*;

    const T: Duration = Duration::from_millis(500);

    fn read_cell(cell: Cell, known: u64, known_age: Duration) -> Reading {
        let Cell::Live { heartbeat, age } = cell else { panic!("{cell:?}") };
        read(heartbeat, &cell_age(age, T), known, known_age, T)
    }

    #[test]
    fn the_later_of_two_heartbeats_is_recognised() {
        // The newer of the two was emitted `silent` tenths of an interval ago.
        for (known, sent) in (20..40_u64).flat_map(|a| (20..40).map(move |b| (a, b))) {
            for silent in 0..60 {
                let newest = known.max(sent);
                let age = |heartbeat: u64| {
                    T * u32::try_from(newest - heartbeat).unwrap() + T * silent / 10
                };

                let reading = read_cell(cell_of(sent, age(sent), T), known, age(known));
                let is_right = match &reading {
                    Reading::Older => sent < known,
                    Reading::Same => sent == known,
                    // Low by a multiple of eight, or exact.
                    Reading::Newer { heartbeat: read, .. } => {
                        known < *read && *read <= sent && (sent - read) % 8 == 0
                    }
                };
                assert!(is_right, "{sent} beside {known}, {silent}: {reading:?}");
            }
        }
    }

    #[test]
    fn no_cell_is_read_as_later_than_it_is_whatever_the_interval_of_its_owner() {
        for per_interval in [1_u32, 2, 3, 10, 50] {
            let pace = T / per_interval;
            for (known, sent) in (100..200_u64).flat_map(|a| (100..200).map(move |b| (a, b))) {
                for idle in [0, 1, 3, 6, 7, 8, 20, 50] {
                    let newest = known.max(sent);
                    let age = |heartbeat: u64| {
                        pace * u32::try_from(newest - heartbeat).unwrap() + T * idle
                    };

                    let cell = cell_of(sent, age(sent), T);
                    if let Reading::Newer { heartbeat: read, .. } =
                        read_cell(cell, known, age(known))
                    {
                        assert!(read <= sent, "{sent} was read as {read}, beside {known}");
                    }
                }
            }
        }
    }

    #[test]
    fn a_heartbeat_is_never_later_than_itself_although_relays_disagree_on_its_age() {
        for (age, error) in (0..400).flat_map(|age| (0..25).map(move |error| (age, error))) {
            let age = T * age / 10;
            let error = T * error / 10;
            assert_eq!(read_cell(cell_of(7, age, T), 7, age + error), Reading::Same, "{age:?}");
        }
    }

    #[test]
    fn the_age_is_the_expected_one_if_the_cell_allows_it() {
        for (known_age, age) in [(700, 200), (1_100, 600), (1_040, 560)] {
            let known_age = Duration::from_millis(known_age);
            let age = Duration::from_millis(age);
            let Reading::Newer { heartbeat: 8, age: read } =
                read_cell(cell_of(8, age, T), 7, known_age)
            else {
                panic!("{age:?}");
            };
            assert!(read.abs_diff(age) <= Duration::from_millis(20), "{read:?}, {age:?}");
        }

        // A node that was paused: its next heartbeat came late.
        let late = cell_of(8, T, T);
        assert_eq!(read_cell(late, 7, T * 20), Reading::Newer { heartbeat: 8, age: T * 3 / 2 });
    }

    #[test]
    fn every_age_has_a_range() {
        for tenths in 0..=1_000 {
            let age = T * tenths / 10;
            let Cell::Live { age: code, .. } = cell_of(1, age, T) else { panic!() };
            let range = cell_age(code, T);
            assert!(range.contains(&age), "{age:?}: {range:?}");
            let width = range.end.saturating_sub(range.start);
            assert!(width <= T / 2 || age >= T * 11, "{age:?}: {range:?}");
        }
        assert_eq!(cell_of(0, Duration::MAX, T), Cell::Live { heartbeat: 0, age: MAX_CELL_AGE });
    }

    #[test]
    fn an_old_heartbeat_never_gets_younger_by_a_relay() {
        for (tenths, ahead) in (110..300).flat_map(|age| (1..=8).map(move |ahead| (age, ahead))) {
            let age = T * tenths / 10;
            for known_age in (0..80).map(|error| age + T * error / 10) {
                let reading = read_cell(cell_of(40 + ahead, age, T), 40, known_age);
                let is_younger = matches!(reading, Reading::Newer { age: read, .. } if read < age);
                assert!(!is_younger, "{age:?} beside {known_age:?}: {reading:?}");
            }
        }
    }
}
