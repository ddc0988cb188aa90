//! The versions that this node has lately passed on, so that it pushes and lists each only once.

use std::collections::BTreeMap;

use crate::id::{Incarnation, NodeId};
use crate::time::Timestamp;

/// A version of a log that this node has passed on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Passed {
    pub(super) incarnation: Incarnation,
    pub(super) version: u64,
    /// The change was worth a new connection.
    pub(super) may_dial: bool,
    pub(super) at: Timestamp,
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    latest: Passed,
    /// The oldest version that no list has named. The latest may still be on its way to the
    /// recipients of a list.
    unlisted: Option<Passed>,
    /// The version after which the latest push began.
    since: u64,
    /// The branches that it has left to a relay, as one bit for each depth.
    delegated: u128,
}

/// By the owners of the logs.
#[derive(Clone, Debug, Default)]
pub(super) struct RecentPushes(BTreeMap<NodeId, Entry>);

impl RecentPushes {
    /// Records a push that had the versions after `since`, and went to relays at these `depths`.
    pub(super) fn record(
        &mut self,
        owner: NodeId,
        passed: Passed,
        since: u64,
        depths: impl Iterator<Item = u32>,
    ) {
        let first = self.0.get(&owner).and_then(|entry| entry.unlisted);
        let unlisted =
            first.filter(|first| first.incarnation == passed.incarnation).or(Some(passed));
        let delegated = depths.fold(0, |bits, depth| bits | 1 << depth);
        self.0.insert(owner, Entry { latest: passed, unlisted, since, delegated });
    }

    /// Takes a branch back from its relay, once. Returns the version after which its push began.
    pub(super) fn take_back(&mut self, owner: &str, depth: u32) -> Option<u64> {
        let entry = self.0.get_mut(owner).filter(|entry| entry.delegated & 1 << depth != 0)?;
        entry.delegated &= !(1 << depth);
        Some(entry.since)
    }

    /// Whether this version, or a later one, has been passed on.
    pub(super) fn contains(&self, owner: &str, incarnation: Incarnation, version: u64) -> bool {
        let latest = self.0.get(owner).map(|entry| entry.latest);
        latest.is_some_and(|latest| latest.incarnation == incarnation && latest.version >= version)
    }

    /// When the oldest version was passed on that no list has named.
    pub(super) fn oldest_unlisted(&self) -> Option<Timestamp> {
        self.0.values().filter_map(|entry| Some(entry.unlisted?.at)).min()
    }

    /// Takes the unlisted versions that were passed on by `until`.
    pub(super) fn take_unlisted(&mut self, until: Timestamp) -> Vec<(NodeId, Passed)> {
        let mut taken = Vec::new();
        for (owner, entry) in &mut self.0 {
            let Some(first) = entry.unlisted.take_if(|first| first.at <= until) else { continue };
            if entry.latest.at <= until {
                let may_dial = first.may_dial || entry.latest.may_dial;
                taken.push((owner.clone(), Passed { may_dial, ..entry.latest }));
            } else {
                taken.push((owner.clone(), first));
                entry.unlisted = Some(entry.latest);
            }
        }
        taken
    }

    /// Forgets the logs that were last passed on before `since`, and have been listed.
    pub(super) fn forget_before(&mut self, since: Timestamp) {
        self.0.retain(|_, entry| entry.latest.at >= since || entry.unlisted.is_some());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_names_no_version_that_is_on_its_way_and_the_last_one_in_the_end() {
        let at = Timestamp::from_millis;
        let incarnation = Incarnation { generation_id: 1, boot: 1 };
        let mut recent = RecentPushes::default();
        for (version, ms) in [(1, 0), (2, 20), (3, 40)] {
            let passed = Passed { incarnation, version, may_dial: true, at: at(ms) };
            recent.record("a".into(), passed, 0, std::iter::empty());
        }
        let mut listed = |until| {
            let taken = recent.take_unlisted(at(until));
            taken.iter().map(|(_, passed)| passed.version).collect::<Vec<_>>()
        };
        assert_eq!([listed(10), listed(30), listed(50), listed(70)].concat(), [1, 3]);
        assert!(recent.contains("a", incarnation, 2) && !recent.contains("a", incarnation, 4));
        recent.forget_before(at(41));
        assert!(!recent.contains("a", incarnation, 2));
    }
}
