//! Which parts of a reply have arrived.

use std::collections::BTreeMap;

use crate::message::Part;
use crate::time::Timestamp;

/// A part that is this far ahead of the first missing one is not recorded. That bounds the memory
/// that a peer can fill with invented indexes.
const MAX_AHEAD: u32 = 1 << 16;

/// The parts of one reply so far.
#[derive(Clone, Debug, Default)]
pub(crate) struct Arrivals {
    /// When the request was sent.
    pub(crate) started: Timestamp,
    /// When the latest part arrived; `None` before the first.
    latest: Option<Timestamp>,
    /// The number of parts that have arrived without a gap, and their bytes.
    in_order: (u32, u64),
    /// The bytes of each part that has arrived before a predecessor.
    ahead: BTreeMap<u32, usize>,
    last_index: Option<u32>,
    /// The peer has more than it sends in this reply.
    more: bool,
    /// A part has brought something that this node lacked.
    pub(crate) progressed: bool,
}

impl Arrivals {
    pub(crate) fn new(now: Timestamp) -> Arrivals {
        Arrivals { started: now, ..Arrivals::default() }
    }

    /// Records a part. `bytes` is the length of its deltas.
    pub(crate) fn record(&mut self, part: Part, bytes: usize, progressed: bool, now: Timestamp) {
        self.latest = Some(now);
        self.progressed |= progressed;
        self.more |= part.more;
        if part.last {
            self.last_index = Some(part.index);
        }
        let mut next = None;
        match part.index.checked_sub(self.in_order.0) {
            Some(0) => next = Some(bytes),
            Some(1..MAX_AHEAD) => drop(self.ahead.insert(part.index, bytes)),
            _ => {}
        }
        while let Some(bytes) = next {
            let (index, sum) = self.in_order;
            self.in_order = (index.saturating_add(1), sum.saturating_add(bytes as u64));
            next = self.ahead.remove(&self.in_order.0);
        }
    }

    /// Whether no part has arrived.
    pub(crate) fn is_empty(&self) -> bool {
        self.latest.is_none()
    }

    /// When the latest part arrived, or else when the request was sent.
    pub(crate) fn active_at(&self) -> Timestamp {
        self.latest.unwrap_or(self.started)
    }

    /// The number of parts up to the first that is missing, and their bytes.
    pub(super) fn in_order(&self) -> (u32, u64) {
        self.in_order
    }

    pub(super) fn count(&self) -> usize {
        self.in_order.0 as usize + self.ahead.len()
    }

    /// Whether a part is missing, although a later one has arrived.
    pub(super) fn has_gap(&self) -> bool {
        !self.ahead.is_empty()
    }

    pub(super) fn has_last(&self) -> bool {
        self.last_index.is_some()
    }

    /// Whether all parts have arrived.
    pub(crate) fn is_complete(&self) -> bool {
        self.last_index.is_some_and(|last| last < self.in_order.0)
    }

    /// Whether all parts have arrived, and the peer has no more to send.
    pub(crate) fn is_exhaustive(&self) -> bool {
        self.is_complete() && !self.more
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_count_once_and_in_order_however_they_arrive() {
        let mut arrivals = Arrivals::new(Timestamp::ZERO);
        let mut record = |index: u32| {
            let part = Part { index, last: index == 3, more: false };
            arrivals.record(part, 10, true, Timestamp::ZERO);
            (arrivals.in_order(), arrivals.is_complete())
        };
        assert_eq!(record(3), ((0, 0), false));
        assert_eq!(record(0), ((1, 10), false));
        assert_eq!(record(0), ((1, 10), false));
        assert_eq!(record(2), ((1, 10), false));
        assert_eq!(record(u32::MAX), ((1, 10), false));
        assert_eq!(record(1), ((4, 40), true));
    }
}
