//! Decides which of two broadcasts is older (docs/internals/algorithm.md, rule B5).
//!
//! There are two measures, each with a weakness. A [stamp](super::stamp) comes from the sender's
//! logical clock, and is the same for all readers. However, it can be far ahead of the true time,
//! and a newly started sender has not seen it. An *age* is the elapsed part of the time to live. It
//! needs no wall clock, but excludes the time in transit, so it differs between readers.
//!
//! Stamps therefore order the broadcasts that were sent close together, and ages order the rest:
//!
//! ```text
//!       older, by age      │   by stamp   │      newer, by age
//! ─────────────────────────┴──────┬───────┴─────────────────────────► time of sending
//!                        −3 s   other    +3 s
//! ```

use std::time::Duration;

use chitchat_protocol::{NodeId, Timestamp};

use super::record::Id;
use super::stamp;

/// Two broadcasts are ordered by stamp if their ages differ by at most this.
///
/// This bounds how long a wrong stamp affects the order. It must be far above the usual time in
/// transit, or readers could disagree.
const WINDOW: Duration = Duration::from_secs(3);
/// The resolution of a [`Timestamp`].
const TICK: Duration = Duration::from_micros(1);

/// One process of a sender, from its start until it stops.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Run {
    pub(super) sender: NodeId,
    /// A random number that distinguishes it from the sender's other runs.
    boot: u64,
}

/// The properties that determine a broadcast's place in the order.
#[derive(Clone, Debug)]
pub struct Position {
    pub(super) run: Run,
    pub(super) id: Id,
    /// `None` if the id has no stamp, or one that is out of range.
    pub(super) stamp: Option<u64>,
    /// The estimated time of sending, on the reader's clock. With honest nodes, it is never early.
    pub sent_at: Timestamp,
}

impl Position {
    /// Creates the position of a broadcast whose estimated time of sending is `sent_at`.
    pub fn new(sender: &str, id: Id, sent_at: Timestamp) -> Position {
        Position {
            run: Run { sender: sender.into(), boot: id.boot },
            id,
            stamp: id.stamp().filter(|stamp| stamp::is_in_range(*stamp)),
            sent_at,
        }
    }

    /// Corrects `sent_at` of a broadcast that is known to be newer than `other`.
    pub fn place_after(&mut self, other: &Position) {
        self.sent_at = self.sent_at.max(other.sent_at + TICK);
        if self.is_older_than(other) {
            // The stamps disagree, so move it out of the window in which they decide.
            self.sent_at = other.sent_at + WINDOW + TICK;
        }
    }

    /// Corrects `sent_at` of a broadcast that is known to be older than `other`.
    pub fn place_before(&mut self, other: &Position) {
        self.sent_at = self.sent_at.min(other.sent_at - TICK);
        if !self.is_older_than(other) {
            self.sent_at = other.sent_at - WINDOW - TICK;
        }
    }

    /// Returns whether this broadcast precedes `other`. The relation is not transitive.
    pub(super) fn is_older_than(&self, other: &Position) -> bool {
        let is_same_run = self.run == other.run;
        match (self.stamp, other.stamp) {
            (Some(stamp), Some(other_stamp)) if is_same_run || self.is_close_to(other) => {
                (stamp, &self.run) < (other_stamp, &other.run)
            }
            (None, _) if is_same_run => self.id.sequence < other.id.sequence,
            _ => self.sent_at < other.sent_at,
        }
    }

    fn is_close_to(&self, other: &Position) -> bool {
        self.sent_at <= other.sent_at + WINDOW && other.sent_at <= self.sent_at + WINDOW
    }
}
