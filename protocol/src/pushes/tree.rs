//! The tree along which pushes travel (rule N1), as in Kadcast (Rohrer and Tschorsch, 2019).
//!
//! Each node has a *coordinate*. Seen from one node, the others fall into *branches*, by the number
//! of leading bits that they share with it. The closest ones are its *group*.
//!
//! ```text
//! 000… ──► one node of 1…    which serves 1…, from depth 1
//!      ──► one node of 01…   which serves 01…, from depth 2
//!      ──► each node of 00…  its group, which passes nothing on
//! ```
//!
//! The recipient computes its depth from the sender's coordinate, so a push needs no route. All
//! of this follows from the member list: the tree has no state and no messages.

use std::collections::BTreeMap;

use crate::digest::fixed_hash;
use crate::tuning::GROUP_SIZE;

/// The depth of a node that serves the whole cluster.
pub(super) const ROOT: u32 = 0;

/// A node's place in the tree: a hash of its id, which all nodes compute alike.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Coordinate(u64);

impl Coordinate {
    pub(crate) fn of(node_id: &str) -> Coordinate {
        Coordinate(fixed_hash(node_id))
    }

    pub(crate) fn distance(self, other: Coordinate) -> u64 {
        self.0 ^ other.0
    }

    fn shared_bits(self, other: Coordinate) -> u32 {
        self.distance(other).leading_zeros()
    }
}

/// Whether a push can go to a peer.
#[derive(Clone, Copy, Debug)]
pub(super) enum Candidate<R> {
    /// It has the change already.
    Served,
    Unreachable,
    /// The peer with the lowest rank serves its branch.
    Reachable(R),
}

/// The recipients of a push.
#[derive(Debug)]
pub(super) struct Recipients<P> {
    /// Those with the largest branches come first.
    pub(super) peers: Vec<P>,
    /// No branch and no member of the group is left out.
    pub(super) is_complete: bool,
}

/// The tree as one node sees it. `peers` are all other live members.
#[derive(Clone, Debug)]
pub(super) struct Tree<I> {
    pub(super) own: Coordinate,
    pub(super) peers: I,
}

impl<P: Copy, I: Iterator<Item = (Coordinate, P)> + Clone> Tree<I> {
    /// The recipients with which this node serves all that share `depth` bits with it: the best
    /// member of each branch. If a branch has none, others must find a way to it, so `fanout`
    /// members of each remaining branch get the push.
    pub(super) fn recipients<R: Ord>(
        &self,
        depth: u32,
        fanout: usize,
        candidate: impl Fn(P) -> Candidate<R>,
    ) -> Recipients<P> {
        let group_depth = self.group_depth();
        if depth > group_depth {
            // The sender is in the group, and has served it.
            return Recipients { peers: Vec::new(), is_complete: true };
        }
        let mut branches: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (coordinate, peer) in self.peers.clone() {
            let bits = self.own.shared_bits(coordinate);
            if bits < depth {
                continue;
            }
            let distance = self.own.distance(coordinate);
            let ranked = match candidate(peer) {
                Candidate::Served => continue,
                Candidate::Unreachable => None,
                Candidate::Reachable(rank) => Some(((rank, distance), peer)),
            };
            // Each member of the group is a branch of its own.
            let branch = (bits, (bits >= group_depth).then_some(distance));
            let best = branches.entry(branch).or_default();
            best.extend(ranked);
            best.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
            best.truncate(fanout);
        }
        let is_complete = branches.values().all(|best| !best.is_empty());
        let count = if is_complete { 1 } else { fanout };
        let chosen = branches.into_values().flat_map(|best| best.into_iter().take(count));
        Recipients { peers: chosen.map(|(_, peer)| peer).collect(), is_complete }
    }

    /// All members of the branch whose relay serves it from this depth.
    pub(super) fn branch(self, depth: u32) -> impl Iterator<Item = P> {
        let members = self.peers.filter(move |(peer, _)| depth_after(self.own, *peer) == depth);
        members.map(|(_, peer)| peer)
    }

    /// The reachable peers with the next higher and the next lower coordinate. They form a ring, in
    /// which each node has two neighbours, and each branch has two edges.
    pub(super) fn neighbours(&self, is_reachable: impl Fn(P) -> bool) -> Vec<P> {
        let reachable = self.peers.clone().filter(|(_, peer)| is_reachable(*peer));
        let ring: Vec<(Coordinate, P)> = reachable.collect();
        let offset = |(coordinate, _): &&(Coordinate, P)| coordinate.0.wrapping_sub(self.own.0);
        let next = ring.iter().min_by_key(offset);
        let previous = ring.iter().max_by_key(offset).filter(|_| ring.len() > 1);
        next.into_iter().chain(previous).map(|(_, peer)| *peer).collect()
    }

    /// The fewest bits that at most [`GROUP_SIZE`] nodes, with this one, have in common.
    fn group_depth(&self) -> u32 {
        let mut sizes = [0; u64::BITS as usize + 1];
        for (coordinate, _) in self.peers.clone() {
            if let Some(size) = sizes.get_mut(self.own.shared_bits(coordinate) as usize) {
                *size += 1;
            }
        }
        let mut members = 1 + sizes.iter().sum::<usize>();
        let mut depth = ROOT;
        for size in sizes {
            if members <= GROUP_SIZE {
                break;
            }
            members -= size;
            depth += 1;
        }
        depth
    }
}

/// The depth from which a node serves the branch for which it has got a push.
pub(super) fn depth_after(sender: Coordinate, recipient: Coordinate) -> u32 {
    sender.shared_bits(recipient) + 1
}

#[cfg(test)]
mod tests;
