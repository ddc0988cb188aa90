//! The *active set*: the peers to gossip with when the transport cannot keep a connection to every
//! member (rule P8).
//!
//! Each node draws its set at random. Together the sets form a random graph of out-degree `k`,
//! which is almost surely connected unless `k` is very small. The sets also keep changing, so that
//! no group stays isolated by bad luck.
//!
//! The set is chosen by rendezvous hashing. It has *seats*, each with a random number, and a seat
//! goes to the live peer whose hash with that number is highest. The set is therefore always a
//! random sample of the live peers, and peers that return after a partition regain their seats
//! immediately.

use std::collections::VecDeque;
use std::time::Duration;

use rand::RngExt;

use crate::digest::{fixed_hash, mix};
use crate::id::NodeId;
use crate::time::Timestamp;
use crate::tuning::Intervals;

/// How often one member of the *active set*, the peers that a node gossips with under a connection
/// limit, is replaced (rule P8).
///
/// Without rotation, a group of nodes could stay isolated by chance. Faster rotation costs
/// handshakes, and leaves more unused connections open.
const ACTIVE_SET_ROTATION: Duration = Duration::from_mins(1);

/// The time without a new member that ends a node's startup, during which its active set is
/// provisional.
const STARTUP_QUIET_TIME: Intervals = Intervals(2);

/// The maximum duration of that startup, because members may join a large cluster continuously.
const MAX_STARTUP_TIME: Intervals = Intervals(8);

/// A slowly changing set of live peers.
#[derive(Clone, Debug, Default)]
pub(crate) struct ActiveSet {
    /// The random number of each seat, oldest first.
    seats: VecDeque<u64>,
    /// When the oldest seat was last replaced, or `None` if no peers have been chosen.
    rotated_at: Option<Timestamp>,
    /// The peers that hold the seats.
    chosen: Vec<NodeId>,
    /// The number of live peers when `chosen` was computed.
    live_count: usize,
    /// `None` until the first member is discovered.
    discovery: Option<Discovery>,
}

/// The startup period, during which a node keeps discovering members.
#[derive(Clone, Copy, Debug)]
struct Discovery {
    /// Each new member postpones this, up to `latest_end`.
    end: Timestamp,
    latest_end: Timestamp,
}

impl ActiveSet {
    /// Empties the set, for when the transport has room for all peers.
    pub(crate) fn clear(&mut self) {
        *self = ActiveSet { discovery: self.discovery, ..ActiveSet::default() };
    }

    /// Records the discovery of a member, which starts or extends the startup period.
    pub(crate) fn record_newcomer(&mut self, interval: Duration, now: Timestamp) {
        let discovery = self
            .discovery
            .get_or_insert(Discovery { end: now, latest_end: now + MAX_STARTUP_TIME.of(interval) });
        if now <= discovery.end {
            discovery.end = (now + STARTUP_QUIET_TIME.of(interval)).min(discovery.latest_end);
        }
    }

    /// Returns whether the startup period is in progress.
    ///
    /// Most seats will then be reassigned, so their peers are not worth a handshake yet.
    pub(crate) fn is_provisional(&self, now: Timestamp) -> bool {
        self.discovery.is_some_and(|discovery| now < discovery.end)
    }

    /// Returns the cached result of [`ActiveSet::choose`], which is expensive.
    ///
    /// Returns `None` if a seat is due for rotation, or the number of `live` peers has changed.
    pub(crate) fn chosen(&self, live: usize, now: Timestamp) -> Option<&[NodeId]> {
        let is_current = self.rotated_at.is_some_and(|at| now.since(at) < ACTIVE_SET_ROTATION);
        (is_current && self.live_count == live).then_some(&self.chosen)
    }

