//! Rolling upgrades of a running cluster.

use std::time::Duration;

use super::net::{INTERVAL, Net, Sort, range};
use crate::event::Notice;
use crate::test_size::quick_or_full;
use crate::wire::VersionRange;

/// All running nodes write a key, and delete the one from two calls ago.
fn write_everywhere(net: &mut Net, time: usize) {
    for host in 0..net.hosts.len() {
        net.write(host, &format!("key-{time}"), Some(&format!("{time} of {host}")));
        net.write(host, "counter", Some(&time.to_string()));
        if let Some(before) = time.checked_sub(2)
            && net.hosts[host].written.contains_key(&format!("key-{before}"))
        {
            net.write(host, &format!("key-{before}"), None);
        }
    }
}

/// Restarts each node with another build, while all nodes write and some messages are lost. After
/// each restart, all nodes must converge.
fn upgrade(net: &mut Net, to: VersionRange, time: &mut usize) {
    for host in 0..net.hosts.len() {
        // These writes are still in transit when the process ends.
        write_everywhere(net, *time);
        net.start(host, to);
        *time += 1;
        for _ in 0..4 {
            write_everywhere(net, *time);
            *time += 1;
            net.run_for(INTERVAL / 2);
        }

        let what = format!("agreement after node {host} went to {to}");
        net.expect_within(30, &what, Net::is_converged);
        for (id, host) in net.hosts.iter().enumerate() {
            let dead = host.node.as_ref().unwrap().snapshot().dead_nodes().count();
            assert_eq!(dead, 0, "node {id} lists somebody as dead");
        }
    }
}

fn assert_all_in(net: &mut Net, version: u8) {
    // Until then, a node that has started may still ask a seed that it does not know yet.
    net.run_for(Duration::from_secs(20));
    net.sent.clear();
    net.run_for(Duration::from_secs(10));
    assert!(net.sent.len() > 100);
    let other = net.sent.iter().find(|sent| sent.envelope.version != version);
    assert!(other.is_none(), "{other:?}");
    assert!(!net.sent.iter().any(|sent| sent.is(Sort::Unsupported)));
}

#[test]
fn a_cluster_is_upgraded_node_by_node_without_a_lost_write() {
    for seed in 0..quick_or_full(1, 8) {
        let mut net = Net::with(seed, &[range(2, 2); 7]);
        net.loss = 0.05;
        let mut time = 0;
        write_everywhere(&mut net, time);
        net.expect_within(30, "agreement at first", Net::is_converged);
        assert_all_in(&mut net, 2);

        upgrade(&mut net, range(2, 3), &mut time);
        assert_all_in(&mut net, 3);
        // No node is limited to version 3 yet, so that nodes with the old build can return.
        upgrade(&mut net, range(3, 3), &mut time);
        assert_all_in(&mut net, 3);

        for (id, host) in net.hosts.iter().enumerate() {
            let counters = host.node.as_ref().unwrap().counters();
            assert_eq!(counters.no_common_version, 0, "node {id}, seed {seed}");
            assert_eq!(counters.rejected_malformed, 0, "node {id}, seed {seed}");
            let is_incompatible =
                |notice: &Notice| matches!(notice, Notice::UnsupportedVersion { .. });
            assert!(!host.notices.iter().any(is_incompatible), "node {id}, seed {seed}");
        }
    }
}

#[test]
fn an_upgrade_can_be_taken_back() {
    let mut net = Net::with(20, &[range(2, 2); 5]);
    let mut time = 0;
    upgrade(&mut net, range(2, 3), &mut time);
    upgrade(&mut net, range(2, 2), &mut time);
    assert_all_in(&mut net, 2);
}
