//! Rule K1: a copy is exactly a state that its owner signed, or it does not exist.

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use crate::id::Incarnation;
use crate::limits::Limits;
use crate::log::fetch::{Fetch, MAX_REPORTED_EARLY_PARTS};
use crate::log::model::{Choices, Size, run};
use crate::log::{
    Applied, DeltaEntry, DeltaOp, DropReason, Head, Lease, LogCopy, LogDelta, SLICE_ENTRIES,
};
use crate::salt::salted;
use crate::test_size::quick_or_full;
use crate::time::Timestamp;

struct Random(StdRng);

impl Choices for Random {
    fn choose(&mut self, count: usize) -> usize {
        self.0.random_range(0..count)
    }
}

/// Enumerates all schedules. Contains the choices of the current one, and the number of
/// alternatives.
#[derive(Default)]
struct Every {
    chosen: Vec<(usize, usize)>,
    next: usize,
}

impl Choices for Every {
    fn choose(&mut self, count: usize) -> usize {
        if self.next == self.chosen.len() {
            self.chosen.push((0, count));
        }
        self.next += 1;
        self.chosen[self.next - 1].0
    }
}

impl Every {
    /// Advances to the next schedule. Returns `false` after the last one.
    fn advance(&mut self) -> bool {
        self.next = 0;
        while let Some((chosen, count)) = self.chosen.pop() {
            if chosen + 1 < count {
                self.chosen.push((chosen + 1, count));
                return true;
            }
        }
        false
    }
}

fn try_at_random(forgeries: bool, forks: bool) {
    let schedules = std::env::var("CHITCHAT_SCHEDULES").ok().and_then(|count| count.parse().ok());
    for seed in 0..schedules.unwrap_or(quick_or_full(100, 1_000)) {
        let mut choices = Random(StdRng::seed_from_u64(salted(seed)));
        let size = Size {
            copies: choices.0.random_range(2..6),
            keys: [3, 12, 60][choices.choose(3)],
            steps: 300,
            rooms: &[190, 230, 400, 2_000],
            forgeries,
            forks,
            backlogs: seed % 2 == 1,
        };
        run(size, &mut choices).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    }
}

#[test]
fn whatever_is_lost_repeated_and_late_a_copy_is_a_state_that_its_owner_signed() {
    try_at_random(false, false);
}

#[test]
fn whoever_lies_a_copy_is_a_state_that_its_owner_signed() {
    try_at_random(true, false);
}

#[test]
fn whatever_histories_an_owner_has_a_copy_is_a_state_of_one_and_all_end_with_the_same() {
    try_at_random(false, true);
    try_at_random(true, true);
}

#[test]
fn no_schedule_of_a_few_steps_makes_anything_else_of_a_copy() {
    for (copies, keys, steps) in [(1, 2, quick_or_full(2, 3)), (2, 1, 2)] {
        let size = Size {
            copies,
            keys,
            steps,
            rooms: &[190, 2_000],
            forgeries: false,
            forks: false,
            backlogs: false,
        };
        let mut choices = Every::default();
        let mut tried = 0;
        loop {
            run(size, &mut choices).unwrap_or_else(|error| panic!("{:?}: {error}", choices.chosen));
            tried += 1;
            if !choices.advance() {
                break;
            }
        }
        assert!(tried > quick_or_full(100, 1_000), "{tried} schedules");
    }
}

