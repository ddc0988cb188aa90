//! Peers that connect through a proxy in front of this node (rule P7).

use std::net::SocketAddr;
use std::sync::Arc;

use super::net::{INTERVAL, Net, Sort, range};
use crate::addresses::{HostAddr, Routes};
use crate::config::Config;
use crate::limits::LinkLimits;
use crate::node::Node;
use crate::snapshot::NodeStatus;
use crate::time::Timestamp;

#[test]
fn a_peer_whose_address_leads_back_here_is_reached_by_its_return_path() {
    let mut net = Net::with(1, &[range(2, 2); 2]);
    net.settle();

    let proxy = net.hosts[1].addr;
    net.node_mut(0).own.addresses.record_loop(proxy, Timestamp::MAX);
    net.run_for(INTERVAL * 40);

    net.sent.clear();
    net.run_for(INTERVAL * 4);
    assert!(net.sent.iter().any(|sent| sent.from == 0 && sent.is(Sort::Request)));

    let now = net.now;
    net.node_mut(0).leave(now);
    net.expect_within(4, "the leave completes", |net| net.node(0).leave_outcome().is_some());
    net.stop(0);
    assert_eq!(net.node(1).snapshot().node("node-0").unwrap().status(), NodeStatus::Left);
}

#[derive(Debug)]
struct PrivateHost;

impl Routes for PrivateHost {
    fn source_for(&self, _: SocketAddr) -> Option<HostAddr> {
        Some(HostAddr::new([10, 0, 1, 2].into(), false))
    }
}

fn addr(text: &str) -> SocketAddr {
    text.parse().unwrap()
}

/// Creates a node that listens on port 8080 of a [`PrivateHost`].
fn wildcard_node(seed: SocketAddr) -> Node {
    let mut config = Config::new("cluster", "web-0.prod");
    config.bound_addrs = vec![addr("0.0.0.0:8080")];

    let mut node = Node::new(config, LinkLimits::default(), 1, Timestamp::ZERO).unwrap();
    node.set_routes(Arc::new(PrivateHost));
    node.set_seed_addrs(vec![seed]);
    node
}

#[test]
fn a_seed_address_is_advertised_only_until_it_turns_out_to_be_a_balancer() {
    let [own, peer, seed] = ["10.0.1.2:8080", "10.0.2.2:8080", "10.0.9.2:80"].map(addr);

    for has_other_replied in [true, false] {
        let now = Timestamp::ZERO;
        let mut node = wildcard_node(seed);

        // So far, this could be a gateway that forwards a port.
        node.record_loop(seed, "10.0.1.1:40000".parse().unwrap(), now);
        node.record_own_address("web-1.prod", peer, None, seed, false);
        assert_eq!(node.own.addresses.advertised(), [seed]);

        if has_other_replied {
            node.join.seeds.record_reply(seed, "web-2.prod");
        } else {
            node.record_loop(seed, own, now);
        }
        node.record_own_address("web-1.prod", peer, None, seed, false);
        assert_eq!(node.own.addresses.advertised(), [own]);
    }
}

#[test]
fn a_public_address_behind_one_to_one_nat_is_not_mistaken_for_a_balancer() {
    let own = "10.0.1.2:8080";
    let cases = [
        ["203.0.113.1:8080", "203.0.113.2:8080", "203.0.113.1:8080"],
        ["203.0.113.1:443", "203.0.113.2:8080", own],
        ["203.0.113.1:8080", "10.0.2.2:8080", own],
        ["10.0.9.2:8080", "10.0.2.2:8080", own],
    ];

    for [seed, peer, expected] in cases.map(|case| case.map(addr)) {
        for has_other_replied in [true, false] {
            let mut node = wildcard_node(seed);
            node.record_own_address("web-1.prod", peer, None, addr(own), false);
            if has_other_replied {
                node.join.seeds.record_reply(seed, "web-2.prod");
            } else {
                node.record_loop(seed, addr(own), Timestamp::ZERO);
            }

            node.record_own_address("web-1.prod", peer, None, seed, false);
            let expected = if has_other_replied { addr(own) } else { expected };
            assert_eq!(node.own.addresses.advertised(), [expected], "{seed}, seen by {peer}");
        }
    }
}

#[test]
fn the_address_of_a_departed_seed_can_move_to_this_node() {
    let mut net = Net::with(1, &[range(2, 2); 2]);
    net.settle();

    let seed = net.hosts[0].addr;
    net.node_mut(1).own.addresses = wildcard_node(seed).own.addresses;
    let advertises_seed = |net: &mut Net| {
        net.node_mut(1).record_own_address("node-2", addr("10.0.0.3:7280"), None, seed, false);
        net.node(1).own.addresses.advertised() == [seed]
    };
    assert!(!advertises_seed(&mut net));

    net.stop(0);
    net.expect_within(40, "the seed is dead", Net::is_converged);
    assert!(advertises_seed(&mut net));
}
