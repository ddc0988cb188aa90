//! Lies about the keys, runs and histories of other nodes.

use std::time::Duration;

use chitchat_protocol::digest::Scope;
use chitchat_protocol::message::{Content, Gossip, SelfReport};
use chitchat_protocol::{DeltaOp, Event, Head, Incarnation, Lease, NodeId, NodeStatus, Notary};
use chitchat_simulation::fixed_seeds;

use super::*;

#[test]
fn nobody_can_change_hide_or_delete_a_key_of_another() {
    type Change = fn(&mut LogDelta<'static>);
    let changes: [(&str, Change); 4] = [
        ("a changed value", |it| {
            it.entries[0].op = DeltaOp::Set { value: "lie".into(), lease: None };
        }),
        ("a deletion", |it| it.entries[0].op = DeltaOp::Delete),
        ("a hidden entry", |it| it.entries.clear()),
        ("another key", |it| it.entries[0].key = "lie".into()),
    ];
    for seed in fixed_seeds(SEEDS) {
        for (what, change) in changes {
            let mut sim = cluster(seed, 4);
            let mut mallory = mallory(&mut sim);
            let mut delta = overheard(&mut sim);
            change(&mut delta);
            let before = sim.host(0).running().counters().deltas_mismatched;
            let known = sim.host(0).get("node-2", "name").map(str::to_owned);
            assert_eq!(known.as_deref(), Some("of 2"));
            let follow_up = mallory.follow_up(vec![delta]);
            mallory.say(&mut sim, 0, &follow_up);
            assert_eq!(sim.host(0).get("node-2", "name"), known.as_deref(), "{what}");
            let after = sim.host(0).running().counters().deltas_mismatched;
            assert_eq!(after, before + 1, "seed {seed}: {what}");
            expect_the_truth(&mut sim, what);
        }
    }
}

#[test]
fn nobody_can_end_a_key_of_another_that_has_no_time_to_live() {
    for (seed, ca) in
        fixed_seeds(SEEDS).flat_map(|seed| [(seed, None), (seed, Some(SimCa::new("ca")))])
    {
        let is_certified = ca.is_some();
        let mut sim = cluster_with(seed, 4, ca);
        let mut mallory = mallory(&mut sim);
        let mut forged = overheard(&mut sim);
        let value = "of 2, changed".into();
        let lease = Some(Lease { ttl_ms: 1_000, left_ms: 1 });
        forged.entries[0].op = DeltaOp::Set { value, lease };
        // Right after a silence, host 0 would postpone any time to live without checking it.
        for _ in 0..4 {
            mallory.beat(&mut sim, 0);
            sim.run_rounds(1);
        }
        // Host 0 has not heard of the key's new value, the others have it.
        let before = sim.host(0).running().counters().deltas_mismatched;
        for host in [0, 1, 3] {
            let push = mallory.follow_up(vec![forged.clone()]);
            mallory.say(&mut sim, host, &push);
        }
        assert_eq!(sim.host(0).running().counters().deltas_mismatched, before + 1);
        // With a head that fits the lie, at the version that others have.
        forged.from = 0;
        forged.head = Head::of_state(forged.to, &forged.entries);
        let fitting = mallory.signed(forged);
        for host in [1, 3] {
            let push = mallory.follow_up(vec![fitting.clone()]);
            mallory.say(&mut sim, host, &push);
        }
        expect_the_truth(&mut sim, "an invented time to live");
        sim.run_for(Duration::from_secs(10));
        for host in 0..4 {
            let value = sim.host(host).get("node-2", "name");
            assert_eq!(value, Some("of 2, changed"), "seed {seed}, certificates: {is_certified}");
        }
    }
}

#[test]
fn nobody_can_write_under_the_name_of_another() {
    for seed in fixed_seeds(SEEDS) {
        let mut sim = cluster(seed, 4);
        let mut mallory = mallory(&mut sim);
        let mut it = overheard(&mut sim);
        let version = it.head.version;
        // As the next versions, and as a later incarnation, which would replace the whole state.
        let later = Incarnation { generation_id: it.incarnation.generation_id + 1, boot: 1 };
        for (incarnation, from) in [(it.incarnation, version), (later, 0)] {
            let forged = Puppet::delta("node-2", incarnation, 1_000, from, &[("lie", "1")]);
            let forged = mallory.signed(forged);
            let push = mallory.follow_up(vec![forged]);
            mallory.say(&mut sim, 0, &push);
            assert_eq!(sim.host(0).get("node-2", "lie"), None);
            let state = sim.host(0).state_of("node-2").expect("known");
            assert_eq!(state.incarnation(), it.incarnation);
        }
        let is_told = |notice: &Notice| {
            *notice == Notice::Liar { peer: "mallory".into(), about: "node-2".into() }
        };
        assert_eq!(notices(&sim, 0, is_told), 1, "and from then on it is not listened to");
        assert_eq!(sim.host(0).running().counters().forgeries, 1);
        // Its true claims must be ignored too.
        it.entries.clear();
        let push = mallory.follow_up(vec![it]);
        mallory.say(&mut sim, 0, &push);
        assert!(sim.host(0).running().counters().deltas_distrusted > 0);
        expect_the_truth(&mut sim, "a forged write");
    }
}

/// A credential is public, but the key that it names is not.
#[test]
fn nobody_can_sign_with_the_credential_of_another() {
    for seed in fixed_seeds(SEEDS) {
        for is_later in [false, true] {
            let mut sim = cluster(seed, 4);
            let mut mallory = mallory(&mut sim);
            let mut forged = true_part(&mut sim, &mut mallory);
            let credential_version = forged.head.credential_version;
            let version = forged.head.version + u64::from(is_later);
            let last = forged.entries.last_mut().expect("a name");
            (last.version, last.op) = (version, DeltaOp::Set { value: "lie".into(), lease: None });
            let head = Head::of_state(version, &forged.entries);
            forged.head = Head { credential_version, signature: Some([7; 64]), ..head };
            forged.to = version;
            let push = mallory.push(vec![forged]);
            mallory.say(&mut sim, 0, &push);
            assert_eq!(sim.host(0).get("node-2", "name"), Some("of 2"));
            let is_told = |notice: &Notice| matches!(notice, Notice::Liar { about, .. } if **about == *"node-2");
            assert_eq!(notices(&sim, 0, is_told), 1);
            assert_eq!(notices(&sim, 0, |it| matches!(it, Notice::TwoHistories { .. })), 0);
        }
    }
}

#[test]
fn nobody_can_make_another_node_announce_itself_again() {
    for seed in fixed_seeds(SEEDS) {
        let mut sim = cluster(seed, 4);
        let mut mallory = mallory(&mut sim);
        let own = sim.host(0).running().incarnation();
        let version = 1_000_000;
        let reports = [
            (Incarnation { generation_id: own.generation_id + 1, boot: 0 }, 1, 1),
            (Incarnation { generation_id: (1 << 62) - 1, boot: 0 }, 1, 1),
            (own, 1, version),
            (own, 1 << 61, 0),
        ];
        for (incarnation, heartbeat, version) in reports {
            let age = Some(Duration::ZERO);
            let report = SelfReport { incarnation, heartbeat, age, version, proof: None };
            mallory.about_you = Some(report);
            let bytes = mallory.request(Vec::new());
            mallory.say(&mut sim, 0, &bytes);
            assert_eq!(sim.host(0).running().incarnation(), own);
        }
        // The heartbeat is limited instead.
        assert_eq!(sim.host(0).running().counters().rejected_reports, 3);
        mallory.about_you = None;
        // Neither may a claim about a heartbeat that the node will never reach.
        let two = sim.host(2).running().incarnation();
        let claim = Puppet::claim("node-2", two, 1 << 61, 1);
        let bytes = mallory.request(vec![claim]);
        mallory.say(&mut sim, 0, &bytes);
        sim.run_rounds(60);
        assert!(sim.host(0).lists_live("node-2"), "{}", sim.describe());
        assert_eq!(sim.host(2).running().incarnation(), two);
        let is_death =
            |event: &Event| matches!(event, Event::Failed { id } if *id.node_id == *"node-2");
        assert_eq!(sim.host(0).times_of(is_death), []);
    }
}

#[test]
fn a_node_that_is_shown_a_later_run_of_itself_takes_a_still_later_one() {
    // Its clock was set back, so others would ignore it. They send it the signed proof of the later
    // incarnation.
    for seed in fixed_seeds(SEEDS) {
        let mut sim = cluster(seed, 4);
        let before = sim.host(3).running().incarnation();
        sim.kill(3);
        sim.start_as(3, before.generation_id - 1_000_000);
        sim.expect_within(10, "it is accepted", |sim| {
            sim.host(3).running().incarnation() > before && sim.all_see_all()
        });
    }
}

#[test]
fn invented_nodes_are_listed_nowhere_and_keep_nobody_out() {
    for seed in fixed_seeds(SEEDS) {
        let mut sim = cluster(seed, 3);
        let mut mallory = mallory(&mut sim);
        let limit = sim.host(0).running().config().limits.max_nodes;
        for first in (0..2 * limit).step_by(100) {
            let invented = |index: usize| {
                let name = format!("invented-{index}");
                mallory.signed(Puppet::delta(&name, mallory.incarnation, 1, 0, &[("key", "1")]))
            };
            let push = mallory.follow_up((first..first + 100).map(invented).collect());
            mallory.say(&mut sim, 0, &push);
        }
        assert_eq!(sim.host(0).snapshot().nodes().count(), sim.hosts().count() + 1, "and mallory");
        let host = sim.add_host(Sim::config("newcomer"), &[0]);
        sim.start(host);
        sim.expect_within(8, "it gets in", |sim| sim.host(1).lists_live("newcomer"));
    }
}

#[test]
fn a_flood_of_strange_credentials_is_looked_at_only_so_often() {
    let mut sim = cluster(1, 3);
    let mut mallory = mallory(&mut sim);
    let elsewhere = SimCa::new("another CA");
    for chunk in 0..20 {
        let strange = |index: usize| {
            let name = format!("strange-{chunk}-{index}");
            let mut delta = Puppet::delta(&name, mallory.incarnation, 1, 0, &[("key", "1")]);
            delta.sign("sim", &*elsewhere.notary(&name)).expect("it never fails");
            delta
        };
        let push = mallory.follow_up((0..100).map(strange).collect());
        mallory.say(&mut sim, 0, &push);
    }
    let counters = sim.host(0).running().counters();
    assert_eq!((counters.credentials_rejected, counters.deltas_distrusted), (500, 1_500));
    // An honest peer may trust other nodes than this one does, which is not a lie.
    assert_eq!(notices(&sim, 0, |it| matches!(it, Notice::Liar { .. })), 0);
}

#[test]
fn true_but_old_news_change_nothing() {
    for seed in fixed_seeds(SEEDS) {
        let mut sim = cluster(seed, 4);
        let mut mallory = mallory(&mut sim);
        let old = overheard(&mut sim);
        sim.links.heal();
        sim.set(2, "name", "newer");
        let is_new = |sim: &Sim| sim.host(0).get("node-2", "name") == Some("newer");
        sim.expect_within(8, "the newer value", is_new);
        let push = mallory.follow_up(vec![old]);
        mallory.say(&mut sim, 0, &push);
        assert!(is_new(&sim));
        assert_eq!(notices(&sim, 0, |it| matches!(it, Notice::Liar { .. })), 0);
    }
}

#[test]
fn half_a_state_from_a_liar_does_not_keep_the_whole_from_others() {
    for seed in fixed_seeds(SEEDS) {
        let mut sim = cluster(seed, 4);
        let mut mallory = mallory(&mut sim);
        for _ in 0..50 {
            // Repeats the first part of an endless state that contains a false claim.
            let mut part = overheard(&mut sim);
            part.to = part.from + 1;
            part.entries.truncate(1);
            part.entries[0].version = part.to;
            part.entries[0].key = "lie".into();
            part.head.version += 1;
            part = mallory.signed(part);
            part.credential = None;
            let push = mallory.follow_up(vec![part]);
            mallory.say(&mut sim, 0, &push);
            sim.set(2, "name", "of 2, again");
        }
        sim.set(2, "name", "of 2, changed");
        expect_the_truth(&mut sim, "half a state");
    }
}

#[test]
fn a_node_with_two_histories_is_reported_and_all_end_with_one() {
    for seed in fixed_seeds(SEEDS) {
        let mut sim = cluster(seed, 3);
        let mallory = mallory(&mut sim);
        let mut liar = mallory.clone();
        let mut send = |sim: &mut Sim, host: usize, log: &[(&str, &str)]| {
            let delta = Puppet::delta("mallory", liar.incarnation, liar.heartbeat, 0, log);
            liar.version = log.len() as u64;
            liar.beat(sim, host);
            let follow_up = liar.follow_up(vec![liar.signed(delta)]);
            liar.say(sim, host, &follow_up);
        };
        let addr = mallory.addr.to_string();
        let mut one = vec![("\0wire", "2-2"), ("\0addrs", &*addr), ("hers", "honest"), ("c", "1")];
        let mut other = one.clone();
        other[3] = ("c", "2");
        send(&mut sim, 0, &one);
        send(&mut sim, 1, &other);
        send(&mut sim, 0, &other);
        let is_told = |it: &Notice| matches!(it, Notice::TwoHistories { version: 4, .. });
        assert_eq!(notices(&sim, 0, is_told), 1);
        // One of them continues.
        one.push(("d", "1"));
        send(&mut sim, 0, &one);
        sim.expect_within(100, "all read the same", |sim| {
            (0..3).all(|host| sim.host(host).get("mallory", "d") == Some("1"))
                && (0..3).all(|host| sim.host(host).get("mallory", "c") == Some("1"))
        });
    }
}

#[test]
fn who_is_revoked_goes_with_all_that_it_said_and_what_others_signed_stays() {
    let mut sim = cluster(1, 4);
    mallory(&mut sim);
    sim.expect_within(10, "it is known", |sim| {
        sim.all_have(0..4, "mallory", "hers", Some("honest"))
    });
    let ca = Arc::clone(sim.ca.as_ref().expect("set above"));
    ca.replace("mallory");
    reload(&mut sim);
    sim.run_rounds(1);
    for host in 0..4 {
        assert_eq!(sim.host(host).status_of("mallory"), None, "host {host}");
        assert_eq!(notices(&sim, host, |it| matches!(it, Notice::NoLongerTrusted { .. })), 1);
    }
    sim.run_rounds(20);
    assert!(sim.all_see_all() && sim.false_deaths() == 0, "{}", sim.describe());
}

#[test]
fn a_dead_node_is_listed_no_longer_than_somebody_goes_on_lying() {
    let mut sim = cluster(1, 4);
    let mut mallory = mallory(&mut sim);
    let three = sim.host(3).running().incarnation();
    sim.kill(3);
    for heartbeat in 1_000..1_060 {
        let bytes = mallory.request(vec![Puppet::claim("node-3", three, heartbeat, 1)]);
        mallory.say(&mut sim, 0, &bytes);
        sim.run_rounds(1);
    }
    sim.expect_within(60, "it is dead", |sim| {
        (0..3).all(|host| sim.host(host).status_of("node-3") == Some(NodeStatus::Dead))
    });
}

#[test]
fn without_credentials_from_the_start_nobody_is_heard() {
    // A node whose certificate cannot sign only observes.
    let mut sim = cluster(1, 3);
    sim.checker = None;
    let mut silent = Puppet::new("silent", 2);
    silent.verified = Some(NodeId::from("silent"));
    silent.join(&mut sim, 0, &[("key", "unsigned")]);
    assert_eq!(sim.host(0).status_of("silent"), None);
    assert!(sim.host(0).running().counters().deltas_unsigned > 0);
}

/// What members sign stays valid, so a liar can keep an old state of a node. After the node has
/// been forgotten, nobody has a newer copy.
#[test]
fn a_forgotten_node_does_not_come_back_as_it_was_before_it_left() {
    for seed in fixed_seeds(SEEDS) {
        let mut sim = cluster(seed, 4);
        let mut mallory = mallory(&mut sim);
        let mut old = true_part(&mut sim, &mut mallory);
        assert!(!old.entries.is_empty() && old.to == old.head.version, "a complete state");
        sim.with(2, |node, now| node.delete("name", now)).expect("a key");
        sim.with(2, |node, now| node.leave(now));
        let others = [0, 1, 3];
        sim.expect_within(10, "it has left", |sim| {
            others.iter().all(|host| sim.host(*host).status_of("node-2") == Some(NodeStatus::Left))
        });
        // The same with only its last entries, which make the node known again.
        let mut last = true_part(&mut sim, &mut mallory);
        last.from = last.to - 1;
        last.entries.retain(|entry| entry.version == last.to);
        sim.kill(2);
        sim.with(0, |node, now| node.forget("node-2", now)).expect("it has left");
        sim.expect_within(10, "it is forgotten", |sim| {
            others.iter().all(|host| sim.host(*host).state_of("node-2").is_none())
        });
        for round in 0..20 {
            mallory.heartbeat += 1;
            old.heartbeat += 1_000;
            (old.age, last.heartbeat, last.age) = (Some(Duration::ZERO), old.heartbeat, old.age);
            for host in others {
                let request = mallory.request(Vec::new());
                mallory.say(&mut sim, host, &request);
                let lies = if round < 10 { vec![old.clone()] } else { vec![last.clone()] };
                let push = mallory.push(lies);
                mallory.say(&mut sim, host, &push);
                let push = mallory.push(vec![old.clone()]);
                mallory.say(&mut sim, host, &push);
                assert_eq!(sim.host(host).get("node-2", "name"), None, "seed {seed}, host {host}");
            }
            sim.run_rounds(1);
        }
    }
}

/// Such a node continues an incarnation that others know in a later state.
#[test]
fn a_forgotten_node_that_is_restored_from_an_image_learns_that_it_was_further() {
    let mut sim = cluster(1, 4);
    let keys: Vec<String> = (0..10).map(|number| number.to_string()).collect();
    let keys: Vec<(&str, &str)> = keys.iter().map(|key| (&**key, "1")).collect();
    let mut restored = Puppet::member(&mut sim, "restored", &keys);
    let image = restored.clone();
    sim.expect_within(20, "it is dead", |sim| !sim.host(0).lists_live("restored"));
    sim.with(0, |node, now| node.forget("restored", now)).expect("it is dead");
    sim.expect_within(20, "it is forgotten", |sim| sim.host(0).state_of("restored").is_none());
    restored.heartbeat = image.heartbeat + 100;
    restored.version = 3;
    let request = restored.request(Vec::new());
    let replies = restored.say(&mut sim, 0, &request);
    let reports = replies.iter().filter_map(|it| it.message().header.about_you);
    let report = reports.max_by_key(|report| report.version).expect("a report");
    assert!(report.version >= 10 && report.proof.is_some(), "{report:?}");
}

/// Another peer can only invent an entry that exceeds the limits.
#[test]
fn two_members_cannot_freeze_the_log_of_a_third() {
    for seed in fixed_seeds(SEEDS) {
        let mut sim = cluster(seed, 4);
        let first = mallory(&mut sim);
        let mut second = Puppet { addr: ([172, 16, 0, 2], 7280).into(), ..first.clone() };
        second.node_id = "trudy".to_owned();
        second.verified = Some("trudy".into());
        second.notary = sim.ca.as_ref().map(|ca| ca.notary("trudy") as _);
        second.join(&mut sim, 0, &[("hers", "honest")]);
        let mut lie = overheard(&mut sim);
        lie.entries[0].key = "x".repeat(1_025).into();
        for mut liar in [first, second] {
            let push = liar.push(vec![lie.clone()]);
            liar.say(&mut sim, 0, &push);
        }
        expect_the_truth(&mut sim, "an entry that is too long");
    }
}

/// Its peers prove to it that it was further, even if a liar has brought back a part of its log.
#[test]
fn a_removed_node_with_a_lower_generation_returns_whatever_a_liar_has_said() {
    for seed in fixed_seeds(SEEDS) {
        let mut sim = cluster(seed, 4);
        let mut mallory = mallory(&mut sim);
        let others = [0, 1, 3];
        let mut last = true_part(&mut sim, &mut mallory);
        last.from = last.to - 1;
        last.entries.retain(|entry| entry.version == last.to);
        let before = sim.host(2).running().incarnation();
        sim.kill(2);
        // Mallory is silent too.
        sim.expect_within(34, "it is dead", |sim| {
            others.iter().all(|host| !sim.host(*host).lists_live("node-2"))
        });
        sim.with(0, |node, now| node.forget("node-2", now)).expect("it is dead");
        sim.expect_within(30, "it is forgotten", |sim| {
            others.iter().all(|host| sim.host(*host).state_of("node-2").is_none())
        });
        (last.heartbeat, last.age) = (last.heartbeat + 1_000, Some(Duration::ZERO));
        for host in others {
            mallory.beat(&mut sim, host);
            let follow_up = mallory.follow_up(vec![last.clone()]);
            mallory.say(&mut sim, host, &follow_up);
        }
        sim.start_as(2, before.generation_id - 1_000_000);
        sim.expect_within(10, "it is live again", |sim| {
            others.iter().all(|host| sim.host(*host).lists_live("node-2"))
        });
    }
}

/// Requests are short only if nodes have the same member set.
#[test]
fn a_member_that_names_another_incarnation_to_each_node_makes_no_digest_longer() {
    let mut sim = cluster(1, 20);
    let mut mallory = mallory(&mut sim);
    sim.run_rounds(10);
    for host in 0..20 {
        mallory.incarnation.boot += 1;
        mallory.beat(&mut sim, host);
    }
    sim.run_rounds(10);
    sim.tap = Some(Vec::new());
    sim.run_rounds(10);
    let messages = sim.tap.take().expect("set above");
    let has_hashes = |it: &&Captured| match it.message().content {
        Content::Gossip(Gossip { have: Some(have), .. }) => {
            it.is_request() && matches!(have.scope, Scope::Range { .. })
        }
        _ => false,
    };
    let (long, all) = (messages.iter().filter(has_hashes).count(), messages.len());
    assert!(long * 20 < all, "{long} of {all}");
}

/// The same with a part of its log, which nobody passes on.
#[test]
fn a_member_of_which_only_a_part_ever_arrives_is_soon_gone() {
    let mut sim = cluster(1, 20);
    let mut mallory = mallory(&mut sim);
    for host in 0..20 {
        mallory.incarnation.boot += 1;
        mallory.beat(&mut sim, host);
        let mut part = mallory.own_log(&[("a", "1"), ("b", "1")]);
        part.to = 1;
        part.entries.truncate(1);
        let follow_up = mallory.follow_up(vec![part]);
        mallory.say(&mut sim, host, &follow_up);
    }
    let members = |sim: &Sim| {
        let nodes = |(_, host): (usize, &chitchat_simulation::Host)| host.footprint().nodes;
        sim.running().map(nodes).collect::<Vec<_>>()
    };
    assert!(members(&sim).iter().all(|nodes| *nodes == 21), "{:?}", members(&sim));
    sim.run_rounds(30);
    assert!(members(&sim).iter().all(|nodes| *nodes == 20), "{:?}", members(&sim));
}

/// The same with a node that was forgotten. What was known of it still counts afterwards.
#[test]
fn a_forgotten_node_of_which_only_a_part_arrives_is_soon_gone_again() {
    let mut sim = cluster(1, 8);
    let mut mallory = mallory(&mut sim);
    let others: Vec<HostId> = (0..sim.hosts().count()).filter(|host| *host != 2).collect();
    let whole = true_part(&mut sim, &mut mallory);
    sim.set(2, "name", "of 2, changed");
    sim.expect_within(8, "all have it", |sim| {
        sim.all_have(others.clone(), "node-2", "name", Some("of 2, changed"))
    });
    let mut part = true_part(&mut sim, &mut mallory);
    part.from = part.to - 1;
    part.entries.retain(|entry| entry.version == part.to);
    sim.kill(2);
    sim.expect_within(20, "it is dead", |sim| !sim.anybody_lists_live("node-2"));
    sim.with(0, |node, now| node.forget("node-2", now)).expect("it is dead");
    let is_gone = |sim: &Sim| {
        let nodes = |host: &usize| sim.host(*host).footprint().nodes;
        // Mallory is silent, but known.
        others.iter().all(|host| nodes(host) == sim.hosts().count())
    };
    sim.expect_within(40, "it is forgotten", is_gone);
    for (lie, ahead) in [(part, 1_000), (whole, 2_000)] {
        let lie = LogDelta { heartbeat: lie.heartbeat + ahead, age: Some(Duration::ZERO), ..lie };
        for &host in &others {
            mallory.beat(&mut sim, host);
            let follow_up = mallory.follow_up(vec![lie.clone()]);
            mallory.say(&mut sim, host, &follow_up);
        }
        assert!(others.iter().all(|host| sim.host(*host).state_of("node-2").is_none()));
        assert_eq!(is_gone(&sim), ahead == 2_000, "{}", sim.describe());
        sim.run_rounds(30);
        assert!(is_gone(&sim), "{}", sim.describe());
    }
}

#[test]
fn a_node_that_restarts_is_not_sent_its_former_log() {
    for seed in fixed_seeds(SEEDS) {
        let mut sim = cluster(seed, 4);
        sim.kill(3);
        sim.run_for(Duration::from_millis(10));
        sim.start(3);
        sim.expect_within(10, "it is back", Sim::all_see_all);
        assert_eq!(notices(&sim, 3, |it| matches!(it, Notice::ForeignWrite { .. })), 0);
    }
}

/// A node that returns after its removal proves itself with its present certificate.
#[test]
fn a_certificate_that_a_member_used_before_its_removal_does_not_matter() {
    for seed in fixed_seeds(SEEDS) {
        let mut sim = cluster(seed, 4);
        let others = [0, 1, 3];
        isolate(&mut sim, 2);
        sim.expect_within(20, "it is dead", |sim| {
            others.iter().all(|host| !sim.host(*host).lists_live("node-2"))
        });
        sim.with(0, |node, now| node.forget("node-2", now)).expect("it is dead");
        sim.expect_within(20, "it is forgotten", |sim| {
            others.iter().all(|host| sim.host(*host).state_of("node-2").is_none())
        });
        sim.links.heal();
        sim.expect_within(20, "it is back", Sim::all_see_all);
        let ca = Arc::clone(sim.ca.as_ref().expect("set above"));
        ca.replace("node-2");
        let notary = ca.notary("node-2");
        sim.with(2, |node, now| {
            node.set_notary(Arc::clone(&notary) as _, now);
            let claim = node.poll_claim().expect("it needs a new credential");
            node.set_credential(&claim, notary.issue(&claim), now);
        });
        sim.run_rounds(6);
        let begin = sim.now();
        reload(&mut sim);
        sim.run_rounds(6);
        let is_removal =
            |event: &Event| matches!(event, Event::Removed { id, .. } if *id.node_id == *"node-2");
        for host in others {
            let removals = sim.host(host).times_of(is_removal);
            assert!(removals.iter().all(|at| *at < begin), "seed {seed}, host {host}");
        }
    }
}

/// A seed that has not loaded the same revocation list always has more to send.
#[test]
fn a_large_log_that_a_new_node_refuses_does_not_keep_it_from_joining() {
    let mut sim = cluster(1, 4);
    for number in 0..200 {
        sim.set(2, &number.to_string(), &text_of(10_000, number));
    }
    sim.expect_within(60, "all have it", Sim::all_equal);
    sim.ca.as_ref().expect("set above").replace("node-2");
    let joiner = sim.add_host(Sim::config("joiner"), &[0]);
    sim.start(joiner);
    sim.expect_within(40, "it has joined", |sim| sim.host(joiner).running().has_caught_up());
}

in_all_networks!(
    nobody_can_change_hide_or_delete_a_key_of_another,
    nobody_can_end_a_key_of_another_that_has_no_time_to_live,
    nobody_can_write_under_the_name_of_another,
    nobody_can_sign_with_the_credential_of_another,
    nobody_can_make_another_node_announce_itself_again,
    a_node_that_is_shown_a_later_run_of_itself_takes_a_still_later_one,
    a_flood_of_strange_credentials_is_looked_at_only_so_often,
    true_but_old_news_change_nothing,
    half_a_state_from_a_liar_does_not_keep_the_whole_from_others,
    a_node_with_two_histories_is_reported_and_all_end_with_one,
    who_is_revoked_goes_with_all_that_it_said_and_what_others_signed_stays,
    a_dead_node_is_listed_no_longer_than_somebody_goes_on_lying,
    without_credentials_from_the_start_nobody_is_heard,
    a_forgotten_node_does_not_come_back_as_it_was_before_it_left,
    a_forgotten_node_that_is_restored_from_an_image_learns_that_it_was_further,
    two_members_cannot_freeze_the_log_of_a_third,
    a_removed_node_with_a_lower_generation_returns_whatever_a_liar_has_said,
    a_member_that_names_another_incarnation_to_each_node_makes_no_digest_longer,
    a_member_of_which_only_a_part_ever_arrives_is_soon_gone,
    a_forgotten_node_of_which_only_a_part_arrives_is_soon_gone_again,
    a_node_that_restarts_is_not_sent_its_former_log,
    a_certificate_that_a_member_used_before_its_removal_does_not_matter;
    expensive:
    invented_nodes_are_listed_nowhere_and_keep_nobody_out,
    a_large_log_that_a_new_node_refuses_does_not_keep_it_from_joining,
);
