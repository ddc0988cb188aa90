//! Rounds of gossip: which peers are asked, and when (rule P2).

use std::collections::VecDeque;
use std::time::Duration;

use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};

use crate::id::NodeId;
use crate::liveness::Mode;
use crate::members::Member;
use crate::node::exchange::Purpose;
use crate::node::round::active_set::ActiveSet;
use crate::node::round::partners::Census;
use crate::node::timers::Timer;
use crate::node::{Node, Target};
use crate::time::Timestamp;
use crate::tuning::QUEUE_PATIENCE;

/// What this node remembers from one round of gossip to the next.
#[derive(Clone, Debug)]
pub(in crate::node) struct Rounds {
    /// When the next round is due.
    due: Timestamp,
    /// The live peers of this round. They are asked one after the other, so that each hears what
    /// the one before has said, until one replies that its logs are the same.
    waiting: VecDeque<Target>,
    /// The peer whose reply is awaited.
    awaited: Option<NodeId>,
    /// Grows with every round. A list that is too long for a message begins at another element each
    /// time.
    pub(in crate::node) rotation: usize,
    pub(in crate::node) active: ActiveSet,
    pub(in crate::node) census: Census,
}

impl Rounds {
    pub(in crate::node) fn new(rotation: usize, now: Timestamp) -> Rounds {
        Rounds {
            due: now,
            waiting: VecDeque::new(),
            awaited: None,
            rotation,
            active: ActiveSet::default(),
            census: Census::default(),
        }
    }

    /// Schedules the next round an interval after this one was due. So a busy node, which is always
    /// a little late, still runs as many rounds as others. After a pause, missed rounds are skipped
    /// (rule D6).
    fn schedule_next(&mut self, interval: Duration, now: Timestamp) -> Timestamp {
        let is_late = now.since(self.due) > interval / 4;
        self.due = if is_late { now } else { self.due } + interval;
        self.due
    }
}

/// How many live peers to ask at once in the first round after an own pause.
const AFTER_PAUSE: usize = 16;

/// How many live peers to ask at once while there is a suspect.
const SEARCHED: usize = 2;

/// How many suspects are asked themselves in a round.
const MAX_SILENT: usize = 8;

/// If one in so many live members is out of reach, all peers of a round are asked. If fewer are,
/// accordingly less often, because any member can announce an address that nobody can use.
const MANY_OUT_OF_REACH: usize = 10;

impl Node {
    /// Runs one round of gossip: raises the heartbeat, updates the members' status, and starts
    /// exchanges.
    pub(in crate::node) fn round(&mut self) {
        let late = self.now.since(self.rounds.due);
        let next = self.rounds.schedule_next(self.config.gossip_interval, self.now);
        self.timers.set(Timer::Round, next);
        self.ledger.settle(self.now);
        self.exchanges.forget_old(self.now);
        self.tend_transfers();
        self.advance_members();
        self.own.addresses.forget_loops(self.config.gossip_interval, self.now);
        self.own.credentials.retry();
        self.out.counters.rounds += 1;
        if self.emits_heartbeats() {
            self.own.identity.beat(self.now);
        }
        self.rounds.rotation = self.rounds.rotation.wrapping_add(1);
        self.rounds.census = self.view().census(self.rounds.census);
        self.liveness.start_round(late, self.rounds.census.slowest);
        self.liveness.find_suspects(&mut self.members, self.now);
        let mut rng = self.rng.fork();
        let mode = self.liveness.take_mode(MAX_SILENT, &mut rng);
        let is_strained = mode == Mode::Strained;
        let (at_once, purpose, silent) = match mode {
            Mode::Normal | Mode::Strained => (0, Purpose::Round, Vec::new()),
            // To repeat these requests would add to the load that may have caused the pause.
            Mode::Resumed => (AFTER_PAUSE, Purpose::Round, Vec::new()),
            Mode::Searching(suspects) => {
                self.out.counters.rounds_in_doubt += 1;
                (SEARCHED, Purpose::Urgent { attempt: 0 }, suspects)
            }
        };
        let count = at_once + self.config.fanout;
        let (view, seeds, rounds) = self.split();
        let (mut live, mut others) =
            view.choose_targets(count, seeds, (&mut rounds.active, rounds.census), &mut rng);
        // The peer that last knew of the silent members may be the only one that can.
        let is_many = silent.len() == MAX_SILENT || rounds.census.is_restricted;
        let relays = view.main_relays(
            silent.iter().filter(|_| is_many).filter_map(|peer| view.members.get(peer)),
        );
        if let Some(relay) = relays.first().and_then(|relay| view.target(relay)) {
            live.retain(|target| target.node_id != relay.node_id);
            live.insert(0, relay);
        }
        // The seed is asked in each round until this node has caught up (rule P14).
        let seed = self.seeds.catch_up.as_ref().and_then(|it| it.seed.as_ref());
        if let Some(seed) = seed.and_then(|seed| self.view().target(seed)) {
            // First, because the queue ends with the first peer that has the same logs.
            live.retain(|it| it.node_id != seed.node_id);
            live.insert(0, seed);
        }
        if is_strained {
            // A single exchange. A node that is catching up has put its seed first.
            let skipped = usize::from(!self.has_caught_up() && rng.random_ratio(7, 8));
            let partner = live.drain(..).take(1 + skipped).next_back();
            let other = others.drain(..).choose(&mut rng);
            live.extend(if rng.random_ratio(1, 8) { other.or(partner) } else { partner.or(other) });
        }
        self.rounds.waiting = live.split_off(at_once.min(live.len())).into();
        self.rounds.awaited = None;
        self.open_next();
        for target in live {
            self.gossip_with(target, purpose);
        }
        for target in others {
            self.gossip_with(target, Purpose::Round);
        }
        for peer in silent {
            // If a liar has claimed a later heartbeat, only the suspect itself can tell (rule D9). A
            // handshake is left to the probe.
            let is_connected = |member: &Member| member.contact.reach.is_connected(self.now);
            let is_cheap = self.view().capacity().is_none()
                || self.members.get(&peer).is_some_and(is_connected);
            if let Some(target) = self.view().proved_target(&peer).filter(|_| is_cheap) {
                self.gossip_with(target, Purpose::Round);
            }
        }
        self.judge_suspects();
        self.revisit_aliases();
        self.revisit_untrusted();
        self.tend_families();
        if self.members.live() == 0 && !self.seeds.addrs.is_empty() {
            let due = self.now + self.config.gossip_interval / 4;
            self.timers.set(Timer::Join, due);
        }
    }

