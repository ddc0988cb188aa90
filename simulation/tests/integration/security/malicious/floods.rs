//! Messages that would cost others CPU time, memory or traffic.

use std::time::Duration;

use chitchat_protocol::{DeltaEntry, DeltaOp, Head, LogDelta, Origin, Path};
use chitchat_simulation::{Puppet, Sim, Traffic, fixed_seeds, quick_or_full, text_of};

use super::{SEEDS, cluster, logs_in, mallory, overheard};

/// Signatures that all nodes have verified so far.
fn checks(sim: &Sim) -> u64 {
    sim.ca.as_ref().expect("set above").checks()
}

/// To verify a signature takes 50 µs, and a message has room for hundreds.
#[test]
fn a_message_with_many_wrong_signatures_costs_a_few_checks() {
    for seed in fixed_seeds(SEEDS) {
        let mut sim = cluster(seed, 4);
        let mut mallory = mallory(&mut sim);
        let it = overheard(&mut sim);
        sim.links.heal();
        sim.expect_within(8, "what is true", |sim| {
            sim.host(0).get("node-2", "name") == Some("of 2, changed")
        });
        // Another history of node-2, which a node would report if it were signed.
        let wrong = |number: u64| {
            let mut it = it.clone();
            it.head.root[0] ^= 1;
            it.head.signature = Some([u8::try_from(number % 256).expect("a byte"); 64]);
            it
        };
        let before = checks(&sim);
        for _ in 0..10 {
            let push = mallory.follow_up((0..200).map(wrong).collect());
            mallory.say(&mut sim, 0, &push);
        }
        assert!(checks(&sim) - before <= 10, "{} checks", checks(&sim) - before);
    }
}

/// The same with valid signatures, of its own log.
#[test]
fn a_message_with_many_states_of_one_log_costs_a_few_checks() {
    let mut sim = cluster(1, 4);
    let mut mallory = mallory(&mut sim);
    let before = checks(&sim);
    let states = |number: usize| {
        let mut log = vec![("\0wire", "2-2")];
        log.extend(std::iter::repeat_n(("key", "1"), 10 + number));
        mallory.signed(Puppet::delta("mallory", mallory.incarnation, mallory.heartbeat, 0, &log))
    };
    let push = mallory.follow_up((0..100).map(states).collect());
    mallory.say(&mut sim, 0, &push);
    assert!(checks(&sim) - before <= 10, "{} checks", checks(&sim) - before);
}

#[test]
fn the_pieces_of_a_large_value_cost_each_reader_one_check() {
    let mut sim = cluster(1, 4);
    let before = checks(&sim);
    sim.set(0, "large", &text_of(60_000, 1));
    sim.expect_within(8, "all have the value", Sim::all_equal);
    assert_eq!(checks(&sim) - before, 3);
}

/// Parts of a log with many versions but little content must be small too.
#[test]
fn no_lie_makes_a_node_keep_more_than_the_owner_has() {
    let mut sim = cluster(1, 4);
    for number in 0..1_000 {
        sim.set(2, "name", &number.to_string());
    }
    let mut mallory = mallory(&mut sim);
    let it = overheard(&mut sim);
    let value = "x".repeat(100_000);
    let mut most = 0;
    for from in 0..1_000 {
        let mut part = Puppet::delta("node-2", it.incarnation, 1, from, &[("x", &value)]);
        part.entries[0].key = format!("{from}").into();
        part.head = it.head.clone();
        let request = mallory.request(Vec::new());
        mallory.say(&mut sim, 0, &request);
        let push = mallory.follow_up(vec![part]);
        mallory.say(&mut sim, 0, &push);
        most = most.max(sim.host(0).footprint().most_bytes);
    }
    assert!(most < 1 << 20, "{most} bytes for a log of {}", it.head.bytes);
    sim.links.heal();
    sim.run_for(Duration::from_secs(1));
    assert_eq!(sim.host(0).get("node-2", "name"), Some("of 2, changed"));
}

/// A false push costs little, but fetching the whole state again does not.
#[test]
fn no_lie_makes_a_node_fetch_everything_again_and_again() {
    let mut sim = cluster(1, 4);
    for number in 0..10 {
        sim.set(2, &format!("large-{number}"), &text_of(30_000, number));
    }
    sim.expect_within(20, "all have it", Sim::all_equal);
    let mut mallory = mallory(&mut sim);
    for _ in 0..20 {
        let mut lie = overheard(&mut sim);
        lie.entries.clear();
        sim.traffic = Traffic::default();
        let push = mallory.follow_up(vec![lie]);
        mallory.say(&mut sim, 0, &push);
        sim.links.heal();
        sim.expect_within(8, "what is true", |sim| {
            sim.host(0).get("node-2", "name") == Some("of 2, changed")
        });
        assert!(sim.traffic.bytes < 100_000, "{} bytes for one small write", sim.traffic.bytes);
        sim.set(2, "name", "again");
        sim.run_rounds(8);
        mallory.heartbeat += 1;
    }
}

