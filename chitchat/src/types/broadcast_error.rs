//! The error for a broadcast that is invalid or exceeds a limit.

use std::fmt;
use std::time::Duration;

/// The reason why a [broadcast](crate::ChitchatHandle::broadcast) or its topic was rejected.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BroadcastError {
    /// The topic is empty, or has control characters.
    #[error("the topic is empty or has control characters; choose a printable name")]
    BadTopic,
    /// The topic is longer than the limit.
    #[error("the topic is {len} bytes, but the limit is {limit}; shorten it")]
    TopicTooLong {
        /// The size of the topic, in bytes.
        len: usize,
        /// The limit.
        limit: usize,
    },
    /// The text is too large.
    ///
    /// It exceeds [`Broadcast::MAX_TEXT_LEN`](crate::Broadcast::MAX_TEXT_LEN), the node's limits,
    /// or the transport's message size.
    #[error(
        "the text is {len} bytes, but the limit is {limit}; store it in a key, and broadcast the \
         key's name"
    )]
    TextTooLong {
        /// The size of the text, in bytes.
        len: usize,
        /// The limit.
        limit: usize,
    },
    /// The time to live is zero, or longer than the limit.
    #[error(
        "the time to live is {ttl:?} and the limit is {limit:?}; use a nonzero duration within it"
    )]
    TtlOutOfRange {
        /// The time to live.
        ttl: Duration,
        /// The limit.
        limit: Duration,
    },
    /// The node has too many unexpired broadcasts.
    ///
    /// The limit is 4,096 broadcasts or 4 MiB in total, so that another node can relay them all.
    /// Low [limits](crate::Limits) on keys and bytes per node reduce both.
    #[error(
        "the node has reached its limit of {max_count} unexpired broadcasts or {max_bytes} bytes; \
         wait until some expire, or choose a shorter time to live"
    )]
    TooMany {
        /// The maximum number of unexpired broadcasts.
        max_count: usize,
        /// Their maximum total size in bytes, including topics and headers.
        max_bytes: usize,
        /// The time until enough of them have expired to make room for this one.
        retry_after: Duration,
    },
}

impl fmt::Debug for BroadcastError {
    /// Prints the message, for `main` and `unwrap`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
