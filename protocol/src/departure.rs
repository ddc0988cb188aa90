//! Decides when a node that is leaving or stopping may exit (rule E2 in
//! docs/internals/algorithm.md).
//!
//! A node announces its *departure* with a final entry in its log, the [`Mark`]. **The departure is
//! complete when nodes that stay have that entire log**, and can pass it on. The peers that it asks
//! are its *witnesses*. A witness has *confirmed* once it is missing nothing, and is not departing
//! itself.
//!
//! ```text
//! departing node                                                witness
//!    ├── the end of my log; "what do you lack of it?" ────────────►│
//!    │◄──────────────── "nothing"; my own log is at version 7 ─────┤
//!    │  its log up to version 7 has no mark: it stays, and has confirmed
//! ```
//!
//! A witness may depart a moment after it has confirmed. Every departing node therefore also makes
//! sure that its witnesses have the logs of the members that departed shortly before it. A node
//! that leaves right after its start has no members to ask yet, and waits for its seeds.
//!
//! A stop differs from a leave in one way: peers need its writes, but not its mark. Those that have
//! acknowledged the writes in ordinary exchanges, its *holders*, therefore shorten the wait.
//!
//! [`Departure`] reads a [`Network`], takes replies and the time, and returns the peers to ask. It
//! sends nothing.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use rand::RngExt;

use crate::id::{Incarnation, NodeId};
use crate::log::Mark;
use crate::members::{Member, Members};
use crate::partners::Network;
use crate::snapshot::NodeStatus;
use crate::time::Timestamp;
use crate::tuning::{BOOTSTRAP_WAIT, Intervals, MAX_LEAVE_TIME, RETRANSMISSION_TIMEOUT};

/// The minimum time for which a leaving node waits for a silent peer.
const LEAVE_SILENCE: Intervals = Intervals(2);

/// The same timeout in round trips, which applies if it is longer than [`LEAVE_SILENCE`].
///
/// A handshake and an exchange take up to four round trips, and one attempt may be lost.
const LEAVE_ROUND_TRIPS: u32 = 8;

/// With three copies, a log survives the crash of two of its witnesses.
const CONFIRMATIONS_NEEDED: usize = 3;

/// How many peers are asked concurrently.
///
/// Twice as many as needed, so that a few unresponsive ones cause no delay, but no more, because
/// each may cost a handshake.
const CONCURRENT_REQUESTS: usize = 2 * CONFIRMATIONS_NEEDED;

/// The maximum number of other nodes' logs in a request. This many fit into a message of the
/// minimum size limit.
const MAX_PREDECESSORS: usize = 64;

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

/// The progress of the departure with one peer.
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

/// A leave or a stop, from its announcement to its outcome.
///
/// The outcome never changes once it is set.
#[derive(Clone, Debug)]
pub(crate) struct Departure {
    mark: Mark,
    /// This node's gossip interval.
    interval: Duration,
    /// When the departure times out, even if it is making progress.
    ends_at: Timestamp,
    announced_at: Timestamp,
    /// When a peer that had not confirmed last answered, or `announced_at` if none has.
    answered_at: Timestamp,
    next_ask_at: Timestamp,
    witnesses: BTreeMap<NodeId, Witness>,
    /// The peers that had acknowledged all writes before a stop.
    holders: Vec<(NodeId, Incarnation)>,
    /// Members that departed shortly before this node, and may have counted on it to pass their
    /// logs on.
    predecessors: Vec<NodeId>,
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

/// The facts about this node that decide how long its departure waits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Situation {
    /// It has not joined yet, so it waits for its seeds.
    pub(crate) is_joining: bool,
    /// It does not send its log, so no peer can confirm.
    pub(crate) is_observer: bool,
    /// Assumed for members without a measured round-trip time.
    pub(crate) usual_round_trip: Duration,
}

/// What the node should do next for its departure.
#[derive(Debug)]
pub(crate) struct Step {
    /// The peers to which it should send a request now.
    pub(crate) ask: Vec<NodeId>,
    /// When to call [`Departure::poll`] again, unless a message comes first.
    pub(crate) due: Timestamp,
}

impl Departure {
    /// Starts a departure. `version` is that of this node's log, before the mark.
    pub(crate) fn new(
        mark: Mark,
        version: u64,
        members: &Members,
        interval: Duration,
        now: Timestamp,
    ) -> Departure {
        let predecessors = predecessors(members, now);

        // An acknowledgement says nothing about a leave, or about the logs of others.
        let is_acknowledgement_enough = mark == Mark::Stopped && predecessors.is_empty();
        let holders: Vec<_> = members
            .iter()
            .filter(|(_, member)| is_acknowledgement_enough && stays(member))
            .filter(|(_, member)| member.contact.acknowledged >= version)
            .collect();

        // If such a holder had been departing, it would be gone by now.
        let has_old_holder =
            holders.iter().any(|(_, member)| member.contact.acknowledged_at < now - MAX_LEAVE_TIME);
        let is_over = has_old_holder || (mark == Mark::Stopped && members.len() == 0);

        Departure {
            mark,
            interval,
            ends_at: now + MAX_LEAVE_TIME,
            announced_at: now,
            answered_at: now,
            next_ask_at: now,
            witnesses: BTreeMap::new(),
            holders: (holders.into_iter())
                .map(|(peer, member)| (peer.clone(), member.incarnation))
                .collect(),
            predecessors,
            outcome: is_over.then_some(LeaveOutcome { confirmed: 0, needed: 0 }),
        }
    }

