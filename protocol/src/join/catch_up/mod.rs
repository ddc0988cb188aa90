//! Decides when a new node has the state of its cluster (rule P14 in docs/internals/algorithm.md).
//!
//! **A node is *synced* once it has everything that an already synced peer has.** A peer *vouches*
//! for this by clearing the flag `more` in its reply, which it only does once it is synced itself.
//! The node catches up in *passes*, each of which is one attempt to fetch all that its peers have:
//!
//! ```text
//! started ──► a pass ends ──── nothing is missing, and peers vouched ────► synced
//!               ▲     │
//!               └─────┘ a log stopped arriving, or nobody vouched: joined, and the next pass begins
//! ```
//!
//! A new cluster has no synced node, so some node must *bootstrap* it by vouching without being
//! synced. A node does so if, for a while, it finds no *elder*: a member that had been running long
//! before this node started.
//!
//! The only seed of a cluster cannot tell whether it has restarted. It vouches from its start, so
//! that a new cluster is *ready* for work immediately. But the word of a node that has only just
//! started is *provisional*: it makes its peers ready, and not synced.
//!
//! A seed that is partitioned from its cluster also vouches. So if a pass finds dead members, each
//! seed among them that replies (a *second seed*) must vouch in a pass of its own. A seed that
//! restarted during the partition reports no dead members, so seed addresses that match no member
//! are also given time to reply, unless they are *optional*.
//!
//! [`CatchUp`] takes replies, the member list and the time. It does not send messages.

mod pass;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use super::JoinStage;
use crate::id::{Incarnation, NodeId};
use crate::liveness::is_refused;
use crate::members::{Member, Members};
use crate::snapshot::NodeStatus;
use crate::time::Timestamp;
use crate::transfers::Transfer;
use crate::tuning::{BOOTSTRAP_WAIT, Intervals, STALL_TIMEOUT};

use pass::{Pass, PassResult};
pub(crate) use pass::{RangeReply, StateAtPeer};

/// How long joining nodes wait for an existing cluster with which they have lost contact.
///
/// With less, a brief partition would let them proceed without its state. Without a limit, the
/// failure of that cluster would block them forever.
const LOST_ELDER_TIMEOUT: Intervals = Intervals(120);

/// The number of consecutive replies that a second seed may miss, which allows for packet loss.
const MAX_MISSES: u8 = 3;

/// A seed address that may belong to another node.
pub(crate) struct Seed {
    pub(crate) addr: SocketAddr,
    /// The member that has replied there, or else one that advertises it.
    pub(crate) member: Option<NodeId>,
    /// The catch-up does not wait for this address to reply.
    pub(crate) is_optional: bool,
}

/// What a node has found at its seed addresses. That decides how long it waits for an elder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SeedsFound {
    /// Each address has looped back to this node, and retries have found no elder there.
    Itself,
    /// All seeds are known or closed, and none is an elder.
    NewNodes,
    /// A seed is unknown, or an elder.
    Other,
}

/// What keeps a node from being synced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyncObstacle {
    /// What the node is waiting for, as a phrase for the log.
    pub waiting_for: &'static str,
    /// The members that this concerns.
    pub nodes: Vec<NodeId>,
}

/// A member that has counted as an elder.
#[derive(Clone, Debug)]
struct Elder {
    node_id: NodeId,
    incarnation: Incarnation,
    /// The last round in which it, or any other elder, was alive.
    round: u32,
}

/// A node's progress in catching up with its cluster.
///
/// There is always exactly one pass in progress. It stays empty once the node is synced.
#[derive(Clone, Debug)]
pub(crate) struct CatchUp {
    interval: Duration,
    /// How far passes and the bootstrap have taken this node. It never decreases.
    stage: JoinStage,
    pass: Pass,
    /// The owners of the logs that were still missing after the first pass.
    incomplete: Vec<NodeId>,
    /// The last seed that replied, and when.
    seed: Option<NodeId>,
    seed_replied_at: Timestamp,
    /// The seeds that have vouched in a pass.
    vouchers: BTreeSet<NodeId>,
    /// A seed that was reported dead. While this is set, only its replies count for the pass.
    second_seed: Option<NodeId>,
    /// The seeds that had not replied when a peer last vouched.
    silent_seeds: Vec<SocketAddr>,
    seeds: SeedsFound,
    /// A pass has ended with nothing missing, although peers may only have vouched provisionally.
    has_had_all_states: bool,
    /// The number of rounds since the start, which serves as a clock that stops during pauses.
    rounds: u32,
    /// This node's heartbeat in the current round.
    heartbeat: u64,
    /// An elder that is alive, or one that has been lost.
    elder: Option<Elder>,
    /// The last round in which this node does not vouch, even if it has bootstrapped a cluster.
    ///
    /// This gives it time to discover elders through its first member. Finding one does not extend
    /// the wait: that member may be the only path to the elder, and may itself be waiting for this
    /// node as its second seed.
    vouches_after_round: u32,
    /// The wait for an elder has timed out, so this node may vouch without being synced.
    has_bootstrapped: bool,
    /// That wait is over now, so no elder has appeared since.
    is_wait_over: bool,
}