    /// Assigns `size` seats to `reachable` peers, and returns those. `live` counts all live peers.
    pub(crate) fn choose<'a>(
        &mut self,
        reachable: Vec<&'a NodeId>,
        size: usize,
        live: usize,
        now: Timestamp,
        rng: &mut impl RngExt,
    ) -> Vec<&'a NodeId> {
        let rotated_at = *self.rotated_at.get_or_insert(now);
        if now.since(rotated_at) >= ACTIVE_SET_ROTATION {
            self.rotated_at = Some(now);
            self.seats.pop_front();
        }
        self.seats.truncate(size);
        while self.seats.len() < size {
            self.seats.push_back(rng.random());
        }

        let mut free: Vec<(u64, &NodeId)> =
            reachable.into_iter().map(|peer| (fixed_hash(peer), peer)).collect();
        let mut chosen = Vec::with_capacity(size);
        for seat in &self.seats {
            let best = free.iter().enumerate().max_by_key(|(_, (hash, _))| mix(hash ^ seat));
            if let Some((index, _)) = best {
                let (_, peer) = free.swap_remove(index);
                chosen.push(peer);
            }
        }

        self.chosen = chosen.iter().copied().cloned().collect();
        self.live_count = live;
        chosen
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use std::time::Duration;

    use super::*;
    use crate::salt::salted;

    fn ids(range: std::ops::Range<u32>) -> Vec<NodeId> {
        range.map(|number| NodeId::from(format!("node-{number:03}"))).collect()
    }

    fn names(chosen: &[&NodeId]) -> BTreeSet<String> {
        chosen.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn the_set_has_its_size_and_changes_by_one_every_minute() {
        let all = ids(0..100);
        for seed in 0..20 {
            let mut rng = StdRng::seed_from_u64(salted(seed));
            let mut set = ActiveSet::default();
            let mut at = |seconds: u64| {
                let now = Timestamp::ZERO + Duration::from_secs(seconds);
                names(&set.choose(all.iter().collect(), 16, all.len(), now, &mut rng))
            };
            let mut last = at(0);
            let mut changes = 0;
            assert_eq!(last.len(), 16, "seed {seed}");
            for second in 1..1_200 {
                let next = at(second);
                assert_eq!(next.len(), 16, "seed {seed}");
                let changed = next.difference(&last).count();
                // The same peer may get the new seat, but rarely.
                assert!(changed <= usize::from(second % 60 == 0), "seed {seed}, {second} s");
                changes += changed;
                last = next;
            }
            assert!(changes >= 16, "seed {seed}: {changes}");
        }
    }

    #[test]
    fn all_members_have_changed_after_as_many_rotations() {
        let all = ids(0..100);
        let kept = |seed| {
            let mut rng = StdRng::seed_from_u64(salted(seed));
            let mut set = ActiveSet::default();
            let mut after = |rotations: u32| {
                let now = Timestamp::ZERO + ACTIVE_SET_ROTATION * rotations;
                names(&set.choose(all.iter().collect(), 8, all.len(), now, &mut rng))
            };
            let sets: Vec<_> = (0..=8).map(&mut after).collect();
            sets[8].intersection(&sets[0]).count()
        };

        // Of the 800 members, 64 are drawn again on average. A seat that stays would add 100.
        let kept: usize = (0..100).map(kept).sum();
        assert!(kept < 110, "{kept}");
    }

    #[test]
    fn dead_peers_lose_their_seats_until_they_return() {
        let all = ids(0..100);
        let mut rng = StdRng::seed_from_u64(salted(2));
        let mut set = ActiveSet::default();
        let before =
            names(&set.choose(all.iter().collect(), 16, all.len(), Timestamp::ZERO, &mut rng));
        let dead: BTreeSet<&String> = before.iter().take(5).collect();
        let live: Vec<&NodeId> =
            all.iter().filter(|peer| !dead.contains(&peer.to_string())).collect();
        let now = Timestamp::ZERO + Duration::from_secs(1);
        let after = names(&set.choose(live, 16, 95, now, &mut rng));
        assert_eq!(after.len(), 16);
        assert_eq!(before.intersection(&after).count(), 11);
        let returned = names(&set.choose(all.iter().collect(), 16, all.len(), now, &mut rng));
        assert_eq!(returned, before);
    }

    #[test]
    fn a_set_with_spare_seats_has_all_live_peers() {
        let all = ids(0..5);
        let mut rng = StdRng::seed_from_u64(salted(3));
        let mut set = ActiveSet::default();
        for step in 0..10 {
            let now = Timestamp::ZERO + ACTIVE_SET_ROTATION * step;
            assert_eq!(set.choose(all.iter().collect(), 16, all.len(), now, &mut rng).len(), 5);
        }
    }
}
