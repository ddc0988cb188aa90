//! Retains (*pins*) older states of a log for a reader, so that a transfer finishes even if the log
//! changes faster than it can be sent (rule T4).
//!
//! A reader normally gets the newest state, as long as that is compatible with the parts that it
//! already has. Two things could then keep it from ever finishing:
//!
//! - Tombstones that the reader needs are garbage-collected, so that it would have to start over.
//!   It gets the last compatible state instead, and the later changes with its next request.
//! - The last entries are overwritten again and again. Once only a small *tail* of entries is left
//!   to send, that tail is therefore no longer updated.

use crate::id::{Incarnation, NodeId};
use crate::log::LogCopy;
use crate::time::Timestamp;
use crate::transfers::LogToSend;

/// The maximum number of entries in a pinned tail. Copying them takes about a millisecond.
const MAX_TAIL_ENTRIES: usize = 1_024;

/// The maximum number of pins per reader, each of which may retain an entire old state.
///
/// One is not enough, because a smaller log may overtake the one that is being sent.
const MAX_PINS: usize = 4;

/// A retained state of one log, or only the tail of that state.
#[derive(Debug)]
pub(super) struct Pin {
    owner: NodeId,
    incarnation: Incarnation,
    /// If set, `state` is a tail with only the entries above this version.
    tail_from: Option<u64>,
    pub(super) state: LogCopy,
    /// The credential with which that state can be verified.
    pub(super) credential: Option<Vec<u8>>,
}

impl Pin {
    fn new(log: &LogToSend<'_>) -> Pin {
        let from = log.peer.start(log.copy).to;
        let tail = log.copy.tail_after(from, MAX_TAIL_ENTRIES);

        Pin {
            owner: log.node_id.clone(),
            incarnation: log.incarnation,
            tail_from: tail.is_some().then_some(from),
            state: tail.unwrap_or_else(|| log.copy.clone()),
            credential: log.credential.map(<[u8]>::to_vec),
        }
    }

    /// Returns whether the pinned state can complete what the reader has of this log.
    fn fits(&self, log: &LogToSend<'_>) -> bool {
        let is_same_log = self.owner == *log.node_id && self.incarnation == log.incarnation;
        if !is_same_log || !log.peer.is_behind(&self.state) {
            return false;
        }

        let start = log.peer.start(&self.state);
        let covers_missing_entries = start.to >= self.tail_from.unwrap_or(0);
        let reader_has_newer_parts = start.head > self.state.version();
        covers_missing_entries && !reader_has_newer_parts
    }

    /// Returns whether the reader can switch to the newest state without losing progress.
    ///
    /// A tail is never superseded.
    fn is_superseded_by(&self, log: &LogToSend<'_>) -> bool {
        self.tail_from.is_none()
            && self.fits(log)
            && log.peer.start(log.copy).to >= log.peer.start(&self.state).to
    }
}

/// The pins for one reader, oldest first. There are at most [`MAX_PINS`].
#[derive(Debug, Default)]
pub(super) struct Pins {
    pins: Vec<Pin>,
    /// When the reader was last served.
    pub(super) used_at: Timestamp,
}

impl Pins {
    /// Returns the pinned state to send instead of the newest state of this log, if any.
    pub(super) fn of(&self, log: &LogToSend<'_>) -> Option<&Pin> {
        self.pins.iter().find(|pin| pin.fits(log))
    }

    /// Pins the first of the `wanted` logs, which is sent next, and drops the pins that are no
    /// longer needed.
    pub(super) fn update<'a>(
        &mut self,
        wanted: impl Iterator<Item = LogToSend<'a>> + Clone,
        now: Timestamp,
    ) {
        self.used_at = now;
        let Some(first) = wanted.clone().next() else { return };

        self.pins.retain(|pin| {
            let is_wanted = wanted.clone().any(|log| pin.fits(&log));
            is_wanted && !pin.is_superseded_by(&first)
        });

        if self.of(&first).is_none() {
            self.pins.truncate(MAX_PINS - 1);
            self.pins.push(Pin::new(&first));
        }
    }
}