impl CatchUp {
    pub(crate) fn new(interval: Duration, now: Timestamp) -> CatchUp {
        CatchUp {
            interval,
            stage: JoinStage::Started,
            pass: Pass::new(STALL_TIMEOUT.of(interval), now),
            incomplete: Vec::new(),
            seed: None,
            seed_replied_at: now,
            vouchers: BTreeSet::new(),
            second_seed: None,
            silent_seeds: Vec::new(),
            seeds: SeedsFound::Other,
            has_had_all_states: false,
            rounds: 0,
            heartbeat: 0,
            elder: None,
            vouches_after_round: 0,
            has_bootstrapped: false,
            is_wait_over: false,
        }
    }

    pub(crate) fn stage(&self) -> JoinStage {
        self.stage
    }

    /// Returns whether the first pass has ended.
    pub(crate) fn has_joined(&self) -> bool {
        self.stage >= JoinStage::Joined
    }

    pub(crate) fn is_synced(&self) -> bool {
        self.stage == JoinStage::Synced
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.stage >= JoinStage::Ready
    }

    pub(crate) fn has_bootstrapped(&self) -> bool {
        self.has_bootstrapped
    }

    /// Like `has_bootstrapped`, but `false` again while an elder that has appeared since is awaited.
    pub(crate) fn is_wait_over(&self) -> bool {
        self.is_wait_over
    }

    /// Returns whether the current pass has the full member list, and is only waiting for logs.
    pub(crate) fn knows_members(&self) -> bool {
        self.pass.covers_all()
    }

    /// Returns the owners of the logs that were still missing after the first pass.
    pub(crate) fn incomplete(&self) -> &[NodeId] {
        &self.incomplete
    }

    /// Returns the seed to contact in every round, because the current pass needs its replies.
    pub(crate) fn seed(&self) -> Option<&NodeId> {
        match &self.second_seed {
            Some(second_seed) => Some(second_seed),
            None if self.has_joined() => None,
            None => self.seed.as_ref(),
        }
    }

    /// Returns the seed addresses whose silence keeps this node from being synced.
    pub(crate) fn silent_seeds(&self) -> &[SocketAddr] {
        &self.silent_seeds
    }

    /// Returns the last seed that replied.
    pub(crate) fn last_seed(&self) -> Option<&NodeId> {
        self.seed.as_ref()
    }

    /// Returns whether the first pass is still in progress, and an elder could end it.
    pub(crate) fn awaits_elder(&self) -> bool {
        !self.has_joined() && self.elder.is_some()
    }

    /// Explains why this node is not synced.
    pub(crate) fn obstacle(&self, members: &Members) -> SyncObstacle {
        let live = || members.iter().filter(|(_, member)| member.is_live());
        let incomplete = live().filter(|(_, member)| {
            !member.has_state() || member.has_source() || member.copy.version() < member.version()
        });
        let incomplete: Vec<_> = incomplete.map(|(node_id, _)| node_id.clone()).collect();

        let (waiting_for, nodes) = if members.live() == 0 {
            ("a reply from a seed", Vec::new())
        } else if !incomplete.is_empty() {
            ("states that have not arrived, or exceed the limits", incomplete)
        } else if let Some(seed) = &self.second_seed {
            ("a seed that other members report as dead", vec![seed.clone()])
        } else {
            (
                "a reply from a synced member",
                self.elder.iter().map(|it| it.node_id.clone()).collect(),
            )
        };
        SyncObstacle { waiting_for, nodes }
    }

