//! Plans which peers a gossip round contacts, and in which order (rule P2).
//!
//! A round contacts up to `fanout` live peers *in turn*, one after the other, and usually stops at
//! the first whose logs equal this node's. Concurrently, it may contact a dead member or a seed, so
//! that partitions heal. The failure detector's [`Mode`] adds or removes requests, for example to
//! look for a newer heartbeat of a *suspect*, a member that is about to time out.

use std::net::SocketAddr;
use std::time::Duration;

use rand::RngExt;
use rand::seq::{IndexedRandom, IteratorRandom};

use crate::id::NodeId;
use crate::liveness::Mode;
use crate::members::Member;
use crate::partners::census::Census;
use crate::partners::peers::Peers;
use crate::partners::{Network, Partners};
use crate::tuning::EXPLORATION;

/// The divisor of the interval that gives a round's timeout for each peer.
///
/// The round then contacts the next peer, so that a dead one does not block it. The timeout is
/// longer on a high-latency path, and shorter with a large fanout.
const PEER_TIMEOUT_DIVISOR: usize = 10;

/// The minimum probability per round of contacting a seed that belongs to no live member. It never
/// decreases, so that the sides of a partition merge even after they have removed each other.
const SEED_PROBABILITY: f64 = 0.1;

/// If many members are unreachable, each round contacts this many of the peers that deliver the
/// most heartbeats. The others are random, so that no member can take over a round by sending many.
const RELAYS_PER_ROUND: usize = 2;

/// The number of live peers to contact concurrently after a pause of this process, when they are
/// about to mark this node dead (rule D6).
const PEERS_AFTER_PAUSE: usize = 16;

/// The number of live peers to contact concurrently while there is a suspect. They may have a newer
/// heartbeat for it, which allows a short timeout even under sudden loss (rule D9).
const PEERS_WHILE_SEARCHING: usize = 2;

/// If one in this many live members is out of reach, a round asks all its peers, even after one has
/// the same logs. With fewer it does so proportionally less often, because any member can announce
/// an unusable address.
const OUT_OF_REACH_ONE_IN: usize = 10;

/// An overloaded node opens one exchange per round (rule D12). In one round out of this many, that
/// may go to a seed or to a member that may not answer. Otherwise the node would never try those.
const OVERLOADED_OTHER_ONE_IN: u32 = 8;

/// The inputs from the rest of the node for planning a round.
pub(crate) struct RoundInputs<'a> {
    pub(crate) mode: Mode,
    /// The seed with which this node is catching up (rule P14).
    pub(crate) catch_up_seed: Option<&'a NodeId>,
    pub(crate) seeds: Vec<SeedAddr>,
}

/// A seed address to which this node can send.
pub(crate) struct SeedAddr {
    pub(crate) addr: SocketAddr,
    /// A live member has replied there.
    pub(crate) is_live: bool,
}

/// The peers to ask at the start of a round. The others follow [in turn](Partners::next_in_turn).
#[derive(Debug, Default)]
pub(crate) struct Plan {
    /// Live peers that may have a suspect's heartbeat. These requests are retried if they are lost.
    pub(crate) urgent: Vec<NodeId>,
    /// Members that are contacted once.
    pub(crate) members: Vec<NodeId>,
    pub(crate) seed: Option<SocketAddr>,
    /// Suspects, which are only contacted at a validated address (rule D9).
    pub(crate) suspects: Vec<NodeId>,
}

/// The members that have been selected for a round.
struct Selection<'a> {
    /// Live peers that are expected to reply, in the order of their turns.
    live: Vec<&'a NodeId>,
    /// Members that are contacted immediately, and whose replies the round does not wait for.
    others: Vec<&'a NodeId>,
    /// No peer in `live` has been responsive, so this node may be partitioned.
    is_isolated: bool,
}

/// A partner that a round asks besides the live peers that take turns.
enum OtherPartner {
    Member(NodeId),
    Seed(SocketAddr),
}

