//! Decides when a node that is leaving the cluster may stop (rule E2 in
//! docs/internals/algorithm.md).
//!
//! A node announces its leave with a final entry in its log. **The leave is complete when nodes
//! that stay have that entire log**, and can pass it on. The peers that it asks are its
//! *witnesses*. A witness has *confirmed* once it is missing nothing, and is not leaving itself.
//!
//! ```text
//! leaving node                                                  witness
//!    ├── the end of my log; "what do you lack of it?" ────────────►│
//!    │◄──────────────── "nothing"; my own log is at version 7 ─────┤
//!    │  its log up to version 7 has no leave: it stays, and has confirmed
//! ```
//!
//! A witness may leave a moment after it has confirmed. Every leaving node therefore also makes
//! sure that its witnesses have the logs of the members that left shortly before it. A node that
//! leaves right after its start has no members to ask yet, and waits for its seeds.
//!
//! A node that stops without announcing a leave hands over its log in the same way. Its peers
//! cannot tell that it stops, so any live one that has the last write counts as a witness.
//!
//! [`Departure`] reads a [`Network`], takes replies and the time, and returns the peers to ask. It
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
use crate::tuning::{
    BOOTSTRAP_WAIT, LEAVE_ROUND_TRIPS, LEAVE_SILENCE, MAX_LEAVE_TIME, RETRANSMISSION_TIMEOUT,
};

/// With three copies, a leave survives the crash of two of its witnesses.
const CONFIRMATIONS_NEEDED: usize = 3;

/// How many peers are asked concurrently.
///
/// Twice as many as needed, so that a few unresponsive ones cause no delay, but no more, because
/// each may cost a handshake.
const CONCURRENT_REQUESTS: usize = 2 * CONFIRMATIONS_NEEDED;

/// The maximum number of other nodes' logs in a request. This many fit into a message of the
/// minimum size limit.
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

/// What the witnesses have to confirm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Goal {
    /// They have the entire log, which ends with the leave, and are not leaving themselves.
    Leave,
    /// They have the log up to this version. The node stops without announcing a leave.
    Stop { version: u64 },
}

/// The progress of the leave with one peer.
#[derive(Clone, Copy, Debug, Default)]
struct Witness {
    priority: Priority,
    /// The incarnation of the peer that has answered. A peer that restarts must confirm again.
    answered_by: Option<Incarnation>,
    /// The time of its last answer or, if it has never answered, of the first request to it.
    silent_since: Option<Timestamp>,
    /// The version that the peer's own log had when the peer first replied that it lacks nothing.
    own_version_when_complete: Option<u64>,
}

/// The order in which peers are asked. Lower values come first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Priority {
    /// It has answered since it was last asked.
    Answered,
    #[default]
    NotAsked,
    /// It has not answered the request that was sent at this time.
    AskedAt(Timestamp),
}

/// A leave, from its announcement to its outcome.
///
/// The outcome never changes once it is set.
#[derive(Clone, Debug)]
pub(crate) struct Departure {
    goal: Goal,
    /// This node's gossip interval.
    interval: Duration,
    /// When the leave times out, even if it is making progress.
    ends_at: Timestamp,
    announced_at: Timestamp,
    /// When a peer that had not confirmed last answered, or `announced_at` if none has.
    answered_at: Timestamp,
    next_ask_at: Timestamp,
    witnesses: BTreeMap<NodeId, Witness>,
    /// Members that left shortly before this node, and may have counted on it to pass their logs
    /// on.
    recent_leavers: Vec<NodeId>,
    outcome: Option<LeaveOutcome>,
}

/// The state of the witnesses at one point in time.
struct Tally<'a> {
    /// The number of peers that have confirmed.
    confirmed: usize,
    /// The number of confirmations that the confirmed and live peers can give, up to
    /// [`CONFIRMATIONS_NEEDED`].
    needed: usize,
    /// The peers to ask, and to wait for.
    unconfirmed: Vec<(&'a NodeId, &'a Member)>,
}

/// The facts about this node that decide how long its leave waits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Situation {
    /// It has not joined yet, so it waits for its seeds.
    pub(crate) is_joining: bool,
    /// It does not send its log, so no peer can confirm.
    pub(crate) is_observer: bool,
    /// Assumed for members without a measured round-trip time.
    pub(crate) usual_round_trip: Duration,
}

/// What the node should do next for its leave.
#[derive(Debug)]
pub(crate) struct Step {
    /// The peers to which it should send a request now.
    pub(crate) ask: Vec<NodeId>,
    /// When to call [`Departure::poll`] again, unless a message comes first.
    pub(crate) due: Timestamp,
}

