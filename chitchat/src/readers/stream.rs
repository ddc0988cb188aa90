//! Streams of events and notices.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use chitchat_protocol::{Event, Notice};
use chitchat_transport::Report;
use futures_core::Stream;
use serde::{Deserialize, Serialize};

use crate::readers::ring::{Lagged, RingReader};

/// Every change after the snapshot that came with the stream. Created by
/// [`ChitchatHandle::events`](crate::ChitchatHandle::events).
///
/// A reader that is too slow gets a [`Lagged`] item instead of the missed events, and continues
/// with the oldest that are still available. It does not block the node, and does not keep it
/// running.
#[derive(Debug)]
pub struct EventStream {
    reader: RingReader<Event>,
}

impl EventStream {
    pub(crate) fn new(reader: RingReader<Event>) -> Self {
        Self { reader }
    }

    /// Waits for the next event. `None` if the node has ended and everything has been read.
    ///
    /// Cancel-safe: dropping the future loses nothing.
    ///
    /// # Errors
    ///
    /// [`Lagged`] instead of missed events. A state that you have built from events is then
    /// outdated: call [`events`](crate::ChitchatHandle::events) again.
    pub async fn next(&mut self) -> Option<Result<Event, Lagged>> {
        self.reader.next().await
    }

    /// The next event, if there is one now. `None` does not mean that the node has ended.
    ///
    /// # Errors
    ///
    /// As for [`next`](Self::next).
    pub fn try_next(&mut self) -> Option<Result<Event, Lagged>> {
        self.reader.try_next()
    }
}

impl Stream for EventStream {
    type Item = Result<Event, Lagged>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.reader.poll_next(cx)
    }
}

/// Information for operators that is not a change of the state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum OperatorNotice {
    /// From the node, about itself or the cluster.
    Node(Notice),
    /// From the transport, about a peer. A hint, not a proof.
    Transport(Report),
    /// A seed's name does not resolve. Reported once until it does.
    SeedUnresolved {
        /// The seed, as configured.
        seed: Arc<str>,
        /// The resolver's error.
        error: Arc<str>,
    },
}

/// Information for operators. Created by
/// [`ChitchatHandle::notices`](crate::ChitchatHandle::notices).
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

    /// Waits for the next notice. `None` if the node has ended and everything has been read.
    /// Cancel-safe.
    ///
    /// # Errors
    ///
    /// [`Lagged`] instead of missed notices.
    pub async fn next(&mut self) -> Option<Result<OperatorNotice, Lagged>> {
        self.reader.next().await
    }

    /// The next notice, if there is one now. `None` does not mean that the node has ended.
    ///
    /// # Errors
    ///
    /// As for [`next`](Self::next).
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
