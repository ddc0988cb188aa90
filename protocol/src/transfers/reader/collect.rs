//! Takes a delta whose head is verified: into the copy, into the transfer, or as an offer (rules K3
//! to K6 and T1).

use crate::id::NodeId;
use crate::limits::{Exceeded, Limits};
use crate::log::{DropReason, Fetch, Head, LogDelta, RESERVED_BYTES, RESERVED_ENTRIES, Taken};
use crate::members::Members;
use crate::path::Peer;
use crate::time::Timestamp;
use crate::transfers::Reader;
use crate::tuning::{BAN, MISMATCHES};
use crate::wire::Piece;

/// How a delta has arrived.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arrival<'a> {
    pub(crate) peer: &'a str,
    /// The delta has only this piece of its value.
    pub(crate) piece: Option<Piece>,
    /// Only then may it be a part of a state. Otherwise it must complete the copy.
    pub(crate) in_exchange: bool,
    pub(crate) is_pulled: bool,
    pub(crate) now: Timestamp,
}

/// What has become of a delta.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Collected {
    /// The copy is now at the delta's head.
    Advanced,
    /// It waits for the other parts of its state.
    Staged,
    /// It has no entries. It is news if no other peer is sending the log.
    Offered {
        is_news: bool,
    },
    /// A piece that was not requested.
    Unwanted,
    Stale,
    /// Earlier changes are missing.
    Gap,
    /// Its state exceeds the limits. Digests will claim it as present, so that peers stop sending it.
    Frozen {
        is_first: bool,
    },
    /// The state does not match its head. The peer is blameless if others have sent parts too.
    Mismatch {
        is_blameless: bool,
    },
}

