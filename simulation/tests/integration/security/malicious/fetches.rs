//! False parts of a large state, sent to a node that is fetching it.

use std::time::Duration;

use chitchat_protocol::message::{Content, Gossip, Part};
use chitchat_protocol::{DeltaEntry, DeltaOp, LogDelta};
use chitchat_simulation::{HostId, Puppet, Sim, SimCa, is_full_run, text_of};

use super::{
    cluster, in_all_networks, isolate, lie_until, mallory, reload, true_part, true_part_from,
};

/// Entries of node-2, of 500 bytes each.
const ENTRIES: u64 = 1_000;

/// Between the parts of a train that never ends. Less than a node waits for the next one.
const PART_PAUSE: Duration = Duration::from_millis(15);

/// How mallory changes a part of node-2's log.
type Lie = fn(&mut LogDelta<'static>);

fn entry(key: &str, version: u64, len: usize) -> DeltaEntry<'static> {
    let op = DeltaOp::Set { value: text_of(len, version).into(), lease: None };
    DeltaEntry { key: key.to_owned().into(), version, op }
}

/// Returns four nodes, which are about to get a large state.
fn cluster_for_large_state(seed: u64) -> Sim {
    let mut sim = cluster(seed, 4);
    // The checker only covers the setup, because it stops when mallory joins. It reads all keys
    // after each write, which takes longer than the attack.
    if !is_full_run() {
        sim.checker = None;
    }
    sim
}

/// A node joins while mallory sends it such a part every `pace`. Returns the new node.
fn join_beside(what: &str, seed: u64, pace: Duration, lie: Lie) -> (Sim, HostId) {
    let mut sim = cluster_for_large_state(seed);
    for number in 0..ENTRIES {
        sim.set(2, &format!("{number}"), &text_of(500, number));
    }
    sim.expect_within(60, "all have it", Sim::all_equal);
    let mut mallory = mallory(&mut sim);
    let part = true_part(&mut sim, &mut mallory);
    let size = usize::try_from(part.head.bytes).expect("it fits");
    let joiner = sim.add_host(Sim::config("joiner"), &[0]);
    sim.start(joiner);
    let mut most = 0;
    let rounds = sim.host(0).interval() * 40;
    let begin = sim.now();
    let is_complete = |sim: &Sim| {
        sim.host(joiner).get("node-2", "0").is_some()
            && sim.host(joiner).state_of("node-2").map(|it| it.max_version())
                == sim.host(2).state_of("node-2").map(|it| it.max_version())
    };
    while !is_complete(&sim) {
        assert!(sim.now().since(begin) < rounds, "seed {seed}: {what}: {}", sim.describe());
        mallory.beat(&mut sim, joiner);
        let mut part = part.clone();
        lie(&mut part);
        let follow_up = mallory.follow_up(vec![part]);
        mallory.say(&mut sim, joiner, &follow_up);
        most = most.max(sim.host(joiner).footprint().most_bytes);
        sim.run_for(pace);
    }
    assert!(most < 5 * size, "seed {seed}: {what}: {most} bytes for a state of {size}");
    (sim, joiner)
}

#[test]
fn a_large_state_arrives_whatever_a_liar_sends_meanwhile() {
    let lies: [(&str, Lie); 6] = [
        ("the end, and nothing before it", |it| {
            (it.from, it.to) = (0, it.head.version);
            it.entries.clear();
        }),
        ("versions that nobody has", |it| {
            (it.from, it.to) = (0, it.head.version);
            it.kept = vec![it.to - 1];
            it.entries.clear();
        }),
        ("another entry", |it| it.entries[0].key = "lie".into()),
        ("the first entry, again and again", |it| {
            it.entries.truncate(1);
            it.to = it.entries[0].version;
        }),
        ("a hole", |it| {
            it.entries.clear();
            it.to = it.head.version / 2;
        }),
        ("something large that is not its turn yet", |it| {
            it.from = it.head.version - 1;
            it.to = it.head.version;
            it.entries = vec![entry("lie", it.to, 1 << 20)];
        }),
    ];
    for (what, lie) in lies {
        for (seed, pace) in (1..).zip([10, 300].map(Duration::from_millis)) {
            let (sim, joiner) = join_beside(what, seed, pace, lie);
            assert_eq!(sim.host(joiner).get("node-2", "lie"), None);
        }
    }
}

/// Whether a host has the latest state of node-2.
fn has_all(sim: &Sim, host: HostId) -> bool {
    let version = |host: HostId| sim.host(host).state_of("node-2").map(|it| it.max_version());
    version(host) == version(2)
}

