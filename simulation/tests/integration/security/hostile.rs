//! Invalid messages, forgeries and floods. No node may panic, accept false data, or stop gossiping
//! with others, and all attacks must be counted.

use std::collections::BTreeSet;
use std::time::Duration;

use chitchat_protocol::digest::{Digest, Scope};
use chitchat_protocol::message::{Content, Gossip, Message, SelfReport};
use chitchat_protocol::wire::{
    DecodeLimits, Envelope, Kind, VersionRange, cluster_id_hash, encode_unsupported,
};
use chitchat_protocol::{Counters, Incarnation, LinkLimits, LogDelta, NodeStatus, Notice};
use chitchat_simulation::{Captured, Claim, HostId, Puppet, Sim, salted, text_of};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// Four nodes that know each other, each with a key. Snapshots are not checked, because the checker
/// does not know the claims of puppets.
fn cluster(seed: u64) -> Sim {
    let mut sim = Sim::cluster(seed, 4);
    for host in 0..4 {
        sim.set(host, "key", &format!("of {host}"));
    }
    sim.run_rounds(10);
    assert!(sim.all_see_all() && sim.all_equal());
    sim.checker = None;
    sim
}

fn counters(sim: &Sim, host: HostId) -> Counters {
    sim.host(host).running().counters()
}

/// Checks that the four nodes have not changed, and still gossip.
#[track_caller]
fn unharmed(sim: &mut Sim) {
    for host in 0..4 {
        for of in 0..4 {
            let value = format!("of {of}");
            assert_eq!(sim.host(host).get(&format!("node-{of}"), "key"), Some(&*value));
            assert!(sim.host(host).lists_live(&format!("node-{of}")), "{}", sim.describe());
        }
    }
    let word = format!("at {}", sim.now());
    sim.set(2, "later", &word);
    sim.expect_within(6, "writes spread", |sim| sim.all_have(0..4, "node-2", "later", Some(&word)));
}

/// Messages of all kinds from a running cluster.
fn captured_messages() -> Vec<Captured> {
    let mut sim = Sim::cluster(77, 4);
    sim.tap = Some(Vec::new());
    for number in 0..40 {
        sim.set(number % 4, &format!("key-{}", number % 7), &text_of(30, number as u64));
        if number % 5 == 0 {
            sim.delete(number % 4, &format!("key-{}", number % 7));
        }
        sim.run_for(Duration::from_millis(150));
    }
    sim.with(3, |node, now| node.leave(now));
    sim.run_rounds(2);
    sim.tap.take().expect("a tap")
}

#[test]
fn garbage_is_counted_and_dropped() {
    let mut sim = cluster(1);
    let mut rng = StdRng::seed_from_u64(salted(1));
    let before = counters(&sim, 0);
    let from = Puppet::new("noise", 1).addr;
    for number in 0..5_000_usize {
        let mut bytes: Vec<u8> = (0..number % 300).map(|_| rng.random()).collect();
        if number % 3 == 0 && bytes.len() > 2 {
            bytes[..2].copy_from_slice(&[0xC8, 0x17]);
        }
        sim.inject(0, from, &bytes);
    }
    let after = counters(&sim, 0);
    let rejected = |it: Counters| {
        it.rejected_malformed + it.rejected_version + it.rejected_cluster + it.rejected_unsolicited
    };
    assert_eq!(rejected(after) - rejected(before), 5_000);
    unharmed(&mut sim);
}

