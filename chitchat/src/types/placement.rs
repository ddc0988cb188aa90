//! Placement by weighted rendezvous hashing.
//!
//! For each key, every node draws a number from an exponential distribution whose rate is its
//! weight, and the smallest number wins. Only integers are used, because `f64::ln` differs between
//! platforms. Nodes of different versions must agree, so no result here may ever change.

use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::sync::Arc;

use chitchat_protocol::{ChitchatId, NodeId, NodeState};
use siphasher::sip::SipHasher24;

/// The number of fractional bits in a fixed-point logarithm.
const FRACTION_BITS: u32 = 24;

/// An item that [`rank`] can order.
///
/// Implemented for node states, ids, names and [`LiveEntry`](crate::LiveEntry), and for a pair of
/// any of these and a weight.
pub trait Candidate {
    /// Returns the name to hash.
    ///
    /// For a node, this is its node id, so a restart does not change its rank.
    fn name(&self) -> &str;

    /// Returns the candidate's weight, which is 1 by default.
    ///
    /// A candidate ranks first for a share of the keys that is proportional to its weight. A weight
    /// of 0 excludes it.
    fn weight(&self) -> u32 {
        1
    }
}

/// Ranks nodes for a key by rendezvous hashing, best first.
///
/// The order depends only on the key, the names and the weights, and is the same on every platform
/// and in every version of this crate. If a node joins, leaves or changes its weight, the others
/// keep their order, so only keys of that node move. Each call hashes all names.
///
/// **This is not a lock.** Nodes with different views, as during a partition, choose differently.
///
/// ```
/// # fn example(node: chitchat::ChitchatHandle) {
/// let snapshot = node.snapshot();
/// let replicas: Vec<_> = chitchat::rank("shard/42", snapshot.live_nodes()).take(3).collect();
///
/// // A leader hint is the first rank for a fixed key.
/// let leader = chitchat::rank("leader", snapshot.live_nodes()).next();
/// let leads = leader.is_some_and(|state| snapshot.is_self(state.id()));
///
/// let weighted = snapshot.live_nodes().map(|state| {
///     (state, state.get("cores").and_then(|cores| cores.parse().ok()).unwrap_or(1))
/// });
/// let owner = chitchat::rank("shard/42", weighted).next();
/// # }
/// ```
pub fn rank<C: Candidate>(
    key: impl AsRef<[u8]>,
    candidates: impl IntoIterator<Item = C>,
) -> impl Iterator<Item = C> {
    let hasher = SipHasher24::new_with_keys(SipHasher24::new().hash(key.as_ref()), 0);
    let draws = candidates.into_iter().map(|candidate| Draw {
        hash: hasher.hash(candidate.name().as_bytes()),
        weight: candidate.weight().into(),
        score: 0,
        candidate,
    });
    let mut draws: Vec<Draw<C>> = draws.filter(|draw| draw.weight > 0).collect();

    // With equal weights the hashes alone give the same order, because the logarithm is monotonic.
    if draws.windows(2).any(|pair| pair[0].weight != pair[1].weight) {
        for draw in &mut draws {
            draw.score = negative_log2(draw.hash);
        }
    }

    // A heap instead of a sort, because most callers take only the first few.
    let mut draws = BinaryHeap::from(draws);
    std::iter::from_fn(move || Some(draws.pop()?.candidate))
}

/// Computes `-log2(hash / 2^64)` in fixed point, which gives a number from 1 to 2^30.
///
/// This turns a uniformly distributed hash into an exponentially distributed number.
fn negative_log2(hash: u64) -> u64 {
    let hash = hash.max(1);
    let mut log = u64::from(hash.ilog2());

    // The mantissa is in [1, 2), with 31 fractional bits. Squaring it doubles its logarithm, so the
    // next bit of the result is 1 if the square reaches 2, in which case the square is halved.
    let mut mantissa = (hash << hash.leading_zeros()) >> 32;
    for _ in 0..FRACTION_BITS {
        let square = mantissa * mantissa;
        let digit = square >> 63;
        mantissa = square >> (31 + digit);
        log = (log << 1) | digit;
    }

    (64 << FRACTION_BITS) - log
}

/// One candidate's draw. A lower `score / weight` compares as greater, so the heap pops it
/// first.
struct Draw<C> {
    hash: u64,
    weight: u64,
    /// The [`negative_log2`] of the hash, or 0 if all candidates have the same weight.
    score: u64,
    candidate: C,
}

impl<C: Candidate> Ord for Draw<C> {
    fn cmp(&self, other: &Self) -> Ordering {
        // Cross-multiply to avoid division. Ties go to the higher hash, then to the smaller name.
        (other.score * self.weight, self.hash)
            .cmp(&(self.score * other.weight, other.hash))
            .then_with(|| other.candidate.name().cmp(self.candidate.name()))
    }
}

impl<C: Candidate> PartialOrd for Draw<C> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<C: Candidate> PartialEq for Draw<C> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl<C: Candidate> Eq for Draw<C> {}

impl Candidate for str {
    fn name(&self) -> &str {
        self
    }
}

impl Candidate for String {
    fn name(&self) -> &str {
        self
    }
}

impl Candidate for NodeId {
    fn name(&self) -> &str {
        self
    }
}

impl Candidate for ChitchatId {
    fn name(&self) -> &str {
        &self.node_id
    }
}

impl Candidate for NodeState {
    fn name(&self) -> &str {
        &self.id().node_id
    }
}

impl<C: Candidate> Candidate for (C, u32) {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn weight(&self) -> u32 {
        self.1
    }
}

impl<C: Candidate + ?Sized> Candidate for &C {
    fn name(&self) -> &str {
        C::name(self)
    }

    fn weight(&self) -> u32 {
        C::weight(self)
    }
}

impl<C: Candidate + ?Sized> Candidate for Arc<C> {
    fn name(&self) -> &str {
        C::name(self)
    }

    fn weight(&self) -> u32 {
        C::weight(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_logarithm_is_frozen() {
        let hashes = [0, 3, 1 << 63, 0x1234_5678_9abc_def0, u64::MAX];
        assert_eq!(
            hashes.map(negative_log2),
            [1_073_741_824, 1_047_150_566, 16_777_216, 63_984_631, 1]
        );
    }
}
