//! Which readers have just got this node's own writes, and can serve the others (rule T5).

use std::collections::VecDeque;
use std::time::Duration;

use crate::id::NodeId;
use crate::time::Timestamp;
use crate::tuning::{MAX_REFERRAL_TIME, train_time};

/// Bounds the list of hand-outs, which is searched for each reader. One that is dropped counts as
/// expired.
const MAX_HAND_OUTS: usize = 256;

/// A version of this node's own log that has gone to a reader.
#[derive(Debug)]
struct HandOut {
    version: u64,
    reader: NodeId,
    is_complete: bool,
    /// Until then, other readers are told that this node is busy, and pull from that one.
    until: Timestamp,
}

/// Lets a write that is not light leave its owner once. All nodes want it at the same moment, and the
/// first reader can pass it on.
#[derive(Debug, Default)]
pub(super) struct HandOuts {
    /// Ascending by version.
    recent: VecDeque<HandOut>,
}

impl HandOuts {
    /// The other peer from which a reader with a copy of this version should get the rest. The
    /// reader only hears that this node is busy, and finds that peer by gossip.
    pub(super) fn referral(&self, reader: &str, version: u64, now: Timestamp) -> Option<&NodeId> {
        let next = self.recent.iter().find(|hand_out| hand_out.version > version)?;
        (version > 0 && now < next.until && *next.reader != *reader).then_some(&next.reader)
    }

    /// Ends the hand-outs to this reader no later than `until`.
    pub(super) fn shorten(&mut self, reader: &str, until: Timestamp) {
        for hand_out in self.recent.iter_mut().filter(|known| *known.reader == *reader) {
            hand_out.until = hand_out.until.min(until);
        }
    }

    /// Records that a reader has got a part of this version. `is_complete`: it was the last part.
    pub(super) fn record(
        &mut self,
        reader: &NodeId,
        version: u64,
        is_complete: bool,
        interval: Duration,
        now: Timestamp,
    ) {
        let until =
            now + if is_complete { MAX_REFERRAL_TIME.of(interval) } else { train_time(interval) };
        let is_known =
            |known: &HandOut| known.version >= version && known.is_complete >= is_complete;
        if self.recent.iter().any(is_known) {
            return;
        }
        self.recent.retain(|known| known.is_complete || !is_complete);
        self.recent.push_back(HandOut { version, reader: reader.clone(), is_complete, until });
        // The first one stays, and stands for all that have expired.
        if self.recent.len() > MAX_HAND_OUTS {
            self.recent.pop_front();
            self.recent.iter_mut().take(1).for_each(|oldest| oldest.until = Timestamp::MIN);
        }
    }
}