#[test]
fn real_messages_cut_at_every_byte_and_with_every_bit_flipped_do_no_harm() {
    let messages = captured_messages();
    let sort = |captured: &Captured| match captured.message().content {
        Content::Gossip(it) => (it.is_reply, it.wants > 0, it.have.is_some(), it.give.is_empty()),
        body => panic!("{body:?}"),
    };
    let sorts: BTreeSet<_> = messages.iter().map(sort).collect();
    assert!(sorts.len() >= 5, "sorts of messages: {sorts:?}");
    let mut sim = cluster(2);
    // The worst case: the same names as in the cluster, with other incarnations.
    let from = Puppet::new("noise", 1).addr;
    for captured in messages.iter().step_by(7).take(60) {
        for len in 0..captured.bytes.len() {
            sim.inject(0, from, &captured.bytes[..len]);
        }
    }
    let malformed = counters(&sim, 0).rejected_malformed;
    assert!(malformed > 1_000, "{malformed}");
    unharmed(&mut sim);
    for captured in messages.iter().step_by(13).take(25) {
        for bit in 0..captured.bytes.len() * 8 {
            let mut bytes = captured.bytes.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            sim.inject(1, from, &bytes);
        }
    }
    // A flipped bit can create a valid message with another claim, such as a later incarnation of a
    // running node. The real node then takes the next generation, and is back.
    sim.run_rounds(30);
    let live: Vec<_> = (0..4).map(|host| sim.host(host).lists_live("node-2")).collect();
    assert!(live.iter().all(|live| *live), "{}", sim.describe());
    assert!(sim.host(2).live() >= 4);
}

#[test]
fn real_messages_played_again_and_to_others_do_no_harm() {
    // Replays every message late, from another address, to another node.
    let mut sim = Sim::cluster(3, 4);
    for host in 0..4 {
        sim.set(host, "key", &format!("of {host}"));
    }
    sim.tap = Some(Vec::new());
    sim.run_rounds(12);
    let messages = sim.tap.take().expect("a tap");
    for round in 0..5 {
        sim.delete(0, "gone");
        sim.set(0, "gone", &round.to_string());
        sim.run_rounds(2);
    }
    sim.delete(0, "gone");
    sim.run_rounds(10);
    // The checker checks all of it.
    for (number, captured) in messages.iter().enumerate() {
        for host in 0..4 {
            let from = if number % 2 == 0 { captured.from } else { Sim::addr_of((host + 1) % 4) };
            sim.inject(host, from, &captured.bytes);
        }
    }
    assert!(counters(&sim, 0).rejected_unsolicited > 0);
    unharmed(&mut sim);
    assert!(sim.all_have(0..4, "node-0", "gone", None));
}

#[test]
fn messages_of_another_cluster_are_dropped_and_counted() {
    let mut sim = cluster(4);
    let mut puppet = Puppet::new("stranger", 1);
    puppet.cluster_id = "another".to_owned();
    let before = counters(&sim, 0).rejected_cluster;
    let delta = Puppet::delta("stranger", puppet.incarnation, 9, 0, &[("\0wire", "2-2")]);
    let mut answers = Vec::new();
    for _ in 0..3 {
        let request = puppet.request(Vec::new());
        answers.extend(puppet.say(&mut sim, 0, &request));
    }
    for bytes in [puppet.reply(1, vec![delta.clone()]), puppet.push(vec![delta.clone()])] {
        answers.extend(puppet.say(&mut sim, 0, &bytes));
    }
    assert!(answers.is_empty());
    assert_eq!(counters(&sim, 0).rejected_cluster - before, 5);
    assert_eq!(sim.host(0).snapshot().len(), 4);
    unharmed(&mut sim);
}

#[test]
fn answers_that_nobody_asked_for_are_dropped_and_counted() {
    // Replies with a guessed nonce, and further messages with a guessed token.
    let mut sim = cluster(5);
    let mut puppet = Puppet::new("stranger", 1);
    let of = sim.host(0).state_of("node-1").expect("known").clone();
    let forged =
        Puppet::delta("node-1", of.incarnation(), 1_000, of.max_version(), &[("key", "forged")]);
    let before = counters(&sim, 0);
    puppet.token = 12_345;
    for echo in [0, 1, u64::MAX] {
        let bytes = puppet.reply(echo, vec![forged.clone()]);
        puppet.say(&mut sim, 0, &bytes);
    }
    let follow_up = puppet.follow_up(vec![forged.clone()]);
    puppet.say(&mut sim, 0, &follow_up);
    let push = puppet.push(vec![forged]);
    puppet.say(&mut sim, 0, &push);
    let after = counters(&sim, 0);
    assert_eq!(after.rejected_unsolicited - before.rejected_unsolicited, 3, "{after:?}");
    assert_eq!(after.rejected_pushes - before.rejected_pushes, 2);
    assert_eq!(sim.host(0).snapshot().len(), 4);
    unharmed(&mut sim);
}

