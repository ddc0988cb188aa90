//! A node's own log: new versions, deletion of tombstones, and rejected writes.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use crate::error::WriteError;
use crate::exceeded::{NoRoom, SizeSetting};
use crate::limits::Limits;
use crate::log::{InitialEntry, OwnLog, SLICE_ENTRIES, VersionedValue, Writes};
use crate::log::{ListedWrite, OwnLimits};
use crate::time::Timestamp;

const MINUTE: Duration = Duration::from_mins(1);

fn at(ms: i64) -> Timestamp {
    Timestamp::from_millis(ms)
}

fn ttl(ms: u64) -> Option<Duration> {
    Some(Duration::from_millis(ms))
}

/// The first entry of these logs.
const FIRST: &str = "\0first";

fn own() -> OwnLog {
    own_with(Limits::default())
}

fn own_with(limits: Limits) -> OwnLog {
    OwnLog::new(OwnLimits::for_test(limits, 1 << 20), [(FIRST.into(), "1".into(), None)], at(0))
}

fn version(own: &OwnLog) -> u64 {
    own.version()
}

fn watermark(own: &OwnLog) -> u64 {
    own.watermark()
}

fn value<'a>(own: &'a OwnLog, key: &str) -> Option<&'a str> {
    own.state().get(key).and_then(VersionedValue::value)
}

/// All readable user keys, with the rest of their time to live.
fn live_entries(own: &OwnLog, now: Timestamp) -> Vec<InitialEntry> {
    let entries = own
        .state()
        .entries()
        .filter(|(key, entry)| !key.starts_with('\0') && entry.is_readable_at(now));
    let ttl = |entry: &VersionedValue| entry.deadline().map(|deadline| deadline.since(now));
    entries
        .map(|(key, entry)| (key.into(), entry.value_arc().unwrap().clone(), ttl(entry)))
        .collect()
}

fn tombstones(own: &OwnLog) -> usize {
    own.state().entries().filter(|(_, entry)| entry.is_tombstone()).count()
}

fn full_with(tombstone_percent: u8) -> NoRoom {
    NoRoom::StateFull { tombstone_percent, grace_period: Duration::ZERO }
}

#[test]
fn a_log_begins_with_its_first_entries() {
    let entry = |key: &str| (Arc::from(key), Arc::from("v"), None);
    let own = OwnLog::new(
        OwnLimits::for_test(Limits::default(), 100),
        ["\0x", "a", "b"].map(entry),
        at(0),
    );
    assert_eq!(version(&own), 3);
    assert_eq!(live_entries(&own, at(0)), ["a", "b"].map(entry));
}

#[test]
fn write_that_changes_nothing_appends_nothing() {
    let mut own = own();
    assert_eq!(own.set("k", "v", None, at(0)), Ok(Some(2)));
    let hash = own.state().entries.root();
    assert_eq!(own.set("k", "v", None, at(1)), Ok(None));
    assert_eq!(own.delete("other", at(1)), Ok(None));
    assert_eq!((version(&own), own.state().entries.root()), (2, hash));
    assert_eq!(own.set("k", "w", None, at(2)), Ok(Some(3)));
    assert_eq!(value(&own, "k"), Some("w"));
    own.state().entries.check().unwrap();
}

#[test]
fn same_value_with_another_time_to_live_is_a_version() {
    let mut own = own();
    own.set("k", "v", None, at(0)).unwrap();
    assert_eq!(own.set("k", "v", ttl(100), at(0)), Ok(Some(3)));
    // The same deadline, set at a later time, is no change.
    assert_eq!(own.set("k", "v", ttl(90), at(10)), Ok(None));
    assert_eq!(own.set("k", "v", ttl(100), at(10)), Ok(Some(4)));
    assert_eq!(own.set("k", "v", None, at(10)), Ok(Some(5)));
    assert_eq!(own.delete_after_ttl("k", Duration::from_millis(5), at(10)), Ok(Some(6)));
    let entry = own.state().get("k").unwrap();
    assert_eq!((entry.value(), entry.deadline()), (Some("v"), Some(at(15))));
}

