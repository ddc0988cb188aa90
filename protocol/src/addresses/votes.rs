//! Chooses the advertised address of a socket on `0.0.0.0` or `[::]`.
//!
//! Each reply is a *vote*: for the local address of the route to that peer or, if the peer observes
//! an address that the host does not have, for that one. Routes to different peers may differ, and
//! a peer may be malicious, so the majority decides (rule P9).

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use crate::addresses::IpFamily;
use crate::addresses::network::{HostAddr, HostNetwork};
use crate::id::NodeId;
use crate::log::is_link_local;
use crate::members::{Member, Members};
use crate::time::Timestamp;

/// Number of votes that are remembered per address family. With few, a handful of peers could
/// outvote the rest. With many, a new address would take longer to win.
const MAX_VOTES: usize = 16;

/// One peer's evidence that this node is reachable at `addr`.
#[derive(Clone, Debug)]
pub(super) struct Vote {
    pub(super) voter: NodeId,
    pub(super) addr: SocketAddr,
    /// The host's address from which it reached the voter, if that is known.
    pub(super) local: Option<HostAddr>,
    /// The voter is on a private network, and yet sees an address that the host does not have. An
    /// overlay may have rewritten the source, and then nobody can dial `addr`.
    pub(super) is_masqueraded: bool,
    pub(super) at: Timestamp,
}

/// How relevant a vote is, from least to most. Only the votes with the highest merit count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Merit {
    Loopback,
    /// The host no longer has the vote's local address.
    Outdated,
    OtherInterface,
    /// The vote arrived on an interface that leads to the cluster, or its interface is unknown.
    ClusterInterface,
}

impl Vote {
    fn merit(&self, network: &HostNetwork) -> Merit {
        match self.local {
            _ if self.addr.ip().is_loopback() => Merit::Loopback,
            Some(local) if !network.host_has(local.ip) => Merit::Outdated,
            Some(local) if !network.contains(&local) => Merit::OtherInterface,
            _ => Merit::ClusterInterface,
        }
    }
}

/// The latest vote of each peer and family, newest last. There are at most [`MAX_VOTES`] per
/// family.
#[derive(Clone, Debug, Default)]
pub(super) struct Votes(VecDeque<Vote>);

impl Votes {
    /// Records a vote, unless there are votes with a higher [`Merit`].
    ///
    /// Conflicting votes are dropped if they are older than `max_age`, or come from members that
    /// are not alive. Otherwise a new address would take a long time to get a majority.
    pub(super) fn record(
        &mut self,
        vote: Vote,
        max_age: Duration,
        network: &HostNetwork,
        members: &Members,
    ) {
        if self.best_merit(network) > Some(vote.merit(network)) {
            return;
        }

        let family = IpFamily::of(vote.addr.ip());
        let is_of_family = |other: &Vote| family.includes(other.addr.ip());
        self.0.retain(|earlier| {
            let is_current = vote.at.since(earlier.at) <= max_age
                && members.get(&earlier.voter).is_some_and(Member::is_live);
            let stays = earlier.voter != vote.voter && (earlier.addr == vote.addr || is_current);
            stays || !is_of_family(earlier)
        });

        self.0.push_back(vote);
        if self.0.iter().filter(|vote| is_of_family(vote)).count() > MAX_VOTES
            && let Some(oldest) = self.0.iter().position(is_of_family)
        {
            self.0.remove(oldest);
        }
    }

    /// Keeps only the votes with the highest [`Merit`] across both families.
    pub(super) fn keep_best(&mut self, network: &HostNetwork) {
        let best = self.best_merit(network);
        self.0.retain(|vote| Some(vote.merit(network)) == best);
    }

    fn best_merit(&self, network: &HostNetwork) -> Option<Merit> {
        self.0.iter().map(|vote| vote.merit(network)).max()
    }

    pub(super) fn count(&self, addr: SocketAddr) -> usize {
        self.0.iter().filter(|vote| vote.addr == addr).count()
    }

    pub(super) fn is_masqueraded(&self, addr: SocketAddr) -> bool {
        self.0.iter().any(|vote| vote.addr == addr && vote.is_masqueraded)
    }

    /// Returns the address with the most votes in a family.
    ///
    /// A link-local address is only a last resort, and a `current` address wins a tie.
    pub(super) fn winner(&self, family: IpFamily, current: &[SocketAddr]) -> Option<SocketAddr> {
        let addrs = self.0.iter().map(|vote| vote.addr).filter(|addr| family.includes(addr.ip()));
        addrs.max_by_key(|addr| {
            (!is_link_local(addr), self.count(*addr), current.contains(addr), *addr)
        })
    }
}