fn set(key: &'static str, version: u64, left_ms: Option<u64>) -> DeltaEntry<'static> {
    let lease = left_ms.map(|left_ms| Lease { ttl_ms: 10_000, left_ms });
    DeltaEntry { key: key.into(), version, op: DeltaOp::Set { value: "v".into(), lease } }
}

/// The whole state at this version, with tombstones dropped up to `watermark`.
fn whole(version: u64, watermark: u64, entries: Vec<DeltaEntry<'static>>) -> LogDelta<'static> {
    LogDelta {
        node_id: "owner".into(),
        incarnation: Incarnation::default(),
        heartbeat: 1,
        age: None,
        credential: None,
        head: Head { watermark, ..Head::of_state(version, &entries) },
        from: 0,
        to: version,
        kept: Vec::new(),
        entries,
    }
}

/// Peers do not agree on how much time is left, because clocks stop and messages take time.
#[test]
fn an_expired_key_does_not_return_with_a_whole_state() {
    let mut copy = LogCopy::new();
    let begin = Timestamp::ZERO;
    let first = whole(1, 0, vec![set("k", 1, Some(1_000))]);
    assert_eq!(
        copy.apply_part(&mut None, &first, &Limits::default(), begin),
        Ok(Applied::Advanced)
    );
    let later = Timestamp::from_millis(1_500);
    assert!(copy.expire(None, later));
    // The copy has missed a deletion at version 2, so it is replaced.
    let second = whole(3, 2, vec![set("k", 1, Some(8_000)), set("other", 3, None)]);
    assert_eq!(
        copy.apply_part(&mut None, &second, &Limits::default(), later),
        Ok(Applied::Advanced)
    );
    assert_eq!(copy.get("k").map(|entry| entry.value()), Some(None));
    assert!(copy.get("other").is_some_and(|entry| entry.is_readable()));
}

#[test]
fn a_log_that_grows_all_the_time_is_fetched_although_a_part_came_early() {
    let state = |version: u64| -> Vec<DeltaEntry<'static>> {
        let keys = ["a", "b", "c", "d", "e"].into_iter().zip(1..=version);
        keys.map(|(key, version)| set(key, version, None)).collect()
    };
    let part = |from: u64, to: u64, version: u64| {
        let mut delta = LogDelta { from, to, ..whole(version, 0, state(version)) };
        delta.entries.retain(|entry| (from + 1..=to).contains(&entry.version));
        delta
    };
    let (mut copy, mut fetch) = (LogCopy::new(), None);
    let mut take = |delta| copy.apply_part(&mut fetch, &delta, &Limits::default(), Timestamp::ZERO);
    assert_eq!(take(part(2, 4, 4)), Ok(Applied::Staged));
    // The sender knows what has arrived early, and leaves it out.
    assert_eq!(take(part(0, 2, 5)), Ok(Applied::Staged));
    assert_eq!(take(part(4, 5, 5)), Ok(Applied::Advanced));
}

/// Every member can keep them. With the next move of the watermark, deletions would be missing
/// among what has arrived.
#[test]
fn parts_of_an_old_state_do_not_make_a_fetch_start_again() {
    let part = |(from, to): (u64, u64), version: u64, watermark: u64| {
        let keys = ["a", "b", "c"].into_iter().zip([1, 2, version]);
        let state = keys.map(|(key, version)| set(key, version, None)).collect();
        let mut part = LogDelta { from, to, ..whole(version, watermark, state) };
        part.entries.retain(|entry| (from + 1..=to).contains(&entry.version));
        part
    };
    for [first, second] in [[(0, 1), (1, 2)], [(1, 2), (0, 1)]] {
        let (mut copy, mut fetch) = (LogCopy::new(), None);
        let mut take =
            |delta| copy.apply_part(&mut fetch, &delta, &Limits::default(), Timestamp::ZERO);
        assert_eq!(take(part(first, 20, 7)), Ok(Applied::Staged));
        assert_eq!(take(part(second, 8, 6)), Err(DropReason::Stale));
        assert_eq!(take(part(second, 20, 7)), Ok(Applied::Staged));
        assert_eq!(take(part((2, 21), 21, 9)), Ok(Applied::Advanced));
    }
}

/// Both keys would stay readable, and only one of them would count for the root.
#[test]
fn a_version_belongs_to_one_entry() {
    let mut delta = whole(3, 2, vec![set("a", 1, None), set("b", 3, None)]);
    assert!(delta.is_valid());
    delta.kept = vec![3];
    delta.head.entries = 3;
    assert!(!delta.is_valid());
}

/// The owner pays for them with time, even if they were processed in vain (rule K7).
#[test]
fn old_entries_are_counted() {
    let mut copy = LogCopy::new();
    let mut entries = vec![set("a", 1, None), set("b", 2, None), set("c", 3, None)];
    entries[1].op = DeltaOp::Delete;
    let now = Timestamp::ZERO;
    assert_eq!(
        copy.apply_push(&mut None, &whole(3, 0, entries.clone()), &Limits::default(), now),
        Ok(Applied::Advanced)
    );
    assert_eq!(copy.take_old_entries(), 0);
    // The watermark is above the copy, so the other entries are listed as kept.
    let state = vec![set("a", 1, None), set("c", 3, None), set("d", 5, None)];
    let mut next = whole(5, 4, state.clone());
    (next.kept, next.entries) = (vec![1, 3], vec![set("d", 5, None)]);
    let mut unknown = next.clone();
    unknown.kept = vec![1, 4];
    assert!(copy.apply_push(&mut None, &unknown, &Limits::default(), now).is_err());
    assert_eq!(copy.take_old_entries(), 2);
    assert_eq!(copy.apply_push(&mut None, &next, &Limits::default(), now), Ok(Applied::Advanced));
    assert_eq!(copy.take_old_entries(), 2);
    // A tombstone is dropped.
    let mut copy = LogCopy::new();
    assert_eq!(
        copy.apply_push(&mut None, &whole(3, 0, entries), &Limits::default(), now),
        Ok(Applied::Advanced)
    );
    let later = LogDelta { from: 3, entries: vec![set("d", 4, None)], ..whole(4, 2, state) };
    copy.apply_push(&mut None, &later, &Limits::default(), now)
        .expect_err("it is not the state of this head");
    assert_eq!(copy.take_old_entries(), 2, "it, and the new entry in vain");
}

/// Another peer can have added them to the parts of a state. The owner would have to wait for it.
#[test]
fn deleted_keys_that_come_with_a_whole_state_are_not_counted() {
    let state = whole(3, 2, vec![set("a", 3, None)]);
    let mut first = LogDelta { to: 2, ..state.clone() };
    first.entries = vec![DeltaEntry { op: DeltaOp::Delete, ..set("b", 1, None) }];
    let (mut copy, mut fetch, now) = (LogCopy::new(), None, Timestamp::ZERO);
    assert_eq!(copy.apply_part(&mut fetch, &first, &Limits::default(), now), Ok(Applied::Staged));
    let rest = LogDelta { from: 2, ..state };
    assert_eq!(copy.apply_part(&mut fetch, &rest, &Limits::default(), now), Ok(Applied::Advanced));
    assert_eq!(copy.take_old_entries(), 0);
}

/// Every message to a peer names them. There can be thousands.
#[test]
fn a_digest_looks_at_a_limited_number_of_early_parts() {
    let count = 2 * MAX_REPORTED_EARLY_PARTS as u64;
    let entries = (1..=count + 2).map(|version| set("a", version, None));
    let mut state = whole(count + 2, 0, entries.collect());
    state.head.bytes = 1 << 30;
    let mut fetch = None;
    for entry in &state.entries[1..=2 * MAX_REPORTED_EARLY_PARTS] {
        let (from, to) = (entry.version - 1, entry.version);
        let part = LogDelta { from, to, entries: vec![entry.clone()], ..state.clone() };
        let taken =
            LogCopy::new().apply_part(&mut fetch, &part, &Limits::default(), Timestamp::ZERO);
        assert_eq!(taken, Ok(Applied::Staged));
    }
    let progress = fetch.expect("parts").progress();
    assert_eq!(progress.early, Some((1, 1 + MAX_REPORTED_EARLY_PARTS as u64)));
}

#[test]
fn parts_in_any_order_are_merged_in_slices_and_none_is_asked_for_again() {
    let (limits, now, last) = (Limits::default(), Timestamp::ZERO, 4 * SLICE_ENTRIES as u64);
    let entry =
        |version: u64| DeltaEntry { key: version.to_string().into(), ..set("", version, None) };
    let state = whole(last, 0, (1..=last).map(entry).collect());
    for seed in 0..20 {
        let mut rng = StdRng::seed_from_u64(salted(seed));
        let mut cuts = vec![0];
        while let Some(&cut) = cuts.last().filter(|cut| **cut < last) {
            cuts.push(last.min(cut + rng.random_range(1..=SLICE_ENTRIES as u64)));
        }
        let mut missing: Vec<_> = cuts.windows(2).map(|pair| (pair[0], pair[1])).collect();
        missing.shuffle(&mut rng);
        let (mut copy, mut fetch) = (LogCopy::new(), None::<Box<Fetch>>);
        while copy.version() == 0 {
            let before = fetch.as_ref().map_or(0, |fetch| fetch.merged_to());
            let has_backlog = fetch.as_ref().is_some_and(|fetch| fetch.has_backlog());
            if has_backlog && (missing.is_empty() || rng.random()) {
                copy.apply_backlog(&mut fetch, &limits, now).unwrap();
            } else {
                let (from, to) = missing.pop().unwrap();
                let entries = state.entries[from as usize..to as usize].to_vec();
                let part = LogDelta { from, to, entries, ..state.clone() };
                copy.apply_part(&mut fetch, &part, &limits, now).unwrap();
            }
            let (merged, named) = fetch
                .as_ref()
                .map_or((last, last), |fetch| (fetch.merged_to(), fetch.progress().to));
            assert!(merged - before <= SLICE_ENTRIES as u64, "seed {seed}");
            assert!(merged > before || !has_backlog, "seed {seed}");
            assert_eq!(named, missing.iter().map(|(from, _)| *from).min().unwrap_or(last));
        }
        copy.check_state().unwrap();
    }
}

#[test]
fn a_backlog_does_not_bring_back_a_state_that_a_push_has_overtaken() {
    let (limits, now, first) = (Limits::default(), Timestamp::ZERO, 1 + SLICE_ENTRIES as u64);
    let entry =
        |version: u64| DeltaEntry { key: version.to_string().into(), ..set("", version, None) };
    let part = |from: u64, to: u64, version: u64| LogDelta {
        from,
        to,
        entries: (from + 1..=to).map(entry).collect(),
        ..whole(version, 0, (1..=version).map(entry).collect())
    };
    let (mut copy, mut fetch) = (LogCopy::new(), None);
    let (old, pushed, newest) = (first + 1, first + 2, first + 3);
    for part in [part(first, old, old), part(pushed, newest, newest), part(0, first, old)] {
        assert_eq!(copy.apply_part(&mut fetch, &part, &limits, now), Ok(Applied::Staged));
    }
    copy.apply_push(&mut fetch, &part(0, pushed, pushed), &limits, now).unwrap();
    assert_eq!(copy.apply_backlog(&mut fetch, &limits, now), Ok(Applied::Staged));
    assert_eq!(copy.version(), pushed);
    copy.apply_part(&mut fetch, &part(old, pushed, newest), &limits, now).unwrap();
    assert_eq!(copy.version(), newest);
}

#[test]
fn a_key_that_expires_during_a_fetch_does_not_return_with_it() {
    let (mut copy, mut fetch, limits) = (LogCopy::new(), None, Limits::default());
    let state = [set("k", 1, Some(1_000)), set("a", 2, None), set("b", 3, None)];
    copy.apply_part(&mut fetch, &whole(1, 0, state[..1].to_vec()), &limits, Timestamp::ZERO)
        .unwrap();
    let part = |to: u64| {
        let entries = vec![state[to as usize - 1].clone()];
        LogDelta { from: to - 1, to, entries, ..whole(3, 0, state.to_vec()) }
    };
    assert_eq!(
        copy.apply_part(&mut fetch, &part(2), &limits, Timestamp::ZERO),
        Ok(Applied::Staged)
    );
    let later = Timestamp::from_millis(1_500);
    assert!(copy.expire(fetch.as_deref_mut(), later));
    assert_eq!(copy.apply_part(&mut fetch, &part(3), &limits, later), Ok(Applied::Advanced));
    assert_eq!(copy.get("k").map(|entry| entry.value()), Some(None));
}

#[test]
fn limited_leases_end_as_their_parts_arrive_so_the_last_part_leaves_no_work() {
    let (mut copy, mut fetch, limits) = (LogCopy::new(), None, Limits::default());
    let (old, now) = (3 * SLICE_ENTRIES as u64, Timestamp::from_millis(20_000));
    copy.limit_leases(old, Timestamp::ZERO);
    let renewed = |version: u64| DeltaEntry {
        key: version.to_string().into(),
        ..set("", version, Some(10_000))
    };
    let state = whole(old + 1, 0, (1..=old + 1).map(renewed).collect());
    for (from, to) in [(0, old), (old, old + 1)] {
        let entries = state.entries[from as usize..to as usize].to_vec();
        copy.apply_part(&mut fetch, &LogDelta { from, to, entries, ..state.clone() }, &limits, now)
            .unwrap();
    }
    copy.check_state().unwrap();
    assert_eq!(copy.entries().filter(|(_, entry)| entry.is_readable()).count(), 1);
    assert_eq!(copy.next_deadline(), Some(Timestamp::from_millis(30_000)));
}

/// Applies each entry as a part that arrives at the given time, and returns all deadlines, in ms.
///
/// Each entry has this much time left, and is sent with the head of this version.
fn deadlines_after(mut copy: LogCopy, parts: &[(i64, u64, u64)]) -> Vec<i64> {
    let entry = |(version, (_, left_ms, _)): (u64, &(i64, u64, u64))| DeltaEntry {
        key: version.to_string().into(),
        ..set("", version, Some(*left_ms))
    };
    let state: Vec<_> = (1..).zip(parts).map(entry).collect();

    let mut fetch = None;
    for (index, &(arrives_ms, _, head)) in parts.iter().enumerate() {
        let part = LogDelta {
            from: index as u64,
            to: index as u64 + 1,
            entries: vec![state[index].clone()],
            ..whole(head, 0, state[..head as usize].to_vec())
        };
        copy.apply_part(&mut fetch, &part, &Limits::default(), Timestamp::from_millis(arrives_ms))
            .unwrap();
    }

    copy.check_state().unwrap();
    copy.entries().map(|(_, entry)| entry.raw_deadline().as_micros() / 1_000).collect()
}

#[test]
fn parts_get_the_latest_of_their_deadlines_only_if_they_can_be_one_batch() {
    let deadlines = |parts: &[_]| deadlines_after(LogCopy::new(), parts);

    let growing_queue = [(0, 9_000, 3), (700, 9_000, 3), (1_400, 8_800, 3)];
    assert_eq!(deadlines(&growing_queue), [10_200; 3]);
    let draining_queue = [(0, 9_000, 2), (10, 8_000, 2)];
    assert_eq!(deadlines(&draining_queue), [9_000; 2]);
    let expired_at_source = [(0, 500, 2), (10, 0, 2)];
    assert_eq!(deadlines(&expired_at_source), [500; 2]);

    let written_later = [(0, 8_000, 2), (700, 9_000, 2)];
    assert_eq!(deadlines(&written_later), [8_000, 9_700]);
    let not_in_first_head = [(0, 9_000, 2), (0, 9_000, 3), (700, 9_000, 3)];
    assert_eq!(deadlines(&not_in_first_head), [9_000, 9_000, 9_700]);
    let beyond_the_limit = [(0, 9_000, 2), (5_001, 9_000, 2)];
    assert_eq!(deadlines(&beyond_the_limit), [9_000, 14_001]);
    let expired_long_ago = [(0, 0, 2), (10, 50, 2)];
    assert_eq!(deadlines(&expired_long_ago), [0, 60]);
}

#[test]
fn a_later_part_does_not_extend_a_limited_lease() {
    let mut copy = LogCopy::new();
    copy.limit_leases(1, Timestamp::ZERO);
    assert_eq!(deadlines_after(copy, &[(0, 10_000, 2), (700, 10_000, 2)]), [10_000, 10_700]);
}

#[test]
fn aligning_a_batch_does_not_revive_a_pushed_key_that_has_expired() {
    let (mut copy, mut fetch, limits) = (LogCopy::new(), None, Limits::default());
    let state = [set("pushed", 1, Some(1_000)), set("last", 2, Some(1_000))];
    let part = |to: u64| {
        let entries = vec![state[to as usize - 1].clone()];
        LogDelta { from: to - 1, to, entries, ..whole(2, 0, state.to_vec()) }
    };

    let begin = Timestamp::ZERO;
    assert_eq!(copy.apply_part(&mut fetch, &part(1), &limits, begin), Ok(Applied::Staged));
    let push = whole(1, 0, state[..1].to_vec());
    assert_eq!(copy.apply_push(&mut fetch, &push, &limits, begin), Ok(Applied::Advanced));

    let later = Timestamp::from_millis(1_500);
    assert!(copy.expire(fetch.as_deref_mut(), later));
    assert_eq!(copy.apply_part(&mut fetch, &part(2), &limits, later), Ok(Applied::Advanced));
    assert_eq!(copy.get("pushed").map(|entry| entry.value()), Some(None));
    assert!(copy.get("last").is_some_and(|entry| entry.is_readable()));
}

#[test]
fn the_deadlines_of_a_large_batch_are_aligned_in_slices() {
    let (mut copy, mut fetch, limits) = (LogCopy::new(), None, Limits::default());
    let last = 3 * SLICE_ENTRIES as u64;
    let entry = |version: u64| DeltaEntry {
        key: version.to_string().into(),
        ..set("", version, Some(10_000))
    };
    let state = whole(last, 0, (1..=last).map(entry).collect());

    let now = Timestamp::from_millis(50);
    for (from, to, arrival) in [(0, last - 1, Timestamp::ZERO), (last - 1, last, now)] {
        let entries = state.entries[from as usize..to as usize].to_vec();
        let part = LogDelta { from, to, entries, ..state.clone() };
        assert_eq!(copy.apply_part(&mut fetch, &part, &limits, arrival), Ok(Applied::Staged));
    }
    for expected in [Applied::Staged, Applied::Staged, Applied::Advanced] {
        assert!(fetch.as_ref().is_some_and(|fetch| fetch.finished_to() < last));
        assert_eq!(copy.apply_backlog(&mut fetch, &limits, now), Ok(expected));
    }

    copy.check_state().unwrap();
    assert_eq!(copy.next_deadline(), Some(Timestamp::from_millis(10_050)));
}

#[test]
fn the_time_to_live_of_an_early_part_runs_from_its_arrival() {
    let (mut copy, mut fetch, limits) = (LogCopy::new(), None, Limits::default());
    let state = [set("a", 1, None), set("ended", 2, Some(1_000)), set("held", 3, Some(5_000))];
    let part = |from: u64, to: u64| {
        let entries = state[from as usize..to as usize].to_vec();
        LogDelta { from, to, entries, ..whole(3, 0, state.to_vec()) }
    };
    assert_eq!(
        copy.apply_part(&mut fetch, &part(1, 3), &limits, Timestamp::ZERO),
        Ok(Applied::Staged)
    );
    let later = Timestamp::from_millis(2_000);
    assert_eq!(copy.apply_part(&mut fetch, &part(0, 1), &limits, later), Ok(Applied::Advanced));
    assert_eq!(copy.get("ended").map(|entry| entry.value()), Some(None));
    assert_eq!(copy.next_deadline(), Some(Timestamp::from_millis(5_000)));
}