#[test]
fn deleting_twice_is_one_version() {
    let mut own = own();
    own.set("k", "v", None, at(0)).unwrap();
    assert_eq!(own.delete("k", at(1)), Ok(Some(3)));
    assert_eq!(own.delete("k", at(2)), Ok(None));
    assert_eq!(version(&own), 3);
    // A second deletion must not restart the grace period.
    assert!(own.collect_garbage(at(1) + MINUTE, MINUTE));
    assert_eq!(tombstones(&own), 0);
    assert_eq!(own.delete("k", at(70_000)), Ok(None));
    // Moving the watermark takes a version too.
    assert_eq!(own.set("k", "v", None, at(70_000)), Ok(Some(5)));
}

#[test]
fn expired_key_is_deleted_before_it_is_set_again() {
    for swept in [false, true] {
        let mut own = own();
        own.set("k", "v", ttl(100), at(0)).unwrap();
        if swept {
            // The tick came first.
            assert!(own.expire(at(100)));
            assert_eq!(version(&own), 3);
            assert!(own.state().get("k").unwrap().is_tombstone());
        }
        // Even with the same value: 3 is the deletion, and 4 the new value.
        assert_eq!(own.set("k", "v", None, at(100)), Ok(Some(4)));
        assert_eq!(value(&own, "k"), Some("v"));
        assert!(!own.expire(at(200)));
        assert_eq!(version(&own), 4);
        own.state().entries.check().unwrap();
    }
}

#[test]
fn expiry_appends_one_deletion_for_each_key_when_its_time_has_come() {
    let mut own = own();
    own.set("a", "v", ttl(100), at(0)).unwrap();
    own.set("b", "v", ttl(200), at(0)).unwrap();
    own.set("c", "v", None, at(0)).unwrap();
    assert_eq!(own.next_deadline(MINUTE), at(100));
    assert!(!own.expire(at(99)));
    assert!(own.expire(at(100)));
    assert_eq!((value(&own, "a"), value(&own, "b"), version(&own)), (None, Some("v"), 5));
    assert_eq!(own.delete("a", at(150)), Ok(None));
    assert!(own.expire(at(1_000)));
    assert!(!own.expire(at(1_000)));
    assert_eq!(version(&own), 6);
    assert_eq!(tombstones(&own), 2);
    own.state().entries.check().unwrap();
}

/// Returns a log in which three slices of keys expire at 100 ms.
fn own_with_many_leases() -> OwnLog {
    let mut own = own();
    for index in 0..3 * SLICE_ENTRIES {
        own.set(&index.to_string(), "v", ttl(100), at(0)).unwrap();
    }
    own
}

#[test]
fn keys_that_expire_together_are_deleted_in_slices_but_in_one_change() {
    let mut own = own_with_many_leases();
    own.delete("0", at(0)).unwrap();
    let before = version(&own);

    for _ in 0..2 {
        assert!(own.expire(at(100)));
        own.collect_garbage(at(100), Duration::ZERO);
        assert_eq!((version(&own), tombstones(&own)), (before, 1));
        assert!(own.next_deadline(MINUTE) <= at(100));
    }

    assert!(own.expire(at(100)));
    assert_eq!(tombstones(&own), 3 * SLICE_ENTRIES);
    own.state().entries.check().unwrap();

    assert!(own.collect_garbage(at(100) + MINUTE, MINUTE));
    assert_eq!(tombstones(&own), 0);
}

#[test]
fn writes_between_the_slices_of_an_expiry_are_kept_and_do_not_starve_it() {
    let mut own = own_with_many_leases();
    for round in 0..4 {
        assert!(own.expire(at(100)));
        own.set(&round.to_string(), "renewed", None, at(100)).unwrap();
    }

    assert_eq!(tombstones(&own), 3 * SLICE_ENTRIES - 4);
    assert!((0..4).all(|key| value(&own, &key.to_string()) == Some("renewed")));
    own.state().entries.check().unwrap();
}

