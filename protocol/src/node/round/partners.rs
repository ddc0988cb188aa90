//! Chooses the peers for rounds and pushes. A partner is a peer that answers (rule P7).
//!
//! Peers are drawn at random, except those that rest because they did not answer. If many do not
//! answer, the network is *restricted*, and a draw only explores: the node gossips with peers that
//! it has heard directly, first with those that bring most of the heartbeats.

use std::cmp::Reverse;
use std::net::SocketAddr;
use std::time::Duration;

use rand::RngExt;
use rand::seq::{IndexedRandom, IteratorRandom, SliceRandom};

use crate::id::NodeId;
use crate::members::Member;
use crate::node::round::active_set::ActiveSet;
use crate::node::round::seeds::Seeds;
use crate::node::{Target, View};
use crate::snapshot::NodeStatus;
use crate::time::Timestamp;
use crate::tuning::EXPLORATION;

/// Minimum probability per round to ask a seed that belongs to no live node. This never stops, so
/// that two halves of a cluster that have forgotten each other can merge.
const SEED_PROBABILITY: f64 = 0.1;

/// How many random members to try per peer that is needed, before visiting all. Some are
/// unreachable or already chosen.
const DRAWS: usize = 8;

/// A network is restricted if one in so many live members does not answer, and at least two.
const RESTRICTED: usize = 4;

/// In a restricted network, so many of the main relays are asked in each round. The other partners
/// are drawn, so that no member can take all seats by being talkative.
const RELAYS: usize = 2;

/// While the active set is provisional, so many connections are enough, with that to the seed.
const FIRST_PARTNERS: usize = 3;

/// How many of the live members this node can reach. Counted in each round.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::node) struct Census {
    live: usize,
    /// When many members last came at once. They may be a site with a single link to this one.
    grown_at: Option<Timestamp>,
    /// Those without a usable address.
    pub(in crate::node) out_of_reach: usize,
    pub(in crate::node) is_restricted: bool,
    /// The longest gossip interval that is known of any.
    pub(in crate::node) slowest: Duration,
}

impl<'a> View<'a> {
    pub(in crate::node) fn census(self, last: Census) -> Census {
        let is_many = |part: usize, whole: usize| part >= 2 && part * RESTRICTED >= whole;
        let live = self.members.live();
        let grown_at = if is_many(live.saturating_sub(last.live), live) {
            Some(self.now)
        } else {
            last.grown_at
        };
        let (mut out_of_reach, mut asked, mut silent) = (0, 0, 0);
        let members =
            || self.members.iter().map(|(_, member)| member).filter(|member| member.is_live());
        // In a short loop of its own, the processor loads many contacts at the same time.
        let slowest =
            members().filter_map(|member| member.contact.interval).max().unwrap_or_default();
        for member in members() {
            let reach = &member.contact.reach;
            if !self.is_within_reach(member) {
                out_of_reach += 1;
            } else if reach.misses(self.now) > 0
                || reach.asked_at() > grown_at.unwrap_or(Timestamp::MIN)
            {
                asked += 1;
                silent += usize::from(reach.misses(self.now) > 0);
            }
        }
        let is_restricted = is_many(silent, asked) || is_many(out_of_reach, live);
        Census { live, grown_at, out_of_reach, is_restricted, slowest }
    }

