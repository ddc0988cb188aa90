//! A *pass*: one attempt by a new node to fetch everything that its peers have (rule P14).
//!
//! Each request covers a range of node ids. The reply sends or offers the logs that this node is
//! missing, and a peer *vouches* for the range by indicating that it has no more. A pass has two
//! phases:
//!
//! - It collects the versions that peers report, until the finished ranges cover all node ids.
//! - It waits for those versions, for as long as their transfers make progress.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::id::{Incarnation, NodeId};
use crate::members::{Member, Members};
use crate::snapshot::NodeStatus;
use crate::time::Timestamp;
use crate::transfers::Transfer;

/// The version to await if any state of a log will do. Only an empty copy has a lower one.
const FIRST_VERSION: u64 = 1;

/// A version of a log that a peer has.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StateAtPeer<'a> {
    pub(crate) owner: &'a str,
    pub(crate) incarnation: Incarnation,
    pub(crate) version: u64,
}

/// A complete reply for a range of node ids.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RangeReply<'a> {
    pub(crate) start: &'a str,
    /// The exclusive end of the range, or `None` if it is unbounded.
    pub(crate) end: Option<&'a str>,
    /// When the request was sent.
    pub(crate) asked_at: Timestamp,
    pub(crate) has_more: bool,
    /// Its sender has only just started.
    pub(crate) is_provisional: bool,
}

/// The progress of one pass.
///
/// Once the ranges [cover all ids](Pass::covers_all), the awaited logs and their required versions
/// are fixed, so that continuous writes cannot keep the pass from ending.
#[derive(Clone, Debug)]
pub(super) struct Pass {
    /// How long to wait after `progressed_at` for another log, or for a transfer to start.
    stall_timeout: Duration,
    /// When a peer last reported another log, or finished the last range.
    progressed_at: Timestamp,
    /// When a reply last had a log that this node does not accept.
    rejected_at: Timestamp,
    /// When a peer last sent a log that this node will accept only later, and cannot await yet.
    postponed_at: Timestamp,
    /// The finished ranges, as a map from start to end.
    ranges: BTreeMap<String, Option<String>>,
    /// Peers have vouched for all of these ranges.
    is_vouched: bool,
    /// One of those peers had only just started.
    is_provisional: bool,
    /// The peer that finished the last range.
    voucher: Option<NodeId>,
    /// The logs to wait for, by owner.
    awaited: BTreeMap<NodeId, Awaited>,
    /// The members that a peer has reported dead.
    dead: BTreeSet<NodeId>,
}

/// The outcome of a pass.
pub(crate) struct PassResult {
    /// The members whose awaited state is not in the snapshot.
    pub(super) incomplete: Vec<NodeId>,
    /// Peers have vouched, and each of their logs has either arrived or exceeds this node's limits.
    pub(super) is_conclusive: bool,
    /// One of those peers had only just started, so a running cluster may still appear.
    pub(super) is_provisional: bool,
    /// The peer that finished the last range.
    pub(super) voucher: Option<NodeId>,
    /// The members that a peer has reported dead.
    pub(super) dead: BTreeSet<NodeId>,
}

/// A version of a log that the pass is waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Awaited {
    incarnation: Incarnation,
    version: u64,
    /// The latest version that a peer has reported. A transfer's progress beyond it does not extend
    /// the wait, because the owner could keep writing forever.
    ///
    /// It is `None` if no peer has reported the log, and then no progress extends the wait.
    at_peer: Option<u64>,
}

/// What a reply means for its range of node ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RangeStatus {
    /// The peer has nothing more that this node would accept.
    Vouched,
    /// The peer has more, and the pass is making progress.
    Open,
    /// The peer has more, but no further log was reported in time.
    Stuck,
}

impl Pass {
    pub(super) fn new(stall_timeout: Duration, now: Timestamp) -> Pass {
        Pass {
            stall_timeout,
            progressed_at: now,
            rejected_at: Timestamp::MIN,
            postponed_at: Timestamp::MIN,
            ranges: BTreeMap::new(),
            is_vouched: true,
            is_provisional: false,
            voucher: None,
            awaited: BTreeMap::new(),
            dead: BTreeSet::new(),
        }
    }

    /// Returns whether the ranges cover all node ids.
    pub(super) fn covers_all(&self) -> bool {
        let mut covered = "";
        for (start, end) in &self.ranges {
            if **start > *covered {
                return false;
            }
            let Some(end) = end else { return true };
            covered = covered.max(end);
        }
        false
    }

    pub(super) fn record_progress(&mut self, now: Timestamp) {
        self.progressed_at = now;
    }

    pub(super) fn record_rejection(&mut self, now: Timestamp) {
        self.rejected_at = now;
    }

    pub(super) fn record_postponement(&mut self, now: Timestamp) {
        self.postponed_at = now;
    }

    pub(super) fn record_dead(&mut self, node_id: &NodeId) {
        self.dead.insert(node_id.clone());
    }

    pub(super) fn exclude_pause(&mut self, pause: Duration) {
        self.progressed_at = self.progressed_at + pause;
    }