#[test]
fn key_that_is_over_is_not_given_a_new_time_to_live() {
    let mut own = own();
    let millisecond = Duration::from_millis(1);
    own.set("k", "v", ttl(100), at(0)).unwrap();
    let rejected = Err(WriteError::NoSuchKey);
    assert_eq!(own.delete_after_ttl("k", millisecond, at(100)), rejected);
    assert_eq!(own.delete_after_ttl("none", millisecond, at(0)), rejected);
    own.delete("k", at(0)).unwrap();
    assert_eq!(own.delete_after_ttl("k", millisecond, at(0)), rejected);
    assert_eq!(version(&own), 3);
    assert!(live_entries(&own, at(0)).is_empty());
}

#[test]
fn a_new_incarnation_has_the_user_keys_with_what_is_left_of_their_time() {
    let mut own = own();
    own.set("a", "1", ttl(100), at(0)).unwrap();
    own.set("b", "2", ttl(30), at(0)).unwrap();
    own.set("c", "3", None, at(0)).unwrap();
    own.set("d", "4", None, at(0)).unwrap();
    own.delete("d", at(0)).unwrap();
    own.restart(vec![("\0new".into(), "1".into(), None)], at(40));
    assert_eq!((own.state().get(FIRST), value(&own, "\0new")), (None, Some("1")));
    own.seal(|_| None).check_state().unwrap();
    let live = live_entries(&own, at(40));
    assert_eq!(live, [("a".into(), "1".into(), ttl(60)), ("c".into(), "3".into(), None)]);
}

/// The grace period is a time, not a number of versions.
#[test]
fn tombstone_outlives_100_000_sets_and_goes_soon_after_the_grace_period() {
    let mut own = own();
    own.set("k", "v", None, at(0)).unwrap();
    let tombstone = own.delete("k", at(0)).unwrap().unwrap();
    for round in 0..100_000u64 {
        let now = Timestamp::from_micros(i64::try_from(round * 10).unwrap());
        own.set("busy", &round.to_string(), None, now).unwrap();
    }
    assert!(version(&own) > 100_000);
    for second in 1..60 {
        assert!(!own.collect_garbage(at(second * 1_000), MINUTE));
    }
    assert!(own.state().get("k").unwrap().is_tombstone());
    assert_eq!(own.next_deadline(MINUTE), at(60_000));
    assert!(own.collect_garbage(at(60_000), MINUTE));
    assert_eq!(watermark(&own), tombstone);
    assert_eq!(own.state().get("k"), None);
    own.state().entries.check().unwrap();
}

#[test]
fn watermark_moves_at_most_once_in_a_quarter_of_the_grace_period() {
    let mut own = own();
    let mut moves = Vec::new();
    // A deletion every second for five minutes.
    for second in 0..300 {
        own.set("k", &second.to_string(), None, at(second * 1_000)).unwrap();
        own.delete("k", at(second * 1_000)).unwrap();
        let before = watermark(&own);
        if own.collect_garbage(at(second * 1_000), MINUTE) {
            assert!(watermark(&own) > before);
            moves.push(second);
        }
        assert!(watermark(&own) <= version(&own));
    }
    assert_eq!(moves.first(), Some(&60));
    assert!(moves.windows(2).all(|pair| pair[1] - pair[0] == 15), "{moves:?}");
    // Tombstones are kept for at most the grace period plus the time between two moves of the
    // watermark.
    assert!(own.next_deadline(MINUTE) <= at(300_000 + 15_000));
}

#[test]
fn watermark_moves_at_most_every_30_seconds_with_a_long_grace_period() {
    let hour = Duration::from_hours(1);
    let mut own = own();
    for second in 0..100 {
        own.set("k", &second.to_string(), None, at(second * 1_000)).unwrap();
        own.delete("k", at(second * 1_000)).unwrap();
    }
    let moves: Vec<i64> =
        (3_590..3_800).filter(|second| own.collect_garbage(at(second * 1_000), hour)).collect();
    assert_eq!(moves, [3_600, 3_630, 3_660, 3_690, 3_720]);
    assert_eq!(tombstones(&own), 0);
    assert_eq!(own.next_deadline(hour), Timestamp::MAX);
}

