//! The leave: when a node that leaves may stop (rule E2 in docs/algorithm.md).
//!
//! **A leave ends when nodes that stay have the whole log.**
//!
//! ```text
//! leaving node                                                  witness
//!    ├── the end of my log; "what do you lack of it?" ────────────►│
//!    │◄──────────────── "nothing"; my own log is at version 7 ─────┤
//!    │  its log up to version 7 has no leave: it stays, and has confirmed
//! ```
//!
//! A witness may leave a moment after it has confirmed. So every leaving node also asks its
//! witnesses about the logs of the members that left shortly before it. A node that leaves right after
//! its start knows no witness yet, and waits for its seeds.
//!
//! [`Leave`] reads a [`Network`], takes replies and the time, and returns the peers to ask. It
//! sends nothing.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use rand::RngExt;

use crate::id::{Incarnation, NodeId};
use crate::members::{Member, Members};
use crate::partners::Network;
use crate::snapshot::NodeStatus;
use crate::time::Timestamp;
use crate::tuning::{FOUNDING, LEAVE_ROUND_TRIPS, LEAVE_SILENCE, LONGEST_LEAVE, RETRANSMISSION};

/// With three copies, a leave survives the crash of two of its witnesses.
const CONFIRMATIONS_NEEDED: usize = 3;

/// Ask twice as many peers as are needed, so that a few silent ones cause no delay. Not more,
/// because each may cost a handshake.
const ASKED_AT_ONCE: usize = 2 * CONFIRMATIONS_NEEDED;

/// Maximum number of other nodes' logs that a request names. This many fit into the shortest
/// message.
const MAX_RECENT_LEAVERS: usize = 64;

/// The result of a leave.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub struct LeaveOutcome {
    /// The number of peers that confirmed the leave and all earlier writes, and were not leaving.
    pub confirmed: usize,
    /// The number of confirmations that were needed.
    ///
    /// This is 3, or the number of reachable live peers that are staying if that is lower. It is 1
    /// if the node timed out waiting for seeds or dead members. If `confirmed` is lower, other
    /// nodes may report a failure instead of the leave.
    pub needed: usize,
}

/// What is known of a peer since the leave was announced.
#[derive(Clone, Copy, Debug, Default)]
struct Witness {
    turn: Turn,
    /// The run of the peer that has answered. What it has said does not hold for a later one.
    answered_by: Option<Incarnation>,
    /// Its last answer, or else the first request to it.
    silent_since: Option<Timestamp>,
    /// The version that the peer's own log had when the peer first replied that it lacks nothing.
    complete_at: Option<u64>,
}

/// The order in which peers are asked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Turn {
    /// It has answered since it was last asked.
    Answered,
    #[default]
    NotAsked,
    AskedAt(Timestamp),
}

/// A leave, from its announcement to its outcome.
#[derive(Clone, Debug)]
pub(crate) struct Leave {
    interval: Duration,
    ends_at: Timestamp,
    announced_at: Timestamp,
    /// The last answer of a peer that has not confirmed.
    answered_at: Timestamp,
    asks_at: Timestamp,
    witnesses: BTreeMap<NodeId, Witness>,
    /// Members that left shortly before this node, and may have counted on it to pass their logs
    /// on.
    recent_leavers: Vec<NodeId>,
    outcome: Option<LeaveOutcome>,
}

/// What a leave does next.
#[derive(Debug)]
pub(crate) struct Step {
    pub(crate) ask: Vec<NodeId>,
    /// When to call [`Leave::poll`] again, unless a message comes first.
    pub(crate) due: Timestamp,
}

impl Leave {
    pub(crate) fn new(members: &Members, interval: Duration, now: Timestamp) -> Leave {
        let mut recent_leavers: Vec<_> = (members.gossiped())
            .filter(|(_, member)| member.has_left() && member.changed_at > now - LONGEST_LEAVE)
            .map(|(node_id, member)| (Reverse(member.changed_at), node_id.clone()))
            .collect();
        recent_leavers.sort_unstable();
        recent_leavers.truncate(MAX_RECENT_LEAVERS);
        Leave {
            interval,
            ends_at: now + LONGEST_LEAVE,
            announced_at: now,
            answered_at: now,
            asks_at: now,
            witnesses: BTreeMap::new(),
            recent_leavers: recent_leavers.into_iter().map(|(_, node_id)| node_id).collect(),
            outcome: None,
        }
    }

    /// The node has become another incarnation, whose log nobody has yet.
    pub(crate) fn restart(&mut self, now: Timestamp) {
        self.witnesses.clear();
        (self.announced_at, self.answered_at, self.asks_at) = (now, now, now);
    }

    pub(crate) fn outcome(&self) -> Option<LeaveOutcome> {
        self.outcome
    }

    /// The owners of the other logs that a witness must have.
    pub(crate) fn recent_leavers(&self) -> &[NodeId] {
        &self.recent_leavers
    }

    /// A peer has replied to any request, or pulls a log. So it is worth asking, and waiting for.
    pub(crate) fn record_answer(&mut self, members: &Members, peer: &str, now: Timestamp) {
        let Some((peer, member)) = members.get_key_value(peer) else {
            // The first reply of a seed may have no room for its log.
            self.answered_at = now;
            return;
        };
        let witness = self.witnesses.entry(peer.clone()).or_default();
        if witness.answered_by != Some(member.incarnation) {
            witness.complete_at = None;
        }
        witness.turn = Turn::Answered;
        witness.answered_by = Some(member.incarnation);
        witness.silent_since = Some(now);
        if !member.has_left() && !self.has_confirmed(peer, member) {
            self.answered_at = now;
        }
    }

