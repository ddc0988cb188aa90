//! Many writes at once give what single writes give, whatever is written while they are prepared.

use std::assert_matches;
use std::collections::BTreeMap;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::error::WriteError;
use crate::id::Incarnation;
use crate::limits::Limits;
use crate::log::OwnLimits;
use crate::log::{Batch, Draft, LogCopy, OwnLog, Writes};
use crate::salt::salted;
use crate::time::Timestamp;
use crate::transfers::{LogToSend, PeerView, Planned};

const NOW: Timestamp = Timestamp::ZERO;

fn key(rng: &mut SmallRng) -> String {
    format!("{}/{}", ["p", "q"][rng.random_range(0..2)], rng.random_range(0..1_000))
}

fn entries(rng: &mut SmallRng, count: usize) -> Vec<(String, String)> {
    (0..count).map(|_| (key(rng), rng.random_range(0..2).to_string())).collect()
}

fn values(log: &LogCopy) -> BTreeMap<&str, &str> {
    log.entries().filter_map(|(key, entry)| Some((key, entry.value()?))).collect()
}

/// Brings a copy up to date, as a peer would.
fn follow(own: &mut OwnLog, copy: &mut LogCopy) {
    let mut log = LogToSend {
        node_id: &"owner".into(),
        incarnation: Incarnation::default(),
        copy: own.seal(|_| None),
        credential: None,
        heartbeat: 0,
        age: None,
        peer: PeerView::at(copy.version()),
        urgent: false,
    };
    let mut fetch = None;
    while let Planned::Delta { delta, .. } = log.plan(8_000, NOW) {
        copy.apply_part(&mut fetch, &delta, &Limits::default(), NOW).unwrap();
    }
    assert_eq!(copy.head(), log.copy.head());
}

#[test]
fn a_draft_takes_effect_after_the_writes_that_overtook_it_and_peers_follow() {
    for seed in 0..12 {
        let rng = &mut SmallRng::seed_from_u64(salted(seed));
        let (mut own, mut copy) =
            (OwnLog::new(OwnLimits::for_test(Limits::default(), 100), [], NOW), LogCopy::new());
        own.write_all(Writes::Many(&entries(rng, 1_000)), NOW).unwrap();
        let (mut list, mut batch) = (entries(rng, 2_400), Batch::new());
        list.retain(|(key, _)| key.starts_with("p/"));
        for (key, value) in entries(rng, 2_400) {
            _ = if value == "0" { batch.delete(key) } else { batch.set(key, value) };
        }
        let writes = [Writes::Many(&list), Writes::Prefix("p/", &list), Writes::Batch(&batch)];
        let writes = writes[seed as usize % 3];
        let (mut draft, mut attempts) = (Draft::new(writes), 0);
        let mut expected = loop {
            let before = own.clone();
            if own.commit(&mut draft, NOW).unwrap().is_some() {
                break before;
            }
            attempts += 1;
            for (key, value) in entries(rng, [0, 30, 600][(seed as usize / 3 + attempts) % 3]) {
                _ = if rng.random() {
                    own.delete(&key, NOW)
                } else {
                    own.set(&key, &value, None, NOW)
                };
            }
            if seed >= 9 {
                own.collect_garbage(NOW + Duration::from_secs(attempts as u64), Duration::ZERO);
            }
            follow(&mut own, &mut copy);
            draft.prepare().unwrap();
        };
        assert!(attempts > 0, "seed {seed}");
        expected.write_all(writes, NOW).unwrap();
        follow(&mut own, &mut copy);
        own.state().check_state().unwrap();
        assert_eq!(values(own.state()), values(expected.state()), "seed {seed}");
        assert_eq!(values(&copy), values(own.state()));
        own.collect_garbage(Timestamp::from_millis(60_000), Duration::ZERO);
        assert_eq!(own.state().len(), values(own.state()).len(), "all tombstones are dropped");
    }
}

#[test]
fn a_draft_is_rejected_if_other_writes_have_taken_its_room() {
    let limits = Limits { max_keys_per_node: 2_000, ..Limits::default() };
    let mut own = OwnLog::new(OwnLimits::for_test(limits, 100), [], NOW);
    let list: Vec<_> = (0..2_000).map(|key| (key.to_string(), String::new())).collect();
    let mut draft = Draft::new(Writes::Many(&list));
    assert_eq!(own.commit(&mut draft, NOW), Ok(None));
    draft.prepare().unwrap();
    own.set("other", "", None, NOW).unwrap();
    assert_eq!(own.commit(&mut draft, NOW), Ok(None));
    assert_matches!(draft.prepare(), Err(WriteError::TooManyKeys { limit: 2_000, .. }));
    assert_eq!(own.state().len(), 1);
}

#[test]
fn many_writes_take_the_versions_of_single_ones() {
    let rng = &mut SmallRng::seed_from_u64(salted(1));
    let mut single = OwnLog::new(OwnLimits::for_test(Limits::default(), 100), [], NOW);
    for (key, value) in entries(rng, 500) {
        single
            .set(&key, &value, rng.random::<bool>().then_some(Duration::from_secs(1)), NOW)
            .unwrap();
    }
    let (mut bulk, list, later) =
        (single.clone(), entries(rng, 1_500), Timestamp::from_millis(1_000));
    bulk.write_all(Writes::Many(&list), later).unwrap();
    for (key, value) in &list {
        single.set(key, value, None, later).unwrap();
    }
    assert_eq!(bulk.seal(|_| None).head(), single.seal(|_| None).head());
}
