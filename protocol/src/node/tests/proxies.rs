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
    let mut net = Net::with(1, &[range(1, 2); 2]);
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

#[test]
fn a_seed_address_is_advertised_only_until_it_turns_out_to_be_a_balancer() {
    #[derive(Debug)]
    struct Host;

    impl Routes for Host {
        fn source_for(&self, _: SocketAddr) -> Option<HostAddr> {
            Some(HostAddr::new([10, 0, 1, 2].into(), false))
        }
    }

    let [any, own, peer, seed] = ["0.0.0.0:8080", "10.0.1.2:8080", "10.0.2.2:8080", "10.0.9.2:80"]
        .map(|addr| addr.parse::<SocketAddr>().unwrap());
    let mut config = Config::new("cluster", "web-0.prod");
    config.bound_addrs = vec![any];

    for has_other_replied in [true, false] {
        let now = Timestamp::ZERO;
        let mut node = Node::new(config.clone(), LinkLimits::default(), 1, now).unwrap();
        node.set_routes(Arc::new(Host));
        node.set_seed_addrs(vec![seed]);

        // So far, this could be a gateway that forwards a port.
        node.record_loop(seed, "10.0.1.1:40000".parse().unwrap(), now);
        node.record_own_address("web-1.prod", peer, None, seed);
        assert_eq!(node.own.addresses.advertised(), [seed]);

        if has_other_replied {
            node.seeds.record_reply(seed, "web-2.prod");
        } else {
            node.record_loop(seed, own, now);
        }
        node.record_own_address("web-1.prod", peer, None, seed);
        assert_eq!(node.own.addresses.advertised(), [own]);
    }
}
