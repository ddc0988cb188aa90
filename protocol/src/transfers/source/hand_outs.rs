//! Lets the first reader of a large write distribute it, to spare the owner's uplink (rule T5).
//!
//! All nodes request a new write at the same moment, and serving them all would saturate a slow
//! link. The owner therefore records a *hand-out* for the first reader of each version. For a
//! limited time, other readers are *referred* to that one: the owner only replies that it is busy,
//! and they discover the new source through gossip.

use std::collections::VecDeque;
use std::time::Duration;

use crate::id::NodeId;
use crate::time::Timestamp;
use crate::tuning::{MAX_REFERRAL_TIME, train_time};

/// The maximum number of hand-outs, which bounds the linear search for each reader.
///
/// A hand-out that is evicted counts as expired.
const MAX_HAND_OUTS: usize = 256;

/// Describes a message that carries a part of this node's own log.
#[derive(Clone, Copy, Debug)]
pub(super) struct OwnPart {
    pub(super) version: u64,
    /// Whether the part completes that state for its reader.
    pub(super) is_complete: bool,
}

/// A version of this node's own log that has been sent to a reader.
#[derive(Debug)]
struct HandOut {
    version: u64,
    reader: NodeId,
    /// Whether all of it has been sent.
    is_complete: bool,
    /// Until this time, other readers are referred to this one.
    until: Timestamp,
}

/// The recent hand-outs of this node's own log.
#[derive(Debug, Default)]
pub(super) struct HandOuts {
    /// In ascending order of version.
    recent: VecDeque<HandOut>,
}

impl HandOuts {
    /// Returns the peer that should serve a reader whose copy is at `version`, or `None` if this
    /// node should.
    pub(super) fn referral(&self, reader: &str, version: u64, now: Timestamp) -> Option<&NodeId> {
        let next = self.recent.iter().find(|hand_out| hand_out.version > version)?;

        // A reader without any copy is a new node, which is always served directly.
        let is_referred = version > 0 && now < next.until && *next.reader != *reader;
        is_referred.then_some(&next.reader)
    }

    /// Ends the hand-outs to this reader no later than `until`.
    pub(super) fn shorten(&mut self, reader: &str, until: Timestamp) {
        for hand_out in self.recent.iter_mut().filter(|known| *known.reader == *reader) {
            hand_out.until = hand_out.until.min(until);
        }
    }

    /// Records that a part has been sent to a reader, unless an earlier hand-out covers it.
    pub(super) fn record(
        &mut self,
        reader: &NodeId,
        part: OwnPart,
        interval: Duration,
        now: Timestamp,
    ) {
        let OwnPart { version, is_complete } = part;
        let covers_part =
            |known: &HandOut| known.version >= version && (known.is_complete || !is_complete);
        if self.recent.iter().any(covers_part) {
            return;
        }

        // A complete hand-out supersedes all partial ones.
        if is_complete {
            self.recent.retain(|known| known.is_complete);
        }

        let until =
            now + if is_complete { MAX_REFERRAL_TIME.of(interval) } else { train_time(interval) };
        self.recent.push_back(HandOut { version, reader: reader.clone(), is_complete, until });

        if self.recent.len() > MAX_HAND_OUTS {
            self.recent.pop_front();
            // Lookups for the evicted versions now find the oldest entry, so it must be expired
            // too.
            if let Some(oldest) = self.recent.front_mut() {
                oldest.until = Timestamp::MIN;
            }
        }
    }
}
