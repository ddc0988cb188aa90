//! Remembers which copies have changed recently, so that a push does not have to visit all members.

use std::collections::BTreeMap;

use crate::id::NodeId;
use crate::time::Timestamp;

/// Members whose copies have changed recently, and some whose last change is longer ago.
#[derive(Clone, Debug)]
pub(super) struct RecentChanges {
    /// When each member's copy last changed.
    changed_at: BTreeMap<NodeId, Timestamp>,
    /// When old changes were last forgotten.
    trimmed_at: Timestamp,
}

impl RecentChanges {
    pub(super) fn new(now: Timestamp) -> RecentChanges {
        RecentChanges { changed_at: BTreeMap::new(), trimmed_at: now }
    }

    /// Records a change of a copy. Changes from before `since` may be forgotten.
    pub(super) fn record(&mut self, node_id: &NodeId, since: Timestamp, now: Timestamp) {
        // Trimming visits every entry, so it waits until the last trim is itself that old.
        if self.trimmed_at < since {
            self.changed_at.retain(|_, at| *at >= since);
            self.trimmed_at = now;
        }
        self.changed_at.insert(node_id.clone(), now);
    }

    pub(super) fn len(&self) -> usize {
        self.changed_at.len()
    }

    pub(super) fn owners(&self) -> impl Iterator<Item = &NodeId> {
        self.changed_at.keys()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_changes_all_the_time_is_noted_once_and_a_quiet_one_forgotten() {
        let at = |seconds: i64| Timestamp::from_millis(seconds * 1_000);
        let [quiet, busy] = ["quiet", "busy"].map(NodeId::from);
        let mut recent = RecentChanges::new(at(0));
        recent.record(&quiet, at(-2), at(1));
        for second in 1..100 {
            recent.record(&busy, at(second - 3), at(second));
            assert!(recent.len() <= 2, "{recent:?}");
        }
        assert_eq!(recent.owners().collect::<Vec<_>>(), [&busy]);
    }
}