/// Peers charge the log for each.
#[test]
fn many_tombstones_are_dropped_in_steps() {
    let mut own = own();
    for number in 0..40_000 {
        own.set(&number.to_string(), "", None, at(0)).unwrap();
        own.delete(&number.to_string(), at(0)).unwrap();
    }
    let mut now = at(0) + MINUTE;
    for left in [40_000 - 16_384, 40_000 - 2 * 16_384, 0] {
        assert!(own.collect_garbage(now, MINUTE));
        assert_eq!(tombstones(&own), left);
        assert!(!own.collect_garbage(now, MINUTE), "the next step comes later");
        while own.expire(now) {}
        assert_eq!(own.state().map().len(), 1 + left, "they have been swept");
        now = own.next_deadline(MINUTE);
        assert!(left == 0 || now <= at(0) + MINUTE + Duration::from_secs(2));
    }
}

#[test]
fn replaced_prefix_holds_exactly_the_new_entries() {
    let mut own = own();
    for key in ["p/a", "p/b", "p/c", "q"] {
        own.set(key, "1", None, at(0)).unwrap();
    }
    let entries = |pairs: &[(&str, &str)]| -> Vec<(String, String)> {
        pairs.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect()
    };
    let wanted = entries(&[("p/b", "1"), ("p/c", "2"), ("p/d", "1")]);
    assert_eq!(own.write_all(Writes::Prefix("p/", &wanted), at(1)), Ok(3));
    let live: Vec<_> =
        live_entries(&own, at(1)).into_iter().map(|(key, value, _)| (key, value)).collect();
    let expected = [("p/b", "1"), ("p/c", "2"), ("p/d", "1"), ("q", "1")];
    assert_eq!(live, expected.map(|(key, value)| (key.into(), value.into())));
    assert_eq!(own.write_all(Writes::Prefix("p/", &wanted), at(2)), Ok(0), "nothing changed");
    assert_eq!(own.write_all(Writes::Prefix("p/", &[]), at(3)), Ok(3));
    assert_eq!(own.write_all(Writes::Prefix("", &[]), at(4)), Ok(1));
    assert!(live_entries(&own, at(4)).is_empty());
    assert_eq!(value(&own, FIRST), Some("1"), "the protocol's keys stay");
    own.state().entries.check().unwrap();
}

#[test]
fn the_tombstone_of_a_key_that_one_list_sets_and_deletes_counts_for_the_limits() {
    let mut own = own_with(Limits { max_keys_per_node: 2, ..Limits::default() });
    let set_and_delete = |key: &str| {
        [Some("1".to_owned()), None].map(|value| ListedWrite {
            key: key.to_owned(),
            value,
            ttl: None,
        })
    };
    assert_eq!(own.write_all(Writes::List(&set_and_delete("a")), at(0)), Ok(2));
    let full = own.write_all(Writes::List(&set_and_delete("b")), at(0));
    assert_eq!(full, Err(WriteError::TooManyKeys { limit: 2, cause: full_with(50) }));
}

#[test]
fn the_error_for_a_log_full_of_tombstones_advises_a_shorter_grace_period() {
    let mut own = own_with(Limits { max_keys_per_node: 2, ..Limits::default() });
    own.set("a", "1", None, at(0)).unwrap();
    own.delete("a", at(0)).unwrap();

    let error = own.set("b", "1", None, at(0)).unwrap_err().to_string();
    let (problem, remedy) = error.split_once("; ").unwrap();
    assert!(problem.contains("tombstones"), "{error}");
    assert!(problem.contains("`marked_for_deletion_grace_period`"), "{error}");
    assert!(remedy.contains("shorten that period"), "{error}");

    assert!(own.collect_garbage(at(1_000), Duration::from_secs(1)));
    assert!(own.set("b", "1", None, at(1_000)).is_ok());
}