    /// Returns whether this node may tell a peer that it is up to date, by clearing `more`.
    ///
    /// `heartbeat` is the one in that reply, from which the peer can tell if this is provisional.
    pub(crate) fn vouches(&self, members: &Members, is_only_seed: bool, heartbeat: u64) -> bool {
        if self.stage >= JoinStage::CaughtUp {
            return true;
        }

        let may_be_first = self.seeds == SeedsFound::Itself && self.elder.is_none();
        let vouches_provisionally =
            has_just_started(heartbeat) && (self.is_ready() || is_only_seed || may_be_first);
        vouches_provisionally
            || (is_only_seed && self.has_bootstrapped)
            || self.has_state_of_new_cluster(members)
    }

    /// Returns whether this node has bootstrapped a cluster, and has the logs of its live members.
    fn has_state_of_new_cluster(&self, members: &Members) -> bool {
        let is_missing = |member: &Member| member.is_live() && member.version() == 0;
        let is_new_cluster = self.has_bootstrapped && self.rounds > self.vouches_after_round;
        is_new_cluster && !members.iter().any(|(_, member)| is_missing(member))
    }

    /// Returns whether a member had already been running for a while when this node started.
    ///
    /// Uptimes are estimated from heartbeats, which can jump (rule C2). This node's own is
    /// estimated in the same way, so that two nodes are never each other's elders.
    pub(crate) fn is_elder(&self, member: &Member) -> bool {
        self.lead_of(member, Duration::ZERO) > BOOTSTRAP_WAIT.of(self.interval)
    }

    /// Returns how much longer than this node a member has run, `age` after its latest heartbeat.
    fn lead_of(&self, member: &Member, age: Duration) -> Duration {
        let uptime = |interval: Duration, heartbeat: u64| {
            interval.saturating_mul(u32::try_from(heartbeat).unwrap_or(u32::MAX))
        };

        let interval = member.contact.interval.unwrap_or(self.interval);
        let own_uptime = uptime(self.interval, self.heartbeat.max(self.rounds.into()));
        uptime(interval, member.vitals.heartbeat()).saturating_add(age).saturating_sub(own_uptime)
    }

    /// Looks for elders, and bootstraps a cluster once the wait for one has timed out.
    ///
    /// Call this in each round until the node is synced. `is_seed` is whether the members of a
    /// running cluster would contact this node as one of their seeds.
    pub(crate) fn start_round(
        &mut self,
        members: &Members,
        seeds: SeedsFound,
        is_seed: bool,
        heartbeat: u64,
        now: Timestamp,
    ) {
        self.rounds = self.rounds.saturating_add(1);
        self.heartbeat = heartbeat;
        self.seeds = seeds;
        self.update_elder(members, now);

        if let Some(seed) = &self.second_seed
            && !members.get(seed).is_some_and(|seed| may_vouch(seed, now))
        {
            self.second_seed = None;
        }

        match seeds {
            SeedsFound::Itself => self.vouches_after_round = 0,
            // This node may be partitioned, so the absence of elders proves nothing yet.
            SeedsFound::Other if members.len() == 0 && self.rounds > 1 => {
                self.vouches_after_round = self.rounds.saturating_add(BOOTSTRAP_WAIT.0);
            }
            _ => {}
        }

        let wait_for_seeds = match seeds {
            SeedsFound::Itself | SeedsFound::NewNodes => BOOTSTRAP_WAIT,
            SeedsFound::Other => STALL_TIMEOUT,
        };
        let wait_for_elders = self.elder.as_ref().map_or(0, |elder| {
            // Any other members would contact a seed, as they do after its start.
            let is_over = is_seed && self.have_elders_stopped(elder, members, now);
            let timeout = if is_over { BOOTSTRAP_WAIT } else { LOST_ELDER_TIMEOUT };
            elder.round.saturating_add(timeout.0)
        });
        self.is_wait_over = self.rounds > wait_for_seeds.0.max(wait_for_elders);
        self.has_bootstrapped |= self.is_wait_over;

        if self.has_state_of_new_cluster(members) {
            self.stage = self.stage.max(self.stage_in_new_cluster(members));
        }
    }

    /// Returns the stage that needs no synced peer, because no running cluster has appeared.
    fn stage_in_new_cluster(&self, members: &Members) -> JoinStage {
        let is_oversized = |member: &Member| member.incoming.exceeded_limit().is_some();

        if self.has_had_all_states {
            // What peers have vouched for provisionally was everything.
            JoinStage::Synced
        } else if self.has_joined() && members.iter().any(|(_, member)| is_oversized(member)) {
            // That state never arrives, and its owner may be gone before it can vouch.
            JoinStage::CaughtUp
        } else {
            JoinStage::Started
        }
    }

