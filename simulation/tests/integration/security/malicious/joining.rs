//! What a malicious member sends to nodes that are about to join.

use std::time::Duration;

use chitchat_protocol::{DeltaEntry, DeltaOp, Head, LogDelta};
use chitchat_simulation::{Puppet, Sim, text_of};

use super::{cluster, lie_until, mallory, true_part};

/// Entries of mallory that stay.
const COUNT: u64 = 100;

/// The whole state of mallory, with the highest watermark that is possible.
fn whole(mallory: &Puppet, entries: &[DeltaEntry<'static>]) -> LogDelta<'static> {
    let version = entries.last().expect("some").version;
    let head = Head { watermark: version, ..Head::of_state(version, entries) };
    mallory.signed(LogDelta {
        node_id: mallory.node_id.clone().into(),
        incarnation: mallory.incarnation,
        heartbeat: mallory.heartbeat,
        age: Some(Duration::ZERO),
        credential: None,
        head,
        from: 0,
        to: version,
        kept: Vec::new(),
        entries: entries.to_vec(),
    })
}

fn set(key: &str, version: u64, value: String) -> DeltaEntry<'static> {
    let op = DeltaOp::Set { value: value.into(), lease: None };
    DeltaEntry { key: key.to_owned().into(), version, op }
}

/// After each move, parts that have arrived of an earlier state lack deletions.
#[test]
fn a_member_that_moves_its_watermark_all_the_time_keeps_nobody_from_joining() {
    let mut sim = cluster(1, 4);
    let mut mallory = mallory(&mut sim);
    sim.links.delay = Duration::from_millis(20)..Duration::from_millis(21);
    mallory.incarnation.boot += 1;
    let mut entries: Vec<_> =
        (1..=COUNT).map(|it| set(&it.to_string(), it, text_of(20_000, it))).collect();
    let give = |sim: &mut Sim, mallory: &mut Puppet, log: LogDelta<'static>| {
        mallory.version = log.head.version;
        mallory.beat(sim, 0);
        let follow_up = mallory.follow_up(vec![log]);
        mallory.say(sim, 0, &follow_up);
    };
    let all = whole(&mallory, &entries);
    give(&mut sim, &mut mallory, all);
    let mut write = |sim: &mut Sim| {
        let version = entries.last().expect("some").version + 1;
        entries.retain(|it| it.key != "counter");
        entries.push(set("counter", version, version.to_string()));
        let mut log = whole(&mallory, &entries);
        log.entries.retain(|it| it.version == version);
        log.kept = (1..=COUNT).collect();
        give(sim, &mut mallory, log);
        sim.run_for(Duration::from_millis(100));
    };
    for _ in 0..10 {
        write(&mut sim);
    }
    assert!(sim.host(0).get("mallory", "counter").is_some(), "the seed has her state");
    let mut config = Sim::config("joiner");
    // It cannot fetch all of her state between two writes.
    config.limits.max_train_bytes = 128 << 10;
    let joiner = sim.add_host(config, &[0]);
    sim.start(joiner);
    let has_joined = |sim: &Sim| sim.host(joiner).running().has_caught_up();
    lie_until(&mut sim, "it has joined", has_joined, 0..150, |sim, _| write(sim));
}

/// Everybody else has a large log of its former run, which the new node no longer takes.
#[test]
fn a_member_whose_log_never_ends_keeps_nobody_from_joining() {
    let mut sim = cluster(1, 4);
    let names: Vec<String> = (0..200).map(|it| it.to_string()).collect();
    let value = text_of(10_000, 1);
    let keys: Vec<(&str, &str)> = names.iter().map(|name| (&**name, &*value)).collect();
    let mut mallory = Puppet::member(&mut sim, "mallory", &keys);
    let joiner = sim.add_host(Sim::config("joiner"), &[0]);
    sim.start(joiner);
    mallory.incarnation.boot += 1;
    let version = 1 << 40;
    let last = whole(&mallory, &[set("a", version, String::new())]);
    let has_joined = |sim: &Sim| sim.host(joiner).running().has_caught_up();
    lie_until(&mut sim, "it has joined", has_joined, 0..60, |sim, round| {
        mallory.beat(sim, joiner);
        let next = LogDelta { from: round, to: round + 1, entries: Vec::new(), ..last.clone() };
        let follow_up = mallory.follow_up(vec![next]);
        mallory.say(sim, joiner, &follow_up);
        sim.run_rounds(1);
    });
}

/// Every member can keep what others have signed.
#[test]
fn an_old_state_of_a_log_does_not_make_a_node_believe_that_it_has_joined() {
    let mut sim = cluster(1, 4);
    let mut mallory = mallory(&mut sim);
    let old = true_part(&mut sim, &mut mallory);
    assert_eq!(old.to, old.head.version, "a complete state");
    (0..250).for_each(|number| sim.set(2, &number.to_string(), &text_of(20_000, number)));
    sim.expect_within(60, "all have it", Sim::all_equal);
    // The log takes longer to arrive than a node waits for one that may no longer exist.
    sim.links.delay = Duration::from_millis(100)..Duration::from_millis(101);
    let mut config = Sim::config("joiner");
    config.limits.max_train_bytes = 64 << 10;
    let joiner = sim.add_host(config, &[0]);
    sim.start(joiner);
    mallory.beat(&mut sim, joiner);
    let follow_up = mallory.follow_up(vec![old]);
    mallory.say(&mut sim, joiner, &follow_up);
    assert!(sim.host(joiner).get("node-2", "name").is_some(), "it has the old state");
    sim.expect_within(60, "it has joined", |sim| sim.host(joiner).running().has_caught_up());
    assert!(sim.host(joiner).get("node-2", "249").is_some(), "its seed had the new one");
}
