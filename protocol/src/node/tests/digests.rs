//! Digests between nodes with different member sets: new nodes, restarts and hash collisions.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::net::{INTERVAL, Net, Sort, range};
use crate::digest::{BUCKET, Cell, Digest, Heartbeats, Scope, Versions};
use crate::id::Incarnation;
use crate::salt::salted;
use crate::test_size::quick_or_full;

/// Returns the number of messages of this kind.
fn count(net: &Net, kind: Sort) -> usize {
    net.sent.iter().filter(|sent| sent.is(kind)).count()
}

/// Checks that no node has a later heartbeat of another than that node itself.
fn nobody_is_ahead(net: &Net) -> Result<(), String> {
    for observer in net.hosts.iter().filter_map(|host| host.node.as_ref()) {
        for owner in &net.hosts {
            let Some(node) = &owner.node else { continue };
            let Some(member) = observer.members.get(&owner.node_id) else { continue };
            let heard = member.vitals.heartbeat();
            let own = node.own.identity.heartbeat;
            if member.incarnation == node.own.identity.incarnation && heard > own {
                return Err(format!(
                    "{} has heartbeat {heard} of {}, which is at {own}",
                    observer.config.node_id, owner.node_id
                ));
            }
        }
    }
    Ok(())
}

/// Injects random restarts, writes, deletions and message loss.
///
/// Returns the number of rounds after which a node had a heartbeat that its owner has not reached.
fn disturb(net: &mut Net, seed: u64, rounds: u32) -> usize {
    let mut rng = StdRng::seed_from_u64(salted(seed));
    let hosts = net.hosts.len();
    let mut ahead = 0;
    for _ in 0..rounds {
        let host = rng.random_range(0..hosts);
        match rng.random_range(0..10) {
            0 => {
                net.stop(host);
                if rng.random_bool(0.5) {
                    net.run_for(INTERVAL * rng.random_range(0..20));
                }
                net.start(host, range(2, 2));
            }
            1 => net.loss = if net.loss > 0.0 { 0.0 } else { 0.3 },
            2..5 => net.write(host, &format!("key-{}", rng.random_range(0..5)), None),
            _ => {
                let value = rng.random_range(0..1_000_u32).to_string();
                net.write(host, &format!("key-{}", rng.random_range(0..5)), Some(&value));
            }
        }

        net.run_for(INTERVAL / 2);
        net.check_copies();
        ahead += usize::from(nobody_is_ahead(net).is_err());
    }

    net.loss = 0.0;
    ahead
}

#[test]
fn a_quiet_cluster_exchanges_digests_and_nothing_else() {
    let mut net = Net::with(1, &[range(2, 2); 8]);
    net.expect_within(10, "agreement", Net::is_converged);
    net.run_for(INTERVAL * 20);
    net.sent.clear();

    let in_doubt =
        |net: &Net| -> u64 { (0..8).map(|host| net.node(host).counters().rounds_in_doubt).sum() };
    let before = in_doubt(&net);
    net.run_for(INTERVAL * 40);
    let in_doubt = usize::try_from(in_doubt(&net) - before).unwrap();

    // One in each round, and in doubt two more and the silent members.
    let [requests, replies] = [Sort::Request, Sort::Reply].map(|sort| count(&net, sort));
    let expected = 8 * 40..=8 * 40 + 5 * (in_doubt + 1);
    assert!(expected.contains(&requests), "{requests} requests, {in_doubt} rounds in doubt");
    assert!(in_doubt < 8 * 40 / 20, "{in_doubt} rounds in doubt");

    // The exchanges of one round may straddle the start or the end of the count.
    assert!(replies.abs_diff(requests) <= 5, "{replies} replies to {requests} requests");
    let others = net.sent.len() - requests - replies;
    assert_eq!(others, 0, "{others} other messages");
}

#[test]
fn a_newcomer_makes_sets_differ_and_they_agree_again() {
    let mut net = Net::new(2, 8);
    for host in 0..7 {
        net.start(host, range(2, 2));
        // Pushes would bring the newcomer to all before they compare anything.
        net.node_mut(host).config.push_fanout = 0;
    }
    net.expect_within(10, "agreement of seven", Net::is_converged);
    net.run_for(INTERVAL * 10);
    assert!(net.hosts[..7].iter().all(|host| host.node.as_ref().unwrap().members.sets_agree));

    net.start(7, range(2, 2));
    let differ = |net: &Net| {
        net.hosts[..7].iter().any(|host| !host.node.as_ref().unwrap().members.sets_agree)
    };
    let mut differed = false;
    for _ in 0..2_500 {
        net.run_for(INTERVAL / 500);
        differed |= differ(&net);
    }
    assert!(differed, "the sets never differed: nothing was tested");

    net.expect_within(10, "agreement of eight", Net::is_converged);
    net.run_for(INTERVAL * 5);
    assert!(!differ(&net));
}

/// A small message can have millions of hashes, because they may be compressed.
#[test]
fn no_more_unknown_members_are_requested_than_a_node_may_know() {
    let mut net = Net::with(4, &[range(2, 2); 3]);
    net.settle();
    let [host, peer, ..] = &mut net.hosts[..] else { panic!() };
    let node = host.node.as_mut().unwrap();
    let peer = peer.node.as_ref().unwrap();

    let count = 100_000;
    let hashes = (0..count).collect();
    let cells = vec![Cell::Live { heartbeat: 0, age: 0 }; count as usize];
    let digest = Digest {
        scope: Scope::Range { start: "".into(), end: None, hashes },
        heartbeats: Heartbeats { cells, ..Heartbeats::default() },
        versions: Versions { hashes: vec![0; count as usize / BUCKET], listed: Vec::new() },
    };

    let header = peer.view().header(1, 0);
    let set = node.member_set();
    let layout = node.view().layout_of(set, &header, &digest).unwrap();
    let requested = node.view().compare_logs(&layout, &digest, &header, false).ours.len();
    assert!((1..=node.config.limits.max_nodes).contains(&requested), "{requested}");
}

