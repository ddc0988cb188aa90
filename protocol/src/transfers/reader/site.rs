//! Lets a log enter a site once (rule T2).
//!
//! A reader whose source is distant turns to a near peer: one that has the log, or else the
//! *fetcher*, whose coordinate is closest to the owner's. A fetcher is closer to the owner than its
//! readers, so no two nodes wait for each other.
//!
//! ```text
//! distant source           fetcher                  reader
//!   ├── offer ───────────────►│                        │
//!   ├── offer ────────────────┼───────────────────────►│
//!   │◄───────────────── pull ─┤◄── pull: "fetch this" ─┤
//!   │                         ├── busy ───────────────►│
//!   ├══ the log ═════════════►├── ready ──────────────►│
//!   │                         │◄──────────────── pull ─┤
//!   │                         ├══ the log ════════════►│
//! ```
//!
//! A near peer with a slow link would delay every write, so the reader remembers it and avoids it.

use std::time::Duration;

use crate::id::NodeId;
use crate::members::{Member, Members};
use crate::path::Peer;
use crate::time::Timestamp;
use crate::transfers::reader::peer_pulls::PeerPulls;
use crate::transfers::reader::status::missing_bytes;
use crate::transfers::reader::transfer::Provider;
use crate::transfers::{Reader, Transfer};
use crate::tuning::{
    LEAST_DISTANCE, MEASURED_PER_ROUND, NEAR_RATIO, SITE_PATIENCE, SLOW_MEMORY, distant_fetch_time,
};

/// The wait of one transfer for the peers of this node's site.
#[derive(Clone, Debug)]
pub(super) struct SiteWait {
    /// It ends when the copy has this version.
    version: u64,
    began_at: Timestamp,
    /// The distant source with which the wait began.
    source: NodeId,
    distance: Duration,
    /// The near peer that is relied on, and since when.
    chosen: Option<(NodeId, Timestamp)>,
    /// The near peers that have not delivered.
    failed: Vec<NodeId>,
}

impl SiteWait {
    /// Takes the current wait out of a transfer, or begins one if the source is distant.
    fn take_or_begin(members: &mut Members, owner: &str, now: Timestamp) -> Option<SiteWait> {
        let current = members.transfer_mut(owner)?.site_wait.take();
        let member = members.get(owner)?;
        current.filter(|wait| member.version() < wait.version).or_else(|| {
            let (&Provider { ref peer, version, .. }, distance) =
                distant_source(members, member, None)?;
            let source = peer.node_id.clone();
            Some(SiteWait {
                version,
                began_at: now,
                source,
                distance,
                chosen: None,
                failed: Vec::new(),
            })
        })
    }

    /// Whether a peer is near, but too slow to be of help. If the distant source is slow too, nothing
    /// is gained by avoiding it: the slow link may be this node's own.
    fn avoids(&self, peer: &str, members: &Members, now: Timestamp) -> bool {
        let is_slow = |peer| members.get(peer).is_some_and(|peer| now < peer.contact.slow_until);
        is_slow(peer) && is_near(members, peer, self.distance) && !is_slow(&self.source)
    }
}

impl Reader {
    /// Passes a log from a distant source to a near peer, if one is left to try. True if it did.
    pub(super) fn prefer_site(
        &mut self,
        members: &mut Members,
        owner: &str,
        now: Timestamp,
    ) -> bool {
        let Some(mut wait) = SiteWait::take_or_begin(members, owner, now) else { return false };
        let has_time = self.review_wait(&mut wait, members, owner, now);
        let near = if has_time { self.near_provider(&wait, members, owner, now) } else { None };
        let Some(transfer) = members.transfer_mut(owner) else { return false };
        let source = transfer.source().map(|source| source.node_id.clone());
        let wait = transfer.site_wait.insert(wait);
        let Some(near) = near else { return false };
        let peer = near.peer.node_id.clone();
        if wait.chosen.is_none() {
            tracing::debug!(?owner, ?peer, "the source of a log is distant; asking a near peer");
            wait.chosen = Some((peer.clone(), now));
            self.wake(&peer, now);
            // A single slow reply may have made the source look distant.
            self.to_measure.extend(source.clone());
        }
        transfer.add_source(near, now);
        transfer.pass_to(&peer, now);
        self.to_measure.extend(source.filter(|source| members.distance_to(source).is_none()));
        true
    }

    /// Gives up the chosen peer if it has nothing, is silent or slow, or has timed out. Each has as
    /// long as all before it, and one fetch more: the link between the sites may be slow, and each
    /// further fetcher slows it down. False if the wait for the whole site has timed out.
    fn review_wait(
        &self,
        wait: &mut SiteWait,
        members: &mut Members,
        owner: &str,
        now: Timestamp,
    ) -> bool {
        let Some(member) = members.get(owner) else { return false };
        let fetch_time = distant_fetch_time(likely_bytes(member), wait.distance);
        let has_time = now < wait.began_at + fetch_time.saturating_mul(SITE_PATIENCE);
        let sources = member.incoming.transfer().into_iter().flat_map(Transfer::sources);
        let slow = sources.filter(|source| has_time && wait.avoids(&source.node_id, members, now));
        let slow: Vec<NodeId> = slow.map(|source| source.node_id.clone()).collect();
        let Some(transfer) = members.transfer_mut(owner) else { return false };
        transfer.remove_sources(|source| slow.contains(&source.peer.node_id), now);
        let failed = wait.chosen.take_if(|(peer, since)| {
            !has_time
                || now >= *since + since.since(wait.began_at) + fetch_time
                || self.pulls.get(peer).is_some_and(PeerPulls::is_silent)
                || transfer.sources().all(|source| source.node_id != *peer)
        });
        if let Some((peer, _)) = failed {
            tracing::debug!(?peer, "a near peer has not delivered a log");
            transfer.remove_sources(|source| source.is_fetcher, now);
            // A queue on the way to the fetcher shows that its own link was the bottleneck, rather than
            // the one between the sites.
            if let Some(Member { contact, .. }) = members.get_mut(&peer)
                && contact.round_trip.is_congested(now)
            {
                contact.slow_until = now + SLOW_MEMORY;
            }
            wait.failed.push(peer);
        }
        has_time
    }

