//! Moves large amounts of a log from a peer that has them to one that does not (rules T1 to T8).
//!
//! A *log* is one node's key-value pairs in the order of its writes, and a *head* is the signed
//! summary of a log at one version. Gossip carries small changes directly. For a large change, it
//! carries only the head, as an *offer*. The [`Reader`] then requests (*pulls*) the log from a
//! single [`Source`], and tells all other peers not to send it. Both are state machines that take
//! events and the current time, and return the messages to send.
//!
//! - **Only one layer controls the rate.** On a connection-oriented transport, the reply is a
//!   *stream*: the transport sets the speed, and the reader only renews the source's *credit*, the
//!   limit on unacknowledged bytes. On a datagram transport, the reader requests one *train* at a
//!   time, which is a burst of messages (*parts*) with a size limit (*window*).
//! - **The reader stays with a source that delivers.** Other peers are measured alongside it, and
//!   take over only if they are much faster.
//! - **The nearest peer is preferred**, so a log enters each site, such as a data centre, only
//!   once.
//!
//! ```text
//! reader                                          source
//!   │  gossip: "I hold C up to 43"                  │
//!   ├──────────────────────────────────────────────►│
//!   │◄────────────────── offer: the head of C at 90 ┤
//!   │  pull: "16 KiB of C after 43; credit follows" │
//!   ├──────────────────────────────────────────────►│  has a slot free, or says that it is busy
//!   │◄──────────────────────── part 0: entries 44–47┤
//!   │  credit: "24 KiB beyond part 0"               │
//!   ├──────────────────────────────────────────────►│
//!   │◄──────────────────────── part 1: a piece of 48┤
//!   │◄──────────────────────── part 2 …             ┤
//! ```

mod arrivals;
mod pace;
mod pieces;
mod plan;
mod reader;
mod source;
mod train;

use std::time::Duration;

use crate::limits::{Limits, LinkLimits};

pub(crate) use arrivals::Arrivals;
pub(crate) use pace::Pace;
pub(crate) use plan::{LogToSend, PeerView, PendingLog, Planned};
pub use reader::TransferStatus;
pub(crate) use reader::{Arrival, Collected, Incoming, Pull, PulledPart, Reader, Transfer};
pub(crate) use source::{Cursor, Logs, Outgoing, PushedStream, Request, Source};
pub(crate) use train::{OversizedEntry, Train, TrainBudget};

/// The configuration that determines the size and timing of replies.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Settings {
    pub(crate) link: LinkLimits,
    /// The gossip interval.
    pub(crate) interval: Duration,
    /// The maximum size of the deltas in one train, in bytes.
    pub(crate) max_train: usize,
}

impl Settings {
    pub(crate) fn new(limits: &Limits, link: LinkLimits, interval: Duration) -> Settings {
        Settings { link, interval, max_train: limits.max_train_bytes }
    }

    /// Returns the maximum credit of a stream, in bytes.
    ///
    /// By default, this matches the size of the transports' queue for one peer.
    fn max_credit(&self) -> usize {
        self.max_train.saturating_mul(3)
    }
}