    /// Records whether an elder is alive, and remembers one that has been lost.
    fn update_elder(&mut self, members: &Members, now: Timestamp) {
        let known = self.elder.take().filter(|elder| !self.has_overtaken(elder, members, now));
        let live = members.iter().find(|(_, member)| member.is_live() && self.is_elder(member));

        let round = self.rounds;
        self.elder = match (known, live) {
            (known, None) => known,
            (Some(known), Some(_)) => Some(Elder { round, ..known }),
            (None, Some((node_id, member))) => {
                Some(Elder { node_id: node_id.clone(), incarnation: member.incarnation, round })
            }
        };
    }

    /// Returns whether all lost elders are known to have stopped, so that no partition hides them.
    fn have_elders_stopped(&self, elder: &Elder, members: &Members, now: Timestamp) -> bool {
        let has_stopped = |member: &Member| member.is_marked() || is_refused(member);
        let is_lost_elder = |member: &&Member| {
            let lead = self.lead_of(member, now.since(member.vitals.last_heartbeat_at()));
            !member.is_live() && lead > BOOTSTRAP_WAIT.of(self.interval)
        };

        let has_first_stopped = members
            .get(&elder.node_id)
            .is_some_and(|member| member.incarnation != elder.incarnation || has_stopped(member));
        let mut lost = members.iter().map(|(_, member)| member).filter(is_lost_elder);
        has_first_stopped && lost.all(has_stopped)
    }

    /// Returns whether a live elder only seemed older, until this node's heartbeat jumped too.
    ///
    /// A real one keeps its lead, even while its heartbeats do not arrive.
    fn has_overtaken(&self, elder: &Elder, members: &Members, now: Timestamp) -> bool {
        members.get(&elder.node_id).is_some_and(|member| {
            let lead = self.lead_of(member, now.since(member.vitals.last_heartbeat_at()));
            let is_running = member.is_live() && member.incarnation == elder.incarnation;
            is_running && lead <= BOOTSTRAP_WAIT.of(self.interval) / 2
        })
    }

    /// Records a reply from a seed.
    pub(crate) fn record_seed(&mut self, peer: &str, now: Timestamp) {
        if self.seed.is_none() {
            self.pass.record_progress(now);
        }
        self.seed = Some(NodeId::from(peer));
        self.seed_replied_at = now;
    }

    /// Extends the deadlines by the length of a pause of this process.
    pub(crate) fn exclude_pause(&mut self, pause: Duration) {
        self.seed_replied_at = self.seed_replied_at + pause;
        self.pass.exclude_pause(pause);
    }

    /// Returns whether a peer's replies count for the current pass.
    ///
    /// The operator chose the seeds, so the first pass only uses other peers if the seeds have just
    /// started or do not reply.
    fn counts_for_pass(&self, peer: &str, now: Timestamp) -> bool {
        if let Some(seed) = &self.second_seed {
            return **seed == *peer;
        }
        if self.is_synced() {
            return false;
        }

        let is_seed = self.seed.as_deref() == Some(peer);
        let are_seeds_silent = now.since(self.seed_replied_at) > STALL_TIMEOUT.of(self.interval);
        let are_seeds_new = self.seeds != SeedsFound::Other;
        is_seed || are_seeds_new || self.has_joined() || are_seeds_silent
    }

    /// Records that a peer has sent, offered or listed a version of a log.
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

    /// Records that a peer replied with a log whose owner this node does not admit or trust.
    pub(crate) fn record_rejection(&mut self, peer: &str, now: Timestamp) {
        if self.counts_for_pass(peer, now) {
            self.pass.record_rejection(now);
        }
    }

    /// Records that this node postponed the log of an incarnation that is not a member yet.
    pub(crate) fn record_postponement(&mut self, now: Timestamp) {
        self.pass.record_postponement(now);
    }

