//! Keeps a view of the live nodes' decoded values up to date.
//!
//! The watcher compares each new snapshot with the previous one, and applies the resulting key
//! events to its view. A node that is not alive counts as having no keys, so failures, recoveries
//! and restarts need no handling of their own.

use std::fmt;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use chitchat_protocol::__internal::Changes;
use chitchat_protocol::{ClusterStateSnapshot, Event};
use futures_core::Stream;
use tokio::time::Instant;

use crate::handle::readers::live_values::LiveValues;
use crate::handle::readers::stream::poll_changes;
use crate::shared::watcher::Watcher;
use crate::types::error::{CloseReason, Error};

/// The time for which a watcher decodes before it yields, so that a node on the same thread keeps
/// gossiping. It is measured with tokio's clock, so tests in virtual time stay reproducible.
const DECODE_TIME: Duration = Duration::from_millis(10);

/// Watches a key or a prefix on all live nodes, and decodes each value once per change.
///
/// Created by [`ChitchatHandle::watch_key`](crate::ChitchatHandle::watch_key) and
/// [`ChitchatHandle::watch_prefix`](crate::ChitchatHandle::watch_prefix).
///
/// - A value disappears from the [view](LiveValues) when its key is deleted or expires, and when
///   its owner fails, leaves or restarts. If the owner recovers, its values are decoded again.
/// - Writing other keys, or renewing a time to live with the same value, is not a change.
/// - A panic of the decoder propagates to the caller. If you catch it, the watcher stays usable,
///   and its views omit that key until it is written again.
///
/// Like a [`Watcher`], it skips intermediate states, is a [`Stream`] of what
/// [`changed`](Self::changed) returns, and does not keep its node running. If you do not read it,
/// it keeps an old snapshot in memory.
///
/// Each clone of a watcher decodes later changes separately. To serve many tasks, keep one watcher
/// and share its views, for example through a [`tokio::sync::watch`] channel.
///
/// # Cost of decoding
///
/// The decoder runs in the task that reads the watcher, which may share its thread with the node.
/// If that thread is blocked for a few gossip intervals, peers mark the node dead. A decoder should
/// therefore take well under a millisecond per value, and must not wait for I/O.
///
/// [`changed`](Self::changed) and [`wait_for`](Self::wait_for) yield between two values once they
/// have decoded for 10 ms. Creating a watcher and calling [`current`](Self::current) cannot yield,
/// so move them to [`spawn_blocking`](tokio::task::spawn_blocking) if your decoder is expensive.
#[non_exhaustive]
pub struct LiveValuesWatcher<T, E> {
    snapshots: Watcher,
    selection: Selection,
    decode: Arc<Decode<T, E>>,
    /// The snapshot that `view` reflects once all `pending` events have been applied.
    snapshot: Arc<ClusterStateSnapshot>,
    /// The events that have not been applied yet. Keeping them here makes waiting cancel-safe.
    pending: Changes,
    /// May contain part of a batch, so it is only handed out while no events are pending.
    view: LiveValues<T, E>,
    /// Whether `view` has changed since it was last handed out.
    has_changed: bool,
}

type Decode<T, E> = dyn Fn(&str) -> Result<T, E> + Send + Sync;

/// The keys that a watcher decodes.
#[derive(Clone, Debug)]
pub(crate) enum Selection {
    Key(Arc<str>),
    Prefix(Arc<str>),
}

impl Selection {
    fn changes(
        &self,
        before: Option<&ClusterStateSnapshot>,
        after: &ClusterStateSnapshot,
    ) -> Changes {
        match self {
            Selection::Key(key) => Changes::of_live_key(before, after, key),
            Selection::Prefix(prefix) => Changes::of_live_keys(before, after, prefix),
        }
    }
}

impl<T, E> LiveValuesWatcher<T, E> {
    pub(crate) fn new(
        mut snapshots: Watcher,
        selection: Selection,
        decode: Arc<Decode<T, E>>,
    ) -> Self {
        let snapshot = snapshots.current();
        let pending = selection.changes(None, &snapshot);
        let view = LiveValues::empty();
        let mut watcher =
            Self { snapshots, selection, decode, snapshot, pending, view, has_changed: false };

        // The initial values count as seen.
        watcher.apply_pending();
        watcher.has_changed = false;
        watcher
    }

    /// Returns the view for the latest snapshot, and marks it as seen.
    ///
    /// This decodes only the values that have changed since the previous view.
    pub fn current(&mut self) -> LiveValues<T, E> {
        // A cancelled wait may have left part of a change.
        self.apply_pending();

        let latest = self.snapshots.current();
        self.advance_to(latest);
        self.apply_pending();
        self.hand_out()
    }

    /// Waits until a watched value has appeared, changed or disappeared, and returns the new view.
    ///
    /// This includes values that cannot be decoded. The view at the watcher's creation counts as
    /// seen. While it decodes, this method [regularly yields](Self#cost-of-decoding) to other
    /// tasks. It is cancel-safe.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Closed`] if the node has stopped.
    pub async fn changed(&mut self) -> Result<LiveValues<T, E>, Error> {
        Ok(poll_fn(|cx| self.poll_changed(cx)).await?)
    }

