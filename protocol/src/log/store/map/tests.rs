//! Compares the map with a `BTreeMap`, under random changes and with retained clones.

use std::collections::BTreeMap;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::log::store::value::VersionedValue;
use crate::salt::salted;
use crate::time::Timestamp;

type EntryMap = SortedMap<VersionedValue>;

fn value(version: u64) -> VersionedValue {
    VersionedValue::new(Some("v".into()), version, Timestamp::MAX)
}

/// Returns the version of each key.
fn plain(map: &EntryMap) -> BTreeMap<String, u64> {
    map.iter().map(|(key, value)| (key.as_str().to_owned(), value.version())).collect()
}

/// Applies the result of `diff` to the first of two maps.
fn patched(before: &EntryMap, after: &EntryMap) -> BTreeMap<String, u64> {
    let mut map = plain(before);
    for change in before.diff(after) {
        assert_ne!(change.before, change.after);
        let old = map.remove(change.key.as_str());
        assert_eq!(old, change.before.map(VersionedValue::version));
        map.extend(change.after.map(|new| (change.key.as_str().to_owned(), new.version())));
    }
    map
}

#[test]
fn any_changes_give_what_a_plain_map_gives_and_clones_do_not_change() {
    for seed in 0..60 {
        let mut rng = SmallRng::seed_from_u64(salted(seed));
        let mut map = EntryMap::default();
        let mut model = BTreeMap::new();
        let mut kept = vec![(map.clone(), model.clone())];
        let key_count = [30, 400, 6_000][(seed % 3) as usize];

        for step in 0..3_000 {
            // Grows, then shrinks to almost nothing.
            let grows = rng.random_bool(if step % 1_000 < 600 { 0.8 } else { 0.1 });
            let key = format!("{:05}", rng.random_range(0..key_count));
            if grows {
                let old = map.insert(Key::new(&key), value(step));
                assert_eq!(old.map(|old| old.version()), model.insert(key, step));
            } else {
                // An existing key, if there is any.
                let key = model.range(key.clone()..).next().map_or(key, |(key, _)| key.clone());
                let old = map.remove(&key).map(|(_, old)| old.version());
                assert_eq!(old, model.remove(&key));
            }

            if step % 97 == 0 {
                map.check().unwrap();
                kept.push((map.clone(), model.clone()));
            }
        }

        assert_eq!(plain(&map), model);
        let start = format!("{:05}", key_count / 2);
        let rest: Vec<_> = map.iter_from(&start).map(|(key, _)| key.as_str().to_owned()).collect();
        assert_eq!(rest, model.range(start..).map(|(key, _)| key.clone()).collect::<Vec<_>>());

        for pair in kept.windows(2) {
            assert_eq!(plain(&pair[0].0), pair[0].1);
            assert_eq!(patched(&pair[0].0, &pair[1].0), pair[1].1);
            assert_eq!(patched(&pair[1].0, &pair[0].0), pair[0].1);
        }
        assert_eq!(patched(&kept[0].0, &map), model);
    }
}

#[test]
fn keys_in_order_fill_the_nodes() {
    let mut map = EntryMap::default();
    for number in 0..20_000 {
        map.insert(Key::new(&format!("{number:06}")), value(number));
    }
    map.check().unwrap();

    fn leaves(node: &Node<Key, VersionedValue>) -> usize {
        match node {
            Node::Leaf(_) => 1,
            Node::Branch(children) => children.iter().map(|(_, child)| leaves(child)).sum(),
        }
    }
    assert!(leaves(map.root.as_ref().unwrap()) <= 20_000 / Key::FANOUT + 1);
}

#[test]
fn an_update_and_a_miss_leave_what_is_shared_alone() {
    let mut map = EntryMap::default();
    map.insert(Key::new("a"), value(1));
    let kept = map.clone();

    assert!(!map.update(&Key::new("b"), VersionedValue::set_expired) && map.remove("b").is_none());
    assert!(map.ptr_eq(&kept) && map == kept);

    assert!(map.update(&Key::new("a"), VersionedValue::set_expired));
    assert!(map.get("a").is_some_and(|value| !value.is_readable()) && map != kept);
    assert!(kept.get("a").is_some_and(|value| value.is_readable()));
}

#[test]
fn a_difference_looks_only_at_the_leaves_that_have_changed() {
    let key = |number: u64| Key::new(&format!("{number:06}"));
    let mut before = EntryMap::default();
    before.merge((0..20_000).map(|number| (key(2 * number), value(number))), drop);

    let mut after = before.clone();
    after.merge([1, 7_001, 39_999].map(|number| (key(number), value(0))), drop);
    (10_000..10_100).for_each(|number| drop(after.take(&key(number))));
    after.check().unwrap();

    assert_eq!(before.diff(&after).count(), 53);
    assert!(before.unshared(&after, "").count() < 53 + 12 * Key::FANOUT);
}

#[test]
fn searches_together_find_what_single_ones_find() {
    let key = |number: u64| Key::new(&format!("{}{number}", "long/".repeat(number as usize % 7)));
    let mut map = EntryMap::default();
    for number in 0..=MAX_CACHED_LEN as u64 {
        map.insert(key(2 * number), value(number));
    }

    let keys: Vec<Key> = (0..2 * MAX_CACHED_LEN as u64 + 99).map(key).collect();
    for keys in keys.chunks(PREFETCHED) {
        let single: Vec<_> = keys.iter().map(|key| map.find(key)).collect();
        assert_eq!(map.find_together(keys.iter()), single);
    }
}
