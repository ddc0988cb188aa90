//! Which of two broadcasts is the older (B5).
//!
//! Their [stamps](super::stamp) decide, so all readers agree. Where stamps cannot, a reader falls
//! back on its own estimate of when each was sent, which is off by the time in transit.

use std::time::Duration;

use chitchat_protocol::{NodeId, Timestamp};

use super::record::Id;
use super::stamp;

/// A stamp counts for its broadcast's time to live, but at least for this long, which is far above
/// any usual time in transit.
const MIN_STAMP_LIFETIME: Duration = Duration::from_secs(60);

/// One process of a sender.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Run {
    pub(super) sender: NodeId,
    boot: u64,
}

/// What decides the order of a broadcast.
#[derive(Clone, Debug)]
pub struct Position {
    pub(super) run: Run,
    pub(super) id: Id,
    /// `None` if the sender runs 0.1.3 or earlier, or if its stamp is implausible.
    pub(super) stamp: Option<u64>,
    /// The reader's estimate. No earlier than the truth, if the nodes are honest.
    pub sent_at: Timestamp,
    /// False if `sent_at` is only when it was relayed, because its sender runs 0.1.2.
    pub(super) is_dated: bool,
}

impl Position {
    /// The position of a broadcast that reaches a reader whose clock shows `wall_clock_ms`.
    pub fn new(
        sender: &str,
        id: Id,
        relay: Option<&str>,
        sent_at: Timestamp,
        wall_clock_ms: u64,
    ) -> Position {
        Position {
            run: Run { sender: sender.into(), boot: id.boot },
            id,
            stamp: id.stamp().filter(|stamp| stamp::is_plausible(*stamp, wall_clock_ms)),
            sent_at,
            is_dated: id.ttl().is_some() || relay.is_none(),
        }
    }

    pub(super) fn is_older_than(&self, other: &Position) -> bool {
        let is_same_run = self.run == other.run;
        match (self.stamp, other.stamp) {
            (Some(stamp), Some(other_stamp)) if is_same_run || self.overlaps(other) => {
                (stamp, &self.run) < (other_stamp, &other.run)
            }
            (None, _) if is_same_run => self.id.sequence < other.id.sequence,
            _ => self.sent_at < other.sent_at,
        }
    }

    /// Whether each was sent while the other's stamp counted. A node that starts after a broadcast
    /// has expired never sees its stamp, and could not outrank one from a clock that is ahead.
    fn overlaps(&self, other: &Position) -> bool {
        self.sent_at <= other.stamp_deadline() && other.sent_at <= self.stamp_deadline()
    }

    fn stamp_deadline(&self) -> Timestamp {
        self.sent_at + self.id.ttl().unwrap_or_default().max(MIN_STAMP_LIFETIME)
    }
}