impl Reader {
    /// Takes a delta of a later state of a member's log. If the copy is still behind it, its sender
    /// is a source of the rest.
    pub(crate) fn collect(
        &mut self,
        members: &mut Members,
        delta: &LogDelta<'_>,
        (arrival, sender): (Arrival<'_>, impl FnOnce() -> Peer),
        limits: &Limits,
    ) -> Collected {
        let (owner, head) = (&*delta.node_id, &delta.head);
        members.record_part(owner, arrival.peer);
        if let Some(limit) = exceeded_limit(limits, head) {
            return freeze(members, (owner, head.version), limit);
        }
        let collected = self.add(members, delta, arrival, limits);
        if arrival.in_exchange
            && members.get(owner).is_some_and(|member| member.version() < head.version)
            && let Some(transfer) = self.begin(members, owner, arrival.now)
        {
            if head.version > transfer.head.version {
                transfer.head = head.clone();
            }
            self.add_source(members, (owner, head.version), &sender(), arrival.now);
        }
        collected
    }

    fn add(
        &mut self,
        members: &mut Members,
        delta: &LogDelta<'_>,
        arrival: Arrival<'_>,
        limits: &Limits,
    ) -> Collected {
        let (owner, Arrival { peer, now, .. }) = (&*delta.node_id, arrival);
        let Some(member) = members.get_mut(owner) else { return Collected::Unwanted };
        // The size of this state is within the limits, so the log is fetched again.
        member.oversized = 0;
        let is_stale = arrival.piece.is_some() && member.has_entries_of(delta);
        let transfer = member.transfer.as_mut();
        let is_wanted = arrival.in_exchange && transfer.as_ref().is_none_or(|it| it.accepts(peer));
        let taken = match (arrival.piece, transfer) {
            (None, _) if delta.is_offer() => {
                return Collected::Offered { is_news: arrival.in_exchange && !member.has_source() };
            }
            (None, _) => take(members, delta, is_wanted, limits, now),
            (Some(piece), Some(transfer)) if is_wanted && arrival.is_pulled => {
                if is_stale {
                    return Collected::Stale;
                }
                match transfer.pieces.add(delta, piece) {
                    Ok(Some(whole)) => take(members, &whole, true, limits, now),
                    added => (added.map(|_| Taken::Staged), true),
                }
            }
            (Some(_), _) => return Collected::Unwanted,
        };
        self.record_taken(members, owner, taken, arrival)
    }

    /// Whether parts wait for [`Reader::merge_backlog`].
    pub(crate) fn has_backlog(&self) -> bool {
        !self.backlogs.is_empty()
    }

    /// Merges a slice of the [backlog](Fetch::has_backlog) of one log. Returns its owner, the peer
    /// that has sent the latest part, and the result.
    pub(crate) fn merge_backlog(
        &mut self,
        members: &mut Members,
        limits: &Limits,
        now: Timestamp,
    ) -> Option<(NodeId, NodeId, Collected)> {
        let (owner, peer) = self.backlogs.pop_first()?;
        members.get(&owner)?.fetch.as_ref().filter(|fetch| fetch.has_backlog())?;
        let taken =
            members.with_fetch(&owner, |copy, fetch| copy.take_backlog(fetch, limits, now))?;
        let arrival = Arrival { peer: &peer, piece: None, in_exchange: true, is_pulled: true, now };
        let collected = self.record_taken(members, &owner, (taken, true), arrival);
        Some((owner, peer, collected))
    }

    /// Records what has become of a part.
    fn record_taken(
        &mut self,
        members: &mut Members,
        owner: &str,
        (taken, is_collected): (Result<Taken, DropReason>, bool),
        arrival: Arrival<'_>,
    ) -> Collected {
        let now = arrival.now;
        match taken {
            Ok(Taken::Advanced) => {
                let member = members.get_mut(owner).filter(|member| member.fetch.is_none());
                if let Some(transfer) = member.and_then(|member| member.transfer.as_mut()) {
                    transfer.record_state(now);
                }
                Collected::Advanced
            }
            Ok(Taken::Staged) => {
                self.record_collected(members, owner, arrival);
                Collected::Staged
            }
            Err(DropReason::Stale) => Collected::Stale,
            Err(DropReason::Gap) => Collected::Gap,
            Err(DropReason::TooLarge(version)) => {
                if is_collected {
                    self.record_collected(members, owner, arrival);
                }
                freeze(members, (owner, version), Exceeded::EntryLen)
            }
            Err(DropReason::Mismatch) => {
                let is_blameless = is_collected && self.drop_wrong_parts(members, owner, arrival);
                self.distrust_copy(members, owner, now);
                Collected::Mismatch { is_blameless }
            }
        }
    }

    fn record_collected(&mut self, members: &mut Members, owner: &str, arrival: Arrival<'_>) {
        let Arrival { peer, is_pulled, now, .. } = arrival;
        let Some((id, member)) = members.get_key_value(owner) else { return };
        if member.fetch.as_ref().is_some_and(|fetch| fetch.has_backlog()) {
            self.backlogs.insert(id.clone(), peer.into());
        }
        let bytes = member.received_bytes();
        if let Some(transfer) = self.begin(members, owner, now) {
            transfer.record_part(&peer.into(), is_pulled, bytes, now);
        }
    }

    /// Drops the parts after a mismatch. True if the peer has not sent all of them.
    fn drop_wrong_parts(
        &mut self,
        members: &mut Members,
        owner: &str,
        arrival: Arrival<'_>,
    ) -> bool {
        let Some(transfer) = self.begin(members, owner, arrival.now) else { return false };
        let is_blameless = transfer.record_mismatch(&arrival.peer.into(), arrival.now);
        members.drop_fetch(owner);
        is_blameless
    }

    /// Fetches the whole log if nothing has matched for a while: the copy may be from another history
    /// of its owner. The wait grows, because a liar can cause this (rule K5).
    fn distrust_copy(&mut self, members: &mut Members, owner: &str, now: Timestamp) {
        let first_wait = MISMATCHES.of(self.settings.interval);
        let Some(member) = members.get_mut(owner).filter(|member| member.is_shown()) else {
            return;
        };
        let (since, wait) =
            &mut **member.mismatches.get_or_insert_with(|| Box::new((now, first_wait)));
        if now.since(*since) < *wait {
            return;
        }
        tracing::debug!(?owner, "no part of a log has matched for long; fetching all of it");
        (*since, *wait) = (now, (*wait * 4).min(BAN));
        members.drop_fetch(owner);
        if let Some(member) = members.get_mut(owner) {
            member.fetch = Some(Box::new(Fetch::start_over()));
        }
        if let Some(transfer) = self.begin(members, owner, now) {
            transfer.record_wait(now);
        }
    }
}

/// Adds a part to the fetch if it `is_wanted` there and has room, and returns whether it was.
/// Otherwise it must complete the copy on its own (rule K3).
fn take(
    members: &mut Members,
    delta: &LogDelta<'_>,
    is_wanted: bool,
    limits: &Limits,
    now: Timestamp,
) -> (Result<Taken, DropReason>, bool) {
    let is_collected = is_wanted && members.has_room_for(delta, limits.max_early_bytes);
    let taken = members.with_fetch(&delta.node_id, |copy, fetch| {
        if is_collected {
            copy.take(fetch, delta, limits, now)
        } else {
            copy.take_pushed(fetch, delta, limits, now)
        }
    });
    let transfer = members.get_mut(&delta.node_id).and_then(|member| member.transfer.as_mut());
    if let (Some(Ok(_)), Some(transfer)) = (taken, transfer) {
        transfer.pieces.remove(delta.from + 1..delta.to + 1);
    }
    (taken.unwrap_or(Err(DropReason::Stale)), is_collected)
}

/// Skips the state with this version, which exceeds the limits (rule K6).
fn freeze(members: &mut Members, (owner, version): (&str, u64), limit: Exceeded) -> Collected {
    let fetch = members.get(owner).and_then(|member| member.fetch.as_ref());
    if fetch.is_some_and(|it| it.newest() > version) {
        // The log has become smaller since. A liar can repeat the old state for ever.
        return Collected::Stale;
    }
    if fetch.is_some_and(|it| it.to() < version) {
        // Peers will no longer send what is missing.
        members.drop_fetch(owner);
    }
    let Some(member) = members.get_mut(owner) else { return Collected::Unwanted };
    let is_first = member.oversized == 0;
    (member.oversized, member.exceeded) = (version, Some(limit));
    Collected::Frozen { is_first }
}

fn exceeded_limit(limits: &Limits, head: &Head) -> Option<Exceeded> {
    let over = |size: u64, limit: usize, reserved| size > limit.saturating_add(reserved) as u64;
    if over(head.entries, limits.max_keys_per_node, RESERVED_ENTRIES) {
        return Some(Exceeded::Keys);
    }
    over(head.bytes, limits.max_bytes_per_node, RESERVED_BYTES).then_some(Exceeded::Bytes)
}
