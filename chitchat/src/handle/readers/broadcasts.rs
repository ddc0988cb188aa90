//! The stream of a topic's broadcasts.
//!
//! Its queue is in the node's [`Inbox`], which *sorts* new broadcasts into the queues in bounded
//! slices of work. While the node catches up after an outage, the inbox may *hold* (pause) a
//! reader, so that broadcasts are still delivered oldest first.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use chitchat_protocol::Timestamp;
use futures_core::Stream;

use crate::shared::Shared;
use crate::shared::broadcast::inbox::{Hold, Inbox};
use crate::shared::waiter::Waiter;
use crate::types::broadcast::Broadcast;

/// A stream that returns each broadcast on a topic once.
///
/// Created by [`ChitchatHandle::broadcasts`](crate::ChitchatHandle::broadcasts).
///
/// Queued broadcasts are returned oldest first. One can still arrive after a newer one, and is then
/// marked as [late](Broadcast::is_late).
///
/// A slow reader blocks nothing. Up to 65,536 broadcasts or 64 MiB are queued for it, even after
/// they have expired. Beyond that, the oldest are dropped, and counted in [`Broadcast::missed`].
///
/// It is also a [`Stream`], which ends when the node stops. It does not keep its node running.
#[derive(Debug)]
pub struct BroadcastStream {
    reader: Registration,
    created_at: Timestamp,
    waiter: Waiter,
}

/// A reader of the inbox, which is removed on drop.
#[derive(Debug)]
struct Registration {
    inbox: Arc<Inbox>,
    number: u64,
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.inbox.remove_reader(self.number);
    }
}

impl BroadcastStream {
    pub(crate) fn new(topic: &str, shared: &Shared) -> Self {
        let inbox = Arc::clone(&shared.broadcasts.inbox);
        let created_at = shared.clock.now();
        let number = inbox.add_reader(topic);

        // Snapshots are published under this lock, so none is missed.
        let core = shared.core_even_if_closed();
        inbox.start_reader(number, shared.snapshot());
        drop(core);

        let waiter = Waiter::new(&inbox.changed);
        Self { reader: Registration { inbox, number }, created_at, waiter }
    }

    /// Skips broadcasts that were sent before this stream was created, even if they arrive later.
    #[must_use]
    pub fn new_only(self) -> Self {
        self.reader.inbox.skip_older(self.reader.number, self.created_at);
        self
    }

    /// Waits for the next broadcast.
    ///
    /// Returns `None` once the node has stopped and all broadcasts have been read.
    ///
    /// While the node catches up after an outage, this waits up to ten gossip intervals for
    /// transfers in progress, because they may contain older broadcasts.
    ///
    /// This method is cancel-safe.
    pub async fn next(&mut self) -> Option<Broadcast> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }

    /// Returns the next broadcast without waiting, or `None` if none is available.
    pub fn try_next(&mut self) -> Option<Broadcast> {
        let Registration { inbox, number } = &self.reader;
        inbox.sort_all();
        inbox.pop(*number, Hold::Ignore)
    }
}

impl Stream for BroadcastStream {
    type Item = Broadcast;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Broadcast>> {
        let Self { reader: Registration { inbox, number }, waiter, .. } = &mut *self;

        // The closure returns `None` to wait for the inbox, and `Some(Pending)` to yield and retry.
        let next = ready!(waiter.poll(cx, || {
            // Read the flag first, so that broadcasts published just before stopping are not
            // missed.
            let has_ended = inbox.has_ended();
            let has_more_to_sort = inbox.sort_slice();
            if has_more_to_sort {
                return Some(Poll::Pending);
            }

            let hold = if has_ended { Hold::Ignore } else { Hold::Respect };
            let broadcast = inbox.pop(*number, hold);
            (broadcast.is_some() || has_ended).then_some(Poll::Ready(broadcast))
        }));

        if next.is_pending() {
            // Unlike waking the task, this also gives timers and sockets their turn.
            let _ = pin!(tokio::task::yield_now()).poll(cx);
        }
        next
    }
}
