//! Streams of events and notices, which read from the node's bounded ring buffers.
//!
//! The node computes the events of a small change itself. It passes a large change on unevaluated,
//! and each stream then computes the events in *slices*: bounded amounts of work between which
//! other tasks can run.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use chitchat_protocol::__internal::Changes;
use chitchat_protocol::Event;
use futures_core::Stream;

use crate::shared::events::Events;
use crate::shared::ring::{Lagged, RingReader};
use crate::types::notice::OperatorNotice;

/// A stream of all changes since the snapshot that was returned with it.
///
/// Created by [`ChitchatHandle::events`](crate::ChitchatHandle::events).
///
/// A reader that is too slow gets a [`Lagged`] item instead of the missed events, and continues
/// with the oldest that are still available. It does not block the node, and does not keep it
/// running.
#[derive(Debug)]
pub struct EventStream {
    reader: RingReader<Events>,
    /// The unread events of the large change that is being read, if any.
    changes: Changes,
}

/// Polls for the next event of a change, and yields to other tasks after each slice of work.
pub(crate) fn poll_changes(changes: &mut Changes, cx: &mut Context<'_>) -> Poll<Option<Event>> {
    let poll = changes.poll();
    if poll.is_pending() {
        // Unlike waking the task, this also gives timers and sockets their turn.
        let _ = pin!(tokio::task::yield_now()).poll(cx);
    }
    poll
}

impl EventStream {
    pub(crate) fn new(reader: RingReader<Events>) -> Self {
        Self { reader, changes: Changes::default() }
    }

    /// Waits for the next event.
    ///
    /// Returns `None` once the node has stopped and all events have been read.
    ///
    /// This method is cancel-safe.
    ///
    /// # Errors
    ///
    /// Returns [`Lagged`] if events were missed. A state that you have built from events is then
    /// outdated: call [`events`](crate::ChitchatHandle::events) again.
    pub async fn next(&mut self) -> Option<Result<Event, Lagged>> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }

    /// Returns the next event without waiting, or `None` if none is available.
    ///
    /// # Errors
    ///
    /// Fails like [`next`](Self::next).
    pub fn try_next(&mut self) -> Option<Result<Event, Lagged>> {
        loop {
            if let Some(event) = self.changes.next() {
                return Some(Ok(event));
            }

            let item = self.reader.try_next()?;
            if let Some(item) = self.unpack(item) {
                return Some(item);
            }
        }
    }

    /// Converts an item of the ring. For a large change, stores it and returns `None`.
    fn unpack(&mut self, item: Result<Events, Lagged>) -> Option<Result<Event, Lagged>> {
        match item {
            Ok(Events::One(event)) => Some(Ok(event)),
            Ok(Events::Many(changes)) => {
                self.changes = changes;
                None
            }
            Err(lagged) => Some(Err(lagged)),
        }
    }
}

impl Stream for EventStream {
    type Item = Result<Event, Lagged>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            if let Some(event) = ready!(poll_changes(&mut self.changes, cx)) {
                return Poll::Ready(Some(Ok(event)));
            }

            let Some(item) = ready!(self.reader.poll_next(cx)) else { return Poll::Ready(None) };
            if let Some(item) = self.unpack(item) {
                return Poll::Ready(Some(item));
            }
        }
    }
}

/// A stream of diagnostics for operators.
///
/// Created by [`ChitchatHandle::notices`](crate::ChitchatHandle::notices).
///
/// The most important notices are also logged. At most 1,024 are kept for slow readers.
#[derive(Debug)]
pub struct NoticeStream {
    reader: RingReader<OperatorNotice>,
}

impl NoticeStream {
    pub(crate) fn new(reader: RingReader<OperatorNotice>) -> Self {
        Self { reader }
    }

    /// Waits for the next notice.
    ///
    /// Returns `None` once the node has stopped and all notices have been read. This method is
    /// cancel-safe.
    ///
    /// # Errors
    ///
    /// Returns [`Lagged`] if notices were missed.
    pub async fn next(&mut self) -> Option<Result<OperatorNotice, Lagged>> {
        self.reader.next().await
    }

    /// Returns the next notice without waiting, or `None` if none is available.
    ///
    /// # Errors
    ///
    /// Fails like [`next`](Self::next).
    pub fn try_next(&mut self) -> Option<Result<OperatorNotice, Lagged>> {
        self.reader.try_next()
    }
}

impl Stream for NoticeStream {
    type Item = Result<OperatorNotice, Lagged>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.reader.poll_next(cx)
    }
}