#[test]
fn what_was_written_spreads_without_being_asked_for_in_full() {
    let mut net = Net::with(3, &[range(2, 2); 6]);
    net.expect_within(10, "agreement", Net::is_converged);
    net.run_for(INTERVAL * 10);
    for round in 0..20 {
        net.write(round % 6, "key", Some(&round.to_string()));
        net.expect_within(5, "the write is everywhere", Net::is_converged);
    }
    assert_eq!(nobody_is_ahead(&net), Ok(()));
}

#[test]
fn no_heartbeat_is_decoded_too_high_under_faults() {
    for seed in 0..quick_or_full(3, 12) {
        let mut net = Net::with(seed, &[range(2, 2); 6]);
        assert_eq!(disturb(&mut net, seed, 120), 0, "seed {seed}");
        net.expect_within(40, &format!("agreement with seed {seed}"), Net::is_converged);
    }
}

#[test]
fn hashes_that_collide_delay_and_do_no_lasting_harm() {
    // With one bit, half of all comparisons wrongly match.
    for seed in 100..quick_or_full(102, 112) {
        let mut net = Net::new(seed, 6);
        net.hash_mask = 1;
        // Nodes start in turn with ids between existing ones, so that positions shift.
        for (host, rounds) in [(0, 7), (5, 3), (2, 5), (4, 9), (1, 4), (3, 6)] {
            net.start(host, range(2, 2));
            for _ in 0..rounds * 10 {
                net.run_for(INTERVAL / 10);
            }
        }

        disturb(&mut net, seed, 120);
        net.expect_within(80, &format!("agreement with seed {seed}"), Net::is_converged);
        let healed = |net: &Net| nobody_is_ahead(net).is_ok();
        net.expect_within(40, &format!("true heartbeats with seed {seed}"), healed);
    }
}

#[test]
fn an_owner_overtakes_a_forged_heartbeat() {
    // As after a forgery, or a collision of 64-bit hashes.
    for (seed, ahead) in [(1, 1), (2, 3), (3, 17), (6, 1_001), (7, 1_001), (5, 1_022)] {
        let mut net = Net::with(seed, &[range(2, 2); 6]);
        net.expect_within(10, "agreement", Net::is_converged);
        net.run_for(INTERVAL * 20);
        assert_eq!(nobody_is_ahead(&net), Ok(()));

        // A forged heartbeat is ignored directly after a real one, so repeat it until it sticks.
        while nobody_is_ahead(&net).is_ok() {
            net.run_for(INTERVAL / 10);
            net.forge_heartbeat(1, 3, net.node(3).own.identity.heartbeat + ahead);
        }

        let healed = |net: &Net| nobody_is_ahead(net).is_ok();
        // That takes a request from the owner to a peer that has the forged one, which is random.
        net.expect_within(100, &format!("{ahead} ahead, and surpassed"), healed);
        net.expect_within(1, "all see all", Net::is_converged);
    }
}

#[test]
fn a_cluster_of_both_versions_agrees_whatever_happens() {
    for seed in 200..206 {
        let ranges = [range(2, 2), range(2, 3), range(2, 3), range(2, 2), range(2, 3)];
        let mut net = Net::with(seed, &ranges);
        // Restarted nodes then read only the older version.
        disturb(&mut net, seed, 80);
        net.expect_within(40, &format!("agreement with seed {seed}"), Net::is_converged);
    }
}

#[test]
fn a_cluster_recovers_from_a_long_outage() {
    let mut net = Net::with(7, &[range(2, 2); 6]);
    net.expect_within(10, "agreement", Net::is_converged);
    net.loss = 1.0;
    net.run_for(Duration::from_mins(1));
    net.loss = 0.0;
    net.expect_within(20, "agreement after the silence", Net::is_converged);
    assert_eq!(nobody_is_ahead(&net), Ok(()));
}

/// A member can choose its incarnation until the sets of two nodes have the same fingerprint, and
/// tell each of them another one.
#[test]
fn member_sets_with_the_same_fingerprint_separate_nobody() {
    let mut net = Net::new(1, 4);
    net.verified = true;
    // Otherwise the search would take minutes.
    net.hash_mask = 0xFF_FFFF;
    (0..4).for_each(|host| net.start(host, range(2, 2)));
    net.settle();

    const NONCE: u64 = 0;
    let mut with = |host, name: &str, boot| {
        let node = net.node_mut(host);
        let run = Incarnation { generation_id: 1, boot };
        let member = node.liveness.new_member(run, 1, Duration::ZERO, node.now);
        node.members.insert(name.into(), member);
        let hash = node.members.hash();
        hash.fingerprint(node.member_set().hash(), NONCE)
    };
    let known: BTreeMap<u64, u64> = (0..1 << 13).map(|boot| (with(0, "a", boot), boot)).collect();
    let boot = (0..).find_map(|boot| known.get(&with(3, "z", boot)).copied()).unwrap();
    for host in 0..3 {
        with(host, "a", boot);
    }

    for _ in 0..4_000 {
        // The member can also claim to have the same set as node-3.
        net.node_mut(3).members.sets_agree = true;
        net.run_for(INTERVAL / 100);
    }

    for host in 0..3 {
        let member = net.node(host).members.get("node-3").unwrap();
        assert!(member.is_live(), "node-{host}");
    }
}
