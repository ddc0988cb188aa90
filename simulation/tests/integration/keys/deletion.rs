//! Deleted keys stay deleted, despite partitions, restarted relays, truncated messages and high
//! delete rates.

use std::time::Duration;

use chitchat_protocol::{Config, DeltaEntry, DeltaOp, Event, Head, LinkLimits, LogDelta};
use chitchat_simulation::{Puppet, Sim, fixed_seeds, quick_or_full, text_of};

const GRACE: Duration = Duration::from_secs(8);

fn short_grace(config: &mut Config) {
    config.marked_for_deletion_grace_period = GRACE;
}

fn collected(sim: &Sim, host: usize) -> u64 {
    sim.host(host).snapshot().self_state().map_or(0, |state| state.last_gc_version())
}

#[test]
fn a_deleted_key_does_not_return_after_a_partition() {
    // O is node-0, Q is node-1, and R and S join later. `padding` varies where messages truncate
    // O's log, until every entry has been the last one.
    for padding in (0..740).step_by(27) {
        let link = LinkLimits::new(1_400, 1_400);
        let mut sim = Sim::cluster_with(padding, 2, link, short_grace);
        for number in 0..20 {
            sim.set(0, &format!("big-{number:02}"), &text_of(600, number));
        }
        sim.set(0, "pad", &text_of(usize::try_from(padding).expect("small") + 1, 1));
        sim.set(0, "k", "deleted soon");
        sim.expect_within(10, "Q has all", Sim::all_equal);
        sim.links.partition(&[0], &[1]);
        sim.delete(0, "k");
        let version = sim.host(0).snapshot().self_state().expect("own").max_version();
        sim.run_for(GRACE * 2);
        assert!(collected(&sim, 0) >= version, "the tombstone is gone");
        sim.set(0, "z", "later");
        // R receives part of O's log, then only messages from Q, then from O again.
        let mut config = Sim::config("node-2");
        short_grace(&mut config);
        config.limits.max_train_bytes = 16_384;
        let r = sim.add_host_with(config.clone(), link, &[0, 1]);
        sim.links.partition(&[1], &[r]);
        sim.start(r);
        sim.run_for(Duration::from_micros(1_200 + padding * 7));
        sim.links.heal();
        sim.links.partition(&[0], &[1, r]);
        sim.run_rounds(4);
        config.node_id = "node-3".into();
        let s = sim.add_host_with(config, link, &[r]);
        sim.links.partition(&[0], &[s]);
        sim.start(s);
        sim.run_rounds(4);
        sim.links.heal();
        sim.expect_within(30, "all agree", |sim| sim.all_see_all() && sim.all_equal());
        assert!(sim.all_have(0..4, "node-0", "k", None), "k is back: {}", sim.describe());
        assert!(sim.all_have(0..4, "node-0", "z", Some("later")));
        sim.run_rounds(20);
        assert!(sim.all_have(0..4, "node-0", "k", None), "k is back: {}", sim.describe());
    }
}

/// Its copy is older than the watermark, so the whole state is listed again. A node processes only
/// some of that per second (rule K7).
#[test]
fn a_log_of_many_keys_reaches_a_node_that_was_cut_off_for_long() {
    let link = LinkLimits::new(65_507, 1 << 20);
    let mut sim = Sim::cluster_with(1, 2, link, |config| {
        short_grace(config);
        // Fetches without progress are given up after four intervals.
        config.gossip_interval = Duration::from_millis(100);
    });
    let keys: Vec<(String, String)> = (0..quick_or_full(40_000, 150_000))
        .map(|number| (format!("{number}"), String::new()))
        .collect();
    sim.with(0, |node, now| node.set_many(&keys, now)).expect("within the limits");
    sim.set(0, "k", "deleted soon");
    sim.expect_within(60, "all have it", Sim::all_equal);
    sim.links.partition(&[0], &[1]);
    sim.delete(0, "k");
    sim.run_for(GRACE * 2);
    sim.links.heal();
    sim.expect_within(200, "it is deleted", |sim| sim.all_have([1], "node-0", "k", None));
}

#[test]
fn a_key_deleted_while_a_replica_was_cut_off_is_gone_soon_after() {
    // The partition outlasts the deletion and its grace period. Two exchanges after reconnecting
    // must be sufficient.
    for seed in fixed_seeds(10) {
        let mut sim = Sim::cluster_with(seed, 3, LinkLimits::new(1_400, 1_400), short_grace);
        for number in 0..30 {
            sim.set(0, &format!("key-{number}"), &text_of(300, number));
        }
        sim.expect_within(10, "all agree", Sim::all_equal);
        sim.links.partition(&[2], &[0, 1]);
        for number in 0..15 {
            sim.delete(0, &format!("key-{}", number * 2));
        }
        sim.run_for(GRACE * 2);
        sim.set(0, "after", "it");
        sim.links.heal();
        sim.expect_within(6, "the deleted keys are gone, the others stay", |sim| {
            (0..30).all(|number| {
                let key = format!("key-{number}");
                sim.host(2).get("node-0", &key).is_some() == (number % 2 == 1)
            }) && sim.host(2).get("node-0", "after").is_some()
        });
    }
}

