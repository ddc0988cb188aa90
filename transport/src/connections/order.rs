//! Orders the addresses of a peer for dialling, starting with those that have worked before.

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::sync::Arc;

use lru::LruCache;

/// Bounds `by_node`, which would otherwise grow with every node id ever dialled. It is four times
/// the default `max_connections`. A node that is evicted is dialled in the default order, which
/// costs 250 ms for each silent address that comes first.
const MAX_NODES: NonZeroUsize = NonZeroUsize::new(1_024).expect("it is not zero");

/// Where the latest dials have succeeded.
#[derive(Debug)]
pub(crate) struct DialOrder {
    /// The address of the latest successful dial, which determines the preferred family.
    latest: Option<SocketAddr>,
    /// The address at which each node was last reached. Only for nodes with several addresses.
    by_node: LruCache<Arc<str>, SocketAddr>,
}

impl Default for DialOrder {
    fn default() -> Self {
        // `LruCache::new` would allocate the whole capacity up front.
        let mut by_node = LruCache::unbounded();
        by_node.resize(MAX_NODES);
        Self { latest: None, by_node }
    }
}

impl DialOrder {
    /// Returns `addrs` in the order in which to dial them.
    ///
    /// The address at which `node` was last reached comes first. The others alternate between the
    /// families (RFC 8305, section 4), beginning with the one that last worked, or with IPv6.
    pub(crate) fn sort(&self, addrs: Vec<SocketAddr>, node: Option<&Arc<str>>) -> Vec<SocketAddr> {
        let count = addrs.len();
        let ipv4_first = self.latest.is_some_and(|addr| addr.is_ipv4());
        let (first, second): (Vec<_>, Vec<_>) =
            addrs.into_iter().partition(|addr| addr.is_ipv4() == ipv4_first);
        let turns = (0..count).flat_map(|turn| [first.get(turn), second.get(turn)]);
        let mut order: Vec<SocketAddr> = turns.flatten().copied().collect();

        // The sort is stable, so this only moves one address to the front.
        let last_reached = node.and_then(|node| self.by_node.peek(node));
        order.sort_by_key(|addr| Some(addr) != last_reached);
        order
    }

    /// Puts `addr` first for `node`, and its family first for nodes that have not been dialled.
    pub(crate) fn prefer(&mut self, addr: SocketAddr, node: &Arc<str>) {
        self.latest = Some(addr);
        self.by_node.put(Arc::clone(node), addr);
    }

    /// Records a successful dial to `addr`.
    ///
    /// `node` is the expected node, if any, and `addr_count` the number of its addresses.
    pub(crate) fn reached(&mut self, addr: SocketAddr, node: Option<&Arc<str>>, addr_count: usize) {
        // Except for the first seed, a dial without a node id does not change the preferred family.
        // It may only be testing a family that few peers have.
        if node.is_some() || self.latest.is_none() {
            self.latest = Some(addr);
        }

        if let Some(node) = node
            && (addr_count > 1 || self.by_node.contains(node))
        {
            self.by_node.put(Arc::clone(node), addr);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addrs() -> [SocketAddr; 4] {
        ["192.0.2.1:1", "192.0.2.2:1", "[2001:db8::1]:1", "192.0.2.3:1"].map(|a| a.parse().unwrap())
    }

    #[test]
    fn families_take_turns_and_ipv6_begins() {
        let [a, b, six, c] = addrs();
        assert_eq!(DialOrder::default().sort(addrs().into(), None), [six, a, b, c]);
    }

    #[test]
    fn the_address_and_the_family_that_have_worked_come_first() {
        let [a, b, six, c] = addrs();
        let (mut order, node) = (DialOrder::default(), Arc::from("node"));
        order.reached(b, Some(&node), 4);
        order.reached(six, None, 1);
        assert_eq!(order.sort(addrs().into(), Some(&node)), [b, a, six, c]);
        assert_eq!(order.sort(addrs().into(), Some(&"other".into())), [a, six, b, c]);
    }
}
