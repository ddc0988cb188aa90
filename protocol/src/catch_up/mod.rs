//! Catching up: when a node that has started has the state of its cluster (rule P14 in
//! docs/algorithm.md).
//!
//! **A node is synced when a peer that is synced itself has nothing that the node lacks.** A peer
//! *vouches* by clearing the flag `more` in its reply. Until a peer is synced itself, it sets that
//! flag in every reply.
//!
//! ```text
//! started ──► a pass ends ──── nothing is missing, and peers vouched ────► synced
//!               ▲     │
//!               └─────┘ a log stopped arriving, or nobody vouched: joined, and the next pass begins
//! ```
//!
//! A new cluster has no synced node. So a node *founds* one, and vouches without being synced, if it
//! has met no *elder* for a while: a member that ran long before it started.
//!
//! [`CatchUp`] reads the members, and takes replies and the time. It sends nothing.

mod pass;

use std::time::Duration;

use crate::id::NodeId;
use crate::members::{Member, Members};
use crate::time::Timestamp;
use crate::transfers::Transfer;
use crate::tuning::{FOUNDING, LOST_ELDER, STALL};

use pass::Pass;
pub(crate) use pass::{RangeReply, StateAtPeer};

/// How far a node has caught up. A node never returns to an earlier stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Started,
    /// A pass has ended, but states may be missing. From here on, `Node::has_caught_up` is true.
    Joined,
    /// Only states that exceed this node's limits are missing.
    SyncedWithinLimits,
    Synced,
}

/// What a node that has started knows about what it lacks.
#[derive(Clone, Debug)]
pub(crate) struct CatchUp {
    interval: Duration,
    stage: Stage,
    pass: Pass,
    /// The logs that the first pass gave up waiting for.
    incomplete: Vec<NodeId>,
    /// The last seed that replied, and when.
    seed: Option<NodeId>,
    seed_replied_at: Timestamp,
    /// All seeds are known, and none is an elder.
    are_seeds_new: bool,
    /// Rounds since the start. They measure its time without the pauses of this process.
    rounds: u32,
    /// The last round in which an elder was alive.
    elder_round: Option<u32>,
    has_founded: bool,
}

impl CatchUp {
    pub(crate) fn new(interval: Duration, now: Timestamp) -> CatchUp {
        CatchUp {
            interval,
            stage: Stage::Started,
            pass: Pass::new(STALL.of(interval), now),
            incomplete: Vec::new(),
            seed: None,
            seed_replied_at: now,
            are_seeds_new: false,
            rounds: 0,
            elder_round: None,
            has_founded: false,
        }
    }

    pub(crate) fn has_joined(&self) -> bool {
        self.stage >= Stage::Joined
    }

    pub(crate) fn is_synced(&self) -> bool {
        self.stage == Stage::Synced
    }

    pub(crate) fn incomplete(&self) -> &[NodeId] {
        &self.incomplete
    }

    /// The seed to ask in every round, until this node has joined.
    pub(crate) fn seed(&self) -> Option<&NodeId> {
        self.seed.as_ref().filter(|_| !self.has_joined())
    }

    /// Whether this node may clear the flag `more` in a reply, and so tell the peer that it lacks
    /// nothing.
    pub(crate) fn vouches(&self, members: &Members) -> bool {
        let is_missing = |member: &Member| member.is_live() && member.version() == 0;
        self.stage >= Stage::SyncedWithinLimits
            || self.has_founded && !members.iter().any(|(_, member)| is_missing(member))
    }

    /// Whether a member had run for a while when this node started.
    pub(crate) fn is_elder(&self, member: &Member) -> bool {
        let heartbeats = u32::try_from(member.vitals.heartbeat()).unwrap_or(u32::MAX);
        let age = member.contact.interval.unwrap_or(self.interval).saturating_mul(heartbeats);
        age > self.interval.saturating_mul(self.rounds.saturating_add(FOUNDING.0))
    }

    /// Called in each round until this node has synced. Founds a cluster once the wait for an elder
    /// is over.
    pub(crate) fn start_round(&mut self, members: &Members, are_seeds_new: bool) {
        (self.rounds, self.are_seeds_new) = (self.rounds.saturating_add(1), are_seeds_new);
        if members.iter().any(|(_, member)| member.is_live() && self.is_elder(member)) {
            self.elder_round = Some(self.rounds);
        }
        let last_round_of_wait = match self.elder_round {
            Some(round) => round.saturating_add(LOST_ELDER.0),
            None if are_seeds_new => FOUNDING.0,
            None => STALL.0,
        };
        self.has_founded |= self.rounds > last_round_of_wait;
    }

    pub(crate) fn record_seed(&mut self, peer: &str, now: Timestamp) {
        if self.seed.is_none() {
            self.pass.record_progress(now);
        }
        (self.seed, self.seed_replied_at) = (Some(NodeId::from(peer)), now);
    }

    /// Extends the deadlines by a pause of this process, which is not the fault of its peers.
    pub(crate) fn exclude_pause(&mut self, pause: Duration) {
        self.seed_replied_at = self.seed_replied_at + pause;
        self.pass.exclude_pause(pause);
    }

    /// Whether this peer's replies count for the pass. The operator has chosen the seeds, so other
    /// peers count only once the seeds are of no help.
    fn counts_for_pass(&self, peer: &str, now: Timestamp) -> bool {
        !self.is_synced()
            && (self.seed.as_deref() == Some(peer)
                || self.are_seeds_new
                || self.has_joined()
                || now.since(self.seed_replied_at) > STALL.of(self.interval))
    }

    /// A peer has sent, offered or listed a state.
    pub(crate) fn record_state(
        &mut self,
        peer: &str,
        state: StateAtPeer<'_>,
        members: &Members,
        now: Timestamp,
    ) {
        if self.counts_for_pass(peer, now) {
            self.pass.record_state(state, members, now);
        }
    }

    /// A peer has replied with a log whose owner this node does not admit or trust.
    pub(crate) fn record_rejection(&mut self, peer: &str, now: Timestamp) {
        if self.counts_for_pass(peer, now) {
            self.pass.record_rejection(now);
        }
    }

    /// A peer has sent all parts of its reply about a range of node ids.
    pub(crate) fn record_range(
        &mut self,
        peer: &str,
        reply: RangeReply<'_>,
        members: &Members,
        now: Timestamp,
    ) {
        // The first pass must end even if no peer ever vouches.
        let may_give_up = !self.has_joined();
        if self.counts_for_pass(peer, now) {
            self.pass.record_range(reply, may_give_up, members, now);
        }
    }

    /// Ends the pass if nothing that it awaits is still arriving. Called before each publication.
    pub(crate) fn review(
        &mut self,
        members: &Members,
        has_stalled: impl Fn(&Transfer) -> bool,
        now: Timestamp,
    ) {
        let Some(end) = self.pass.end(members, has_stalled, now) else { return };
        let is_live = |owner: &NodeId| members.get(owner).is_some_and(Member::is_live);
        let stage = match end.is_conclusive {
            false => Stage::Joined,
            true if end.incomplete.iter().any(is_live) => Stage::SyncedWithinLimits,
            true => Stage::Synced,
        };
        if !self.has_joined() {
            self.incomplete = end.incomplete;
        }
        self.stage = self.stage.max(stage);
        self.pass = Pass::new(STALL.of(self.interval), now);
    }
}