/// Repeats what a liar does, with pauses, until this host has the latest state of node-2.
#[track_caller]
fn lie_until_all_arrives<T>(
    sim: &mut Sim,
    host: HostId,
    lies: impl IntoIterator<Item = T>,
    pause: Duration,
    mut lie: impl FnMut(&mut Sim, T),
) {
    lie_until(
        sim,
        "all arrives",
        |sim| has_all(sim, host),
        lies,
        |sim, it| {
            lie(sim, it);
            sim.run_for(pause);
        },
    );
}

/// Nodes that know each other, and one that is about to join, with this much room for parts that
/// arrive before their predecessors.
fn before_a_join(max_early_bytes: usize) -> (Sim, HostId) {
    let mut sim = cluster_for_large_state(1);
    for number in 0..ENTRIES {
        sim.set(2, &format!("{number}"), &text_of(500, number));
    }
    sim.expect_within(60, "all have it", Sim::all_equal);
    let mut config = Sim::config("joiner");
    config.limits.max_early_bytes = max_early_bytes;
    let joiner = sim.add_host(config, &[0]);
    (sim, joiner)
}

/// A node that takes parts from everybody would always have a false one among them.
#[test]
fn false_parts_for_every_place_do_not_keep_a_large_state_from_a_new_node() {
    let (mut sim, joiner) = before_a_join(16 << 20);
    let mut mallory = mallory(&mut sim);
    let part = true_part(&mut sim, &mut mallory);
    let end = part.head.version;
    let lies: Vec<LogDelta<'static>> = (0..end)
        .step_by(25)
        .map(|from| {
            let to = end.min(from + 25);
            LogDelta { from, to, entries: vec![entry("lie", to, 10)], ..part.clone() }
        })
        .collect();
    sim.start(joiner);
    lie_until_all_arrives(&mut sim, joiner, 0..2_000, Duration::from_millis(10), |sim, _| {
        mallory.beat(sim, joiner);
        for lie in &lies {
            let follow_up = mallory.follow_up(vec![lie.clone()]);
            mallory.say(sim, joiner, &follow_up);
        }
    });
}

#[test]
fn parts_of_a_log_that_arrive_in_order_need_no_room() {
    let (mut sim, joiner) = before_a_join(0);
    sim.links.delay = Duration::from_millis(1)..Duration::from_millis(1) + Duration::from_nanos(1);
    sim.start(joiner);
    sim.expect_within(10, "it has the large state", |sim| has_all(sim, joiner));
}

/// Mallory's own log with this many entries of this length, in parts, without the first one.
fn parts_of_mallory(mallory: &Puppet, count: usize, len: usize) -> Vec<LogDelta<'static>> {
    let value = text_of(len, 1);
    let names: Vec<String> = (0..count).map(|number| format!("{number}")).collect();
    let keys: Vec<(&str, &str)> = names.iter().map(|name| (&**name, &*value)).collect();
    let whole = Puppet::delta("mallory", mallory.incarnation, mallory.heartbeat, 0, &keys);
    let mut whole = mallory.signed(whole);
    let entries = std::mem::take(&mut whole.entries).into_iter().skip(1);
    entries
        .map(|entry| {
            let (from, to) = (entry.version - 1, entry.version);
            LogDelta { from, to, entries: vec![entry], ..whole.clone() }
        })
        .collect()
}

/// Mallory sends these parts of its log in every round, before the new node hears anyone else.
fn join_beside_parts(room: usize, count: usize) -> usize {
    let (mut sim, joiner) = before_a_join(room);
    let mut mallory = mallory(&mut sim);
    let parts = parts_of_mallory(&mallory, count, 10_000);
    isolate(&mut sim, joiner);
    sim.start(joiner);
    let mut fullest = 0;
    for _ in 0..20 {
        mallory.beat(&mut sim, joiner);
        let token = mallory.token;
        for part in &parts {
            mallory.token = token;
            let follow_up = mallory.follow_up(vec![part.clone()]);
            mallory.say(&mut sim, joiner, &follow_up);
        }
        fullest = fullest.max(sim.host(joiner).footprint().early_bytes);
        sim.links.heal();
        sim.run_rounds(1);
        if has_all(&sim, joiner) {
            return fullest;
        }
    }
    panic!("the large state does not arrive: {}", sim.describe());
}