#[test]
fn an_unknown_version_gets_one_typed_answer_and_an_answer_gets_none() {
    let mut sim = cluster(6);
    let mut puppet = Puppet::new("from-tomorrow", 1);
    let mut request = puppet.request(Vec::new());
    request[2] = 99;
    request[6] = 99;
    let before = counters(&sim, 0).rejected_version;
    let answers = puppet.say(&mut sim, 0, &request);
    assert_eq!(answers.len(), 1);
    let envelope = Envelope::parse(&answers[0].bytes).expect("an envelope");
    assert_eq!(envelope.kind, Kind::Unsupported as u8);
    assert_eq!(envelope.versions(), Ok(VersionRange::BUILD));
    assert_eq!(envelope.echo, puppet.nonce);
    assert!(answers[0].bytes.len() <= request.len(), "no amplification");
    // The response must not cause another one, whatever its version.
    let mut answer = encode_unsupported(cluster_id_hash("sim"), 7);
    for version in [1, 99] {
        answer[2] = version;
        answer[6] = version;
        assert!(puppet.say(&mut sim, 0, &answer).is_empty());
    }
    assert!(counters(&sim, 0).rejected_version > before);
    // Neither must one from another cluster.
    let mut other = puppet.request(Vec::new());
    other[2] = 99;
    other[6] = 99;
    other[7] ^= 1;
    assert!(puppet.say(&mut sim, 0, &other).is_empty());
    unharmed(&mut sim);
}

/// Checks for 30 seconds that none of the four marks another dead. If a forged heartbeat leaves no
/// higher value, its owner takes the next generation, which takes a round to spread.
#[track_caller]
fn never_dead(sim: &mut Sim, heartbeat: u64) {
    for tick in 0..120 {
        sim.run_for(Duration::from_millis(250));
        let settled = heartbeat > 1 << 62 || tick > 6;
        for host in 0..4 {
            for of in 0..4 {
                let status = sim.host(host).status_of(&format!("node-{of}"));
                let live = status == Some(NodeStatus::Alive) || status.is_none() && !settled;
                assert!(live, "heartbeat {heartbeat}: {}", sim.describe());
            }
        }
    }
}

#[test]
fn forged_heartbeats_kill_nobody() {
    // The highest possible heartbeat, and the highest accepted one.
    for heartbeat in [u64::MAX, (1 << 62) + 1, 1 << 62, 1 << 61] {
        let mut sim = cluster(7);
        let mut puppet = Puppet::new("liar", 1);
        let of =
            |sim: &Sim, node_id: &str| sim.host(0).state_of(node_id).expect("known").incarnation();
        for node_id in ["node-0", "node-1", "node-2", "node-3"] {
            let forged = Puppet::claim(node_id, of(&sim, node_id), heartbeat, 4);
            // Twice, because the second message contains a token that proves the address.
            for _ in 0..2 {
                let request = puppet.request(vec![forged.clone()]);
                for host in 0..4 {
                    puppet.say(&mut sim, host, &request);
                    let request = puppet.request(vec![forged.clone()]);
                    puppet.say(&mut sim, host, &request);
                }
            }
        }
        never_dead(&mut sim, heartbeat);
        unharmed(&mut sim);
        // Real failures must still be detected.
        sim.kill(3);
        sim.expect_within(14, "node-3 is dead", |sim| {
            sim.all_give("node-3", Some(NodeStatus::Dead))
        });
    }
}

#[test]
fn a_forged_heartbeat_of_a_claimed_name_kills_nobody() {
    // The same values in the sender's own entry, instead of in a digest.
    for heartbeat in [u64::MAX, 1 << 62, 1 << 61] {
        let mut sim = cluster(8);
        let incarnation = sim.host(3).running().incarnation();
        let mut puppet = Puppet::new("node-3", 1);
        (puppet.incarnation, puppet.heartbeat, puppet.version) = (incarnation, heartbeat, 4);
        for host in [0, 1, 0, 1] {
            let request = puppet.request(Vec::new());
            puppet.say(&mut sim, host, &request);
        }
        never_dead(&mut sim, heartbeat);
        unharmed(&mut sim);
    }
}