#[test]
fn the_unchanged_keys_of_a_replica_that_was_cut_off_never_disappear() {
    // No reset may happen. The checker checks every step, and this test checks for spurious events.
    let mut sim = Sim::cluster_with(1, 4, LinkLimits::new(1_400, 1_400), short_grace);
    for number in 0..200 {
        sim.set(0, &format!("stays-{number}"), &text_of(50, number));
    }
    sim.expect_within(10, "all agree", Sim::all_equal);
    sim.links.partition(&[3], &[0, 1, 2]);
    for round in 0..30 {
        sim.set(0, "volatile", &round.to_string());
        sim.delete(0, "volatile");
        sim.run_for(Duration::from_secs(1));
    }
    let begin = sim.now();
    sim.links.heal();
    sim.expect_within(20, "all agree", |sim| sim.all_see_all() && sim.all_equal());
    let is_of_key = |event: &Event| match event {
        Event::KeySet { id, .. } | Event::KeyDeleted { id, .. } => &*id.node_id == "node-0",
        _ => false,
    };
    let spurious = sim.host(3).times_of(is_of_key).iter().filter(|at| **at > begin).count();
    assert_eq!(spurious, 0, "nothing changed for readers");
    assert_eq!(sim.host(3).state_of("node-0").expect("known").num_key_values(), 200);
}

#[test]
fn a_tombstone_lives_for_the_grace_period_whatever_the_number_of_versions() {
    // A grace period of 60 s, and up to a million writes in one second.
    let writes = quick_or_full(100_000, 1_000_000);
    let mut sim = Sim::cluster_with(2, 2, LinkLimits::default(), |config| {
        config.marked_for_deletion_grace_period = Duration::from_mins(1);
    });
    sim.run_rounds(4);
    sim.set(0, "k", "v");
    sim.delete(0, "k");
    let deleted = sim.host(0).snapshot().self_state().expect("own").max_version();
    let begin = sim.now();
    for batch in 0..10 {
        sim.with(0, |node, now| {
            for number in 0..writes / 10 {
                node.set("busy", &format!("{batch}-{number}"), now).expect("a valid write");
            }
        });
        sim.run_for(Duration::from_millis(100));
    }
    let passed = sim.now().since(begin);
    sim.run_for(Duration::from_secs(59) - passed);
    assert!(collected(&sim, 0) < deleted, "the tombstone is there at 59 s");
    // The watermark moves at most every quarter of the grace period.
    sim.run_for(Duration::from_secs(17));
    assert!(collected(&sim, 0) >= deleted, "the tombstone is gone soon after");
    assert!(sim.host(0).snapshot().self_state().expect("own").max_version() > writes);
}

#[test]
fn deleting_twice_is_one_version_and_setting_the_same_value_is_none() {
    let mut sim = Sim::cluster(3, 2);
    let version = |sim: &Sim| sim.host(0).snapshot().self_state().expect("own").max_version();
    sim.set(0, "k", "v");
    let first = version(&sim);
    sim.set(0, "k", "v");
    assert_eq!(version(&sim), first);
    sim.delete(0, "k");
    assert_eq!(version(&sim), first + 1);
    sim.delete(0, "k");
    sim.delete(0, "never-set");
    assert_eq!(version(&sim), first + 1);
    sim.set(0, "k", "v");
    assert_eq!(version(&sim), first + 2);
    sim.expect_within(4, "all agree", Sim::all_equal);
}