/// While one peer sends a train, others may send only one message each. Mallory always has more.
#[test]
fn a_member_that_always_has_more_to_send_holds_up_nobody_for_long() {
    for parts_per_train in [1, 20] {
        hold_up_a_joiner(parts_per_train);
    }
}

fn hold_up_a_joiner(parts_per_train: u32) {
    let (mut sim, joiner) = before_a_join(16 << 20);
    let mut mallory = mallory(&mut sim);
    let parts = parts_of_mallory(&mallory, 1_000, 100);
    isolate(&mut sim, joiner);
    sim.start(joiner);
    let request = mallory.request(Vec::new());
    mallory.say(&mut sim, joiner, &request);
    let follow_up = mallory.follow_up(vec![parts[0].clone()]);
    let mut answers = mallory.say(&mut sim, joiner, &follow_up);
    let mut pull = 0;
    sim.links.heal();
    let parts = (0..).zip(parts);
    lie_until_all_arrives(&mut sim, joiner, parts, PART_PAUSE, |sim, (number, part)| {
        if let Some(request) = answers.iter().find(|it| it.is_request()) {
            pull = request.message().header.nonce;
        }
        mallory.heartbeat += 1;
        let index = number % parts_per_train;
        let part_of = Part { index, last: index + 1 == parts_per_train, more: true };
        let give = vec![part];
        let gossip = Gossip { is_reply: true, give, part: part_of, ..Gossip::default() };
        let reply = mallory.message(1, pull, Content::Gossip(gossip));
        answers = mallory.say(sim, joiner, &reply.encode());
    });
}

#[test]
fn no_member_can_use_up_the_room_for_early_parts_of_others() {
    const ROOM: usize = 1_000_000;
    let fullest = join_beside_parts(ROOM, 200);
    assert!(fullest > ROOM / 3, "{fullest} bytes were in use");
}

/// A push that does not match makes a node fetch the whole log again, and forget the parts that it
/// has collected.
#[test]
fn the_room_for_early_parts_is_free_again_after_a_mismatch() {
    let mut sim = cluster(1, 4);
    let mut mallory = mallory(&mut sim);
    // Some are missing after what the host has.
    let parts = parts_of_mallory(&mallory, 100, 10_000).split_off(10);
    let version = mallory.version;
    let false_write =
        Puppet::delta("mallory", mallory.incarnation, 1, version, &[("key", "value")]);
    let false_write = mallory.signed(false_write);
    // The log is fetched again only if nothing has matched for ten intervals.
    for _ in 0..2 {
        mallory.beat(&mut sim, 0);
        let token = mallory.token;
        for part in &parts {
            mallory.token = token;
            let follow_up = mallory.follow_up(vec![part.clone()]);
            mallory.say(&mut sim, 0, &follow_up);
        }
        assert!(sim.host(0).footprint().early_bytes > 500_000, "no part has to wait");
        let push = mallory.push(vec![false_write.clone()]);
        mallory.say(&mut sim, 0, &push);
        sim.run_rounds(11);
    }
    assert_eq!(sim.host(0).footprint().early_bytes, 0);
}

/// Other peers are always a few writes behind.
#[test]
fn the_newest_head_from_a_liar_does_not_keep_a_busy_log_from_a_new_node() {
    let mut sim = cluster_for_large_state(1);
    for number in 0..ENTRIES {
        sim.set(2, &format!("{number}"), &text_of(500, number));
    }
    sim.expect_within(60, "all have it", Sim::all_equal);
    let mut mallory = mallory(&mut sim);
    let joiner = sim.add_host(Sim::config("joiner"), &[0]);
    sim.links.partition(&[2], &[joiner]);
    sim.links.delay = Duration::from_millis(50)..Duration::from_millis(100);
    sim.start(joiner);
    for number in 0..400_u64 {
        sim.set(2, "busy", &number.to_string());
        let mut newest = true_part_from(&mut sim, &mut mallory, 2);
        // The next entry, after the `name` that the cluster starts with.
        let key = number.to_string();
        let state = sim.host(2).state_of("node-2").expect("itself");
        let version = state.get_versioned(&key).expect("written above").version();
        newest.entries = vec![entry(&key, version, 500)];
        newest.entries[0].op = DeltaOp::Set { value: text_of(500, number).into(), lease: None };
        (newest.from, newest.to) = (if number == 0 { 0 } else { version - 1 }, version);
        mallory.beat(&mut sim, joiner);
        let follow_up = mallory.follow_up(vec![newest]);
        mallory.say(&mut sim, joiner, &follow_up);
        sim.run_for(Duration::from_millis(50));
        if sim.host(joiner).get("node-2", "busy").is_some() {
            return;
        }
    }
    panic!("it does not arrive: {}", sim.describe());
}