/// After a quick restart, peers still pass on what the last run wrote.
#[test]
fn a_delta_of_another_run_of_the_receiver_is_ignored_without_a_warning() {
    let mut sim = cluster(9);
    let mut puppet = Puppet::new("peer", 1);
    puppet.join(&mut sim, 0, &[("role", "peer")]);
    let own = sim.host(0).running().incarnation();
    let before = counters(&sim, 0).rejected_superseded;
    // The last run may also have had the same generation, with any boot.
    let runs = [
        Incarnation { generation_id: own.generation_id - 1, ..own },
        Incarnation { boot: 0, ..own },
        Incarnation { boot: u64::MAX, ..own },
    ];
    for incarnation in runs {
        let last_write = Puppet::delta("node-0", incarnation, 1, 0, &[("key", "last")]);
        let push = puppet.push(vec![last_write]);
        puppet.say(&mut sim, 0, &push);
    }
    assert_eq!(counters(&sim, 0).rejected_foreign_writes, 0);
    assert_eq!(counters(&sim, 0).rejected_superseded, before + 3);
    unharmed(&mut sim);
}

#[test]
fn a_delta_for_the_receivers_own_namespace_is_ignored_and_reported() {
    // The peer is otherwise accepted.
    let mut sim = cluster(9);
    let mut puppet = Puppet::new("liar", 1);
    puppet.join(&mut sim, 0, &[("role", "liar")]);
    assert!(sim.host(0).lists_live("liar"), "{}", sim.describe());
    let own = sim.host(0).running().incarnation();
    let before = counters(&sim, 0).rejected_foreign_writes;
    let version = sim.host(0).snapshot().self_state().expect("own").max_version();
    for incarnation in [own, Incarnation { generation_id: own.generation_id - 1, boot: 1 }] {
        let forged = Puppet::delta("node-0", incarnation, 1, version, &[("key", "forged")]);
        let follow_up = puppet.follow_up(vec![forged.clone()]);
        puppet.say(&mut sim, 0, &follow_up);
        let push = puppet.push(vec![forged]);
        puppet.say(&mut sim, 0, &push);
    }
    assert!(counters(&sim, 0).rejected_foreign_writes >= before + 2);
    let reported =
        |notice: &Notice| matches!(notice, Notice::ForeignWrite { peer } if &**peer == "liar");
    assert!(sim.host(0).notices.iter().any(|(_, notice)| reported(notice)));
    assert_eq!(sim.host(0).snapshot().self_state().expect("own").max_version(), version);
    unharmed(&mut sim);
}

#[test]
fn deltas_of_superseded_incarnations_are_rejected() {
    let mut sim = cluster(10);
    let mut puppet = Puppet::new("liar", 1);
    puppet.join(&mut sim, 0, &[]);
    let current = sim.host(3).running().incarnation();
    let former = Incarnation { generation_id: current.generation_id - 1, boot: 5 };
    let before = counters(&sim, 0).rejected_superseded;
    for heartbeat in [1, 1_000_000] {
        let old = Puppet::delta("node-3", former, heartbeat, 0, &[("\0wire", "2-2"), ("old", "x")]);
        let follow_up = puppet.follow_up(vec![old.clone()]);
        puppet.say(&mut sim, 0, &follow_up);
        let push = puppet.push(vec![old]);
        puppet.say(&mut sim, 0, &push);
    }
    assert!(counters(&sim, 0).rejected_superseded > before);
    assert_eq!(sim.host(0).get("node-3", "old"), None);
    assert_eq!(sim.host(0).state_of("node-3").expect("known").incarnation(), current);
    unharmed(&mut sim);
}

