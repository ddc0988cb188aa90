//! The partners of a round: who is asked, and in which order (rule P2).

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
use crate::tuning::{EXPLORATION, QUEUE_PATIENCE};

/// Minimum probability per round to ask a seed that belongs to no live node. This never stops, so
/// that two halves of a cluster that have forgotten each other can merge.
const SEED_PROBABILITY: f64 = 0.1;

/// In a restricted network, each round asks this many of the peers that bring the most heartbeats.
/// The other partners are drawn at random, so that no member can take over a round by sending many
/// heartbeats.
const RELAYS_PER_ROUND: usize = 2;

/// How many live peers to ask at once in the first round after a pause of this process, when they
/// are about to mark this node dead (rule D6).
const PEERS_AFTER_PAUSE: usize = 16;

/// How many live peers to ask at once while there is a suspect. They may have its newer heartbeat,
/// so the timeout can be short even under sudden loss (rule D9).
const PEERS_WHILE_SEARCHING: usize = 2;

/// If one in this many live members is out of reach, a round asks all its peers, even after one has
/// the same logs. With fewer it does so proportionally less often, because any member can announce
/// an unusable address.
const OUT_OF_REACH_ONE_IN: usize = 10;

/// An overloaded node opens one exchange per round (rule D12). In one round out of this many, that may
/// go to a seed or to a member that may not answer. Otherwise the node would never try those.
const OVERLOADED_OTHER_ONE_IN: u32 = 8;

/// What the rest of the node contributes to the plan of a round.
pub(crate) struct RoundInputs<'a> {
    pub(crate) mode: Mode,
    /// The seed with which this node is catching up (rule P14).
    pub(crate) catch_up_seed: Option<&'a NodeId>,
    /// The usable seed addresses, and whether a live member has replied at each.
    pub(crate) seeds: Vec<(SocketAddr, bool)>,
}

/// The peers to ask at the start of a round. The others follow [in turn](Partners::next_in_turn).
#[derive(Debug, Default)]
pub(crate) struct Plan {
    /// Live peers that may have heard of a suspect, and are asked again if they do not reply.
    pub(crate) urgent: Vec<NodeId>,
    pub(crate) members: Vec<NodeId>,
    pub(crate) seed: Option<SocketAddr>,
    /// Suspects, which are asked only at an address that they have proved (rule D9).
    pub(crate) suspects: Vec<NodeId>,
}

/// A partner that a round asks besides the live peers that take turns.
enum OtherPartner {
    Member(NodeId),
    Seed(SocketAddr),
}