/// A node gets a new credential whenever its certificate or its trusted CAs change.
#[test]
fn old_credentials_of_a_node_do_not_keep_its_log_from_a_new_node() {
    let (mut sim, joiner) = before_a_join(16 << 20);
    let mut mallory = mallory(&mut sim);
    let mut old = Vec::new();
    for _ in 0..6 {
        reload(&mut sim);
        sim.run_rounds(4);
        let first = true_part(&mut sim, &mut mallory);
        // Such a push completes nothing, but has a valid signature.
        old.push(LogDelta { from: 0, to: 1, entries: Vec::new(), ..first });
    }
    sim.links.delay = Duration::from_millis(20)..Duration::from_millis(40);
    sim.start(joiner);
    lie_until_all_arrives(&mut sim, joiner, 0..4_000, Duration::from_millis(5), |sim, number| {
        if number % 20 == 0 {
            mallory.beat(sim, joiner);
        }
        let follow_up = mallory.follow_up(vec![old[number % old.len()].clone()]);
        mallory.say(sim, joiner, &follow_up);
    });
}

/// If a log does not match for a while, a node fetches all of it again, from one peer.
#[test]
fn a_liar_that_sends_a_log_slowly_gives_way_to_others() {
    let mut sim = cluster(1, 4);
    let mut mallory = mallory(&mut sim);
    sim.links.partition(&[0], &[1, 2, 3]);
    for number in 0..200 {
        sim.set(2, &format!("{number}"), &text_of(500, number));
    }
    sim.run_rounds(4);
    let newest = true_part_from(&mut sim, &mut mallory, 1);
    let version = newest.head.version;
    let empty = LogDelta { from: version - 1, to: version, entries: Vec::new(), ..newest.clone() };
    let known = sim.host(0).state_of("node-2").expect("known").max_version();
    let mismatch = LogDelta { from: known, ..empty.clone() };
    for round in 0..12 {
        mallory.beat(&mut sim, 0);
        if round % 11 == 0 {
            let push = mallory.push(vec![mismatch.clone()]);
            mallory.say(&mut sim, 0, &push);
        }
        sim.run_for(sim.host(0).interval() * u32::from(round < 11));
    }
    let mut sent = 0;
    sim.links.heal();
    for round in 0..200 {
        if round % 3 == 0 {
            sent += 1;
            mallory.beat(&mut sim, 0);
            let mut part = newest.clone();
            part.entries.retain(|entry| entry.version <= known + sent);
            (part.from, part.to) = (0, known + sent);
            let follow_up = mallory.follow_up(vec![part]);
            mallory.say(&mut sim, 0, &follow_up);
        }
        sim.run_rounds(1);
        if has_all(&sim, 0) {
            assert!(round < 60, "only after {round} rounds");
            return;
        }
    }
    panic!("it does not arrive: {}", sim.describe());
}

/// A part that arrives early has to wait in memory, with everything that belongs to it.
#[test]
fn a_long_credential_does_not_fill_the_memory() {
    let mut sim = cluster(1, 4);
    let mut mallory = mallory(&mut sim);
    let parts = parts_of_mallory(&mallory, 100, 10);
    let request = mallory.request(Vec::new());
    mallory.say(&mut sim, 0, &request);
    let follow_up = mallory.follow_up(vec![LogDelta { from: 0, ..parts[0].clone() }]);
    mallory.say(&mut sim, 0, &follow_up);
    let before = sim.host(0).running().counters();
    for part in &parts[2..] {
        let credential = Some(vec![0; 1 << 20].into());
        let follow_up = mallory.follow_up(vec![LogDelta { credential, ..part.clone() }]);
        mallory.say(&mut sim, 0, &follow_up);
    }
    let after = sim.host(0).running().counters();
    assert_eq!(after.deltas_staged, before.deltas_staged);
    assert_eq!(after.rejected_malformed, before.rejected_malformed + 97);
}

