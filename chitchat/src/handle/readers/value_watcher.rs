//! Watches a value that is derived from the snapshot.

use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use chitchat_protocol::ClusterStateSnapshot;
use futures_core::Stream;

use crate::shared::watcher::Watcher;
use crate::types::error::{CloseReason, Error};

/// Watches a value that is derived from the snapshot.
///
/// Created by [`ChitchatHandle::watch`](crate::ChitchatHandle::watch).
///
/// Like a [`Watcher`], it skips intermediate values, is a [`Stream`] of what
/// [`changed`](Self::changed) returns, and does not keep its node running.
#[derive(Clone)]
pub struct ValueWatcher<T> {
    snapshots: Watcher,
    derive: Arc<dyn Fn(&ClusterStateSnapshot) -> T + Send + Sync>,
    seen: T,
}

impl<T: Clone + PartialEq> ValueWatcher<T> {
    pub(crate) fn new(
        mut snapshots: Watcher,
        derive: impl Fn(&ClusterStateSnapshot) -> T + Send + Sync + 'static,
    ) -> Self {
        let seen = derive(&snapshots.current());
        Self { snapshots, derive: Arc::new(derive), seen }
    }

    /// Returns the value for the latest snapshot, and marks it as seen.
    pub fn current(&mut self) -> T {
        self.seen = (self.derive)(&self.snapshots.current());
        self.seen.clone()
    }

    /// Waits until the value differs from the last one seen, and returns it.
    ///
    /// The value at the watcher's creation counts as seen. This method is cancel-safe.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Closed`] if the node has stopped.
    pub async fn changed(&mut self) -> Result<T, Error> {
        Ok(poll_fn(|cx| self.poll_changed(cx)).await?)
    }

    /// Waits until the value satisfies `condition`, and returns it.
    ///
    /// The condition is checked immediately, and whenever the value changes. This method is
    /// cancel-safe.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Closed`] if the node has stopped.
    pub async fn wait_for(&mut self, mut condition: impl FnMut(&T) -> bool) -> Result<T, Error> {
        let mut value = self.current();
        while !condition(&value) {
            value = self.changed().await?;
        }
        Ok(value)
    }

    fn poll_changed(&mut self, cx: &mut Context<'_>) -> Poll<Result<T, CloseReason>> {
        // Poll twice, because the second call usually just registers the waker.
        for _ in 0..2 {
            let snapshot = ready!(self.snapshots.poll_changed(cx))?;
            let value = (self.derive)(&snapshot);
            if value != self.seen {
                self.seen.clone_from(&value);
                return Poll::Ready(Ok(value));
            }
        }

        // Snapshots arrive faster than values are derived. Let other tasks run.
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

// The value is never pinned.
impl<T> Unpin for ValueWatcher<T> {}

impl<T: Clone + PartialEq> Stream for ValueWatcher<T> {
    type Item = T;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<T>> {
        self.poll_changed(cx).map(Result::ok)
    }
}

impl<T: fmt::Debug> fmt::Debug for ValueWatcher<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ValueWatcher").field("seen", &self.seen).finish_non_exhaustive()
    }
}