/// Without the credentials, so that the signatures prove nothing about who sends them.
#[test]
fn wrong_signatures_of_every_member_again_and_again_cost_a_few_checks() {
    let mut sim = cluster(1, 20);
    let mut mallory = mallory(&mut sim);
    let request = mallory.request(Vec::new());
    let answers = mallory.say(&mut sim, 0, &request);
    let mut wrong = logs_in(&answers);
    wrong.retain(|it| it.node_id != "node-0");
    assert!(wrong.len() >= 19, "{} logs", wrong.len());
    for it in &mut wrong {
        it.head.version += 100;
        it.credential = None;
    }
    let before = checks(&sim);
    for _ in 0..100 {
        let push = mallory.follow_up(wrong.clone());
        mallory.say(&mut sim, 0, &push);
    }
    let count = usize::try_from(checks(&sim) - before).expect("few");
    assert!(count <= wrong.len(), "{count} checks for {} members", wrong.len());
}

/// Everybody can keep what was signed before its owner has restarted.
#[test]
fn logs_of_earlier_incarnations_cost_no_checks() {
    let mut sim = cluster(1, 20);
    let mut mallory = mallory(&mut sim);
    let request = mallory.request(Vec::new());
    let answers = mallory.say(&mut sim, 0, &request);
    let mut old = logs_in(&answers);
    old.retain(|it| it.node_id != "node-0");
    for host in 1..20 {
        sim.kill(host);
        sim.run_for(Duration::from_millis(10));
        sim.start(host);
    }
    sim.expect_within(20, "all are back", |sim| sim.host(0).live() == 21);
    let before = checks(&sim);
    for _ in 0..10 {
        let push = mallory.follow_up(old.clone());
        mallory.say(&mut sim, 0, &push);
    }
    assert_eq!(checks(&sim), before);
}

/// To find out that a state does not match its head costs CPU time: little for a small log, and
/// seconds for one with many deleted keys.
#[test]
fn states_that_do_not_match_their_head_are_checked_as_often_as_the_node_can_afford() {
    let mut sim = cluster(1, 4);
    let mut mallory = mallory(&mut sim);
    let incarnation = mallory.incarnation;
    let mismatches = |sim: &Sim| sim.host(0).running().counters().deltas_mismatched;
    let mut send = |sim: &mut Sim, deltas: Vec<LogDelta<'static>>| {
        mallory.heartbeat += 1;
        let deltas = deltas.into_iter().map(|it| mallory.signed(it)).collect();
        let push = mallory.follow_up(deltas);
        mallory.say(sim, 0, &push);
    };
    let keys = [("a", "1"), ("b", "1"), ("c", "1"), ("d", "1"), ("e", "1")];
    let mut small = Puppet::delta("mallory", incarnation, 1, 0, &keys);
    small.head.root[0] ^= 1;
    for _ in 0..10 {
        send(&mut sim, vec![small.clone(); 100]);
    }
    let small_ones = mismatches(&sim);
    assert!((5..20).contains(&small_ones), "{small_ones} of 1,000");
    sim.run_for(Duration::from_secs(1));

    // The log had three keys so far. They are deleted as well.
    let names: Vec<String> = (3..4_997).map(|number| number.to_string()).collect();
    let names = names.iter().map(|name| &**name).chain(["\0wire", "\0addrs", "hers"]);
    let keys: Vec<(&str, &str)> = names.map(|name| (name, "")).collect();
    let mut deleted = Puppet::delta("mallory", incarnation, 1, 3, &keys);
    deleted.entries.iter_mut().for_each(|entry| entry.op = DeltaOp::Delete);
    deleted.head = Head::of_state(5_000, &deleted.entries);
    send(&mut sim, vec![deleted]);
    assert_eq!(mismatches(&sim), small_ones, "it is true");
    // All of them are dropped.
    let mut wrong = Puppet::delta("mallory", incarnation, 1, 5_000, &[("a", "1")]);
    wrong.head.watermark = 5_000;
    wrong.head.root[0] ^= 1;
    for _ in 0..100 {
        send(&mut sim, vec![wrong.clone()]);
        sim.run_for(Duration::from_millis(10));
    }
    let large_ones = mismatches(&sim) - small_ones;
    assert!((3..7).contains(&large_ones), "{large_ones} of 100 in a second");
}

