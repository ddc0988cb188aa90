//! Peers that connect through a proxy in front of this node (rule P7).

use super::net::{INTERVAL, Net, Sort, range};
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