#[test]
fn replacing_a_prefix_is_all_or_nothing() {
    let limits = Limits { max_keys_per_node: 4, max_value_len: 10, ..Limits::default() };
    let mut own = own_with(limits);
    own.set("p/a", "1", None, at(0)).unwrap();
    let (before, hash) = (version(&own), own.state().entries.root());
    let entry = |key: &str, value: &str| (key.to_string(), value.to_string());
    let mut rejected = |entries: &[(String, String)]| {
        let error = own.write_all(Writes::Prefix("p/", entries), at(1)).unwrap_err();
        assert_eq!((version(&own), own.state().entries.root()), (before, hash));
        error
    };
    let outside = rejected(&[entry("p/b", "1"), entry("q", "1")]);
    assert_eq!(outside, WriteError::OutsidePrefix { key: "q".into() });
    let long = rejected(&[entry("p/b", "1"), entry("p/c", "12345678901")]);
    assert_matches!(long, WriteError::ValueTooLong { .. });
    let many = rejected(&[entry("p/b", "1"), entry("p/c", "1"), entry("p/d", "1")]);
    assert_eq!(many, WriteError::TooManyKeys { limit: 4, cause: full_with(0) });
    let reserved = own.write_all(Writes::Prefix("\0", &[]), at(1));
    assert_eq!(reserved, Err(WriteError::ReservedKey));
    assert_eq!(
        own.write_all(Writes::Prefix("p/", &[entry("p/b", "1"), entry("p/c", "1")]), at(1)),
        Ok(3)
    );
}

#[test]
fn a_prefix_can_be_replaced_whenever_the_new_state_fits() {
    let limits = Limits { max_bytes_per_node: 10_000, ..Limits::default() };
    let mut own = own_with(limits);
    let entry = |key: &str, len| [(key.to_owned(), "v".repeat(len))];
    assert_eq!(own.write_all(Writes::Prefix("p/", &entry("p/a", 6_000)), at(0)), Ok(1));
    assert_eq!(own.write_all(Writes::Prefix("p/", &entry("p/b", 6_000)), at(0)), Ok(2));
    // The tombstone of the first still takes room.
    let full = Err(WriteError::StateTooLarge { limit: 10_000, cause: full_with(1) });
    assert_eq!(own.write_all(Writes::Prefix("p/", &entry("p/c", 9_800)), at(0)), full);
    assert_eq!((value(&own, "p/b").map(str::len), own.state().len()), (Some(6_000), 3));
}

#[test]
fn writes_beyond_a_limit_are_rejected_and_change_nothing() {
    let limits = Limits {
        max_key_len: 8,
        max_value_len: 20,
        max_keys_per_node: 3,
        max_bytes_per_node: 260,
        ..Limits::default()
    };
    let mut own = own_with(limits);
    own.set("a", "1", None, at(0)).unwrap();
    let (before, hash) = (version(&own), own.state().entries.root());
    let mut rejected = |key: &str, value: &str, ttl| {
        let error = own.set(key, value, ttl, at(1)).unwrap_err();
        assert_eq!((version(&own), own.state().entries.root()), (before, hash));
        error
    };
    assert_eq!(rejected("", "v", None), WriteError::EmptyKey);
    assert_eq!(rejected("\0x", "v", None), WriteError::ReservedKey);
    assert_eq!(rejected("123456789", "v", None), WriteError::KeyTooLong { len: 9, limit: 8 });
    let long = "v".repeat(21);
    assert_eq!(
        rejected("k", &long, None),
        WriteError::ValueTooLong {
            len: 22,
            limit: 21,
            setting: SizeSetting::Value(20),
            next_setting: None
        }
    );
    assert_eq!(rejected("k", "v", Some(Duration::ZERO)), WriteError::ZeroTtl);
    let zero = own.delete_after_ttl("a", Duration::ZERO, at(1));
    assert_eq!(zero, Err(WriteError::ZeroTtl));
    assert_eq!(own.delete("\0x", at(1)), Err(WriteError::ReservedKey));
    let reserved = own.delete_after_ttl("\0x", Duration::from_secs(1), at(1));
    assert_eq!(reserved, Err(WriteError::ReservedKey));
    own.set("b", "1", None, at(1)).unwrap();
    assert_eq!(
        own.set("c", "1", None, at(1)),
        Err(WriteError::TooManyKeys { limit: 3, cause: full_with(0) })
    );
    // Existing keys can still be written. A deleted one counts until its tombstone is deleted.
    assert_eq!(own.set("a", "2", None, at(1)), Ok(Some(4)));
    own.delete("b", at(1)).unwrap();
    assert_eq!(
        own.set("c", "1", None, at(1)),
        Err(WriteError::TooManyKeys { limit: 3, cause: full_with(33) })
    );
    assert!(own.collect_garbage(at(1) + MINUTE, MINUTE));
    own.set("c", "1", None, at(70_000)).unwrap();
    own.state().entries.check().unwrap();
}