impl Departure {
    pub(crate) fn new(
        goal: Goal,
        members: &Members,
        interval: Duration,
        now: Timestamp,
    ) -> Departure {
        let mut recent_leavers: Vec<_> = members
            .gossiped()
            .filter(|(_, member)| member.has_left() && member.changed_at > now - MAX_LEAVE_TIME)
            .map(|(node_id, member)| (Reverse(member.changed_at), node_id.clone()))
            .collect();
        recent_leavers.sort_unstable();
        recent_leavers.truncate(MAX_RECENT_LEAVERS);

        Departure {
            goal,
            interval,
            ends_at: now + MAX_LEAVE_TIME,
            announced_at: now,
            answered_at: now,
            next_ask_at: now,
            witnesses: BTreeMap::new(),
            recent_leavers: recent_leavers.into_iter().map(|(_, node_id)| node_id).collect(),
            outcome: None,
        }
    }

    /// Discards all confirmations, because the goal refers to a log that no peer has yet.
    ///
    /// That happens again if the node changes its incarnation. The overall timeout keeps running.
    pub(crate) fn restart(&mut self, goal: Goal, now: Timestamp) {
        self.goal = goal;
        self.witnesses.clear();
        self.announced_at = now;
        self.answered_at = now;
        self.next_ask_at = now;
    }

    pub(crate) fn is_announced(&self) -> bool {
        self.goal == Goal::Leave
    }

    pub(crate) fn outcome(&self) -> Option<LeaveOutcome> {
        self.outcome
    }

    /// Returns the owners of the other logs that a witness must have.
    pub(crate) fn recent_leavers(&self) -> &[NodeId] {
        &self.recent_leavers
    }

    /// Records that a peer has replied to any request, or is requesting a large log.
    ///
    /// Such a peer is responsive, so it is asked first, and its timeout restarts.
    pub(crate) fn record_answer(&mut self, members: &Members, peer: &str, now: Timestamp) {
        let Some((peer, member)) = members.get_key_value(peer) else {
            // A seed may not be a member yet, because its first reply had no room for its log.
            self.answered_at = now;
            return;
        };

        let witness = self.witnesses.entry(peer.clone()).or_default();
        if witness.answered_by != Some(member.incarnation) {
            witness.own_version_when_complete = None;
        }

        witness.priority = Priority::Answered;
        witness.answered_by = Some(member.incarnation);
        witness.silent_since = Some(now);

        if !member.has_left() && !self.has_confirmed(peer, member) {
            self.answered_at = now;
        }
    }

    /// Records that a peer has all logs that were listed in the request sent at `asked_at`.
    ///
    /// `version` is the version of the peer's own log, according to its reply.
    pub(crate) fn record_complete(&mut self, peer: &str, version: u64, asked_at: Timestamp) {
        // An earlier request was about the log of a previous incarnation.
        if asked_at < self.announced_at {
            return;
        }

        if let Some(witness) = self.witnesses.get_mut(peer) {
            // The first version counts, or a peer that writes all the time would never confirm.
            witness.own_version_when_complete.get_or_insert(version);
        }
    }

    fn witness(&self, peer: &NodeId) -> Witness {
        self.witnesses.get(peer).copied().unwrap_or_default()
    }

    /// Returns whether a peer has the entire log, and was not leaving itself when it replied.
    ///
    /// Only the peer's own log shows the latter, so this node must have that log up to the version
    /// in the reply.
    fn has_confirmed(&self, peer: &NodeId, member: &Member) -> bool {
        if let Goal::Stop { version } = self.goal {
            return member.is_live() && member.contact.acknowledged >= version;
        }

        let witness = self.witness(peer);
        witness.answered_by == Some(member.incarnation)
            && witness.own_version_when_complete.is_some_and(|version| member.version() >= version)
            && !member.has_left()
    }

