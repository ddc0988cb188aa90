//! Watchers for changes of the state.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use chitchat_protocol::{ClusterStateSnapshot, Event};
use futures_core::Stream;

use crate::shared::published::{Newest, Published};
use crate::shared::waiter::Waiter;
use crate::types::error::{CloseReason, Error};

/// Watches the cluster's state, and yields the latest snapshot after a change.
///
/// Created by [`ChitchatHandle::watcher`](crate::ChitchatHandle::watcher) for any change, and by
/// [`ChitchatHandle::live_nodes_watcher`](crate::ChitchatHandle::live_nodes_watcher) for changes of
/// members.
///
/// It skips intermediate states, so it cannot lag behind. It is also a [`Stream`] of what
/// [`changed`](Self::changed) returns, which ends when the node stops. A watcher does not keep its
/// node running.
#[derive(Clone, Debug)]
pub struct Watcher {
    published: Arc<Published>,
    scope: Scope,
    /// The number of changes at the last read.
    seen: u64,
    waiter: Waiter,
}

/// Which changes a watcher reports.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Scope {
    All,
    Members,
}

impl Scope {
    fn count_in(self, newest: &Newest) -> u64 {
        match self {
            Scope::All => newest.changes,
            Scope::Members => newest.member_changes,
        }
    }
}

/// Returns whether an event is about members rather than keys.
pub(crate) fn is_about_members(event: &Event) -> bool {
    !matches!(event, Event::KeySet { .. } | Event::KeyDeleted { .. })
}

impl Watcher {
    /// Creates a watcher for which the latest snapshot counts as seen.
    pub(crate) fn new(published: &Arc<Published>, scope: Scope) -> Watcher {
        let waiter = Waiter::new(match scope {
            Scope::All => &published.changed,
            Scope::Members => &published.members_changed,
        });
        let seen = scope.count_in(&published.newest());
        Watcher { published: Arc::clone(published), scope, seen, waiter }
    }

    /// Returns the latest snapshot, and marks it as seen.
    ///
    /// To read it through a shared reference, without marking it, use `watcher.clone().current()`.
    pub fn current(&mut self) -> Arc<ClusterStateSnapshot> {
        let newest = self.published.newest();
        self.seen = self.scope.count_in(&newest);
        Arc::clone(&newest.snapshot)
    }

    /// Waits for a change that this watcher has not seen, and returns the latest snapshot.
    ///
    /// Changes count as seen if they precede the watcher's creation, or the last call to this
    /// method or [`current`](Self::current). This method is cancel-safe.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let network = chitchat::transport::memory::MemoryNetwork::new(1);
    /// # let config = chitchat::ChitchatConfig::builder("c", "n").listen(["0.0.0.0:0"]).build()?;
    /// # let node = chitchat::spawn(config, network.transport()).await?;
    /// let mut watcher = node.watcher();
    /// node.set("shard/1", "ready")?;
    /// node.set("shard/2", "ready")?;
    /// let snapshot = watcher.changed().await?; // once, for both
    /// let keys = snapshot.nodes().map(|state| state.num_key_values()).sum::<usize>();
    /// assert_eq!(keys, 2);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`Error::Closed`] if the node has stopped.
    pub async fn changed(&mut self) -> Result<Arc<ClusterStateSnapshot>, Error> {
        Ok(poll_fn(|cx| self.poll_changed(cx)).await?)
    }

    pub(crate) fn poll_changed(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Arc<ClusterStateSnapshot>, CloseReason>> {
        self.waiter.poll(cx, || {
            let newest = self.published.newest();
            let changes = self.scope.count_in(&newest);
            if self.seen == changes {
                return newest.ended.clone().map(Err);
            }

            self.seen = changes;
            Some(Ok(Arc::clone(&newest.snapshot)))
        })
    }

    /// Waits until the snapshot satisfies `condition`, and returns it.
    ///
    /// The condition is checked immediately, and whenever this watcher wakes up. If it depends on
    /// keys, do not use a [`live_nodes_watcher`](crate::ChitchatHandle::live_nodes_watcher), which
    /// ignores them. This method is cancel-safe.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let network = chitchat::transport::memory::MemoryNetwork::new(1);
    /// # let config = chitchat::ChitchatConfig::builder("c", "n").listen(["0.0.0.0:0"]).build()?;
    /// # let node = chitchat::spawn(config, network.transport()).await?;
    /// let mut watcher = node.live_nodes_watcher();
    /// let snapshot = watcher.wait_for(|snapshot| snapshot.live_nodes().count() >= 1).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`Error::Closed`] if the node has stopped.
    pub async fn wait_for(
        &mut self,
        mut condition: impl FnMut(&ClusterStateSnapshot) -> bool,
    ) -> Result<Arc<ClusterStateSnapshot>, Error> {
        let mut snapshot = self.current();
        while !condition(&snapshot) {
            // Do not pin an old snapshot in memory while waiting.
            drop(snapshot);
            snapshot = self.changed().await?;
        }
        Ok(snapshot)
    }
}

impl Stream for Watcher {
    type Item = Arc<ClusterStateSnapshot>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll_changed(cx).map(Result::ok)
    }
}