    /// The peer to ask in place of the source, if that is distant.
    fn near_provider(
        &self,
        wait: &SiteWait,
        members: &Members,
        owner: &str,
        now: Timestamp,
    ) -> Option<Provider> {
        let member = members.get(owner)?;
        let transfer = member.incoming.transfer()?;
        // While the site waits, most peers that have the log are as distant as the first.
        let assumed = wait.chosen.as_ref().map(|_| wait.distance);
        let (source, far) = distant_source(members, member, assumed)?;
        let is_useful = |peer: &NodeId| {
            is_near(members, peer, far)
                && !wait.failed.contains(peer)
                && !wait.avoids(peer, members, now)
        };
        let known = transfer.providers().filter(|known| is_useful(&known.peer.node_id));
        if let Some(known) = known.min_by_key(|known| self.ready_at(&known.peer.node_id)) {
            return Some(known.clone());
        }
        let received = member.incoming.received_bytes() as u64;
        if wait.chosen.is_some() || received > likely_bytes(member) / 2 {
            // A fetcher may have to start from the beginning.
            return None;
        }
        let mut closer = self.closer_to(member, members).into_iter();
        let fetcher = closer.find_map(|(id, peer)| Peer::of(id, peer).filter(|_| is_useful(id)))?;
        let distance = members.distance_to(&fetcher.node_id);
        Some(Provider { is_fetcher: true, ..Provider::new(fetcher, source.version, distance) })
    }

    /// The live members that are closer to an owner than this node, closest first.
    fn closer_to<'m>(&self, owner: &Member, members: &'m Members) -> Vec<(&'m NodeId, &'m Member)> {
        let distance = |peer: &Member| peer.coordinate().distance(owner.coordinate());
        let own = self.coordinate.distance(owner.coordinate());
        let mut closer: Vec<_> =
            members.iter().filter(|(_, peer)| peer.is_live() && distance(peer) < own).collect();
        closer.sort_unstable_by_key(|(_, peer)| distance(peer));
        closer
    }

    /// A node that fetches from afar may not have met its site's fetcher yet. So in each round, it
    /// measures some of the members that could be that.
    pub(super) fn look_for_fetcher(&mut self, members: &Members) {
        let owners = self.owners.iter().filter_map(|owner| members.get(owner));
        let from_afar = owners.filter(|owner| distant_source(members, owner, None).is_some());
        let Some(owner) = from_afar.max_by_key(|owner| missing_bytes(owner)) else { return };
        let mut closer = self.closer_to(owner, members);
        // Each may need a handshake, and the fetcher is among the closest.
        closer.truncate(4 * MEASURED_PER_ROUND);
        closer.sort_by_key(|(_, peer)| peer.contact.reach.asked_at());
        let chosen = closer.into_iter().take(MEASURED_PER_ROUND);
        self.to_measure.extend(chosen.map(|(peer, _)| peer.clone()));
    }
}

/// The source of a log and its distance, if that suggests another site. `assumed` stands in for a
/// distance that has not been measured.
fn distant_source<'m>(
    members: &Members,
    owner: &'m Member,
    assumed: Option<Duration>,
) -> Option<(&'m Provider, Duration)> {
    let source = owner.incoming.transfer()?.providers().next()?;
    let distance = members.distance_to(&source.peer.node_id).or(assumed)?;
    (distance >= LEAST_DISTANCE).then_some((source, distance))
}

/// Whether this node pulls what a source offers from that source, rather than from a nearer peer.
pub(super) fn pulls_directly(members: &Members, source: &str) -> bool {
    members.distance_to(source).is_some_and(|far| {
        let mut live = members.iter().filter(|(_, member)| member.is_live());
        far < LEAST_DISTANCE || !live.any(|(peer, _)| is_near(members, peer, far))
    })
}

/// Whether a peer is in this node's site, compared with a source at the distance `far`.
fn is_near(members: &Members, peer: &str, far: Duration) -> bool {
    members.distance_to(peer).is_some_and(|distance| distance * NEAR_RATIO <= far)
}

/// The likely size of a transfer. A head shows only by how much the state has grown, so an entry that
/// replaces another counts with the mean size.
fn likely_bytes(member: &Member) -> u64 {
    let Some(Transfer { head, .. }) = member.incoming.transfer() else { return 0 };
    let entries = head.version.saturating_sub(member.version()).min(head.entries);
    let known = member.incoming.received_bytes() as u64 + missing_bytes(member);
    known.max(head.bytes / head.entries.max(1) * entries).min(head.bytes)
}

#[cfg(test)]
mod tests;
