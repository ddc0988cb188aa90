//! Connects address discovery to the node (rule P9).
//!
//! [`Addresses`] decides which addresses to advertise, and which to *test* with a request. This
//! module passes it replies and routes, sends the tests, and writes the result to this node's log.

use std::net::SocketAddr;
use std::sync::Arc;

use rand::rngs::StdRng;

use crate::addresses::{
    AddressInputs, Addresses, FamilyStatus, HostAddr, IpFamily, Reply, Routes, assign_zone,
};
use crate::event::Notice;
use crate::log::{KEY_ADDRS, canonical, decode_addrs, encode_addrs, encode_candidates};
use crate::node::exchange::Purpose;
use crate::node::{Node, Target};
use crate::time::Timestamp;

/// Rounds between two checks of the addresses. A check looks up routes, which rarely change, so it
/// would be wasted in every round.
const CHECK_EVERY: u64 = 4;

impl Node {
    /// Sets the host's current addresses, with the preferred one of each family first.
    ///
    /// Call this at startup, and whenever they change. It lets a node that listens on `0.0.0.0` and
    /// `[::]` advertise both families, even if its seeds use only one. Otherwise the node only
    /// advertises the families over which peers happen to reply.
    pub fn set_host_addrs(&mut self, addrs: &[HostAddr]) {
        self.own.addresses.set_host_addrs(addrs, &self.join.seeds.addrs);
    }

    /// Gives the node access to the host's routing table.
    ///
    /// The node then keeps to the interfaces that reach its cluster, and advertises the source
    /// address of its routes there. Without routes, it advertises the address that its peers
    /// observe. [`Node::set_host_addrs`] must list every address that `routes` can return.
    pub fn set_routes(&mut self, routes: Arc<dyn Routes>) {
        self.own.addresses.set_routes(routes);
    }

    /// Returns this node's reachability over IPv4 and over IPv6, in that order.
    ///
    /// An element is `None` if the node has no socket of that family.
    pub fn families(&self, now: Timestamp) -> [Option<FamilyStatus>; 2] {
        IpFamily::ALL
            .map(|family| self.own.addresses.family_status(family, &self.liveness.lag, now))
    }

    /// Borrows [`Addresses`] together with its inputs.
    fn split_for_addresses(&mut self) -> (&mut Addresses, AddressInputs<'_>, &mut StdRng) {
        let inputs =
            AddressInputs { seeds: &self.join.seeds.addrs, members: &self.members, now: self.now };
        (&mut self.own.addresses, inputs, &mut self.rng)
    }

    /// Records a reply as evidence of this node's address. The arguments are those of a [`Reply`].
    pub(in crate::node) fn record_own_address(
        &mut self,
        peer: &str,
        from: SocketAddr,
        sent_to: Option<SocketAddr>,
        seen: SocketAddr,
        has_temporary_port: bool,
    ) {
        let sees_foreign_seed =
            self.join.seeds.is_foreign(&canonical(seen), &self.config.node_id, &self.members);
        let sees_looping_seed = self.join.seeds.seems_proxy(&canonical(seen));
        let reply = Reply {
            peer,
            from,
            sent_to,
            seen,
            has_temporary_port,
            sees_foreign_seed,
            sees_looping_seed,
        };

        let (addresses, inputs, _) = self.split_for_addresses();
        if let Some(reason) = addresses.record_reply(reply, inputs) {
            self.report_addrs(reason);
        }
    }

    /// Applies the IPv6 zone of a message's source address to link-local members (rule P15).
    pub(in crate::node) fn record_zone(
        &mut self,
        validated_sender: Option<&str>,
        from: SocketAddr,
    ) {
        let changed = assign_zone(&mut self.members, validated_sender, from);
        self.out.dirty.extend(changed);
    }

    /// Follows the host's routes, and sends the tests that are due. Called in each round.
    pub(in crate::node) fn check_addresses(&mut self) {
        if !self.out.counters.rounds.is_multiple_of(CHECK_EVERY) {
            return;
        }

        let (addresses, inputs, _) = self.split_for_addresses();
        let has_changed = addresses.review(inputs);
        if has_changed {
            self.report_addrs("the interfaces that reach the cluster have changed".to_owned());
        }

        // New connections would disturb a join or a leave.
        if self.join.catch_up.has_joined() && self.departure.is_none() {
            let (addresses, inputs, rng) = self.split_for_addresses();
            for addr in addresses.take_tests(inputs, rng) {
                self.gossip_with(Target::addr(addr), Purpose::Round);
            }
            self.announce_addrs();
        }
    }

    /// Announces advertised addresses that have changed, and tells the operator why.
    fn report_addrs(&mut self, reason: String) {
        let announced = self.own.log.state().get(KEY_ADDRS).and_then(|entry| entry.value());
        let from = announced.map(decode_addrs).unwrap_or_default();
        let to = self.own.addresses.advertised().to_vec();
        self.out.notify(Notice::AdvertisedAddrsChanged { from, to, reason });
        self.announce_addrs();
    }

    /// Writes the advertised addresses, and those that peers should test, to the log if changed.
    fn announce_addrs(&mut self) {
        let mut text = encode_addrs(self.own.addresses.advertised());
        encode_candidates(&mut text, &self.own.addresses.candidates());
        if self.own.log.state().get(KEY_ADDRS).and_then(|entry| entry.value()) == Some(&text) {
            return;
        }

        let before = self.own.log.version();
        self.own.log.set_reserved(KEY_ADDRS, &text, self.now);
        self.out.dirty.insert(self.config.node_id.clone());
        self.push_own(before);
    }
}
