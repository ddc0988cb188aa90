//! Chooses among a member's addresses and paths, so that gossip stays on the cluster's network.
//!
//! A path renews itself: each reply takes the path of its request, and a connection stays in use
//! whatever its addresses. So when the cluster moves to another network, the paths have to be moved:
//!
//! ```text
//! message over another interface ──► test the member's address on the network ──► reply
//! ```
//!
//! The path of that reply replaces the old one, and so does its connection in the transport. Without
//! a reply, the old path stays.

use std::net::SocketAddr;
use std::sync::Arc;

use crate::addresses::Addresses;
use crate::id::NodeId;
use crate::log::canonical;
use crate::members::{Contact, Members};
use crate::path::Path;
use crate::time::Timestamp;
use crate::tuning::{Intervals, PATH_LIFETIME};

/// The pause between tests of a member doubles up to this. A test may cost a handshake, and until
/// one succeeds, gossip takes the wrong network.
const LONGEST_PAUSE: Intervals = Intervals(32);

impl Addresses {
    /// Whether there is a socket for this address family. If the bound addresses are unknown, every
    /// family counts as reachable.
    pub(crate) fn can_reach(&self, addr: &SocketAddr) -> bool {
        self.has_socket(canonical(*addr).is_ipv4())
    }

    pub(super) fn has_socket(&self, ipv4: bool) -> bool {
        self.bound.is_empty() || self.bound.iter().any(|bound| bound.is_ipv4() == ipv4)
    }

    /// Whether a message to this address can reach another node.
    pub(crate) fn can_use(&self, addr: &SocketAddr) -> bool {
        self.can_reach(addr) && !self.is_own(addr)
    }

    /// Whether this node can send to an address through one of the cluster's interfaces.
    fn is_on_network(&self, addr: &SocketAddr) -> bool {
        self.can_use(addr) && self.network.leads_to(*addr) == Some(true)
    }

    /// The addresses among `addrs` to which this node can send. If the cluster's interfaces lead to
    /// some, those behind other interfaces are left out.
    pub(crate) fn usable(&self, addrs: &Arc<[SocketAddr]>) -> Arc<[SocketAddr]> {
        let has_choice = addrs.len() > 1 && addrs.iter().any(|addr| self.is_on_network(addr));
        let is_usable = |addr: &SocketAddr| {
            self.can_use(addr) && !(has_choice && self.network.leads_to(*addr) == Some(false))
        };
        if addrs.iter().all(is_usable) {
            return addrs.clone();
        }
        addrs.iter().copied().filter(is_usable).collect()
    }

    /// Records the path of a member's message from a proved address. A *detour*, a path over another
    /// interface to a member that has an address on the cluster's network, causes a test of that
    /// address. It does not replace a recent path on that network.
    pub(crate) fn record_path(&mut self, contact: &mut Contact, path: Path, now: Timestamp) {
        let better = self.addrs_instead_of(path.remote, contact.addrs());
        if !better.is_empty() {
            let recent = contact.path_since(now - PATH_LIFETIME.of(self.interval));
            if recent.is_some_and(|recent| self.is_on_network(&recent.remote)) {
                return;
            }
            let backoff = contact.detour.get_or_insert_default();
            if backoff.is_due(LONGEST_PAUSE, self.interval, now) {
                self.untested.extend(better.get(backoff.tests() as usize % better.len()));
                backoff.record_test(now);
            }
        }
        contact.set_path(path, now);
    }

    /// Whether a member's last message took a detour, which a connection to `addr` would avoid.
    pub(crate) fn avoids_detour(&self, contact: &Contact, addr: SocketAddr) -> bool {
        contact.path.is_some_and(|path| !self.addrs_instead_of(path.remote, &[addr]).is_empty())
    }

    /// The addresses among `addrs` that are on the cluster's network, if `remote` is not.
    fn addrs_instead_of(&self, remote: SocketAddr, addrs: &[SocketAddr]) -> Vec<SocketAddr> {
        // The route comes last, because it may cost system calls.
        if addrs == [remote]
            || !self.network.is_known()
            || self.network.leads_to(remote) != Some(false)
        {
            return Vec::new();
        }
        addrs.iter().copied().filter(|addr| self.is_on_network(addr)).collect()
    }
}

/// Gives the zone of the address `from` which a message came to its `proven_sender` (rule P15).
/// Every member that has none yet gets it even without a proof, because this message may be the push
/// that introduced it. Returns the members whose zone has changed.
///
/// A zone is the number of an interface, and means nothing to other hosts. So link-local addresses
/// travel without one.
pub(crate) fn assign_zone(
    members: &mut Members,
    proven_sender: Option<&str>,
    from: SocketAddr,
) -> Vec<NodeId> {
    let zone = match from {
        SocketAddr::V6(from) if from.scope_id() != 0 => from.scope_id(),
        _ => return Vec::new(),
    };
    let mut changed = Vec::new();
    for (node_id, member) in members.iter_mut() {
        let former = member.contact.zone();
        if former != zone && (former == 0 || proven_sender == Some(&**node_id)) {
            member.contact.set_zone(zone);
            changed.push(node_id.clone());
        }
    }
    changed
}