#[test]
fn invalid_deltas_are_rejected_and_counted() {
    // Each message violates one condition for valid deltas.
    let mut sim = cluster(11);
    let mut puppet = Puppet::new("liar", 1);
    puppet.join(&mut sim, 0, &[("role", "liar")]);
    let base = || {
        Puppet::delta("liar", Puppet::new("liar", 1).incarnation, 9, 2, &[("a", "1"), ("b", "2")])
    };
    let breaks: [fn(&mut LogDelta<'static>); 6] = [
        |delta| delta.entries.swap(0, 1),
        |delta| delta.entries[1].version = delta.entries[0].version,
        |delta| delta.kept = vec![2],
        |delta| delta.entries[0].version = 2,
        |delta| delta.entries[1].version = 5,
        |delta| delta.head.watermark = 5,
    ];
    for (number, break_it) in breaks.iter().enumerate() {
        let mut delta = base();
        break_it(&mut delta);
        let before = counters(&sim, 0);
        let follow_up = puppet.follow_up(vec![delta]);
        puppet.say(&mut sim, 0, &follow_up);
        let after = counters(&sim, 0);
        let rejected = |it: &Counters| it.rejected_malformed + it.deltas_invalid;
        assert!(rejected(&after) > rejected(&before), "broken in way {number}");
        assert_eq!(sim.host(0).get("liar", "a"), None, "broken in way {number}");
    }
    unharmed(&mut sim);
}

#[test]
fn a_digest_of_a_hundred_thousand_unknown_nodes_allocates_no_member() {
    // One large message over a stream, from an accepted and from an unknown peer.
    let mut sim = Sim::cluster_with(12, 4, LinkLimits::new(65_507, 64 << 20), |_| {});
    for host in 0..4 {
        sim.set(host, "key", &format!("of {host}"));
    }
    sim.run_rounds(10);
    sim.checker = None;
    let incarnation = Puppet::new("x", 1).incarnation;
    let entries: Vec<Claim> = (0..100_000)
        .map(|number| Puppet::claim(&format!("fake-{number:06}"), incarnation, 5, 100))
        .collect();
    let mut puppet = Puppet::new("liar", 1);
    for joined in [false, true] {
        if joined {
            puppet.join(&mut sim, 0, &[]);
        }
        let request = puppet.request(entries.clone());
        let answers = puppet.say(&mut sim, 0, &request);
        let longest = answers.iter().map(|answer| answer.bytes.len()).max().unwrap_or_default();
        assert!(longest <= 65_507, "{longest}");
        assert!(sim.host(0).snapshot().len() <= 5);
    }
    sim.run_rounds(20);
    for host in 0..4 {
        assert!(sim.host(host).snapshot().len() <= 5, "{}", sim.describe());
    }
    unharmed(&mut sim);
}

#[test]
fn a_flood_of_ten_thousand_joiners_evicts_no_live_node() {
    // Rule L8: with a limit of 40 nodes, live authenticated nodes stay, whatever else arrives.
    let mut sim = Sim::cluster_with(13, 10, LinkLimits::default(), |config| {
        config.limits.max_nodes = 40;
        config.dead_node_grace_period = Some(Duration::from_mins(1));
    });
    sim.run_rounds(10);
    assert!(sim.all_see_all());
    sim.checker = None;
    let all_live = |sim: &Sim| {
        (0..10).all(|host| (0..10).all(|of| sim.host(host).lists_live(&format!("node-{of}"))))
    };
    for number in 0..10_000_u16 {
        let mut puppet = Puppet::new(&format!("fake-{number}"), number);
        if number % 10 == 0 {
            puppet.join(&mut sim, usize::from(number / 10 % 10), &[("k", "v")]);
        } else {
            let request = puppet.request(Vec::new());
            puppet.say(&mut sim, usize::from(number % 10), &request);
        }
        if number % 50 == 0 {
            sim.run_for(Duration::from_millis(100));
            for host in 0..10 {
                assert!(sim.host(host).snapshot().len() <= 40, "{}", sim.describe());
            }
            assert!(all_live(&sim), "{}", sim.describe());
        }
    }
    assert!((0..10).any(|host| counters(&sim, host).rejected_nodes > 0));
    sim.set(3, "later", "word");
    sim.expect_within(10, "writes spread", |sim| {
        sim.all_have(0..10, "node-3", "later", Some("word"))
    });
    // A real node can join as soon as the fake ones are gone.
    sim.run_for(Duration::from_secs(62));
    let mut config = Sim::config("real");
    config.limits.max_nodes = 40;
    let real = sim.add_host(config, &[0, 1, 2]);
    sim.start(real);
    let lists = |sim: &Sim| (0..10).filter(|host| sim.host(*host).lists_live("real")).count();
    if sim.run_until(Duration::from_secs(20), |sim| lists(sim) == 10).is_none() {
        panic!("{} of 10 list the real joiner", lists(&sim));
    }
}

#[test]
fn nodes_that_only_others_have_named_keep_no_new_node_out() {
    // Rule L8: when they are dead, they give way to one that introduces itself.
    let full = |config: &mut chitchat_protocol::Config| config.limits.max_nodes = 80;
    let mut sim = Sim::cluster_with(14, 4, LinkLimits::new(65_507, 1 << 20), full);
    for host in 0..4 {
        sim.set(host, "key", &format!("of {host}"));
    }
    sim.run_rounds(10);
    sim.checker = None;
    let mut puppet = Puppet::new("liar", 1);
    puppet.join(&mut sim, 0, &[]);
    let incarnation = puppet.incarnation;
    let invented = |number: usize| {
        let name = format!("fake-{number}");
        Puppet::delta(&name, incarnation, 3, 0, &[("\0wire", "2-2")])
    };
    let before = counters(&sim, 0).rejected_nodes;
    for first in (0..500).step_by(100) {
        let follow_up = puppet.follow_up((first..first + 100).map(invented).collect());
        puppet.say(&mut sim, 0, &follow_up);
    }
    assert_eq!(sim.host(0).snapshot().len(), 80);
    assert!(counters(&sim, 0).rejected_nodes > before);
    let mut config = Sim::config("real");
    full(&mut config);
    let real = sim.add_host(config, &[0]);
    sim.start(real);
    sim.expect_within(29, "it is listed", |sim| sim.host(0).lists_live("real"));
    sim.run_rounds(20);
    unharmed(&mut sim);
}

#[test]
fn a_small_message_that_claims_a_large_body_is_rejected() {
    // Compressed bodies that declare a gigabyte, and more than 16 times their length.
    let mut sim = cluster(15);
    let puppet = Puppet::new("liar", 1);
    let plain = puppet.push(vec![Puppet::delta(
        "liar",
        puppet.incarnation,
        1,
        0,
        &[("\0wire", "2-2"), ("k", &"x".repeat(4_000))],
    )]);
    let before = counters(&sim, 0).rejected_malformed;
    for declared in [[0x80, 0x80, 0x80, 0x80, 0x04], [0xFF, 0xFF, 0xFF, 0xFF, 0x7F]] {
        let mut bytes = plain[..31].to_vec();
        bytes[4] |= 1;
        bytes.extend(declared);
        bytes.extend([0; 60]);
        sim.inject(0, puppet.addr, &bytes);
    }
    assert_eq!(counters(&sim, 0).rejected_malformed - before, 2);
    unharmed(&mut sim);
}

#[test]
fn a_stranger_gets_at_most_three_times_what_it_sends() {
    // Rule P6: no amplification. Uses large states, and requests of all lengths from unproven
    // addresses.
    let mut sim = Sim::cluster(16, 6);
    for host in 0..6 {
        for key in 0..20 {
            sim.set(host, &format!("key-{key}"), &text_of(500, key));
        }
    }
    sim.run_rounds(10);
    for number in 0..50 {
        let mut puppet = Puppet::new(&"n".repeat(1 + usize::from(number)), number);
        let request = puppet.request(Vec::new());
        let answers = puppet.say(&mut sim, 0, &request);
        let sent: usize = answers.iter().map(|answer| answer.bytes.len()).sum();
        assert!(sent <= 3 * request.len(), "{sent} bytes for {}", request.len());
    }
}

#[test]
fn far_future_reports_about_the_receiver_are_counted_and_change_nothing() {
    // Rule L3, for claims about the receiver.
    let mut sim = cluster(17);
    let own = sim.host(0).running().incarnation();
    let mut puppet = Puppet::new("liar", 1);
    let incarnation =
        Incarnation { generation_id: own.generation_id + 400 * 24 * 3_600 * 1_000, boot: 1 };
    puppet.about_you = Some(SelfReport {
        incarnation,
        heartbeat: 5,
        age: Some(Duration::ZERO),
        version: 9,
        proof: None,
    });
    let before = counters(&sim, 0).rejected_future;
    for _ in 0..3 {
        let request = puppet.request(vec![Puppet::claim("node-0", incarnation, 5, 9)]);
        puppet.say(&mut sim, 0, &request);
    }
    assert!(counters(&sim, 0).rejected_future > before);
    assert_eq!(sim.host(0).running().incarnation(), own);
    unharmed(&mut sim);
}

/// Otherwise the two would exchange thousands of messages per second.
#[test]
fn a_peer_that_states_more_writes_than_it_sends_is_not_asked_again_at_once() {
    let mut sim = cluster(19);
    let mut puppet = Puppet::member(&mut sim, "puppet", &[("key", "value")]);
    puppet.version += 1;
    sim.tap = Some(Vec::new());
    sim.run_until(Duration::from_secs(10), |sim| requests_to(&puppet, sim).next().is_some());
    let first = requests_to(&puppet, &sim).next().expect("a request").clone();
    let host = (0..4).find(|host| sim.host(*host).addr() == first.from).expect("one of them");
    let mut answer = |request: &Captured| {
        let reply = empty_reply(&puppet, &request.message());
        let mut sent = puppet.say(&mut sim, host, &reply);
        sent.retain(|message| message.to == puppet.addr && message.is_request());
        sent
    };
    let for_the_log = answer(&first);
    assert_eq!(for_the_log.len(), 1);
    assert_eq!(answer(&for_the_log[0]).len(), 0);
}

#[test]
fn a_peer_can_have_a_request_repeated_only_once_for_another_member_set() {
    let mut sim = cluster(20);
    let mut puppet = Puppet::member(&mut sim, "puppet", &[("key", "value")]);
    sim.tap = Some(Vec::new());
    let names_a_set = |it: &&Captured| match it.message().content {
        Content::Gossip(Gossip { have: Some(have), .. }) => matches!(have.scope, Scope::Set { .. }),
        _ => false,
    };
    let find = |puppet: &Puppet, sim: &Sim| requests_to(puppet, sim).find(names_a_set).cloned();
    for _ in 0..20 {
        if find(&puppet, &sim).is_none() {
            puppet.beat(&mut sim, 0);
            sim.run_until(Duration::from_secs(1), |sim| find(&puppet, sim).is_some());
        }
    }
    let request = find(&puppet, &sim).expect("a request");
    let have = Some(Digest { scope: Scope::UnknownSet, ..Digest::default() });
    let gossip = Gossip { is_reply: true, have, ..Gossip::default() };
    let echo = request.message().header.nonce;
    let reply = puppet.message(1, echo, Content::Gossip(gossip)).encode();
    let host = (0..4).find(|host| sim.host(*host).addr() == request.from).expect("one of them");
    let repeated = [(); 3].map(|()| puppet.say(&mut sim, host, &reply).len());
    assert_eq!(repeated, [1, 0, 0]);
}

/// Nobody could pass such a member on. So the member sets of nodes would differ, and each request
/// would have to name all members.
#[test]
fn a_live_member_without_a_whole_log_does_not_make_digests_longer() {
    let mut sim = Sim::cluster(21, 40);
    sim.checker = None;
    sim.run_rounds(60);
    let mut puppet = Puppet::new("puppet", 1);
    let traffic = |sim: &mut Sim, puppet: &mut Puppet| {
        sim.traffic = Default::default();
        for host in 0..20 {
            // A message per round keeps it alive.
            puppet.heartbeat += 1;
            let push = puppet.push(Vec::new());
            puppet.say(sim, host, &push);
            sim.run_rounds(1);
        }
        sim.traffic.bytes
    };
    let before = traffic(&mut sim, &mut puppet);
    let mut part = puppet.own_log(&[("a", "1"), ("b", "2")]);
    part.to = 1;
    part.entries.truncate(1);
    for host in 0..20 {
        puppet.beat(&mut sim, host);
        let follow_up = puppet.follow_up(vec![part.clone()]);
        puppet.say(&mut sim, host, &follow_up);
    }
    traffic(&mut sim, &mut puppet);
    let after = traffic(&mut sim, &mut puppet);
    assert!(after < before * 3 / 2, "{before} bytes, then {after}");
}

/// Otherwise it would make digests longer for hours after its death.
#[test]
fn a_dead_member_whose_log_nobody_takes_is_soon_gone() {
    let mut sim = cluster(22);
    let mut puppet = Puppet::new("puppet", 1);
    let mut log = puppet.own_log(&[]);
    log.head.entries = 1 << 40;
    puppet.beat(&mut sim, 0);
    let follow_up = puppet.follow_up(vec![log]);
    puppet.say(&mut sim, 0, &follow_up);
    let is_known = |sim: &Sim| sim.host(0).running().node_health("puppet", sim.now()).is_some();
    assert!(is_known(&sim) && counters(&sim, 0).deltas_frozen > 0);
    sim.expect_within(20, "it is gone", |sim| !is_known(sim));
}

fn requests_to<'a>(puppet: &Puppet, sim: &'a Sim) -> impl Iterator<Item = &'a Captured> {
    let to = puppet.addr;
    sim.tap.iter().flatten().filter(move |it| it.to == to && it.is_request())
}

