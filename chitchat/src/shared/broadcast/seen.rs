//! Deduplicates broadcasts.
//!
//! A broadcast can arrive several times: in its sender's state, and in the state of each node that
//! relays it. This module tracks the hashes of recent broadcasts in bounded memory.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::time::Duration;

use chitchat_protocol::{NodeId, Timestamp};

/// How long a broadcast is remembered after its deadline. A copy expires later than its original by
/// the time that it spent in transit.
const LINGER: Duration = Duration::from_mins(10);
/// Maximum number of hashes per member, which bounds the memory that it can consume. This is three
/// times what an honest state can hold, so only expired broadcasts are evicted early.
const MAX_PER_OWNER: usize = 65_536;

/// The set of broadcasts that have been seen.
#[derive(Debug, Default)]
pub(super) struct Seen {
    /// Hashes of the values.
    hashes: HashSet<u64>,
    /// The same hashes with their deadlines, by the node in whose state they were first seen.
    by_owner: BTreeMap<NodeId, BTreeSet<(Timestamp, u64)>>,
}

impl Seen {
    /// Records a broadcast that expires at `deadline`, and returns whether it is new.
    pub(super) fn insert(&mut self, owner: &NodeId, hash: u64, deadline: Timestamp) -> bool {
        let is_new = self.hashes.insert(hash);
        if !is_new {
            return false;
        }

        let of_owner = self.by_owner.entry(owner.clone()).or_default();
        of_owner.insert((deadline, hash));
        if of_owner.len() > MAX_PER_OWNER
            && let Some((_, oldest)) = of_owner.pop_first()
        {
            self.hashes.remove(&oldest);
        }
        true
    }

    /// Removes the broadcasts that expired more than [`LINGER`] ago.
    pub(super) fn forget_expired(&mut self, now: Timestamp) {
        self.by_owner.retain(|_, of_owner| {
            while let Some(&(deadline, hash)) = of_owner.first()
                && now.since(deadline) > LINGER
            {
                of_owner.pop_first();
                self.hashes.remove(&hash);
            }
            !of_owner.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_is_bounded_and_displaces_no_broadcast_of_another_node() {
        let mut seen = Seen::default();
        let honest = "a".into();
        let flooder = "b".into();
        assert!(seen.insert(&honest, u64::MAX, Timestamp::ZERO));
        for number in 0..MAX_PER_OWNER + 10 {
            seen.insert(&flooder, number as u64, Timestamp::from_millis(1));
        }
        assert_eq!(seen.hashes.len(), MAX_PER_OWNER + 1);
        seen.forget_expired(Timestamp::ZERO + LINGER);
        assert!(!seen.insert(&flooder, u64::MAX, Timestamp::ZERO));
        seen.forget_expired(Timestamp::ZERO + LINGER * 2);
        assert!(seen.hashes.is_empty() && seen.by_owner.is_empty());
    }
}