    /// Discards all confirmations, because this node has a new incarnation, whose log no peer has.
    ///
    /// The overall timeout keeps running.
    pub(crate) fn restart(&mut self, now: Timestamp) {
        self.witnesses.clear();
        self.holders.clear();
        self.announced_at = now;
        self.answered_at = now;
        self.next_ask_at = now;
    }

    pub(crate) fn mark(&self) -> Mark {
        self.mark
    }

    pub(crate) fn outcome(&self) -> Option<LeaveOutcome> {
        self.outcome
    }

    /// Returns the owners of the other logs that a witness must have.
    pub(crate) fn predecessors(&self) -> &[NodeId] {
        &self.predecessors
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

        if !member.is_departing() && !self.has_confirmed(peer, member) {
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

    /// Returns whether a peer has the entire log, and was not departing itself when it replied.
    ///
    /// Only the peer's own log shows the latter, so this node must have that log up to the version
    /// in the reply.
    fn has_confirmed(&self, peer: &NodeId, member: &Member) -> bool {
        let witness = self.witness(peer);
        witness.answered_by == Some(member.incarnation)
            && witness.own_version_when_complete.is_some_and(|version| member.version() >= version)
            && !member.is_departing()
    }

    /// Returns whether a peer that had the writes before this node's stop is still staying.
    fn has_holder(&self, members: &Members) -> bool {
        self.holders.iter().any(|(peer, incarnation)| {
            let member = members.get(peer);
            member.is_some_and(|member| member.incarnation == *incarnation && stays(member))
        })
    }

    /// Sets the outcome if the departure is complete or has timed out, or returns whom to ask.
    ///
    /// It waits only for members that `may_answer`.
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
        let is_handed_over = tally.confirmed > 0 || self.has_holder(network.members());

        // The round-trip time to a seed is unknown, so it gets as long as a new node searches for
        // an existing cluster.
        let awaits_seeds = is_joining && !is_handed_over;
        let seed_deadline =
            awaits_seeds.then(|| self.answered_at + BOOTSTRAP_WAIT.of(self.interval));

        // Giving up on the last live witness would lose writes, and its silence may be an outage.
        let awaits_first_witness = !is_handed_over && tally.needed > 0 && !is_observer;
        let deadline = if awaits_first_witness {
            self.ends_at
        } else {
            self.deadline(&tally, seed_deadline, usual_round_trip)
        };

        let is_waiting = awaits_seeds || !tally.unconfirmed.is_empty();
        let is_complete = tally.confirmed >= CONFIRMATIONS_NEEDED;
        if is_complete || !is_waiting || now >= deadline {
            // A timeout must not look like a success, even if only seeds or dead peers were asked.
            let needed = if is_waiting { tally.needed.max(1) } else { tally.needed };
            let confirmed = tally.confirmed.max(usize::from(is_handed_over));
            self.outcome = Some(LeaveOutcome { confirmed, needed });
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
            .filter(|(_, member)| !member.is_departing() && network.is_within_reach(member))
            .partition(|(peer, member)| self.has_confirmed(peer, member));

        let is_expected = |member: &Member| member.is_live() && may_answer(member);
        let expected = unconfirmed.iter().filter(|(_, member)| is_expected(member)).count();
        let needed = (confirmed.len() + expected).min(CONFIRMATIONS_NEEDED);

        if needed == 0 {
            // Without any live peer, ask the dead ones, because a partition may just have healed.
            unconfirmed.retain(|(_, member)| member.status != NodeStatus::ScheduledForDeletion);
        } else {
            unconfirmed.retain(|(_, member)| is_expected(member));
        }

        Tally { confirmed: confirmed.len(), needed, unconfirmed }
    }

    /// Returns how long to wait before asking again.
    ///
    /// Waiting for as long as the departure has already taken doubles the backoff each time, from two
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

        let timeout = (round_trip * LEAVE_ROUND_TRIPS).max(LEAVE_SILENCE.of(self.interval));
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

/// Returns whether a member is alive, and has not announced a departure.
fn stays(member: &Member) -> bool {
    member.is_live() && !member.is_departing()
}

/// Returns the departed members whose logs may not have reached a node that stays, latest first.
fn predecessors(members: &Members, now: Timestamp) -> Vec<NodeId> {
    let mut recent: Vec<_> = members
        .gossiped()
        .filter(|(_, member)| member.is_marked() && member.written_at > now - MAX_LEAVE_TIME)
        .map(|(node_id, member)| (Reverse(member.changed_at), node_id.clone()))
        .collect();
    recent.sort_unstable();

    recent.into_iter().take(MAX_PREDECESSORS).map(|(_, node_id)| node_id).collect()
}
