//! Injects network faults into a test cluster.
//!
//! The in-memory network applies them. The cluster only keeps a copy of the settings for its
//! report.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use chitchat_transport::memory::{Conditions, NetworkStats};

use super::builder::addr_of;
use super::cluster::Cluster;

impl<A> Cluster<A> {
    /// Changes the network conditions for all future messages.
    ///
    /// They cover latency, bandwidth, loss, duplication, reordering and the maximum message size.
    /// Links with [their own conditions](Self::set_conditions_between) keep them, and partitions
    /// remain.
    pub fn set_conditions(&mut self, conditions: Conditions) {
        self.history.done(format!("network conditions: {conditions:?}"));
        self.network.set_conditions(conditions.clone());
        self.setup.conditions = conditions;
    }

    /// Changes the conditions for messages from the nodes in `from` to those in `to`.
    ///
    /// The opposite direction is unaffected. `None` restores the general conditions.
    #[track_caller]
    pub fn set_conditions_between(
        &mut self,
        from: &[usize],
        to: &[usize],
        conditions: Option<Conditions>,
    ) {
        let senders = self.addrs(from);
        let receivers = self.addrs(to);
        self.network.set_conditions_between(&senders, &receivers, conditions.as_ref());

        for pair in pairs(from, to) {
            match &conditions {
                Some(conditions) => self.links.insert(pair, conditions.clone()),
                None => self.links.remove(&pair),
            };
        }

        let description =
            conditions.map_or("default".to_owned(), |conditions| format!("{conditions:?}"));
        self.history.done(format!("network conditions from {from:?} to {to:?}: {description}"));
    }

    /// Drops all messages between two groups of nodes, in both directions.
    ///
    /// Nodes in neither group can reach both. Messages in transit still arrive.
    ///
    /// # Panics
    ///
    /// Panics if a node is in both groups.
    #[track_caller]
    pub fn partition(&mut self, one: &[usize], other: &[usize]) {
        let both: Vec<_> = one.iter().filter(|node| other.contains(node)).collect();
        assert!(both.is_empty(), "nodes cannot be on both sides of a partition: {both:?}");

        self.network.partition(&self.addrs(one), &self.addrs(other));
        self.blocked.extend(pairs(one, other));
        self.blocked.extend(pairs(other, one));
        self.history.done(format!("partition between {one:?} and {other:?}"));
    }

    /// Drops all messages between a node and all others that exist now, in both directions.
    #[track_caller]
    pub fn isolate(&mut self, node: usize) {
        let others: Vec<usize> = (0..self.hosts.len()).filter(|other| *other != node).collect();
        self.partition(&[node], &others);
    }

    /// Drops all messages from nodes in `from` to nodes in `to`, in this direction only.
    #[track_caller]
    pub fn block(&mut self, from: &[usize], to: &[usize]) {
        self.network.block(&self.addrs(from), &self.addrs(to));
        self.blocked.extend(pairs(from, to));
        self.history.done(format!("messages from {from:?} to {to:?} are blocked"));
    }

    /// Lets the [dials of streams](crate::ChitchatHandle::connect) from nodes in `from` to nodes in
    /// `to` time out, as if the latter were behind NAT.
    ///
    /// Gossip, open streams and dials in the opposite direction are unaffected.
    #[track_caller]
    pub fn block_dials(&mut self, from: &[usize], to: &[usize]) {
        self.network.block_dials(&self.addrs(from), &self.addrs(to));
        self.history.done(format!("dials from {from:?} to {to:?} are blocked"));
    }

    /// Removes all partitions and blocks, without changing the network conditions.
    pub fn heal(&mut self) {
        self.network.heal();
        self.blocked.clear();
        self.history.done("the network heals");
    }

    /// Returns the number of messages that the network has sent, delivered and dropped.
    #[must_use]
    pub fn network_stats(&self) -> NetworkStats {
        self.network.stats()
    }

    /// Returns the addresses of these nodes, and panics if one does not exist.
    #[track_caller]
    fn addrs(&self, nodes: &[usize]) -> Vec<SocketAddr> {
        for node in nodes {
            self.host(*node);
        }
        nodes.iter().copied().map(addr_of).collect()
    }
}

fn pairs(from: &[usize], to: &[usize]) -> BTreeSet<(usize, usize)> {
    from.iter().flat_map(|from| to.iter().map(move |to| (*from, *to))).collect()
}
