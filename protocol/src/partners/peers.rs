//! Queries on the member list that select peers to gossip with.
//!
//! A member is *eligible* if it is alive, has a usable address, and is not *resting*, that is,
//! temporarily excluded because it failed to reply (rule P7).

use std::cmp::Reverse;
use std::net::SocketAddr;
use std::time::Duration;

use rand::RngExt;
use rand::seq::{IteratorRandom, SliceRandom};

use crate::id::NodeId;
use crate::members::{Member, Members};
use crate::partners::Network;
use crate::time::Timestamp;

/// The number of random draws per needed peer before falling back to a scan of all members. A draw
/// fails if its member is ineligible or already chosen.
const DRAWS_PER_PEER: usize = 8;

/// The members at one point in time.
#[derive(Clone, Copy)]
pub(super) struct Peers<'a, N> {
    network: N,
    interval: Duration,
    pub(super) members: &'a Members,
    pub(super) now: Timestamp,
}

impl<'a, N: Network<'a>> Peers<'a, N> {
    pub(super) fn new(network: N, interval: Duration) -> Peers<'a, N> {
        Peers { network, interval, members: network.members(), now: network.now() }
    }

    fn all(self, is_wanted: impl Fn(&Member) -> bool) -> impl Iterator<Item = &'a NodeId> {
        self.members.iter().filter(move |(_, member)| is_wanted(member)).map(|(node_id, _)| node_id)
    }

    /// Returns whether a member may be drawn.
    pub(super) fn is_eligible(self, member: &Member) -> bool {
        member.is_live()
            && !member.contact.reach.is_resting(self.interval, self.now)
            && self.network.is_within_reach(member)
    }

    /// Returns whether a peer has been in direct contact, and has no overdue reply.
    pub(super) fn answers(self, peer: &str) -> bool {
        self.members.get(peer).is_some_and(|member| member.contact.reach.answers(self.now))
    }

    /// Returns whether a reply from a peer is outstanding, but not yet overdue.
    pub(super) fn is_awaited(self, peer: &str) -> bool {
        self.members.get(peer).is_some_and(|member| member.contact.reach.is_awaited(self.now))
    }

    /// Returns whether a live member advertises this address.
    pub(super) fn has_live_at(self, addr: &SocketAddr) -> bool {
        self.all(|member| member.is_live() && member.contact.is_at(addr)).next().is_some()
    }

    pub(super) fn eligible(self) -> impl Iterator<Item = &'a NodeId> {
        self.all(move |member| self.is_eligible(member))
    }

    /// Returns the peers with which a connection is open, or is being opened.
    pub(super) fn connected(self) -> impl Iterator<Item = &'a NodeId> {
        self.all(move |member| {
            let reach = &member.contact.reach;
            member.contact.bytes_sent > 0
                && (reach.is_connected(self.now) || !reach.was_heard())
                && reach.misses(self.now) == 0
                && self.is_eligible(member)
        })
    }

    /// Returns the dead members that are worth retrying, each with the age of its last heartbeat.
    ///
    /// This includes those that are no longer gossiped, because they too may only be partitioned.
    pub(super) fn dead(self) -> impl Iterator<Item = (&'a NodeId, Duration)> {
        let dead = self.members.iter().filter(move |(_, member)| {
            !member.is_live() && !member.has_left() && self.network.is_within_reach(member)
        });
        dead.map(move |(node_id, member)| {
            (node_id, self.now.since(member.vitals.last_heartbeat_at()))
        })
    }

    /// Returns up to `count` eligible peers in random order.
    ///
    /// If most members are eligible, this only visits a few of them.
    pub(super) fn sample(self, count: usize, rng: &mut impl RngExt) -> Vec<&'a NodeId> {
        let mut drawn = Vec::with_capacity(count);
        let draws = if self.members.len() > 0 { count * DRAWS_PER_PEER } else { 0 };
        for _ in 0..draws {
            if drawn.len() == count {
                return drawn;
            }

            let index = rng.random_range(0..self.members.len());
            let Some((node_id, member)) = self.members.nth(index) else { break };
            if !drawn.contains(&node_id) && self.is_eligible(member) {
                drawn.push(node_id);
            }
        }

        if drawn.len() < count {
            drawn = self.eligible().sample(rng, count);
            drawn.shuffle(rng);
        }
        drawn
    }

    /// Returns the eligible peers that delivered the latest heartbeats of live members.
    ///
    /// Only members that match `is_relayed` count. The peer that delivered the most comes first.
    pub(super) fn relays(
        self,
        is_relayed: impl Fn(&Member) -> bool,
    ) -> impl Iterator<Item = &'a NodeId> {
        // Each member stores the tag, a short hash, of the peer that delivered its heartbeat.
        let members = self.members.iter().map(|(_, member)| member);
        let mut tags: Vec<u32> = members
            .filter(|member| member.is_live() && is_relayed(member))
            .filter_map(|member| member.relay)
            .collect();
        tags.sort_unstable();

        let mut by_count: Vec<_> = tags
            .chunk_by(u32::eq)
            .filter_map(|same| Some((Reverse(same.len()), *same.first()?)))
            .collect();
        by_count.sort_unstable();

        by_count.into_iter().filter_map(move |(_, tag)| {
            let mut members = self.members.iter();
            let (node_id, relay) =
                members.find(|(_, member)| self.members.tag(member.hash()) == tag)?;
            self.is_eligible(relay).then_some(node_id)
        })
    }

    /// Returns up to `count` live peers that have been in direct contact with this node.
    ///
    /// It prefers those with the fewest missed replies, then connected ones, and then the `drawn`
    /// ones. Ties are broken at random.
    pub(super) fn answering(
        self,
        drawn: &[&'a NodeId],
        count: usize,
        rng: &mut impl RngExt,
    ) -> Vec<&'a NodeId> {
        let heard = self.members.iter().filter(|(_, member)| {
            member.is_live()
                && member.contact.reach.was_heard()
                && self.network.is_within_reach(member)
        });

        let mut ranked: Vec<_> = heard
            .map(|(node_id, member)| {
                let reach = &member.contact.reach;
                let rank = (
                    reach.misses(self.now),
                    !reach.is_connected(self.now),
                    !drawn.contains(&node_id),
                );
                (rank, rng.random::<u32>(), node_id)
            })
            .collect();

        ranked.sort_unstable();
        ranked.into_iter().take(count).map(|(.., node_id)| node_id).collect()
    }
}
