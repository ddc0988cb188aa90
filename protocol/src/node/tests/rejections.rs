//! Nodes without a common version (rules W3 and W4), and peers that report false versions.

use std::net::SocketAddr;
use std::time::Duration;

use super::net::{INTERVAL, Net, Sent, Sort, range};
use crate::wire::{Envelope, Kind, cluster_id_hash, unsupported};

const ELSEWHERE: ([u8; 4], u16) = ([192, 0, 2, 1], 1);

fn count(net: &Net, kind: Sort, from: usize) -> usize {
    net.sent.iter().filter(|sent| sent.is(kind) && sent.from == from).count()
}

#[test]
fn two_nodes_without_a_common_version_are_told_of_it_once_and_stay_quiet() {
    let mut net = Net::with(1, &[range(2, 2), range(3, 3)]);
    net.run_for(Duration::from_mins(2));
    for (host, other) in [(0, 1), (1, 0)] {
        let theirs = net.node(other).config().wire_versions;
        assert_eq!(net.version_notices(host), [(None, Some(net.hosts[other].addr), theirs)]);
        let counters = net.node(host).counters();
        assert!(counters.no_common_version > 100, "{counters:?}");
        assert_eq!(counters.rejected_version, count(&net, Sort::Unsupported, host) as u64);
        assert_eq!(counters.renegotiated, 0);

        // Each sends requests like a node that has no peers: in every round, and four times as
        // often in between. Each request is rejected once.
        let asked = count(&net, Sort::Request, host);
        let rejected = count(&net, Sort::Unsupported, other);
        assert!(asked <= 5 * 240 + 8, "{asked} questions");
        // A few are in transit.
        assert!(asked - 4 <= rejected && rejected <= asked, "{rejected} rejections of {asked}");
        assert_eq!(net.node(host).snapshot().nodes().count(), 1);
    }

    let others = |sent: &&Sent| !sent.is(Sort::Request) && !sent.is(Sort::Unsupported);
    assert_eq!(net.sent.iter().filter(others).count(), 0);
}

#[test]
fn nodes_without_a_common_version_find_each_other_once_one_is_upgraded() {
    for (upgraded, to) in [(0, range(2, 3)), (0, range(3, 3)), (1, range(2, 3)), (1, range(2, 2))] {
        let mut net = Net::with(2, &[range(2, 2), range(3, 3)]);
        net.run_for(Duration::from_secs(20));
        net.write(1 - upgraded, "key", Some("written while nobody understood"));
        net.stop(upgraded);
        net.start(upgraded, to);
        net.expect_within(4, &format!("agreement with node {upgraded} at {to}"), Net::is_converged);

        // A notice is repeated for another peer that arrives later.
        assert_eq!(net.version_notices(1 - upgraded).len(), 1);
        let other = net.node(1 - upgraded).config().wire_versions;
        net.stop(upgraded);
        net.start(upgraded, if other.oldest() == 2 { range(3, 3) } else { range(2, 2) });
        net.run_for(Duration::from_secs(20));
        assert_eq!(net.version_notices(1 - upgraded).len(), 2);
    }
}

#[test]
fn a_node_that_has_a_version_in_common_with_both_passes_on_what_they_write() {
    let mut net = Net::new(3, 4);
    net.start(1, range(2, 3));
    net.run_for(INTERVAL);
    // Both have the node in the middle as seed, and their other seed is not running.
    net.start(2, range(2, 2));
    net.start(3, range(3, 3));
    for host in 1..4 {
        net.write(host, "key", Some(&format!("of {host}")));
    }
    net.expect_within(10, "agreement", Net::is_converged);

    net.write(2, "key", None);
    net.write(3, "other", Some("later"));
    net.run_for(Duration::from_mins(1));
    assert!(net.is_converged());

    // They communicate only through the node in the middle, and each has reported the incompatible
    // peer once.
    assert_eq!(net.sent.iter().filter(|sent| sent.is_between(2, 3)).count(), 0);
    for (host, other) in [(2, 3), (3, 2)] {
        let peer = Some(&*net.hosts[other].node_id);
        let addr = Some(net.hosts[other].addr);
        let theirs = net.node(other).config().wire_versions;
        assert_eq!(net.version_notices(host), [(peer, addr, theirs)]);
        assert_eq!(net.node(host).counters().no_common_version, 1);
    }
    assert!(net.version_notices(1).is_empty());

    // Nor do they try to reach each other when one is dead, as nodes usually do.
    net.sent.clear();
    net.stop(3);
    net.run_for(Duration::from_mins(5));
    assert_eq!(net.node(2).snapshot().dead_nodes().count(), 1);
    assert_eq!(net.sent.iter().filter(|sent| sent.is_between(2, 3)).count(), 0);
    assert!(net.sent.iter().any(|sent| sent.is_between(1, 3)));
}