    /// Starts the next exchange of the round. The one after it follows when this one is answered,
    /// or after a while (rule P2).
    pub(in crate::node) fn open_next(&mut self) {
        self.timers.stop(Timer::Queue);
        let Some(target) = self.rounds.waiting.pop_front() else { return };
        self.rounds.awaited = target.node_id.clone();
        if !self.rounds.waiting.is_empty() {
            let part =
                u32::try_from(QUEUE_PATIENCE.max(2 * self.config.fanout)).unwrap_or(u32::MAX);
            let mut patience = self.config.gossip_interval / part;
            if !self.rounds.census.is_restricted {
                let known = self.round_trip_to(target.node_id.as_deref());
                // One peer that keeps stalling must not cost whole rounds.
                let round_trip =
                    self.exchanges.round_trip_to(known).min(self.exchanges.round_trip_to(None) * 2);
                patience = patience.max(round_trip * 3 / 2);
            }
            self.timers.set(Timer::Queue, self.now + patience);
        }
        self.gossip_with(target, Purpose::Round);
    }

    /// A peer has replied. If its logs are the same as ours, the next one need not be asked, unless
    /// this node hears many members only through others (rule P2).
    pub(in crate::node) fn continue_round(&mut self, peer: &str, logs_differ: bool) {
        if self.rounds.awaited.as_deref() != Some(peer) {
            return;
        }
        self.rounds.awaited = None;
        let live = self.members.live();
        let Census { out_of_reach, is_restricted, .. } = self.rounds.census;
        let hears_enough = out_of_reach == 0
            || self.rng.random_range(0..live.max(1))
                >= out_of_reach.saturating_mul(MANY_OUT_OF_REACH);
        if !logs_differ && hears_enough && !is_restricted {
            self.rounds.waiting.clear();
        }
        self.open_next();
    }

    /// Without live peers, seeds are asked four times per interval.
    pub(in crate::node) fn join(&mut self) {
        if self.members.live() > 0 || self.seeds.addrs.is_empty() {
            return;
        }
        self.timers.set(Timer::Join, self.now + self.config.gossip_interval / 4);
        let seeds = self.view().usable_seeds(&self.seeds);
        for seed in self.seeds.search.step(seeds, self.config.fanout, &mut self.rng) {
            self.gossip_with(Target::addr(seed), Purpose::Round);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_keep_their_pace_and_missed_ones_are_not_made_up_for() {
        let at = Timestamp::from_millis;
        let interval = Duration::from_millis(1_000);
        let mut rounds = Rounds::new(0, at(0));
        assert_eq!(rounds.schedule_next(interval, at(0)), at(1_000));
        assert_eq!(rounds.schedule_next(interval, at(1_200)), at(2_000), "a little late");
        assert_eq!(rounds.schedule_next(interval, at(9_300)), at(10_300), "after a pause");
    }
}