#[test]
fn state_never_exceeds_its_limit_on_bytes() {
    let limits = Limits { max_bytes_per_node: 4_096, ..Limits::default() };
    let mut own = own_with(limits);
    let full = (0..1_000).find_map(|key| own.set(&format!("{key}"), "value", None, at(0)).err());
    assert_eq!(full, Some(WriteError::StateTooLarge { limit: 4_096, cause: full_with(0) }));
    assert!(own.state().bytes() <= 4_096, "{} bytes", own.state().bytes());
    // Existing keys can be written again, even all at once.
    assert_eq!(own.set("7", "VALUE", None, at(1)).map(|version| version.is_some()), Ok(true));
    let same: Vec<_> = live_entries(&own, at(1));
    let same: Vec<_> =
        same.iter().map(|(key, value, _)| (key.to_string(), value.to_string())).collect();
    assert_eq!(own.write_all(Writes::Prefix("", &same), at(1)), Ok(0));
    // Even if the protocol's own keys have taken more room since.
    own.set_reserved(FIRST, &"v".repeat(100), at(1));
    assert!(own.state().bytes() > 4_096);
    assert_eq!(own.set("7", "again", None, at(1)).map(|version| version.is_some()), Ok(true));
}

#[test]
fn key_and_value_must_fit_a_message_of_the_transport() {
    let mut own = OwnLog::new(OwnLimits::for_test(Limits::default(), 30), [], at(0));
    let rejected = Err(WriteError::ValueTooLong {
        len: 31,
        limit: 30,
        setting: SizeSetting::Message(30),
        next_setting: None,
    });
    assert_eq!(own.set("key", &"v".repeat(28), None, at(0)), rejected);
    assert_eq!(own.set("key", &"v".repeat(27), None, at(0)), Ok(Some(1)));
}

#[test]
fn many_are_set_together_or_not_at_all() {
    let entries = |pairs: &[(&str, &str)]| -> Vec<(String, String)> {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    };
    let limits = Limits { max_keys_per_node: 8, max_value_len: 1_100, ..Limits::default() };
    let mut own = own_with(limits);
    let before = own.state().len();
    assert_eq!(
        own.write_all(Writes::Many(&entries(&[("a", "1"), ("b", "1"), ("a", "2")])), at(1)),
        Ok(3)
    );
    assert_eq!(own.write_all(Writes::Many(&entries(&[("a", "2"), ("b", "2")])), at(2)), Ok(1));
    assert_eq!(own.state().get("a").and_then(|entry| entry.value()), Some("2"));
    let room = 8 - before - 2;
    let names: Vec<String> = (0..=room).map(|number| format!("n{number}")).collect();
    let many: Vec<(&str, &str)> = names.iter().map(|name| (&**name, "v")).collect();
    let unchanged = own.version();
    let rejections = [
        (entries(&[("c", "1"), ("", "1")]), WriteError::EmptyKey),
        (entries(&many), WriteError::TooManyKeys { limit: 8, cause: full_with(0) }),
    ];
    for (entries, error) in rejections {
        assert_eq!(own.write_all(Writes::Many(&entries), at(3)), Err(error));
        assert_eq!(own.version(), unchanged);
    }
    // Keys that already exist, or are repeated in the list, need no space.
    let mut fitting = entries(&many[1..]);
    fitting.extend(entries(&[("a", "3"), ("n1", "w")]));
    assert_eq!(own.write_all(Writes::Many(&fitting), at(4)), Ok(room as u64 + 2));
    assert_eq!(own.state().len(), 8);
    own.state().entries.check().expect("the indexes agree");
}