#[test]
fn a_peer_that_denies_every_version_is_asked_twice_and_no_more() {
    let mut net = Net::new(4, 2);
    net.start(0, range(2, 3));
    let nowhere = net.hosts[1].addr;
    net.run_for(INTERVAL);
    let cluster = cluster_id_hash("versions");
    let asked = net.sent.iter().rfind(|sent| sent.to == 1).unwrap().envelope;
    assert_eq!((asked.kind, asked.version), (Kind::Gossip as u8, 2));

    let deny = |nonce, oldest, newest| unsupported(range(oldest, newest), cluster, nonce);
    let again = net.inject(0, nowhere, &deny(asked.nonce, 3, 3));
    let [again] = &*again else { panic!("{} messages", again.len()) };
    let again = Envelope::parse(again).unwrap();
    assert_eq!((again.kind, again.version), (Kind::Gossip as u8, 3));

    // Neither a second nor a third time for the same request.
    assert!(net.inject(0, nowhere, &deny(asked.nonce, 3, 3)).is_empty());
    assert!(net.inject(0, nowhere, &deny(again.nonce, 2, 2)).is_empty());

    // Neither for a rejection of a version that it claims to support, nor for an unsolicited one.
    net.run_for(INTERVAL * 2);
    let asked = net.sent.iter().rfind(|sent| sent.to == 1).unwrap().envelope;
    assert!(net.inject(0, nowhere, &deny(asked.nonce, 2, 2)).is_empty());
    assert!(net.inject(0, nowhere, &deny(7, 3, 3)).is_empty());

    let counters = net.node(0).counters();
    assert_eq!((counters.renegotiated, counters.rejected_unsolicited), (1, 2));
    assert_eq!(counters.rejected_malformed, 2);
}

#[test]
fn a_rejection_is_never_answered() {
    let mut net = Net::new(5, 2);
    net.start(0, range(2, 3));
    let from = SocketAddr::from(ELSEWHERE);
    for version in 0..=u8::MAX {
        let rejection = unsupported(range(version, u8::MAX), cluster_id_hash("versions"), 7);
        assert!(net.inject(0, from, &rejection).is_empty(), "version {version}");
    }
}

#[test]
fn unknown_versions_use_bounded_memory_and_are_only_answered_within_the_cluster() {
    let mut net = Net::new(6, 2);
    net.start(0, range(2, 3));
    let from_the_future = |cluster| {
        let mut bytes = unsupported(range(4, 9), cluster, 0);
        bytes[3] = Kind::Gossip as u8;
        bytes
    };

    let ours = from_the_future(cluster_id_hash("versions"));
    for index in 0..5_000u32 {
        let from = SocketAddr::from((index.to_be_bytes(), 1));
        let answers = net.inject(0, from, &ours);
        let [answer] = &*answers else { panic!("{} answers", answers.len()) };
        assert!(answer.len() <= ours.len());
        assert_eq!(Envelope::parse(answer).unwrap().kind, Kind::Unsupported as u8);
    }

    assert!(net.node(0).out.incompatible.len() <= 1_024);
    assert!(net.inject(0, ELSEWHERE.into(), &from_the_future(1)).is_empty());
    assert_eq!(net.node(0).counters().no_common_version, 5_000);
}
