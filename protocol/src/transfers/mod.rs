//! Transfers: how a long log gets from a peer that has it to one that lacks it (rules T1 to T8).
//!
//! Gossip carries short changes, and only offers long ones. The [`Reader`] pulls such a log from one
//! [`Source`], and tells all other peers not to send it. Both take events and the time, and return
//! what to send.
//!
//! - **One party paces.** Over a transport with connections, the reader only renews the source's
//!   credit, and the transport sets the speed. Over datagrams, the reader requests one train at a
//!   time.
//! - **A source that delivers keeps the log.** Another one is tried beside it, and takes over only if
//!   it is much faster.
//! - **The nearest peer comes first**, and one node of a site fetches for it.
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
pub(crate) use train::{Train, TrainBudget};

/// What the size and the timing of replies depend on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Settings {
    pub(crate) link: LinkLimits,
    pub(crate) interval: Duration,
    /// Bytes of deltas in the longest train.
    pub(crate) max_train: usize,
}

impl Settings {
    pub(crate) fn new(limits: &Limits, link: LinkLimits, interval: Duration) -> Settings {
        Settings { link, interval, max_train: limits.max_train_bytes }
    }

    /// The largest credit of a stream, in bytes. By default, that is what the transports queue for
    /// one peer.
    fn max_credit(&self) -> usize {
        self.max_train.saturating_mul(3)
    }
}
