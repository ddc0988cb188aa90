//! What only the driver can find out about the seeds (rule P14).

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use super::Seeds;
use crate::join::Inputs;

/// How long a node that has no other seeds waits for its stored peers. Their hosts may still be
/// booting, but they may also be gone for good.
const STORED_PEER_TIMEOUT: Duration = Duration::from_mins(1);

/// What a driver has found out about the seeds; see
/// [`Node::set_seed_facts`](crate::Node::set_seed_facts).
///
/// The default describes seeds that were all configured, and have all been resolved.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SeedFacts {
    /// Whether the name of a seed has no address yet. It may turn out to be another node.
    pub has_unresolved_name: bool,
    /// The seed addresses whose port was closed at the last attempt to reach them.
    ///
    /// If those of all other seeds are, a node that is a seed itself bootstraps a cluster after six
    /// gossip intervals for each of them.
    pub closed: BTreeSet<SocketAddr>,
    /// The seed addresses that were not configured, but stored as peers before a restart.
    ///
    /// They are [optional](crate::Node::set_optional_seed_addrs). A node that has no other seeds
    /// waits a minute for them, or until all are [`closed`](Self::closed), and then counts as its
    /// own only seed.
    pub stored_peers: BTreeSet<SocketAddr>,
    /// Whether a stored peer and this node have rejected each other.
    ///
    /// That peer is running, so the wait for it does not time out. A node with the wrong credentials
    /// or clock would otherwise count as a cluster of its own.
    pub has_met_rejection: bool,
}

impl Seeds {
    /// Returns `false` while a configured seed has no address.
    pub(in crate::join) fn are_resolved(&self, inputs: Inputs<'_>) -> bool {
        let has_addrs = !self.addrs.is_empty() || inputs.config.seeds.is_empty();
        has_addrs && !self.facts.has_unresolved_name
    }

    pub(in crate::join) fn is_stored(&self, addr: &SocketAddr) -> bool {
        self.facts.stored_peers.contains(addr)
    }

    /// Returns whether no node is running at a seed address, or has been since the start.
    pub(in crate::join) fn is_closed(&self, addr: &SocketAddr) -> bool {
        self.facts.closed.contains(addr) && !self.replied.contains_key(addr)
    }

    /// Returns whether the members of a running cluster would contact this node as their seed.
    pub(in crate::join) fn is_sought(&self, inputs: Inputs<'_>) -> bool {
        // Without configured seeds, a node is the one that others are given as theirs.
        let is_first = self.addrs.iter().all(|addr| self.is_stored(addr));
        self.include_this_node(inputs) || (is_first && self.are_resolved(inputs))
    }

    /// Returns the addresses of other seeds that have not replied, and are worth waiting for.
    pub(crate) fn silent(&self, inputs: Inputs<'_>) -> impl Iterator<Item = &SocketAddr> {
        let is_seed = self.is_sought(inputs);
        let is_settled =
            move |addr| self.replied.contains_key(addr) || (is_seed && self.is_closed(addr));
        self.others(inputs).filter(move |addr| !is_settled(addr))
    }

    /// Returns whether this node has waited in vain for its stored peers. It still contacts them.
    pub(in crate::join) fn have_stored_timed_out(&self, inputs: Inputs<'_>) -> bool {
        // Count rounds, so that a pause of the process does not count.
        let rounds = u32::try_from(inputs.rounds).unwrap_or(u32::MAX);
        let time_awake = inputs.config.gossip_interval.saturating_mul(rounds);

        let may_be_gone = inputs.members.live() == 0 && !self.facts.has_met_rejection;
        may_be_gone && time_awake >= STORED_PEER_TIMEOUT
    }
}
