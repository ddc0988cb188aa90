//! Why a broadcast is rejected.

use std::fmt;
use std::time::Duration;

/// Why a [broadcast](crate::ChitchatHandle::broadcast) or its topic was rejected.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BroadcastError {
    /// The topic is empty, or has control characters.
    #[error("the topic is empty or has control characters; choose a printable name")]
    BadTopic,
    /// The topic is longer than the limit.
    #[error("the topic has {len} bytes and the limit is {limit}; shorten it")]
    TopicTooLong {
        /// Bytes of the topic.
        len: usize,
        /// The limit.
        limit: usize,
    },
    /// The text is longer than [`Broadcast::MAX_TEXT_LEN`](crate::Broadcast::MAX_TEXT_LEN), or than
    /// the node's limits and transport allow.
    #[error(
        "the text has {len} bytes and the limit is {limit}; shorten it, or put it into a key and \
         broadcast the key's name"
    )]
    TextTooLong {
        /// Bytes of the text.
        len: usize,
        /// The limit.
        limit: usize,
    },
    /// The time to live is zero, or longer than the limit.
    #[error(
        "the time to live is {ttl:?} and the limit is {limit:?}; choose one above zero within it"
    )]
    TtlOutOfRange {
        /// The time to live.
        ttl: Duration,
        /// The limit.
        limit: Duration,
    },
    /// The node has as many unexpired broadcasts as another node would relay for it: 4,096, or 4
    /// MiB in all. Low [limits](crate::Limits) on keys and bytes per node reduce both.
    #[error(
        "the node has reached its limit of {max_count} unexpired broadcasts or {max_bytes} bytes; \
         wait until some expire, or choose a shorter time to live"
    )]
    TooMany {
        /// The limit of their number.
        max_count: usize,
        /// The limit of their size, with topics and headers.
        max_bytes: usize,
    },
}

impl fmt::Debug for BroadcastError {
    /// Prints the message, for `main` and `unwrap`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