    /// Waits until the view satisfies `condition`, and returns it.
    ///
    /// The condition is checked for the latest snapshot, and whenever the view changes. Like
    /// [`changed`](Self::changed), this method yields while it decodes, and is cancel-safe.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Closed`] if the node has stopped.
    pub async fn wait_for(
        &mut self,
        mut condition: impl FnMut(&LiveValues<T, E>) -> bool,
    ) -> Result<LiveValues<T, E>, Error> {
        // These are the steps of `current`, which cannot yield.
        poll_fn(|cx| self.poll_pending(cx)).await;
        let latest = self.snapshots.current();
        self.advance_to(latest);
        poll_fn(|cx| self.poll_pending(cx)).await;

        let mut view = self.hand_out();
        while !condition(&view) {
            view = self.changed().await?;
        }
        Ok(view)
    }

    fn poll_changed(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<LiveValues<T, E>, CloseReason>> {
        // Usually, the first pass finds a snapshot, and the second applies it.
        for _ in 0..2 {
            ready!(self.poll_pending(cx));
            if self.has_changed {
                return Poll::Ready(Ok(self.hand_out()));
            }

            let latest = ready!(self.snapshots.poll_changed(cx))?;
            self.advance_to(latest);
        }

        // Snapshots arrive faster than they are compared. Let other tasks run.
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Queues the events that lead to `latest`. No earlier events may be pending.
    fn advance_to(&mut self, latest: Arc<ClusterStateSnapshot>) {
        self.pending = self.selection.changes(Some(&self.snapshot), &latest);
        self.snapshot = latest;
    }

    /// Applies the pending events, and yields after a slice of them or after [`DECODE_TIME`].
    fn poll_pending(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let started_at = Instant::now();
        while let Some(event) = ready!(poll_changes(&mut self.pending, cx)) {
            self.apply(event);

            if started_at.elapsed() >= DECODE_TIME {
                // Unlike waking the task, this also gives timers and sockets their turn.
                ready!(pin!(tokio::task::yield_now()).poll(cx));
            }
        }
        Poll::Ready(())
    }

    fn apply_pending(&mut self) {
        while let Some(event) = self.pending.next() {
            self.apply(event);
        }
    }

    fn apply(&mut self, event: Event) {
        // Set the flag first, because a panic of the decoder changes the view too.
        let had_changed = std::mem::replace(&mut self.has_changed, true);
        let is_change = self.view.apply(event, &*self.decode);
        self.has_changed = had_changed || is_change;
    }

    /// Returns the view, and marks it as seen.
    fn hand_out(&mut self) -> LiveValues<T, E> {
        self.has_changed = false;
        self.view.clone()
    }
}

impl<T, E> Stream for LiveValuesWatcher<T, E> {
    type Item = LiveValues<T, E>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll_changed(cx).map(Result::ok)
    }
}

impl<T, E> Clone for LiveValuesWatcher<T, E> {
    fn clone(&self) -> Self {
        Self {
            snapshots: self.snapshots.clone(),
            selection: self.selection.clone(),
            decode: Arc::clone(&self.decode),
            snapshot: Arc::clone(&self.snapshot),
            pending: self.pending.clone(),
            view: self.view.clone(),
            has_changed: self.has_changed,
        }
    }
}

impl<T, E> fmt::Debug for LiveValuesWatcher<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LiveValuesWatcher")
            .field("selection", &self.selection)
            .finish_non_exhaustive()
    }
}

#[cfg(all(test, feature = "testing"))]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::FutureExt as _;

    use super::*;
    use crate::shared::published::Published;
    use crate::shared::watcher::Scope;
    use crate::testing::{NodeStateBuilder, snapshot};

    /// Returns a snapshot of 100 nodes with 100 shards each, after one node has made `writes`.
    fn cluster_after(writes: &[(&str, &str)]) -> Arc<ClusterStateSnapshot> {
        Arc::new(snapshot((0..100).map(|index| {
            let shards = (0..100).map(|shard| (format!("shard/{shard}"), "0"));
            let node = NodeStateBuilder::new(format!("node-{index}")).key_values(shards);
            let writes = if index == 7 { writes } else { &[] };
            node.key_values(writes.iter().copied()).build()
        })))
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_changed_value_among_ten_thousand_is_decoded() {
        static DECODED: AtomicUsize = AtomicUsize::new(0);
        let decode = Arc::new(|text: &str| {
            DECODED.fetch_add(1, Ordering::Relaxed);
            text.parse::<u32>()
        });
        let published = Arc::new(Published::new(cluster_after(&[])));
        let snapshots = Watcher::new(&published, Scope::All);
        let mut shards =
            LiveValuesWatcher::new(snapshots, Selection::Prefix("shard/".into()), decode);
        assert_eq!(DECODED.swap(0, Ordering::Relaxed), 10_000);

        published.replace(cluster_after(&[("load", "1")]), false);
        assert!(shards.changed().now_or_never().is_none());
        assert_eq!(shards.current().len(), 10_000);
        assert_eq!(DECODED.load(Ordering::Relaxed), 0);

        published.replace(cluster_after(&[("load", "1"), ("shard/42", "5")]), false);
        assert!(shards.changed().now_or_never().is_some());
        assert_eq!(shards.current().get("node-7", "shard/42"), Some(&5));
        assert_eq!(DECODED.load(Ordering::Relaxed), 1);
    }
}