/// Between its trains, other peers could take over.
#[test]
fn a_member_that_ends_and_begins_trains_again_and_again_holds_up_nobody_for_long() {
    let (mut sim, joiner) = before_a_join(16 << 20);
    let mut mallory = mallory(&mut sim);
    let parts = parts_of_mallory(&mallory, 1_000, 100);
    isolate(&mut sim, joiner);
    sim.start(joiner);
    let request = mallory.request(Vec::new());
    mallory.say(&mut sim, joiner, &request);
    let token = mallory.token;
    let mut pull = 0;
    sim.links.heal();
    lie_until_all_arrives(&mut sim, joiner, parts, PART_PAUSE, |sim, part| {
        let done = mallory.reply(pull, Vec::new());
        mallory.say(sim, joiner, &done);
        mallory.heartbeat += 1;
        let part_of = Part { index: 0, last: true, more: true };
        let gossip = Gossip { part: part_of, give: vec![part], ..Gossip::default() };
        let push = mallory.message(3, token, Content::Gossip(gossip)).encode();
        let answers = mallory.say(sim, joiner, &push);
        if let Some(request) = answers.iter().find(|it| it.is_request()) {
            pull = request.message().header.nonce;
        }
    });
}

/// Every member can keep what others have signed. Each old state is valid, and later than the one
/// before.
#[test]
fn old_states_of_a_log_do_not_keep_its_latest_from_a_new_node() {
    let mut sim = cluster(1, 4);
    let mut mallory = mallory(&mut sim);
    mallory.wants = 1_400;
    let mut old = vec![true_part_from(&mut sim, &mut mallory, 2)];
    for number in 0..400 {
        let key = number.to_string();
        sim.set(2, &key, &text_of(5_000, number));
        let mut newest = true_part_from(&mut sim, &mut mallory, 2);
        newest.to = newest.head.version;
        newest.from = newest.to - 1;
        newest.entries = vec![entry(&key, newest.to, 5_000)];
        newest.entries[0].op = DeltaOp::Set { value: text_of(5_000, number).into(), lease: None };
        old.push(newest);
    }
    sim.expect_within(200, "all have it", Sim::all_equal);
    sim.links.delay = Duration::from_millis(20)..Duration::from_millis(40);
    let joiner = sim.add_host(Sim::config("joiner"), &[0]);
    sim.start(joiner);
    mallory.join(&mut sim, joiner, &[("hers", "honest")]);
    let pause = Duration::from_millis(50);
    lie_until_all_arrives(&mut sim, joiner, &old[..100], pause, |sim, state| {
        mallory.heartbeat += 1;
        let push = mallory.push(vec![state.clone()]);
        mallory.say(sim, joiner, &push);
    });
}

/// The watermark has moved since. At its next move, deletions would be missing among what has come
/// with them.
#[test]
fn old_heads_of_a_log_do_not_make_a_new_node_fetch_it_again_and_again() {
    let count = 130;
    let mut sim = Sim::new(1);
    sim.ca = Some(SimCa::new("ca"));
    for index in 0..3 {
        let mut config = Sim::config(&format!("node-{index}"));
        // The watermark moves every five seconds. The log takes twice as long to arrive.
        config.marked_for_deletion_grace_period = Duration::from_secs(20);
        let host = sim.add_host(config, &[0]);
        sim.start(host);
    }
    sim.expect_within(8, "all see all", Sim::all_see_all);
    (0..count).for_each(|number| sim.set(2, &number.to_string(), &text_of(20_000, number)));
    sim.expect_within(60, "all have it", Sim::all_equal);
    let state = sim.host(2).state_of("node-2").expect("itself");
    let first = state.get_versioned("0").expect("set above").version();
    let mut mallory = mallory(&mut sim);
    mallory.wants = 1_400;
    let mut config = Sim::config("joiner");
    config.limits.max_train_bytes = 64 << 10;
    let joiner = sim.add_host(config, &[0]);
    let mut old = Vec::new();
    for second in 0..100 {
        sim.set(2, "short-lived", "");
        sim.run_rounds(1);
        sim.delete(2, "short-lived");
        sim.run_rounds(1);
        old.push(true_part_from(&mut sim, &mut mallory, 2));
        if second == 30 {
            sim.links.delay = Duration::from_millis(100)..Duration::from_millis(101);
            sim.start(joiner);
        }
        if second < 30 {
            continue;
        }
        if sim.host(joiner).get("node-2", "0").is_some() {
            return;
        }
        let watermark = sim.host(2).state_of("node-2").expect("itself").last_gc_version();
        let lie = old.iter().find(|it| it.head.version > watermark).expect("the last one");
        mallory.beat(&mut sim, joiner);
        let token = mallory.token;
        for number in (0..count).step_by(5) {
            let (from, to) = (first + number - 1, first + number);
            let mut entry = entry(&number.to_string(), to, 0);
            entry.op = DeltaOp::Set { value: text_of(20_000, number).into(), lease: None };
            let part = LogDelta { from, to, entries: vec![entry], ..lie.clone() };
            mallory.token = token;
            let follow_up = mallory.follow_up(vec![part]);
            mallory.say(&mut sim, joiner, &follow_up);
        }
    }
    panic!("it does not arrive: {}", sim.describe());
}