    /// Records a peer's complete reply for a range of node ids.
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
            self.pass.record_range(peer, reply, may_give_up, members, now);
        }
    }

    /// Records that a peer sent the log of a member that it considers dead.
    pub(crate) fn record_dead(&mut self, node_id: &str, members: &Members) {
        if let Some((node_id, _)) = members.get_key_value(node_id) {
            self.pass.record_dead(node_id);
        }
    }

    /// Returns the result of the current pass, or `None` while it is still waiting.
    ///
    /// Call this before publishing a snapshot, and pass the result to [`CatchUp::conclude`].
    pub(crate) fn end_pass(
        &self,
        members: &Members,
        has_stalled: impl Fn(&Transfer) -> bool,
        now: Timestamp,
    ) -> Option<PassResult> {
        self.pass.end(members, has_stalled, now)
    }

    /// Advances the stage according to the result of a pass, and starts the next pass.
    ///
    /// Returns the seed addresses that this node has just stopped waiting for without a reply.
    pub(crate) fn conclude(
        &mut self,
        end: PassResult,
        seeds: &[Seed],
        members: &Members,
        now: Timestamp,
    ) -> Vec<SocketAddr> {
        // Collect the members that may be on the other side of a partition.
        let mut dead = end.dead;
        dead.retain(|node_id| members.get(node_id).is_some_and(|member| !member.has_left()));
        let dead_here = members.iter().filter(|(_, member)| member.status == NodeStatus::Dead);
        dead.extend(dead_here.map(|(node_id, _)| node_id.clone()));

        if end.is_conclusive {
            let is_seed =
                |peer: &NodeId| seeds.iter().any(|seed| seed.member.as_ref() == Some(peer));
            self.vouchers.extend(end.voucher.filter(is_seed));
            self.second_seed = None;
        }

        // Seeds that are reported dead, or match no member, may have a different view.
        let is_unconfirmed = |seed: &&Seed| match &seed.member {
            Some(seed) => dead.contains(seed) && !self.vouchers.contains(seed),
            None => true,
        };
        let unconfirmed: Vec<_> = seeds.iter().filter(is_unconfirmed).collect();
        if self.second_seed.is_none() {
            self.second_seed = self.find_second_seed(&unconfirmed, members, now);
        }

        let required = unconfirmed.iter().filter(|seed| !seed.is_optional);
        let silent: Vec<_> = required.map(|seed| seed.addr).collect();
        let awaits_silent = !silent.is_empty() && self.rounds <= BOOTSTRAP_WAIT.0;
        let awaits_seed = self.second_seed.is_some() || awaits_silent;

        let mut given_up = std::mem::take(&mut self.silent_seeds);
        given_up.retain(|addr| !awaits_seed && silent.contains(addr));
        if awaits_silent && end.is_conclusive {
            self.silent_seeds = silent;
        }

        let is_live = |owner: &NodeId| members.get(owner).is_some_and(Member::is_live);
        let is_conclusive = end.is_conclusive && !awaits_seed;
        let exceeds_limits = end.incomplete.iter().any(is_live);
        self.has_had_all_states |= is_conclusive && !exceeds_limits;

        let stage = if !is_conclusive {
            JoinStage::Joined
        } else if end.is_provisional {
            JoinStage::Ready
        } else if exceeds_limits {
            JoinStage::CaughtUp
        } else {
            JoinStage::Synced
        };
        if !self.has_joined() {
            self.incomplete = end.incomplete;
        }
        self.stage = self.stage.max(stage);

        self.pass = Pass::new(STALL_TIMEOUT.of(self.interval), now);
        if self.second_seed.is_none() && awaits_silent {
            // A seed that turns out to be alive during the next pass still has to vouch.
            for node_id in &dead {
                self.pass.record_dead(node_id);
            }
        }
        given_up
    }

    /// Returns the first of these seeds that is a responsive elder.
    fn find_second_seed(
        &self,
        seeds: &[&Seed],
        members: &Members,
        now: Timestamp,
    ) -> Option<NodeId> {
        let is_suitable = |seed: &&NodeId| {
            members.get(seed).is_some_and(|member| may_vouch(member, now) && self.is_elder(member))
        };
        seeds.iter().filter_map(|seed| seed.member.as_ref()).find(is_suitable).cloned()
    }
}

/// Returns whether a node with this heartbeat may not have been contacted by its cluster yet.
pub(crate) fn has_just_started(heartbeat: u64) -> bool {
    heartbeat <= BOOTSTRAP_WAIT.0.into()
}

/// Returns whether a seed is alive, and has not stopped replying to this node.
fn may_vouch(seed: &Member, now: Timestamp) -> bool {
    seed.is_live() && seed.contact.reach.misses(now) <= MAX_MISSES
}