impl Partners {
    /// Starts a round: queues the peers that take turns, and returns those to contact immediately.
    pub(crate) fn plan<'a>(
        &mut self,
        network: impl Network<'a>,
        inputs: RoundInputs<'a>,
        rng: &mut impl RngExt,
    ) -> Plan {
        self.census.update(network);
        self.is_overloaded = inputs.mode == Mode::Overloaded;
        let peers = Peers::new(network, self.interval);

        let concurrent = match inputs.mode {
            Mode::Normal | Mode::Overloaded => 0,
            Mode::Resumed => PEERS_AFTER_PAUSE,
            Mode::Searching(_) => PEERS_WHILE_SEARCHING,
        };
        let mut selection = self.choose_live(peers, concurrent + self.fanout, rng);

        let dead: Vec<_> = peers.dead().collect();
        let retried = self.retries.choose(&dead, self.census.live, self.interval, rng);
        selection.others.extend(retried);

        let seed = self.choose_seed(peers, inputs.seeds, &selection, dead.len(), rng);
        if let Some(catch_up_seed) = inputs.catch_up_seed {
            self.add_catch_up_seed(&mut selection, catch_up_seed, peers);
        }

        let mut live = selection.live.into_iter().cloned();
        let first: Vec<NodeId> = live.by_ref().take(concurrent).collect();
        self.waiting = live.collect();
        self.awaited = None;

        let members = selection.others.into_iter().cloned().collect();
        let mut plan = Plan { members, seed, ..Plan::default() };
        match inputs.mode {
            Mode::Normal => {}
            Mode::Overloaded => self.keep_one(&mut plan, rng),
            // Retrying these requests would add to the load that may have caused the pause.
            Mode::Resumed => plan.members.extend(first),
            Mode::Searching(mut suspects) => {
                // Only the suspect itself can correct a forged heartbeat. If that takes a new
                // connection, it is left to the probe (rule D10).
                let is_connected = |member: &Member| member.contact.reach.is_connected(peers.now);
                if self.capacity(peers.members).is_some() {
                    suspects.retain(|peer| peers.members.get(peer).is_some_and(is_connected));
                }
                plan.urgent = first;
                plan.suspects = suspects;
            }
        }
        plan
    }

    /// Decides whether this round contacts a seed address, and returns it.
    fn choose_seed<'a>(
        &self,
        peers: Peers<'a, impl Network<'a>>,
        mut seeds: Vec<SeedAddr>,
        selection: &Selection<'_>,
        dead_count: usize,
        rng: &mut impl RngExt,
    ) -> Option<SocketAddr> {
        let chance = if selection.is_isolated {
            1.0
        } else {
            seeds.retain(|seed| !seed.is_live);
            // Seeds have no backoff, because a restarted seed has no members to contact. One that
            // may be a dead member counts twice, to make up for that member's backoff.
            let weight = seeds.len() + seeds.len().min(dead_count);
            ratio(weight, self.census.live)
        };

        let draw: f64 = rng.random();
        let addr = seeds.choose(rng)?.addr;

        // If a live member advertises the address, a request only tests that claim. The minimum
        // probability does not apply then, because each request costs the seed a handshake.
        let is_chosen = draw < chance || (draw < SEED_PROBABILITY && !peers.has_live_at(&addr));
        is_chosen.then_some(addr)
    }

    /// Gives the seed from which this node is catching up its place in the round (rule P14).
    fn add_catch_up_seed<'a>(
        &self,
        selection: &mut Selection<'a>,
        seed: &'a NodeId,
        peers: Peers<'a, impl Network<'a>>,
    ) {
        selection.live.retain(|peer| *peer != seed);
        selection.others.retain(|peer| *peer != seed);

        // A connection rarely loses a request, so a seed that has not replied yet is only slow.
        if self.max_peers.is_some() && peers.is_awaited(seed) {
            return;
        }

        if selection.live.is_empty() || !self.is_spared(peers.members, seed) {
            // The seed goes first, because the round ends at the first peer with the same logs.
            selection.live.insert(0, seed);
        } else {
            // The seed of a large cluster may be slow, so the other peers do not wait for it.
            selection.others.push(seed);
        }
    }

    /// Selects about `count` live peers that should reply, and a few that may not (rule P7).
    fn choose_live<'a>(
        &mut self,
        peers: Peers<'a, impl Network<'a>>,
        count: usize,
        rng: &mut impl RngExt,
    ) -> Selection<'a> {
        let mut drawn = self.draw(peers, count, rng);
        if !self.census.is_restricted && !drawn.is_empty() {
            // After many members have appeared together, keep contacting the peer that relays their
            // heartbeats, because it may be the only link to their site.
            let mut explored = Vec::new();
            let exploration = EXPLORATION.of(self.interval);
            if self.census.grown_at.is_some_and(|at| peers.now.since(at) < exploration) {
                let is_unconnected =
                    |member: &Member| !member.contact.reach.is_connected(peers.now);
                explored.extend(peers.relays(is_unconnected).next());
            }
            return Selection { live: drawn, others: explored, is_isolated: false };
        }

        // Random peers are likely to be unreachable, so rely on those that have replied.
        let mut live: Vec<&NodeId> = peers.relays(|_| true).take(RELAYS_PER_ROUND).collect();
        let mut answering = peers.answering(&drawn, count + RELAYS_PER_ROUND, rng);
        answering.retain(|peer| !live.contains(peer));
        // Keep two random peers even with a small fanout, so that the relays cannot take over the
        // round (rule P7).
        answering.truncate(count.saturating_sub(live.len()).max(2));
        live.append(&mut answering);

        // Also try the drawn peers that have not replied, to discover new paths.
        let is_isolated = !live.iter().any(|peer| peers.answers(peer));
        drawn.retain(|peer| !peers.answers(peer) && !live.contains(peer));
        drawn.truncate(if is_isolated { count } else { 1 });
        Selection { live, others: drawn, is_isolated }
    }

    /// Reduces a round to a single exchange, usually with a live peer (rule D12).
    fn keep_one(&mut self, plan: &mut Plan, rng: &mut impl RngExt) {
        let members = std::mem::take(&mut plan.members).into_iter().map(OtherPartner::Member);
        let others = members.chain(plan.seed.take().map(OtherPartner::Seed));
        let prefers_other = self.waiting.is_empty() || rng.random_ratio(1, OVERLOADED_OTHER_ONE_IN);

        match others.choose(rng) {
            Some(other) if prefers_other => {
                self.waiting.clear();
                match other {
                    OtherPartner::Member(peer) => plan.members.push(peer),
                    OtherPartner::Seed(addr) => plan.seed = Some(addr),
                }
            }
            _ => self.waiting.truncate(1),
        }
    }

    /// Starts the turn of the round's next live peer, and returns it.
    ///
    /// Peers are contacted in sequence, so that each request reflects the previous reply.
    pub(crate) fn next_in_turn(&mut self) -> Option<NodeId> {
        self.awaited = self.waiting.pop_front();
        self.awaited.clone()
    }

    /// Returns how long to wait for the current peer's reply, or `None` if no other peer follows.
    ///
    /// `round_trip` applies to that peer, and `usual_round_trip` is the average over all peers.
    pub(crate) fn turn_timeout(
        &self,
        round_trip: Duration,
        usual_round_trip: Duration,
    ) -> Option<Duration> {
        if self.waiting.is_empty() {
            return None;
        }

        // With `2 * fanout`, a round on a short path asks all its peers within half an interval.
        let part = u32::try_from(PEER_TIMEOUT_DIVISOR.max(2 * self.fanout)).unwrap_or(u32::MAX);
        // One peer that keeps stalling must not cost whole rounds.
        let round_trip = round_trip.min(usual_round_trip * 2);
        // Wait longer than one round trip, or a punctual reply would come too late.
        Some((self.interval / part).max(round_trip * 3 / 2))
    }

    /// Records a peer's reply, and returns whether that ends the current turn.
    ///
    /// If the logs were equal, the remaining turns are cancelled, unless this node depends on
    /// relays for the heartbeats of many members.
    pub(crate) fn record_reply(
        &mut self,
        peer: &str,
        logs_differ: bool,
        rng: &mut impl RngExt,
    ) -> bool {
        if self.awaited.as_deref() != Some(peer) {
            return false;
        }
        self.awaited = None;

        let Census { live, out_of_reach, is_restricted, .. } = self.census;
        let reaches_enough = out_of_reach == 0
            || rng.random_range(0..live.max(1)) >= out_of_reach.saturating_mul(OUT_OF_REACH_ONE_IN);
        if !logs_differ && reaches_enough && !is_restricted {
            self.waiting.clear();
        }
        true
    }
}

fn ratio(part: usize, whole: usize) -> f64 {
    part as f64 / whole.max(1) as f64
}
