//! The latest snapshot, and notifications for readers that wait for the next one.

use std::sync::Arc;

use arc_swap::ArcSwap;
use chitchat_protocol::ClusterStateSnapshot;
use tokio::sync::Notify;

use crate::types::error::CloseReason;

/// The latest snapshot, with counters that let readers detect changes.
///
/// The counters only increase. A reader compares one of them with its value at the previous read.
#[derive(Clone, Debug)]
pub(crate) struct Newest {
    pub(crate) snapshot: Arc<ClusterStateSnapshot>,
    /// Number of snapshots published after the initial one.
    pub(crate) changes: u64,
    /// Number of those snapshots that changed the membership, rather than only keys.
    pub(crate) member_changes: u64,
    /// The reason why the node stopped. Once this is set, no further snapshot is published.
    pub(crate) ended: Option<CloseReason>,
}

/// Holds the latest snapshot. Readers take no lock, and may outlive the node.
#[derive(Debug)]
pub(crate) struct Published {
    newest: ArcSwap<Newest>,
    /// Notified after every change.
    pub(crate) changed: Arc<Notify>,
    /// Notified after every change to members.
    pub(crate) members_changed: Arc<Notify>,
}

impl Published {
    pub(crate) fn new(snapshot: Arc<ClusterStateSnapshot>) -> Published {
        let newest = Newest { snapshot, changes: 0, member_changes: 0, ended: None };
        Published {
            newest: ArcSwap::from_pointee(newest),
            changed: Arc::default(),
            members_changed: Arc::default(),
        }
    }

    pub(crate) fn newest(&self) -> arc_swap::Guard<Arc<Newest>> {
        self.newest.load()
    }

    /// Publishes a snapshot. Must not be called concurrently.
    pub(crate) fn replace(&self, snapshot: Arc<ClusterStateSnapshot>, members_changed: bool) {
        let before = self.newest();
        self.store(Newest {
            snapshot,
            changes: before.changes + 1,
            member_changes: before.member_changes + u64::from(members_changed),
            ended: None,
        });
        if members_changed {
            self.members_changed.notify_waiters();
        }
    }

    /// Records that the node has stopped. Readers finish once they have seen the latest snapshot.
    pub(crate) fn end(&self, reason: CloseReason) {
        self.store(Newest { ended: Some(reason), ..Newest::clone(&self.newest()) });
        self.members_changed.notify_waiters();
    }

    fn store(&self, newest: Newest) {
        self.newest.store(Arc::new(newest));
        self.changed.notify_waiters();
    }
}