    /// The peers whose digests have brought the latest heartbeats of most of these members.
    pub(in crate::node) fn main_relays(
        self,
        of: impl Iterator<Item = &'a Member>,
    ) -> Vec<&'a NodeId> {
        let mut relays: Vec<u32> =
            of.filter(|member| member.is_live()).filter_map(|member| member.relay).collect();
        relays.sort_unstable();
        let mut runs: Vec<&[u32]> = relays.chunk_by(u32::eq).collect();
        runs.sort_by_key(|run| Reverse(run.len()));
        let relays = runs.into_iter().filter_map(|run| {
            self.members
                .iter()
                .find(|(_, member)| run.first() == Some(&self.members.tag(member.hash())))
        });
        relays
            .filter(|(_, relay)| self.is_eligible(relay))
            .map(|(node_id, _)| node_id)
            .take(RELAYS)
            .collect()
    }

    /// For a restricted network: up to `count` peers that have answered, if possible of those that
    /// were `drawn`.
    pub(in crate::node) fn answering(
        self,
        drawn: &[&'a NodeId],
        count: usize,
        rng: &mut impl RngExt,
    ) -> Vec<&'a NodeId> {
        let heard = self.members.iter().filter(|(_, member)| {
            member.is_live() && member.contact.reach.was_heard() && self.is_within_reach(member)
        });
        let mut ranked: Vec<_> = heard
            .map(|(node_id, member)| {
                let reach = &member.contact.reach;
                let rank = (
                    reach.misses(self.now),
                    !reach.is_connected(self.now),
                    !drawn.contains(&node_id),
                );
                (rank, rng.random::<u32>(), node_id)
            })
            .collect();
        ranked.sort_unstable();
        ranked.into_iter().take(count).map(|(.., node_id)| node_id).collect()
    }

    /// Whether a member may be drawn.
    fn is_eligible(self, member: &Member) -> bool {
        member.is_live()
            && !member.contact.reach.is_resting(self.config.gossip_interval, self.now)
            && self.is_within_reach(member)
    }

    fn eligible(self) -> impl Iterator<Item = &'a NodeId> {
        self.members
            .iter()
            .filter(move |(_, member)| self.is_eligible(member))
            .map(|(node_id, _)| node_id)
    }

    /// The peers with which a connection is open, or is being opened.
    fn connected(self) -> impl Iterator<Item = &'a NodeId> {
        let is_connected = move |member: &Member| {
            member.contact.bytes_sent > 0
                && member.contact.reach.misses(self.now) == 0
                && self.is_eligible(member)
        };
        self.members.iter().filter(move |(_, member)| is_connected(member)).map(|(id, _)| id)
    }

    /// The partners of a round. First about `fanout` live peers. Then the others: a live peer that may
    /// not answer, sometimes a dead member (more often if there are many), and sometimes a seed
    /// (always if no peer answers).
    pub(in crate::node) fn choose_targets(
        self,
        fanout: usize,
        seeds: &Seeds,
        (active, census): (&mut ActiveSet, Census),
        rng: &mut impl RngExt,
    ) -> (Vec<Target>, Vec<Target>) {
        let mut live = self.draw_partners(fanout, active, rng);
        let answers = |peer: &&NodeId| {
            self.members.get(peer).is_some_and(|member| member.contact.reach.answers(self.now))
        };
        let mut explored = Vec::new();
        let mut is_cut_off = false;
        if census.is_restricted || live.is_empty() {
            explored = std::mem::replace(
                &mut live,
                self.main_relays(self.members.iter().map(|(_, member)| member)),
            );
            let mut drawn = self.answering(&explored, fanout + RELAYS, rng);
            drawn.retain(|peer| !live.contains(peer));
            drawn.truncate(fanout.saturating_sub(live.len()).max(2));
            live.append(&mut drawn);
            is_cut_off = !live.iter().any(answers);
            explored.retain(|peer| !answers(peer) && !live.contains(peer));
            explored.truncate(if is_cut_off { fanout } else { 1 });
        } else if census
            .grown_at
            .is_some_and(|at| self.now.since(at) < EXPLORATION.of(self.config.gossip_interval))
        {
            let strangers = self
                .members
                .iter()
                .map(|(_, member)| member)
                .filter(|member| !member.contact.reach.is_connected(self.now));
            explored = self.main_relays(strangers);
            explored.truncate(1);
        }

        let is_dead = |member: &Member| member.status == NodeStatus::Dead;
        let dead = self.members.iter().filter(|(_, it)| is_dead(it) && self.is_within_reach(it));
        let dead: Vec<&NodeId> = dead.map(|(node_id, _)| node_id).collect();
        let dead_probability = ratio(dead.len(), self.members.live() + 1);
        let chosen_dead = rng
            .random_bool(dead_probability.clamp(0.0, 1.0))
            .then(|| dead.choose(rng).copied())
            .flatten();

        let mut candidates = self.usable_seeds(seeds);
        let mut probability = 1.0;
        if !is_cut_off {
            candidates.retain(|seed| !seeds.is_live(seed, self.members));
            probability = ratio(candidates.len(), self.members.live() + dead.len());
        }
        let is_chosen = rng.random_bool(probability.clamp(SEED_PROBABILITY, 1.0));
        let seed = candidates.choose(rng).copied().filter(|_| is_chosen);

        let target = |peer: &NodeId| self.target(peer);
        let live = live.into_iter().filter_map(target).collect();
        let members = explored.into_iter().chain(chosen_dead).filter_map(target);
        let others = members.chain(seed.map(Target::addr)).collect();
        (live, others)
    }

    /// Chooses up to `count` reachable live peers in random order, from the `active` set if the
    /// transport cannot hold connections with all (rule P8).
    pub(in crate::node) fn draw_partners(
        self,
        count: usize,
        active: &mut ActiveSet,
        rng: &mut impl RngExt,
    ) -> Vec<&'a NodeId> {
        let mut drawn = match self.active_peers(active, rng) {
            Some(mut set) => {
                set.shuffle(rng);
                set.truncate(count);
                set
            }
            None => {
                active.clear();
                self.draw_live(count, rng)
            }
        };
        if self.link.max_peers.is_some() && active.is_provisional(self.now) {
            let mut connected: Vec<&NodeId> = self.connected().collect();
            drawn.retain(|peer| !connected.contains(peer));
            drawn.truncate(FIRST_PARTNERS.saturating_sub(connected.len()));
            connected.shuffle(rng);
            drawn.append(&mut connected);
            drawn.truncate(count);
        }
        drawn
    }

    /// With how many peers the transport can hold connections. `None` if with all.
    pub(in crate::node) fn capacity(self) -> Option<usize> {
        self.link.max_peers.filter(|most| self.members.live() > *most)
    }

    /// The active set. `None` if the transport can hold connections with all peers.
    fn active_peers(
        self,
        active: &mut ActiveSet,
        rng: &mut impl RngExt,
    ) -> Option<Vec<&'a NodeId>> {
        let capacity = self.capacity()?;
        let usable = |peer: &NodeId| {
            let (peer, member) = self.members.get_key_value(peer)?;
            self.is_eligible(member).then_some(peer)
        };
        if let Some(chosen) = active.chosen(self.members.live(), self.now)
            && let Some(set) = chosen.iter().map(usable).collect()
        {
            return Some(set);
        }
        let all: Vec<&NodeId> = self.eligible().collect();
        let size = (capacity / 2).max(self.config.fanout * 2);
        (all.len() > capacity).then(|| active.choose(all, size, self.members.live(), self.now, rng))
    }

    /// Chooses up to `count` reachable live peers in random order. Visits only a few members, if
    /// most are suitable.
    fn draw_live(self, count: usize, rng: &mut impl RngExt) -> Vec<&'a NodeId> {
        let mut drawn = Vec::with_capacity(count);
        let draws = if self.members.len() > 0 { count * DRAWS } else { 0 };
        for _ in 0..draws {
            if drawn.len() == count {
                return drawn;
            }
            let Some((node_id, member)) = self.members.nth(rng.random_range(0..self.members.len()))
            else {
                break;
            };
            if !drawn.contains(&node_id) && self.is_eligible(member) {
                drawn.push(node_id);
            }
        }
        if drawn.len() < count {
            drawn = self.eligible().sample(rng, count);
            drawn.shuffle(rng);
        }
        drawn
    }

    /// The seed addresses at which another node may be.
    pub(in crate::node) fn usable_seeds(self, seeds: &Seeds) -> Vec<SocketAddr> {
        let can_use = |seed: &&SocketAddr| self.own.addresses.can_use(seed);
        seeds.addrs.iter().filter(can_use).copied().collect()
    }
}

fn ratio(part: usize, whole: usize) -> f64 {
    let float = |count: usize| f64::from(u32::try_from(count).unwrap_or(u32::MAX));
    float(part) / float(whole)
}
