//! Keeps old snapshots until no reader needs them.

use std::collections::VecDeque;
use std::sync::Arc;

use chitchat_protocol::ClusterStateSnapshot;

/// Maximum number of snapshots kept for slow readers. A reader of an even older one frees its
/// memory itself.
const MAX_SNAPSHOTS: usize = 64;

/// Old snapshots. The last one to drop a snapshot frees everything that has changed since, which
/// can take a while with a large state. This way it is the driver, and not a reader.
#[derive(Default)]
pub(crate) struct OldSnapshots {
    snapshots: VecDeque<Arc<ClusterStateSnapshot>>,
}

impl OldSnapshots {
    /// Adds a snapshot that has been replaced, and frees those without readers.
    pub(crate) fn add(&mut self, snapshot: Option<Arc<ClusterStateSnapshot>>) {
        self.snapshots.extend(snapshot);
        // Only the latest snapshot can get new readers.
        self.snapshots.retain(|snapshot| Arc::strong_count(snapshot) > 1);
        while self.snapshots.len() > MAX_SNAPSHOTS {
            self.snapshots.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use chitchat_protocol::{Config, LinkLimits, Node, Timestamp};

    use super::*;

    #[test]
    fn a_snapshot_is_kept_while_it_is_read_and_no_longer() {
        let config = Config::new("cluster", "node");
        let node = Node::new(config, LinkLimits::default(), 1, Timestamp::ZERO).unwrap();
        let snapshot = || Arc::new(node.snapshot().clone());
        let mut old_snapshots = OldSnapshots::default();
        let read = snapshot();
        old_snapshots.add(Some(Arc::clone(&read)));
        old_snapshots.add(Some(snapshot()));
        assert_eq!(old_snapshots.snapshots.len(), 1);
        drop(read);
        old_snapshots.add(None);
        assert!(old_snapshots.snapshots.is_empty());
        let reads: Vec<_> = (0..2 * MAX_SNAPSHOTS).map(|_| snapshot()).collect();
        reads.iter().for_each(|read| old_snapshots.add(Some(Arc::clone(read))));
        assert_eq!(old_snapshots.snapshots.len(), MAX_SNAPSHOTS);
    }
}