    /// A peer has replied that it lacks nothing of the logs in the request sent at `asked_at`.
    /// `version` is the version of the peer's own log.
    pub(crate) fn record_complete(&mut self, peer: &str, version: u64, asked_at: Timestamp) {
        if let Some(witness) =
            self.witnesses.get_mut(peer).filter(|_| asked_at >= self.announced_at)
        {
            // The first version counts, or a peer that writes all the time would never confirm.
            witness.complete_at.get_or_insert(version);
        }
    }

    fn witness(&self, peer: &NodeId) -> Witness {
        self.witnesses.get(peer).copied().unwrap_or_default()
    }

    /// Whether a peer has the whole log, and was not leaving itself when it replied. Only the
    /// peer's own log shows the latter, so this node must have that log up to the version in the
    /// reply.
    fn has_confirmed(&self, peer: &NodeId, member: &Member) -> bool {
        let witness = self.witness(peer);
        witness.answered_by == Some(member.incarnation)
            && witness.complete_at.is_some_and(|version| member.version() >= version)
            && !member.has_left()
    }

    /// Ends the leave, or returns the peers to ask. Waits only for members that `may_answer`, and
    /// for the seeds if this node `is_joining`. `usual_round_trip` applies to members whose round-trip time is unknown.
    pub(crate) fn poll<'a>(
        &mut self,
        network: impl Network<'a>,
        may_answer: impl Fn(&Member) -> bool,
        is_joining: bool,
        usual_round_trip: Duration,
        rng: &mut impl RngExt,
    ) -> Step {
        let mut step = Step { ask: Vec::new(), due: Timestamp::MAX };
        if self.outcome.is_some() {
            return step;
        }
        let now = network.now();
        let (confirmed, mut unconfirmed): (Vec<_>, Vec<_>) = (network.members().iter())
            .filter(|(_, member)| !member.has_left() && network.is_within_reach(member))
            .partition(|(peer, member)| self.has_confirmed(peer, member));
        let is_expected = |member: &Member| member.is_live() && may_answer(member);
        let live = unconfirmed.iter().filter(|(_, member)| is_expected(member)).count();
        let (confirmed, needed) =
            (confirmed.len(), (confirmed.len() + live).min(CONFIRMATIONS_NEEDED));
        // Without any live peer, ask the dead ones: this node may have been cut off until a moment
        // ago.
        unconfirmed.retain(|(_, member)| match needed {
            0 => member.status != NodeStatus::ScheduledForDeletion,
            _ => is_expected(member),
        });
        let awaits_seeds = is_joining && confirmed == 0;
        let is_waiting = awaits_seeds || !unconfirmed.is_empty();
        let gives_up_at = self.gives_up_at(confirmed, &unconfirmed, awaits_seeds, usual_round_trip);
        if confirmed >= CONFIRMATIONS_NEEDED || !is_waiting || now >= gives_up_at {
            let needed = needed.max(usize::from(is_waiting));
            self.outcome = Some(LeaveOutcome { confirmed, needed });
            return step;
        }
        if now >= self.asks_at {
            step.ask = self.choose(&unconfirmed, rng, now);
            // The pauses double, from a little more than a round trip to half an interval.
            let min_pause = (usual_round_trip * 2).max(self.interval / 16);
            self.asks_at = now + now.since(self.announced_at).max(min_pause).min(self.interval / 2);
        }
        Step { due: self.asks_at.min(gives_up_at), ..step }
    }

    /// When the `unconfirmed` witnesses and the seeds have been silent for too long, or the leave
    /// reaches its limit.
    fn gives_up_at(
        &self,
        confirmed: usize,
        unconfirmed: &[(&NodeId, &Member)],
        awaits_seeds: bool,
        usual_round_trip: Duration,
    ) -> Timestamp {
        let deadline = |(peer, member): &(&NodeId, &Member)| {
            let witness = self.witness(peer);
            let mut round_trip = member.contact.round_trip.smoothed().unwrap_or(usual_round_trip);
            let mut since = self.answered_at;
            if confirmed == 0 {
                // To give up now would lose writes, and its reply may wait behind those of others.
                round_trip = round_trip.max(usual_round_trip);
            } else if let Some(silent_since) = witness.silent_since {
                since = since.min(silent_since);
            }
            let due = since + (round_trip * LEAVE_ROUND_TRIPS).max(LEAVE_SILENCE.of(self.interval));
            // A peer that has answered may be fetching the log, and waiting for a lost packet.
            if witness.answered_by.is_some() { due + RETRANSMISSION } else { due }
        };
        // The path to a seed is unknown, so it has the time in which any cluster is found.
        let of_seeds = awaits_seeds.then(|| self.answered_at + FOUNDING.of(self.interval));
        let latest = unconfirmed.iter().map(deadline).chain(of_seeds).max();
        latest.unwrap_or(self.answered_at).min(self.ends_at)
    }

    /// The peers whose turn it is.
    fn choose(
        &mut self,
        unconfirmed: &[(&NodeId, &Member)],
        rng: &mut impl RngExt,
        now: Timestamp,
    ) -> Vec<NodeId> {
        let mut ranked: Vec<_> = unconfirmed
            .iter()
            .map(|(peer, _)| (self.witness(peer).turn, rng.random::<u32>(), *peer))
            .collect();
        ranked.sort_unstable();
        ranked.truncate(ASKED_AT_ONCE);
        for (.., peer) in &ranked {
            let witness = self.witnesses.entry((*peer).clone()).or_default();
            witness.turn = Turn::AskedAt(now);
            witness.silent_since.get_or_insert(now);
        }
        ranked.into_iter().map(|(.., peer)| peer.clone()).collect()
    }
}