/// A reply that says that there is no difference.
fn empty_reply(puppet: &Puppet, request: &Message<'_>) -> Vec<u8> {
    let Content::Gossip(Gossip { have: Some(have), .. }) = &request.content else {
        panic!("not a request: {request:?}");
    };
    let count = match &have.scope {
        Scope::Set { count, .. } => *count,
        Scope::Range { hashes, .. } | Scope::Hashes { hashes, .. } => hashes.len() as u32,
        Scope::AsRequested { .. } | Scope::UnknownSet => panic!("not a request: {request:?}"),
    };
    let scope = Scope::AsRequested { count, same_set: false };
    let have = Some(Digest { scope, ..Digest::default() });
    let gossip = Gossip { is_reply: true, have, ..Gossip::default() };
    puppet.message(1, request.header.nonce, Content::Gossip(gossip)).encode()
}

#[test]
fn a_storm_of_bit_flips_on_a_live_network_does_not_keep_a_cluster_from_agreeing() {
    // Every tenth message is repeated with damaged content.
    let mut sim = Sim::cluster(18, 6);
    sim.checker = None;
    let mut rng = StdRng::seed_from_u64(salted(18));
    let mut sent = 0;
    sim.tap = Some(Vec::new());
    for number in 0..300 {
        sim.set(number % 6, &format!("key-{}", number % 5), &text_of(40, number as u64));
        sim.run_for(Duration::from_millis(50));
        let captured = sim.tap.replace(Vec::new()).expect("a tap");
        sent += captured.len();
        for captured in captured {
            if rng.random_bool(0.1) {
                let mut bytes = captured.bytes;
                let at = rng.random_range(0..bytes.len());
                bytes[at] ^= 1 << rng.random_range(0..8);
                if let Some(host) = (0..6).find(|host| Sim::addr_of(*host) == captured.to) {
                    sim.inject(host, captured.from, &bytes);
                }
            }
        }
    }
    sim.tap = None;
    assert!(sent < 300 * 6 * 10, "{sent} messages for 300 writes");
    // False claims in damaged messages may last until the forged node is forgotten. The real nodes
    // agree.
    sim.run_rounds(40);
    for host in 0..6 {
        for of in 0..6 {
            let name = format!("node-{of}");
            let own = sim.host(of).snapshot().self_state().expect("own").clone();
            let seen = sim.host(host).state_of(&name).expect("known");
            assert_eq!(seen.incarnation(), own.incarnation(), "{name} on {host}");
            assert!(sim.host(host).lists_live(&name), "{name} on {host}");
        }
    }
}

#[test]
fn every_message_of_a_cluster_can_be_decoded_and_encodes_to_the_same() {
    for captured in captured_messages() {
        let message = captured.message();
        let again = Message::decode(&message.encode(), &DecodeLimits::default());
        assert_eq!(again.as_ref(), Ok(&message));
    }
}
