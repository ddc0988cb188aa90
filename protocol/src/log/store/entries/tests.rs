//! Compares [`Entries`] with a `BTreeMap`, under random writes and garbage collections (*purges*).

use std::collections::BTreeMap;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::log::store::trash::Trash;
use crate::salt::salted;

/// Creates an entry that sets the key, or a tombstone if `is_set` is false.
fn entry(key: &str, version: u64, is_set: bool) -> NewEntry {
    let value = VersionedValue::new(is_set.then(|| "v".into()), version, Timestamp::MAX);
    NewEntry::new(Key::new(key), value, None)
}

/// Returns the version of each key, and whether the key is set.
fn plain(entries: &Entries) -> BTreeMap<String, (u64, bool)> {
    let all = entries.range(0, u64::MAX);
    all.map(|(version, key, entry)| (key.as_str().to_owned(), (version, entry.is_readable())))
        .collect()
}

#[test]
fn any_batches_and_purges_give_what_a_plain_map_gives_and_clones_do_not_change() {
    let mut unswept = 0;
    for seed in 0..6 {
        let mut rng = SmallRng::seed_from_u64(salted(seed));
        let mut entries = Entries::default();
        let mut model = BTreeMap::new();
        let mut version = 0;
        let key_count = [50, 1_500, 5_000][seed as usize % 3];

        for _ in 0..14 {
            let before = (entries.clone(), model.clone());

            let share_of_sets = [0.0, 0.1, 0.9][rng.random_range(0..3)];
            let mut new = Vec::new();
            for _ in 0..[1, 40, 3_000][rng.random_range(0..3)] {
                let number = rng.random_range(0..key_count);
                // Half of the keys are too long to be stored inline.
                let key = format!("{}{number}", "long/".repeat(number % 2 * 5));
                let is_set = rng.random_bool(share_of_sets);
                version += 1;
                new.push(entry(&key, version, is_set));
                model.insert(key, (version, is_set));
            }
            entries.merge(new, |_, _| {});

            if rng.random_bool(0.4) {
                let watermark = version - rng.random_range(0..=version.min(900));
                let len = model.len();
                model.retain(|_, (version, is_set)| *is_set || *version > watermark);
                assert_eq!(entries.purge(watermark), len - model.len());
                unswept += entries.tombstones.unswept();
            }

            entries.check().unwrap();
            assert_eq!((plain(&entries), plain(&before.0)), (model.clone(), before.1));
        }

        while entries.sweep() {}
        assert_eq!((entries.by_key().len(), entries.next_deadline()), (model.len(), None));
    }
    assert!(unswept > 0, "some purges were larger than a slice");
}

#[test]
fn a_large_state_is_freed_in_slices() {
    // All entries share this value, so its reference count shows how many have not been freed.
    let value = std::sync::Arc::<str>::from("v");
    let trash = Trash::default();
    let mut entries = Entries::default();
    entries.bin = trash.bin();
    let new = (1..=20_000_u64).map(|version| {
        let entry = VersionedValue::new(Some(value.clone()), version, Timestamp::MAX);
        NewEntry::new(Key::new(&version.to_string()), entry, None)
    });
    entries.index(new.collect(), |_, _| {});

    drop(entries.clone());
    assert!(trash.is_empty(), "a clone owns nothing");

    drop(entries);
    let alive = || std::sync::Arc::strong_count(&value) - 1;
    assert!(alive() >= 20_000 - 2 * SLICE_ENTRIES);
    while !trash.is_empty() {
        let before = alive();
        trash.free_slice();
        assert!(before - alive() < 5 * SLICE_ENTRIES);
    }
    assert_eq!(alive(), 0);
}
