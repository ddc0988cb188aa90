//! Reports how stale this node's copies of other nodes' logs are.
//!
//! A version counts as missing only if its owner has signed it, or has stated it in a message of
//! its own. Digests are ignored, because any peer could make an honest member look stale with them.

use std::time::Duration;

use crate::id::{Incarnation, NodeId};
use crate::log::{LogCopy, is_hidden};
use crate::members::Member;
use crate::node::{Inspector, Node};
use crate::time::Timestamp;
use crate::tuning::Intervals;

/// An update that takes longer than this is late. Gossip alone would have delivered a small one.
const TOLERANCE: Intervals = Intervals(1);

/// A copy is reported as stale once its updates have been late for this long.
///
/// This exceeds the time to detect a member that has crashed in the middle of an update.
const STALE_AFTER: Intervals = Intervals(40);

/// The number of recent versions among which the largest key is sought, while the node is locked.
const SEARCHED_VERSIONS: u64 = 4_096;

/// A live member whose updates keep arriving late.
#[derive(Clone, Debug)]
pub struct StaleReplica {
    /// The member's id.
    pub owner: NodeId,
    /// How long the last update took, or the current one if that takes longer.
    pub lag: Duration,
    /// The largest key that the late updates have changed, and the size of its value in bytes.
    pub largest_key: Option<(String, usize)>,
    /// Whether this node is short of CPU time, which delays updates even on a fast link.
    pub is_overloaded: bool,
}

impl Node {
    /// Records that an owner has written `version`, unless this node has it.
    ///
    /// The download at a join is expected to take time, whether this node joins or the owner.
    pub(in crate::node) fn record_version(
        &mut self,
        owner: &str,
        incarnation: Incarnation,
        version: u64,
    ) {
        let Some(member) = self.members.get_mut(owner) else { return };
        let copy_version = member.copy.version();
        let is_missing = member.incarnation == incarnation && version > copy_version;
        let is_update = member.has_state() && self.join.catch_up.is_ready();

        if is_missing && is_update && member.is_live() {
            let tolerance = TOLERANCE.of(self.config.gossip_interval);
            member.missing.get_or_insert_default().add(version, copy_version, tolerance, self.now);
        }
    }
}

/// Records that a member's copy has changed.
pub(super) fn record_update(member: &mut Member, interval: Duration, now: Timestamp) {
    if let Some(missing) = &mut member.missing {
        missing.remove_up_to(member.copy.version(), TOLERANCE.of(interval), now);
    }
}

impl Inspector<'_> {
    /// Returns how long this node has known of a live member's version that it still lacks.
    pub fn replica_lag(self, now: Timestamp) -> Duration {
        let missing = self.node.members.iter().filter_map(|(_, member)| member.missing.as_ref());
        missing.map(|missing| missing.lag(now)).max().unwrap_or_default()
    }

    /// Returns up to `max` members whose updates keep arriving late, with the highest lag first.
    ///
    /// Members whose state exceeds this node's limits are left out, because they have their own
    /// warning.
    pub fn stale_replicas(self, max: usize, now: Timestamp) -> Vec<StaleReplica> {
        let interval = self.node.config.gossip_interval;
        let stale = self.node.members.iter().filter_map(|(owner, member)| {
            let missing = member.missing.as_ref()?;
            let (duration, since_version) = missing.streak(TOLERANCE.of(interval), now)?;
            let is_stale =
                duration >= STALE_AFTER.of(interval) && member.incoming.exceeded_limit().is_none();
            is_stale.then(|| (missing.recent_lag(now), owner, member, since_version))
        });

        let mut stale = Vec::from_iter(stale);
        stale.sort_by_key(|(lag, ..)| std::cmp::Reverse(*lag));
        let worst = stale.into_iter().take(max);
        worst
            .map(|(lag, owner, member, since_version)| StaleReplica {
                owner: owner.clone(),
                lag,
                largest_key: largest_key_after(&member.copy, since_version),
                is_overloaded: self.node.is_overloaded(),
            })
            .collect()
    }
}

fn largest_key_after(copy: &LogCopy, version: u64) -> Option<(String, usize)> {
    let from = version.max(copy.version().saturating_sub(SEARCHED_VERSIONS));
    let sizes = copy.store().range(from, copy.version()).filter_map(|(_, key, entry)| {
        let key = key.as_str();
        (!is_hidden(key, "")).then_some((key, entry.value()?.len()))
    });

    let (key, size) = sizes.max_by_key(|(key, size)| key.len() + size)?;
    Some((key.to_owned(), size))
}
