//! Selection of the wire version (rules W1 and W2).

use std::time::Duration;

use super::net::{INTERVAL, Net, Sent, Sort, range};
use crate::wire::VersionRange;

/// Returns the number of messages between two nodes in versions 2 and 3.
fn counts(net: &Net, a: usize, b: usize) -> (usize, usize) {
    let between = |version| {
        let in_version = |sent: &&Sent| {
            sent.is_between(a, b) && !sent.is(Sort::Unsupported) && sent.envelope.version == version
        };
        net.sent.iter().filter(in_version).count()
    };
    (between(2), between(3))
}

fn rejections(net: &Net) -> usize {
    net.sent.iter().filter(|sent| sent.is(Sort::Unsupported)).count()
}

#[test]
fn each_pair_talks_in_the_newest_version_that_both_have() {
    let mut net = Net::with(1, &[range(2, 2), range(2, 3), range(2, 3)]);
    for host in 0..3 {
        net.write(host, "key", Some("value"));
    }
    net.expect_within(10, "agreement", Net::is_converged);
    net.run_for(Duration::from_secs(5));

    net.sent.clear();
    net.run_for(Duration::from_secs(30));

    for host in [1, 2] {
        let (first, second) = counts(&net, 0, host);
        assert!(first > 20 && second == 0, "{first} and {second} with node {host}");
    }
    let (first, second) = counts(&net, 1, 2);
    assert!(first == 0 && second > 20, "{first} and {second} between the newer ones");
    assert_eq!(rejections(&net), 0);
}

#[test]
fn every_message_says_what_its_sender_reads() {
    let ranges = [range(2, 2), range(2, 3), range(3, 3)];
    let mut net = Net::with(2, &ranges);
    net.run_for(Duration::from_secs(10));
    for sent in &net.sent {
        assert_eq!(sent.envelope.versions(), Ok(ranges[sent.from]));
    }
    assert!(rejections(&net) > 0, "the first and the last have no version in common");
}

#[test]
fn wire_versions_come_from_the_log_before_the_first_message() {
    // The last two have only the first as seed, and learn of each other through it.
    let mut net = Net::new(3, 4);
    net.start(0, range(2, 2));
    net.start(2, range(2, 3));
    net.start(3, range(2, 3));
    net.run_for(Duration::from_secs(30));
    assert!(net.is_converged());
    let (first, second) = counts(&net, 2, 3);
    assert!(first == 0 && second > 20, "{first} and {second}");
    assert_eq!(rejections(&net), 0);
}

#[test]
fn a_peer_that_reads_only_later_versions_is_asked_again_in_one_of_them() {
    let mut net = Net::with(4, &[range(2, 3), range(3, 3)]);
    net.write(0, "key", Some("of the first"));
    net.write(1, "key", Some("of the second"));
    net.expect_within(4, "agreement", Net::is_converged);
    net.run_for(Duration::from_secs(30));
    assert!(net.is_converged());

    // Once the peer's versions are known, nothing is rejected any more.
    let renegotiated = net.node(0).counters().renegotiated;
    let rejected = net.node(1).counters().rejected_version;
    assert!((1..=4).contains(&renegotiated), "{renegotiated} questions again");
    assert_eq!(renegotiated, rejected);
    assert_eq!(net.node(0).counters().no_common_version, 0);
    assert!(net.version_notices(0).is_empty() && net.version_notices(1).is_empty());
}

#[test]
fn a_rejected_version_does_not_make_a_join_wait_for_a_timer() {
    let mut net = Net::new(7, 3);
    (0..2).for_each(|host| net.start(host, range(3, 3)));
    net.run_for(Duration::from_secs(10));

    net.start(2, range(2, 3));
    net.run_for(INTERVAL / 5);
    assert!(rejections(&net) > 0);
    assert!(net.node(2).is_synced());
}

#[test]
fn pushes_and_transfers_use_the_version_of_each_recipient() {
    let mut net = Net::with(6, &[range(2, 3), range(2, 3), range(2, 2), range(3, 3)]);
    net.settle();
    net.run_for(Duration::from_secs(10));

    for len in [10, 20_000] {
        net.sent.clear();
        net.write(0, "key", Some(&"x".repeat(len)));
        net.expect_within(4, "agreement", Net::is_converged);

        for (host, version) in [(1, 3), (2, 2), (3, 3)] {
            let sent = || net.sent.iter().filter(|sent| (sent.from, sent.to) == (0, host));
            assert!(sent().any(|sent| sent.is(Sort::Push)));
            assert!(sent().all(|sent| sent.envelope.version == version), "to node {host}");
        }
    }
}

#[test]
fn the_version_is_chosen_again_after_a_restart() {
    for (before, after) in [(range(2, 3), range(2, 2)), (range(2, 2), range(3, 3))] {
        let mut net = Net::with(5, &[range(2, 3), before]);
        net.expect_within(10, "agreement", Net::is_converged);

        net.start(1, after);
        net.write(1, "key", Some("value"));
        net.expect_within(10, "agreement again", Net::is_converged);
        net.run_for(Duration::from_secs(5));

        net.sent.clear();
        net.run_for(Duration::from_secs(10));
        let (first, second) = counts(&net, 0, 1);
        let (expected, other) = if after.newest() == 2 { (first, second) } else { (second, first) };
        assert!(expected > 10 && other == 0, "{first} and {second}");
        assert!(net.version_notices(0).is_empty(), "{:?}", net.version_notices(0));
    }
}

#[test]
fn ranges_are_read_as_they_are_announced() {
    for (oldest, newest) in [(0, 0), (1, 1), (1, 2), (7, 255)] {
        let range = range(oldest, newest);
        assert_eq!(VersionRange::from_text(&range.to_string()), Some(range));
    }
    for text in ["", "1", "-", "1-", "-2", "2-1", "1-256", "1-2-3", " 1-2", "1 - 2", "a-b"] {
        assert_eq!(VersionRange::from_text(text), None, "{text:?}");
    }
}