/// A log was once too large for the new node.
#[test]
fn an_old_state_above_the_limits_does_not_keep_the_latest_from_a_new_node() {
    let mut sim = cluster(1, 4);
    let mut mallory = mallory(&mut sim);
    let large = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j"];
    large.iter().for_each(|key| sim.set(2, key, &text_of(50_000, 1)));
    let too_large = true_part_from(&mut sim, &mut mallory, 2);
    large.iter().for_each(|key| sim.set(2, key, "no longer"));
    for number in 0..400 {
        sim.set(2, &number.to_string(), &text_of(500, number));
    }
    sim.expect_within(60, "all have it", Sim::all_equal);
    let mut config = Sim::config("joiner");
    config.limits.max_bytes_per_node = 400_000;
    assert!(too_large.head.bytes > 400_000);
    sim.links.delay = Duration::from_millis(20)..Duration::from_millis(40);
    let joiner = sim.add_host(config, &[0]);
    sim.start(joiner);
    mallory.join(&mut sim, joiner, &[("hers", "honest")]);
    lie_until_all_arrives(&mut sim, joiner, 0..1_000, Duration::from_millis(10), |sim, _| {
        mallory.heartbeat += 1;
        let push = mallory.push(vec![too_large.clone()]);
        mallory.say(sim, joiner, &push);
    });
}

/// The digests of the new node name parts that have arrived early, and honest peers skip these
/// versions. Such parts must not be useless when their turn comes.
#[test]
fn early_parts_with_unknown_versions_do_not_keep_a_large_state_from_a_new_node() {
    let mut sim = cluster_for_large_state(1);
    (0..4_000).for_each(|number| sim.set(2, &number.to_string(), "short"));
    sim.expect_within(60, "all have it", Sim::all_equal);
    let mut mallory = mallory(&mut sim);
    let part = true_part(&mut sim, &mut mallory);
    let end = part.head.version;
    let joiner = sim.add_host(Sim::config("joiner"), &[0]);
    sim.start(joiner);
    let mut arrived = 0;
    lie_until_all_arrives(&mut sim, joiner, 0..100, Duration::from_millis(20), |sim, _| {
        mallory.heartbeat += 1;
        let claim = Puppet::claim("node-2", part.incarnation, part.heartbeat, end);
        let request = mallory.request(vec![claim]);
        for answer in mallory.say(sim, joiner, &request) {
            let Content::Gossip(gossip) = answer.message().content else { continue };
            let logs = gossip.have.into_iter().flat_map(|it| it.versions.listed);
            arrived = logs.filter_map(|it| it.progress).map(|it| it.to).max().unwrap_or(arrived);
        }
        let token = mallory.token;
        for number in 0..20 {
            // Each reaches a little further than those before it.
            let from = arrived + 8 + 2 * number;
            let to = (end + from) / 2;
            let lie = LogDelta { from, to, entries: Vec::new(), ..part.clone() };
            let lie = LogDelta { kept: (from + 1..=to).collect(), ..lie };
            mallory.token = token;
            let follow_up = mallory.follow_up(vec![lie]);
            mallory.say(sim, joiner, &follow_up);
        }
    });
}

in_all_networks!(
    the_room_for_early_parts_is_free_again_after_a_mismatch,
    a_liar_that_sends_a_log_slowly_gives_way_to_others,
    a_long_credential_does_not_fill_the_memory;
    expensive:
    a_large_state_arrives_whatever_a_liar_sends_meanwhile,
    false_parts_for_every_place_do_not_keep_a_large_state_from_a_new_node,
    parts_of_a_log_that_arrive_in_order_need_no_room,
    a_member_that_always_has_more_to_send_holds_up_nobody_for_long,
    no_member_can_use_up_the_room_for_early_parts_of_others,
    the_newest_head_from_a_liar_does_not_keep_a_busy_log_from_a_new_node,
    old_credentials_of_a_node_do_not_keep_its_log_from_a_new_node,
    a_member_that_ends_and_begins_trains_again_and_again_holds_up_nobody_for_long,
    an_old_state_above_the_limits_does_not_keep_the_latest_from_a_new_node,
    early_parts_with_unknown_versions_do_not_keep_a_large_state_from_a_new_node,
);