impl Partners {
    /// Begins a round.
    pub(crate) fn plan<'a>(
        &mut self,
        network: impl Network<'a>,
        inputs: RoundInputs<'a>,
        rng: &mut impl RngExt,
    ) -> Plan {
        self.census.update(network);
        self.is_overloaded = inputs.mode == Mode::Overloaded;
        let peers = Peers::new(network, self.interval);
        let at_once = match inputs.mode {
            Mode::Normal | Mode::Overloaded => 0,
            Mode::Resumed => PEERS_AFTER_PAUSE,
            Mode::Searching(_) => PEERS_WHILE_SEARCHING,
        };
        let (mut live, mut others, is_cut_off) =
            self.choose_live(peers, at_once + self.fanout, rng);
        let dead: Vec<_> = peers.dead().collect();
        others.extend(self.retries.choose(&dead, self.census.live, self.interval, rng));
        let mut seeds = inputs.seeds;
        seeds.retain(|(_, is_live)| is_cut_off || !is_live);
        // Seeds have no pause, because one that restarts knows nobody. A seed that may be a dead
        // member counts twice, to make up for that member's pause (`retries.rs`).
        let weight = seeds.len() + seeds.len().min(dead.len());
        let chance = if is_cut_off { 1.0 } else { ratio(weight, self.census.live) };
        let draw: f64 = rng.random();
        // If a live member advertises the address, a request only tests that claim. The nodes share
        // that work, because each request costs the seed a handshake.
        let is_chosen = |addr: &SocketAddr| {
            draw < chance || draw < SEED_PROBABILITY && !peers.has_live_at(addr)
        };
        let seed = seeds.choose(rng).map(|(addr, _)| *addr).filter(is_chosen);
        if let Some(catch_up_seed) = inputs.catch_up_seed {
            live.retain(|peer| *peer != catch_up_seed);
            others.retain(|peer| *peer != catch_up_seed);
            // A connection seldom loses a request, so a seed that has one is only slow.
            if self.max_peers.is_none() || !peers.is_awaited(catch_up_seed) {
                if live.is_empty() || !self.is_spared(peers.members, catch_up_seed) {
                    // The seed goes first, because the round ends with the first peer that has the
                    // same logs.
                    live.insert(0, catch_up_seed);
                } else {
                    // The others do not wait for its reply, which may be slow.
                    others.push(catch_up_seed);
                }
            }
        }

        let mut live = live.into_iter().cloned();
        let first: Vec<NodeId> = live.by_ref().take(at_once).collect();
        (self.waiting, self.awaited) = (live.collect(), None);
        let members = others.into_iter().cloned().collect();
        let mut plan = Plan { members, seed, ..Plan::default() };
        match inputs.mode {
            Mode::Normal => {}
            Mode::Overloaded => self.keep_one(&mut plan, rng),
            // To repeat these requests would add to the load that may have caused the pause.
            Mode::Resumed => plan.members.extend(first),
            Mode::Searching(mut suspects) => {
                // If a liar has claimed a later heartbeat, only the suspect itself can tell. A
                // handshake is left to the probe.
                let is_connected = |member: &Member| member.contact.reach.is_connected(peers.now);
                if self.capacity(peers.members).is_some() {
                    suspects.retain(|peer| peers.members.get(peer).is_some_and(is_connected));
                }
                (plan.urgent, plan.suspects) = (first, suspects);
            }
        }
        plan
    }

    /// Chooses the live partners of a round. Returns about `count` peers that should answer,
    /// further peers that are tried although they may not, and whether this node is cut off: none
    /// of the first group has answered lately.
    fn choose_live<'a>(
        &mut self,
        peers: Peers<'a, impl Network<'a>>,
        count: usize,
        rng: &mut impl RngExt,
    ) -> (Vec<&'a NodeId>, Vec<&'a NodeId>, bool) {
        let mut drawn = self.draw(peers, count, rng);
        if !self.census.is_restricted && !drawn.is_empty() {
            let mut explored = Vec::new();
            let exploration = EXPLORATION.of(self.interval);
            if self.census.grown_at.is_some_and(|at| peers.now.since(at) < exploration) {
                let is_unconnected =
                    |member: &Member| !member.contact.reach.is_connected(peers.now);
                explored.extend(peers.relays(is_unconnected).next());
            }
            return (drawn, explored, false);
        }
        let mut live: Vec<&NodeId> = peers.relays(|_| true).take(RELAYS_PER_ROUND).collect();
        let mut answering = peers.answering(&drawn, count + RELAYS_PER_ROUND, rng);
        answering.retain(|peer| !live.contains(peer));
        // Keep two random peers even with a small fanout, so that the relays cannot take over the
        // round (rule P7).
        answering.truncate(count.saturating_sub(live.len()).max(2));
        live.append(&mut answering);
        let is_cut_off = !live.iter().any(|peer| peers.answers(peer));
        drawn.retain(|peer| !peers.answers(peer) && !live.contains(peer));
        drawn.truncate(if is_cut_off { count } else { 1 });
        (live, drawn, is_cut_off)
    }

    /// Leaves a single exchange of a round, mostly with a live peer (rule D12).
    fn keep_one(&mut self, plan: &mut Plan, rng: &mut impl RngExt) {
        let members = std::mem::take(&mut plan.members).into_iter().map(OtherPartner::Member);
        let others = members.chain(plan.seed.take().map(OtherPartner::Seed));
        let is_other = self.waiting.is_empty() || rng.random_ratio(1, OVERLOADED_OTHER_ONE_IN);
        let chosen = others.choose(rng).filter(|_| is_other);
        self.waiting.truncate(usize::from(chosen.is_none()));
        match chosen {
            Some(OtherPartner::Member(peer)) => plan.members.push(peer),
            Some(OtherPartner::Seed(addr)) => plan.seed = Some(addr),
            None => {}
        }
    }

    /// The next live peer of this round. They are asked one after the other, so that each request
    /// already reflects the previous reply.
    pub(crate) fn next_in_turn(&mut self) -> Option<NodeId> {
        self.awaited = self.waiting.pop_front();
        self.awaited.clone()
    }

    /// How long to wait for the peer whose turn it is, before the next is asked. `round_trip` is
    /// the time to that peer. `None` if it is the last.
    pub(crate) fn patience(
        &self,
        round_trip: Duration,
        usual_round_trip: Duration,
    ) -> Option<Duration> {
        // With `2 * fanout`, a round on a short path asks all its peers within half an interval.
        let part = u32::try_from(QUEUE_PATIENCE.max(2 * self.fanout)).unwrap_or(u32::MAX);
        // One peer that keeps stalling must not cost whole rounds.
        let round_trip = round_trip.min(usual_round_trip * 2);
        // Wait longer than one round trip, or a punctual reply would come too late.
        (!self.waiting.is_empty()).then(|| (self.interval / part).max(round_trip * 3 / 2))
    }

    /// A peer has replied. True if that ends its turn. If its logs are the same as ours, no other turn
    /// follows, unless this node hears many members only through others.
    pub(crate) fn record_reply(
        &mut self,
        peer: &str,
        logs_differ: bool,
        rng: &mut impl RngExt,
    ) -> bool {
        if self.awaited.take_if(|awaited| **awaited == *peer).is_none() {
            return false;
        }
        let Census { live, out_of_reach, is_restricted, .. } = self.census;
        let hears_enough = out_of_reach == 0
            || rng.random_range(0..live.max(1)) >= out_of_reach.saturating_mul(OUT_OF_REACH_ONE_IN);
        if !logs_differ && hears_enough && !is_restricted {
            self.waiting.clear();
        }
        true
    }
}

fn ratio(part: usize, whole: usize) -> f64 {
    part as f64 / whole.max(1) as f64
}