/// If a watermark is above the version of a copy, the new state lists all old entries by version.
/// That is short, but each of them is hashed again.
#[test]
fn states_that_keep_many_old_entries_are_accepted_as_often_as_the_node_can_afford() {
    let mut sim = cluster(1, 4);
    let mut mallory = mallory(&mut sim);
    let names: Vec<String> = (0..5_000).map(|number| number.to_string()).collect();
    let keys: Vec<(&str, &str)> = names.iter().map(|name| (&**name, "")).collect();
    let whole = Puppet::delta("mallory", mallory.incarnation, 1, 0, &keys);
    let mut accepted = 0;
    let attempts = quick_or_full(20, 100);
    for version in 5_001..5_001 + attempts {
        mallory.heartbeat += 1;
        let op = DeltaOp::Set { value: "".into(), lease: None };
        let new = DeltaEntry { key: "new".into(), version, op };
        let mut delta = whole.clone();
        delta.entries.push(new.clone());
        delta.head = Head { watermark: version, ..Head::of_state(version, &delta.entries) };
        (delta.heartbeat, delta.to) = (mallory.heartbeat, version);
        if version > 5_001 {
            delta.kept = whole.entries.iter().map(|entry| entry.version).collect();
            delta.entries = vec![new];
        }
        let push = mallory.follow_up(vec![mallory.signed(delta)]);
        mallory.say(&mut sim, 0, &push);
        let state = sim.host(0).state_of("mallory").expect("a member");
        accepted += usize::from(state.max_version() == version);
        sim.run_for(Duration::from_millis(1_000 / attempts));
    }
    assert!((3..9).contains(&accepted), "{accepted} of {attempts} in a second");
}

/// Such an entry takes four bytes, and compresses well.
#[test]
fn a_log_that_replaces_its_entries_again_and_again_has_to_wait() {
    const REPETITIONS: u64 = 20_000;
    let mut sim = cluster(1, 4);
    let mut mallory = mallory(&mut sim);
    // More than a list that is hashed as a whole.
    let names: Vec<String> = (0..40).map(|number| number.to_string()).collect();
    let keys: Vec<(&str, &str)> = names.iter().map(|name| (&**name, "")).collect();
    let mut first = Puppet::delta("mallory", mallory.incarnation, 1, 0, &keys);
    (first.head.version, first.head.entries, first.head.bytes) = (1 << 40, 2_000_000, 1 << 30);
    let mut part = mallory.signed(first);
    let before = sim.host(0).running().counters().deltas_staged;
    for _ in 0..10 {
        mallory.beat(&mut sim, 0);
        let follow_up = mallory.follow_up(vec![part.clone()]);
        mallory.say(&mut sim, 0, &follow_up);
        (part.from, part.to) = (part.to, part.to + REPETITIONS);
        let deleted = |version| DeltaEntry { key: "0".into(), version, op: DeltaOp::Delete };
        part.entries = (part.from + 1..=part.to).map(deleted).collect();
    }
    let staged = sim.host(0).running().counters().deltas_staged - before;
    assert!((1..4).contains(&staged), "{staged} parts");
}

#[test]
fn requests_for_everything_again_and_again_get_one_long_reply() {
    const REQUESTS: usize = 40;
    let mut sim = cluster(1, 3);
    for number in 0..200 {
        sim.set(2, &format!("{number}"), &text_of(10_000, number));
    }
    sim.expect_within(60, "all have it", Sim::all_equal);
    let mut mallory = mallory(&mut sim);
    mallory.wants = 1 << 20;
    let requests: Vec<_> = (0..REQUESTS).map(|_| mallory.request(Vec::new())).collect();
    let sent = sim.host(0).running().counters().bytes_sent;
    let (addr, peer) = (mallory.addr, mallory.verified.clone().expect("it has a certificate"));
    // The host reads all of them before it has finished its first reply.
    sim.with(0, |node, now| {
        let origin = Origin::new(Path { remote: addr, handle: 0 }, Some(peer));
        requests.iter().for_each(|request| node.handle_message(&origin, request, now));
    });
    let sent = sim.host(0).running().counters().bytes_sent - sent;
    assert!(sent < 5 << 20, "{sent} bytes for {REQUESTS} requests");
}

/// Nodes write longer messages only for a single long value.
#[test]
fn a_message_with_too_much_in_it_is_rejected() {
    let mut sim = cluster(1, 3);
    let mut mallory = mallory(&mut sim);
    let malformed = |sim: &Sim| sim.host(0).running().counters().rejected_malformed;
    let names: Vec<String> = (0..20_000).map(|number| number.to_string()).collect();
    let keys: Vec<(&str, &str)> = names.iter().map(|name| (&**name, "")).collect();
    let many = mallory.own_log(&keys);
    let long = text_of(500_000, 1);
    let one = mallory.own_log(&[("long", &*long)]);
    for (log, rejected) in [(many, 1), (one, 1)] {
        let follow_up = mallory.follow_up(vec![log]);
        mallory.say(&mut sim, 0, &follow_up);
        assert_eq!(malformed(&sim), rejected);
    }
}