#[test]
fn a_replica_catches_up_whatever_the_delete_rate() {
    // A replica is far behind, while the owner keeps setting and deleting keys, and its watermark
    // keeps moving.
    let link = LinkLimits::new(1_400, 1_400);
    let mut sim = Sim::cluster_with(4, 3, link, |config| {
        config.marked_for_deletion_grace_period = Duration::from_secs(2);
        config.limits.max_train_bytes = 16_384;
    });
    // Checking every snapshot of thousands of keys would take a minute.
    sim.checker = None;
    for number in 0..2_700 {
        sim.set(0, &format!("stays-{number:04}"), &text_of(100, number));
    }
    sim.run_rounds(20);
    sim.links.partition(&[2], &[0, 1]);
    let churn = |sim: &mut Sim, number: u64| {
        sim.set(0, &format!("churn-{}", number % 40), &number.to_string());
        sim.delete(0, &format!("churn-{}", (number + 20) % 40));
        sim.run_for(Duration::from_millis(20));
    };
    for number in 0..1_000 {
        churn(&mut sim, number);
    }
    for number in 0..2_700 {
        sim.set(0, &format!("stays-{number:04}"), &text_of(100, number + 9_999));
    }
    let mut config = Sim::config("joiner");
    config.limits.max_train_bytes = 16_384;
    let joiner = sim.add_host_with(config, link, &[0, 1]);
    sim.start(joiner);
    sim.links.heal();
    let behind = |sim: &Sim, host: usize| {
        let own = sim.host(0).snapshot().self_state().expect("own").max_version();
        own - sim.host(host).state_of("node-0").map_or(0, |state| state.max_version())
    };
    let mut least = [u64::MAX; 2];
    for number in 1_000..3_000 {
        churn(&mut sim, number);
        for (least, host) in least.iter_mut().zip([2, joiner]) {
            *least = behind(&sim, host).min(*least);
        }
    }
    // With two writes every 20 ms, it stays within a few rounds.
    assert!(least.iter().all(|least| *least < 200), "{least:?} versions behind at best");
    sim.expect_within(20, "all agree when the churn ends", |sim| {
        sim.all_see_all() && sim.all_equal()
    });
}

#[test]
fn replicas_of_a_dead_owner_agree_on_what_was_deleted() {
    // The owner dies with a higher watermark than some replicas.
    for seed in fixed_seeds(20) {
        let mut sim = Sim::cluster_with(seed, 5, LinkLimits::new(1_400, 1_400), short_grace);
        for number in 0..20 {
            sim.set(0, &format!("key-{number}"), &text_of(400, number));
        }
        sim.expect_within(10, "all agree", Sim::all_equal);
        sim.links.partition(&[4], &[0, 1, 2, 3]);
        for number in 0..10 {
            sim.delete(0, &format!("key-{number}"));
        }
        sim.run_for(GRACE * 2);
        sim.links.partition(&[3], &[0, 1, 2]);
        sim.set(0, "last", "word");
        sim.run_rounds(3);
        sim.kill(0);
        sim.links.heal();
        sim.run_rounds(40);
        let of = |sim: &Sim, host: usize| {
            let state = sim.host(host).state_of("node-0").expect("known").clone();
            let keys: Vec<(String, String)> =
                state.key_values().map(|(key, value)| (key.into(), value.into())).collect();
            (state.max_version(), keys)
        };
        for host in 2..5 {
            assert_eq!(of(&sim, host), of(&sim, 1), "seed {seed}, host {host}");
        }
        assert_eq!(of(&sim, 1).1.len(), 11, "ten keys and the last word");
    }
}

/// The state of an owner with 20 keys and another one, either before its deletion, or after it and
/// without its tombstone.
fn state(puppet: &Puppet, is_deleted: bool) -> LogDelta<'static> {
    let mut entries: Vec<DeltaEntry<'static>> = (1..=20)
        .map(|version| {
            let op = DeltaOp::Set { value: "stays".into(), lease: None };
            DeltaEntry { key: format!("key-{version}").into(), version, op }
        })
        .collect();
    let (key, version) = if is_deleted { ("z", 23) } else { ("k", 21) };
    let op = DeltaOp::Set { value: "value".into(), lease: None };
    entries.push(DeltaEntry { key: key.into(), version, op });
    // The deletion is version 22. The watermark moves with version 24.
    let (to, watermark) = if is_deleted { (24, 22) } else { (21, 0) };
    let head = Head { watermark, ..Head::of_state(to, &entries) };
    let base = Puppet::delta("owner", puppet.incarnation, puppet.heartbeat, 0, &[]);
    LogDelta { to, head, entries, ..base }
}

#[test]
fn a_delta_from_before_the_deletion_does_not_bring_the_key_back_whenever_it_comes() {
    // Pushed by a peer that has both states from honest nodes.
    for order in [[false, true, false], [true, false, true], [true, true, false]] {
        let mut sim = Sim::cluster(1, 2);
        sim.run_rounds(4);
        sim.checker = None;
        let mut relay = Puppet::new("relay", 1);
        relay.join(&mut sim, 1, &[]);
        let mut is_gone = false;
        for is_deleted in order {
            let push = relay.push(vec![state(&relay, is_deleted)]);
            relay.say(&mut sim, 1, &push);
            is_gone |= is_deleted;
            let expected = (!is_gone).then_some("value");
            assert_eq!(sim.host(1).get("owner", "k"), expected, "{order:?}");
        }
        let owner = sim.host(1).state_of("owner").expect("known");
        assert_eq!((owner.max_version(), owner.num_key_values()), (24, 21), "{order:?}");
    }
}