    /// Sets the outcome if the leave is complete or has timed out. Otherwise returns whom to ask.
    ///
    /// The leave waits only for members that `may_answer`.
    pub(crate) fn poll<'a>(
        &mut self,
        network: impl Network<'a>,
        may_answer: impl Fn(&Member) -> bool,
        situation: Situation,
        rng: &mut impl RngExt,
    ) -> Step {
        let finished = Step { ask: Vec::new(), due: Timestamp::MAX };
        if self.outcome.is_some() {
            return finished;
        }

        let Situation { is_joining, is_observer, usual_round_trip } = situation;
        let now = network.now();
        let tally = self.tally(network, may_answer);

        // The round-trip time to a seed is unknown, so it gets as long as a new node searches for
        // an existing cluster.
        let awaits_seeds = self.is_announced() && is_joining && tally.confirmed == 0;
        let seed_deadline =
            awaits_seeds.then(|| self.answered_at + BOOTSTRAP_WAIT.of(self.interval));

        // Giving up on the last live witness would lose writes, and its silence may be an outage.
        let awaits_first_witness = tally.confirmed == 0 && tally.needed > 0 && !is_observer;
        let deadline = if awaits_first_witness {
            self.ends_at
        } else {
            self.deadline(&tally, seed_deadline, usual_round_trip)
        };

        let is_waiting = awaits_seeds || !tally.unconfirmed.is_empty();
        let is_complete = self.is_announced() && tally.confirmed >= CONFIRMATIONS_NEEDED;
        if is_complete || !is_waiting || now >= deadline {
            // A timeout must not look like a success, even if only seeds or dead peers were asked.
            let needed = if is_waiting { tally.needed.max(1) } else { tally.needed };
            self.outcome = Some(LeaveOutcome { confirmed: tally.confirmed, needed });
            return finished;
        }

        let mut ask = Vec::new();
        if now >= self.next_ask_at {
            ask = self.choose(&tally.unconfirmed, rng, now);
            self.next_ask_at = now + self.backoff(usual_round_trip, now);
        }
        Step { ask, due: self.next_ask_at.min(deadline) }
    }

    /// Counts the confirmations, and selects the peers from which more are expected.
    fn tally<'a>(
        &self,
        network: impl Network<'a>,
        may_answer: impl Fn(&Member) -> bool,
    ) -> Tally<'a> {
        let (confirmed, mut unconfirmed): (Vec<_>, Vec<_>) = network
            .members()
            .iter()
            .filter(|(_, member)| !member.has_left() && network.is_within_reach(member))
            .partition(|(peer, member)| self.has_confirmed(peer, member));

        let is_expected = |member: &Member| member.is_live() && may_answer(member);
        let expected = unconfirmed.iter().filter(|(_, member)| is_expected(member)).count();
        let needed = (confirmed.len() + expected).min(CONFIRMATIONS_NEEDED);

        if needed == 0 && self.is_announced() {
            // Without any live peer, ask the dead ones, because a partition may just have healed.
            unconfirmed.retain(|(_, member)| member.status != NodeStatus::ScheduledForDeletion);
        } else {
            unconfirmed.retain(|(_, member)| is_expected(member));
        }

        // Those that have confirmed a stop may all be stopping too, so let the others finish that
        // have been asked, or are fetching the log.
        if !self.is_announced() && confirmed.len() >= CONFIRMATIONS_NEEDED {
            unconfirmed.retain(|(peer, _)| self.witnesses.contains_key(*peer));
        }

        Tally { confirmed: confirmed.len(), needed, unconfirmed }
    }

    /// Returns how long to wait before asking again.
    ///
    /// Waiting for as long as the leave has already taken doubles the backoff each time, from two
    /// round trips up to half an interval.
    fn backoff(&self, usual_round_trip: Duration, now: Timestamp) -> Duration {
        let min_backoff = (usual_round_trip * 2).max(self.interval / 16);
        let max_backoff = self.interval / 2;
        now.since(self.announced_at).max(min_backoff).min(max_backoff)
    }

    /// Returns when to give up: once all unconfirmed witnesses and the seeds have timed out.
    fn deadline(
        &self,
        tally: &Tally<'_>,
        seed_deadline: Option<Timestamp>,
        usual_round_trip: Duration,
    ) -> Timestamp {
        let witness_deadlines = tally.unconfirmed.iter().map(|(peer, member)| {
            self.witness_deadline(peer, member, tally.confirmed, usual_round_trip)
        });

        let latest = witness_deadlines.chain(seed_deadline).max();
        latest.unwrap_or(self.answered_at).min(self.ends_at)
    }

    /// Returns when one witness times out, given that `confirmed` others have confirmed.
    fn witness_deadline(
        &self,
        peer: &NodeId,
        member: &Member,
        confirmed: usize,
        usual_round_trip: Duration,
    ) -> Timestamp {
        let witness = self.witness(peer);
        let mut round_trip = member.contact.round_trip.smoothed().unwrap_or(usual_round_trip);
        let mut timer_start = self.answered_at;

        if confirmed == 0 {
            // Giving up now would lose writes. All replies share this node's link, so any answer
            // restarts the timer, and even a nearby witness gets the usual round-trip time.
            round_trip = round_trip.max(usual_round_trip);
        } else if let Some(silent_since) = witness.silent_since {
            timer_start = timer_start.min(silent_since);
        }

        // In a stop, a silent witness has often just stopped too, because it cannot announce that.
        let min_timeout =
            if self.is_announced() { LEAVE_SILENCE.of(self.interval) } else { Duration::ZERO };
        let timeout = (round_trip * LEAVE_ROUND_TRIPS).max(min_timeout);
        let deadline = timer_start + timeout;

        // A peer that has answered may be fetching the log, and waiting for a lost packet.
        if witness.answered_by.is_some() { deadline + RETRANSMISSION_TIMEOUT } else { deadline }
    }

    /// Picks the next peers by [`Priority`], breaking ties at random, and records them as asked.
    fn choose(
        &mut self,
        unconfirmed: &[(&NodeId, &Member)],
        rng: &mut impl RngExt,
        now: Timestamp,
    ) -> Vec<NodeId> {
        let mut ranked: Vec<_> = unconfirmed
            .iter()
            .map(|(peer, _)| (self.witness(peer).priority, rng.random::<u32>(), *peer))
            .collect();
        ranked.sort_unstable();
        ranked.truncate(CONCURRENT_REQUESTS);

        for (.., peer) in &ranked {
            let witness = self.witnesses.entry((*peer).clone()).or_default();
            witness.priority = Priority::AskedAt(now);
            witness.silent_since.get_or_insert(now);
        }

        ranked.into_iter().map(|(.., peer)| peer.clone()).collect()
    }
}