    /// Records that a peer has this version of a member's log.
    pub(super) fn record_state(
        &mut self,
        state: StateAtPeer<'_>,
        members: &Members,
        now: Timestamp,
    ) {
        let StateAtPeer { owner, incarnation, version } = state;
        let Some((owner, member)) = members.get_key_value(owner) else { return };
        if member.incarnation != incarnation {
            return;
        }

        let new = Awaited { incarnation, version, at_peer: Some(version) };
        let is_final = self.covers_all();
        // Bounds the map: members can come and go during a pass.
        let has_room = self.awaited.len() <= members.len();

        match self.awaited.get_mut(owner) {
            Some(known) if !is_final => *known = new.max(*known),
            Some(known) if known.incarnation == incarnation => {
                known.at_peer = known.at_peer.max(Some(version));
            }
            None if !is_final && has_room => {
                self.awaited.insert(owner.clone(), new);
                self.progressed_at = now;
            }
            _ => {}
        }
    }

    /// Records a reply, which finishes its range if the peer has no more to send.
    ///
    /// With `may_give_up`, the range is also finished if no further log was reported in time.
    ///
    /// Record the reply's states, rejections and postponements first. They decide whether it
    /// finishes the range, and once the last range is finished, no state is added to the pass.
    pub(super) fn record_range(
        &mut self,
        peer: &str,
        reply: RangeReply<'_>,
        may_give_up: bool,
        members: &Members,
        now: Timestamp,
    ) {
        let status = self.status_of(reply, now);
        let is_finished = match status {
            RangeStatus::Vouched => true,
            RangeStatus::Open => false,
            RangeStatus::Stuck => may_give_up,
        };
        if self.covers_all() || !is_finished {
            return;
        }

        self.is_vouched &= status == RangeStatus::Vouched;
        self.is_provisional |= reply.is_provisional;
        self.ranges.insert(reply.start.to_owned(), reply.end.map(str::to_owned));

        if self.covers_all() {
            self.progressed_at = now;
            self.voucher = Some(peer.into());
            self.await_unreported(members);
        }
    }

    /// Judges a reply by the logs that were postponed or rejected since its request was sent.
    fn status_of(&self, reply: RangeReply<'_>, now: Timestamp) -> RangeStatus {
        let has_postponed = self.postponed_at >= reply.asked_at;
        if !reply.has_more && !has_postponed {
            return RangeStatus::Vouched;
        }

        let is_stuck = now.since(self.progressed_at) > self.stall_timeout;
        if !is_stuck {
            return RangeStatus::Open;
        }

        // A peer always has more if this node rejects many logs, for example because it is full.
        let has_rejected = self.rejected_at >= reply.asked_at;
        if has_rejected { RangeStatus::Vouched } else { RangeStatus::Stuck }
    }

    /// Also waits for the members that no peer has reported.
    ///
    /// This node may have discovered them elsewhere, for example through a push.
    fn await_unreported(&mut self, members: &Members) {
        for (owner, member) in members.gossiped() {
            let version = member.incoming.transfer().map_or(FIRST_VERSION, Transfer::version);
            let awaited = Awaited { incarnation: member.incarnation, version, at_peer: None };
            self.awaited.entry(owner.clone()).or_insert(awaited);
        }
    }

    /// Returns the outcome, or `None` if the pass has to keep waiting.
    ///
    /// It waits for unfinished ranges, for logs that may still arrive, and for owners that are not
    /// yet known to be alive or dead (rule D13).
    pub(super) fn end(
        &self,
        members: &Members,
        has_stalled: impl Fn(&Transfer) -> bool,
        now: Timestamp,
    ) -> Option<PassResult> {
        if !self.covers_all() {
            return None;
        }

        let may_still_start = now.since(self.progressed_at) < self.stall_timeout;
        let mut incomplete = Vec::new();
        let mut is_conclusive = self.is_vouched;
        for (owner, awaited) in &self.awaited {
            // Only the next pass can show whether the peers still have a member that is gone here.
            let Some(member) = members.get(owner) else {
                is_conclusive = false;
                continue;
            };
            if member.status == NodeStatus::ScheduledForDeletion {
                continue;
            }

            let required = awaited.required_version(member);
            let is_in_doubt = member.is_in_doubt();
            if member.version() < required || is_in_doubt {
                let is_arriving = awaited.is_arriving(member, &has_stalled);
                let is_same_run = member.incarnation == awaited.incarnation;
                if may_still_start || (is_same_run && (is_arriving || is_in_doubt)) {
                    return None;
                }
                is_conclusive = false;
            }

            // The copy is behind `member.version()` if the log exceeds the limits (rule K6).
            if member.copy.version() < required || is_in_doubt {
                incomplete.push(owner.clone());
            }
        }

        Some(PassResult {
            incomplete,
            is_conclusive,
            is_provisional: self.is_provisional,
            voucher: self.voucher.clone(),
            dead: self.dead.clone(),
        })
    }
}

impl Awaited {
    /// Returns the version that this node's copy must reach.
    ///
    /// If the member has restarted since, any state of the new incarnation will do.
    fn required_version(&self, member: &Member) -> u64 {
        if member.incarnation == self.incarnation { self.version } else { FIRST_VERSION }
    }

    /// Returns whether a transfer is making progress towards a version that a peer has reported.
    fn is_arriving(&self, member: &Member, has_stalled: impl Fn(&Transfer) -> bool) -> bool {
        let fetched_version = member.incoming.fetch().map_or(0, |fetch| fetch.finished_to());
        let is_behind_peer = self.at_peer.is_some_and(|at_peer| fetched_version < at_peer);
        is_behind_peer && member.incoming.transfer().is_some_and(|transfer| !has_stalled(transfer))
    }
}

#[cfg(test)]
mod tests;
