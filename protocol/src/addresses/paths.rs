//! Chooses among a member's addresses and paths, so that gossip stays on the cluster's network.
//!
//! *The cluster's network* consists of the interfaces through which the seeds reply. A *path* is
//! the return route of a member's last message. Paths persist, because each reply follows its
//! request, and an open connection stays in use. When the cluster moves to another network, the
//! node therefore *tests* the member's address there by sending a request to it (rule P9):
//!
//! ```text
//! message over another interface ──► test the member's address on the network ──► reply
//! ```
//!
//! The path of that reply replaces the old one, and so does its connection in the transport.
//! Without a reply, the old path stays.

use std::net::SocketAddr;
use std::sync::Arc;

use crate::addresses::{Addresses, IpFamily};
use crate::id::NodeId;
use crate::log::canonical;
use crate::members::{Contact, Members};
use crate::path::Path;
use crate::time::Timestamp;
use crate::tuning::{Intervals, PATH_LIFETIME};

/// The maximum backoff between the tests of a member. Each may cost a handshake, but until one
/// succeeds, gossip uses the wrong network.
const MAX_BACKOFF: Intervals = Intervals(32);

impl Addresses {
    /// Returns whether there is a socket for this address family.
    ///
    /// If the bound addresses are unknown, every family counts as reachable.
    pub(crate) fn can_reach(&self, addr: &SocketAddr) -> bool {
        self.has_socket(IpFamily::of(canonical(*addr).ip()))
    }

    pub(super) fn has_socket(&self, family: IpFamily) -> bool {
        self.bound.is_empty() || self.bound.iter().any(|bound| family.includes(bound.ip()))
    }

    /// Returns whether a message to this address can reach another node.
    pub(crate) fn can_use(&self, addr: &SocketAddr) -> bool {
        self.can_reach(addr) && !self.is_own(addr)
    }

    /// Returns whether this node can send to an address through one of the cluster's interfaces.
    fn is_on_network(&self, addr: &SocketAddr) -> bool {
        self.can_use(addr) && self.network.leads_to(*addr) == Some(true)
    }

    /// Returns those of `addrs` to which this node can send.
    ///
    /// If any is on the cluster's network, those behind other interfaces are omitted.
    pub(crate) fn usable(&self, addrs: &Arc<[SocketAddr]>) -> Arc<[SocketAddr]> {
        let has_choice = addrs.len() > 1 && addrs.iter().any(|addr| self.is_on_network(addr));
        let is_usable = |addr: &SocketAddr| {
            self.can_use(addr) && !(has_choice && self.network.leads_to(*addr) == Some(false))
        };

        // Avoid an allocation in the common case.
        if addrs.iter().all(is_usable) {
            return addrs.clone();
        }
        addrs.iter().copied().filter(is_usable).collect()
    }

    /// Records the path of a member's message from a validated address.
    ///
    /// The path is a *detour* if it uses another interface, although the member has an address on
    /// the cluster's network. A detour never replaces a recent path on that network. If there is
    /// none, it schedules a test of that address.
    pub(crate) fn record_path(&mut self, contact: &mut Contact, path: Path, now: Timestamp) {
        let better = self.addrs_instead_of(path.remote, contact.addrs());
        if !better.is_empty() {
            let recent = contact.path_since(now - PATH_LIFETIME.of(self.interval));
            if recent.is_some_and(|recent| self.is_on_network(&recent.remote)) {
                return;
            }

            let backoff = contact.detour.get_or_insert_default();
            if backoff.is_due(MAX_BACKOFF, self.interval, now) {
                let next = backoff.tests() as usize % better.len();
                self.untested.extend(better.get(next));
                backoff.record_test(now);
            }
        }
        contact.set_path(path, now);
    }

    /// Returns whether a member's last message took a detour, which a connection to `addr` would
    /// avoid.
    pub(crate) fn avoids_detour(&self, contact: &Contact, addr: SocketAddr) -> bool {
        contact.path.is_some_and(|path| !self.addrs_instead_of(path.remote, &[addr]).is_empty())
    }

    /// Returns the addresses among `addrs` that are on the cluster's network, if `remote` is not.
    fn addrs_instead_of(&self, remote: SocketAddr, addrs: &[SocketAddr]) -> Vec<SocketAddr> {
        // Check the route last, because that may take system calls.
        if addrs == [remote]
            || !self.network.is_known()
            || self.network.leads_to(remote) != Some(false)
        {
            return Vec::new();
        }
        addrs.iter().copied().filter(|addr| self.is_on_network(addr)).collect()
    }
}

/// Assigns the IPv6 zone of a message's source address to members, and returns those that changed.
///
/// A zone is the number of a local interface, so link-local addresses are gossiped without one
/// (rule P15). The sender gets the zone if its address is validated (`validated_sender`). So does
/// every member that has none yet, because this message may be the push that introduced it.
pub(crate) fn assign_zone(
    members: &mut Members,
    validated_sender: Option<&str>,
    from: SocketAddr,
) -> Vec<NodeId> {
    let zone = match from {
        SocketAddr::V6(from) if from.scope_id() != 0 => from.scope_id(),
        _ => return Vec::new(),
    };

    let mut changed = Vec::new();
    for (node_id, member) in members.iter_mut() {
        let former = member.contact.zone();
        if former != zone && (former == 0 || validated_sender == Some(&**node_id)) {
            member.contact.set_zone(zone);
            changed.push(node_id.clone());
        }
    }
    changed
}
