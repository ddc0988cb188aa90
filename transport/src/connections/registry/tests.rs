use super::*;
use crate::connections::allowance::RateLimits;
use crate::connections::code::CloseCode;
use crate::connections::link::{LinkParts, RemoteNode};
use crate::connections::queue::{SendQueue, TotalBytes};

#[derive(Debug)]
struct NoWire;

impl Wire for NoWire {
    fn remote(&self) -> SocketAddr {
        addr()
    }

    fn is_flushed(&self) -> bool {
        true
    }

    fn close(&self, _: CloseCode, _: &str) {}
}

fn addr() -> SocketAddr {
    "192.0.2.1:7".parse().unwrap()
}

fn link(token: u64, node_id: &str, by_us: bool) -> Arc<Link<NoWire>> {
    let queue = SendQueue::new(1_000, TotalBytes::new(1_000));
    let bucket = RateLimits::default().of(&node_id.into()).bucket;
    let parts = LinkParts { token, queue, bucket, inbox: None };
    let node = RemoteNode::Claimed(node_id.into());
    Arc::new(Link::new(parts, node, by_us.then(addr), NoWire))
}

fn serves(registry: &Registry<NoWire>, node_id: &str) -> Option<u64> {
    registry.of_node(node_id).map(|link| link.token)
}

#[test]
fn of_the_same_direction_the_newest_serves() {
    for by_us in [true, false] {
        let mut registry = Registry::new("m".into());
        assert_eq!(registry.admit(link(1, "a", by_us)), []);
        assert_eq!(registry.admit(link(2, "a", by_us)), [Surplus::Drain(1)]);
        assert_eq!(serves(&registry, "a"), Some(2));
        assert_eq!(registry.admit(link(3, "a", by_us)), [Surplus::Drain(2), Surplus::Close(1)]);
    }
}

#[test]
fn of_opposite_directions_the_one_dialled_by_the_smaller_id_serves_at_both_ends_in_any_order() {
    // Connection 1 was dialled by "a", connection 2 by "b".
    for order in [[1, 2], [2, 1]] {
        for (own, peer) in [("a", "b"), ("b", "a")] {
            let mut registry = Registry::new(own.into());
            let mut surplus = Vec::new();
            for token in order {
                let by_us = (token == 1) == (own == "a");
                surplus.extend(registry.admit(link(token, peer, by_us)));
            }
            assert_eq!(surplus, [Surplus::Drain(2)], "{own} {order:?}");
            assert_eq!(serves(&registry, peer), Some(1));
            assert_eq!(registry.of_token(2).map(|link| link.token), Some(1));
        }
    }
}

#[test]
fn one_that_was_superseded_serves_again_if_it_outlives_the_other() {
    let mut registry = Registry::new("m".into());
    registry.admit(link(1, "a", false));
    assert_eq!(registry.admit(link(2, "a", false)), [Surplus::Drain(1)]);
    assert_eq!(registry.remove(2).map(|link| link.token), Some(1));
    assert_eq!(serves(&registry, "a"), Some(1));
    assert_eq!(registry.admit(link(3, "a", false)), [Surplus::Drain(1)]);
    assert!(registry.remove(1).is_none(), "the other one serves");
    assert_eq!(registry.admit(link(4, "a", false)), [Surplus::Drain(3)]);
    registry.retire(3);
    assert!(registry.remove(4).is_none(), "it is to end");
    assert_eq!(serves(&registry, "a"), None);
}

#[test]
fn a_seed_is_reached_by_the_connection_that_serves_for_whoever_is_there() {
    let mut registry = Registry::new("b".into());
    registry.admit(link(1, "a", true));
    assert_eq!(registry.of_addr(addr()).map(|link| link.token), Some(1));
    registry.admit(link(2, "a", false));
    assert_eq!(registry.of_addr(addr()).map(|link| link.token), Some(2));
    registry.remove(1);
    assert!(registry.of_addr(addr()).is_none(), "the address may be another's by now");
    registry.remove(2);
    assert_eq!((registry.len(), registry.by_node.len(), registry.by_addr.len()), (0, 0, 0));
}

#[test]
fn a_connection_that_drains_without_another_serves_nobody() {
    let mut registry = Registry::new("a".into());
    registry.admit(link(1, "b", true));
    registry.retire(1);
    assert_eq!(serves(&registry, "b"), None, "so that a new one is dialled");
    assert!(registry.of_token(1).is_none());
    assert_eq!(registry.admit(link(2, "b", true)), []);
    assert_eq!(serves(&registry, "b"), Some(2));
}

#[test]
fn the_two_ends_of_a_connection_to_oneself_do_not_compete() {
    let mut registry = Registry::new("a".into());
    assert_eq!(registry.admit(link(1, "a", true)), []);
    assert_eq!(registry.admit(link(2, "a", false)), []);
    assert_eq!(registry.of_token(1).map(|link| link.token), Some(1));
    assert_eq!(registry.of_token(2).map(|link| link.token), Some(2));
}

#[test]
fn of_connections_under_our_own_id_the_newest_few_stay() {
    let mut registry = Registry::new("a".into());
    for token in 1..=8 {
        assert_eq!(registry.admit(link(token, "a", false)), []);
    }
    assert_eq!(registry.admit(link(9, "a", false)), [Surplus::Close(1)]);
}
