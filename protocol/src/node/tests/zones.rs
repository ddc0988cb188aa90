//! The zones of link-local addresses (rule P15).

use std::net::SocketAddr;
use std::time::Duration;

use super::net::{INTERVAL, Net, range};

fn link_local(host: usize, zone: u32) -> SocketAddr {
    format!("[fe80::{}%{zone}]:7280", host + 1).parse().unwrap()
}

/// Returns six hosts in zone 2. All but the last run a node.
fn settled(seed: u64) -> Net {
    let mut net = Net::new(seed, 6);
    (0..6).for_each(|host| net.hosts[host].addr = link_local(host, 2));
    (0..5).for_each(|host| net.start(host, range(2, 2)));
    net.settle();
    net.run_for(INTERVAL * 8);
    net
}

#[test]
fn a_member_that_joins_or_restarts_is_never_shown_without_a_zone() {
    for (seed, newcomer) in [(1, 5), (2, 5), (3, 4), (4, 4)] {
        let mut net = settled(seed);
        net.start(newcomer, range(2, 2));
        for _ in 0..2_000 {
            net.run_for(Duration::from_millis(1));
            for host in 0..4 {
                if let Some(state) = net.node(host).snapshot().node(&net.hosts[newcomer].node_id) {
                    assert_eq!(**state.advertise_addrs(), [link_local(newcomer, 2)], "at {host}");
                }
            }
        }
        assert!(net.is_converged());
    }
}

#[test]
fn a_message_from_an_address_that_is_not_proved_changes_no_zone() {
    let mut net = settled(1);
    let now = net.now;
    net.node_mut(1).set("key", "value", now).unwrap();
    net.node_mut(1).handle_timeout(now);
    let push = net.node_mut(1).poll_transmit().unwrap();
    net.inject(0, link_local(1, 3), &push.bytes);
    let state = net.node(0).snapshot().node("node-1").unwrap();
    assert_eq!(state.get("key"), Some("value"));
    assert_eq!(**state.advertise_addrs(), [link_local(1, 2)]);
}
