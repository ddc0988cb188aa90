//! Packs the deltas of many logs into the messages of one gossip exchange (rules P4, P5 and T1).
//!
//! The resulting sequence of messages is a *train*. It stays within a byte budget, and splits
//! deltas only between entries. The peer gets each small log in full. For a large one, it gets only
//! an *offer*, a delta without entries, so that it can request (*pull*) the log from one source.

use crate::limits::LinkLimits;
use crate::log::LogDelta;
use crate::time::Timestamp;
use crate::transfers::{LogToSend, OversizedEntry, Planned};

/// The size limits of a train, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct TrainBudget {
    /// The maximum size of the deltas in all messages together.
    pub(super) total: usize,
    /// Room for deltas in the first message, which also has other content.
    pub(super) first_room: usize,
    /// Room for deltas in each further message.
    pub(super) room: usize,
    /// Room for a single large entry in its own message.
    pub(super) single_room: usize,
    /// The first delta may exceed `total` up to this size, so that a large entry is not starved.
    /// For an unvalidated address, this equals `total`.
    pub(super) first_part: usize,
}

impl TrainBudget {
    /// Creates a budget for `total` bytes of deltas.
    ///
    /// Other content takes up `first_overhead` bytes of the first message, and `overhead` bytes of
    /// each further one.
    pub(super) fn new(
        link: LinkLimits,
        total: usize,
        first_overhead: usize,
        overhead: usize,
    ) -> Self {
        TrainBudget {
            total,
            first_room: link.preferred_message_len.saturating_sub(first_overhead),
            room: link.preferred_message_len.saturating_sub(overhead),
            single_room: link.max_message_len.saturating_sub(overhead),
            first_part: usize::MAX,
        }
    }

    /// Returns whether `len` more bytes may be added to a train that already has `spent` bytes.
    fn allows(&self, spent: usize, len: usize) -> bool {
        let is_allowed_first_part = spent == 0 && len <= self.first_part;
        spent + len <= self.total || is_allowed_first_part
    }
}

/// Deltas for one peer, packed into messages.
#[derive(Debug, Default)]
pub(super) struct Train<'a> {
    /// The deltas of each message. The first may be empty, because that message has other content.
    pub(super) messages: Vec<Vec<LogDelta<'a>>>,
    /// Whether the budget ran out before everything was sent.
    pub(super) more: bool,
    /// The total size of the deltas, in bytes.
    pub(super) spent: usize,
    /// The logs that may have more to send, in the order in which to continue with them.
    pub(super) rest: Vec<LogToSend<'a>>,
    /// The entries that were skipped because of their size.
    pub(super) too_large: Vec<OversizedEntry>,
}

impl<'a> Train<'a> {
    /// Packs logs into a train, starting with the one that `rotation` selects.
    ///
    /// A log is skipped if not even its offer fits in a message.
    pub(super) fn pack(
        mut logs: Vec<LogToSend<'a>>,
        budget: TrainBudget,
        rotation: usize,
        now: Timestamp,
    ) -> Train<'a> {
        if !logs.is_empty() {
            let start = rotation % logs.len();
            logs.rotate_left(start);
        }

        Train::resume(urgent_first(logs), budget, now)
    }

    /// Packs logs in the given order, such as the [rest](Train::rest) of an earlier train.
    pub(super) fn resume(
        logs: Vec<LogToSend<'a>>,
        budget: TrainBudget,
        now: Timestamp,
    ) -> Train<'a> {
        let mut train = Train::default();
        let mut packer = Packer::new(budget);

        let mut logs = logs.into_iter();
        for log in logs.by_ref() {
            let parts = log.gossip_parts(budget, now).unwrap_or_else(|| vec![log.offer()]);
            if parts.iter().any(|(_, len)| *len > budget.single_room) {
                train.too_large.push(OversizedEntry {
                    owner: log.node_id.clone(),
                    version: log.copy.version(),
                });
                continue;
            }

            let len: usize = parts.iter().map(|(_, len)| len).sum();
            if !budget.allows(train.spent, len) {
                train.more = true;
                train.rest.push(log);
                break;
            }

            train.spent += len;
            for (delta, len) in parts {
                if packer.needs_new_message(len) {
                    packer.close();
                }
                packer.push(delta, len);
            }
        }

        train.rest.extend(logs);
        train.messages = packer.finish();
        train
    }
}

/// Alternates urgent logs with the others, so that neither kind has to wait for all of the other.
fn urgent_first(logs: Vec<LogToSend<'_>>) -> Vec<LogToSend<'_>> {
    if logs.iter().all(|log| !log.urgent) {
        return logs;
    }

    let (urgent, others): (Vec<_>, Vec<_>) = logs.into_iter().partition(|log| log.urgent);
    let mut turns: Vec<_> = urgent.into_iter().enumerate().collect();
    turns.extend(others.into_iter().enumerate());

    // The sort is stable, so the urgent log comes first in each turn.
    turns.sort_by_key(|(turn, _)| *turn);
    turns.into_iter().map(|(_, log)| log).collect()
}

/// Fills one message after the other.
struct Packer<'a> {
    budget: TrainBudget,
    /// The messages that are finished.
    messages: Vec<Vec<LogDelta<'a>>>,
    /// The deltas of the current message.
    open: Vec<LogDelta<'a>>,
    /// The space left in the current message, in bytes.
    room: usize,
}

impl<'a> Packer<'a> {
    fn new(budget: TrainBudget) -> Self {
        Packer { budget, messages: Vec::new(), open: Vec::new(), room: budget.first_room }
    }

    /// Returns whether a delta of `len` bytes does not fit, and a new message would have more room.
    fn needs_new_message(&self, len: usize) -> bool {
        let is_unused = self.open.is_empty() && self.room >= self.budget.room;
        len > self.room && !is_unused
    }

    fn push(&mut self, delta: LogDelta<'a>, len: usize) {
        self.open.push(delta);
        self.room = self.room.saturating_sub(len);
    }

    /// Finishes the current message, and starts the next.
    fn close(&mut self) {
        self.messages.push(std::mem::take(&mut self.open));
        self.room = self.budget.room;
    }

    fn finish(mut self) -> Vec<Vec<LogDelta<'a>>> {
        if !self.open.is_empty() {
            self.close();
        }
        self.messages
    }
}

impl<'a> LogToSend<'a> {
    /// Returns the deltas for everything that the peer is missing, each with its encoded size.
    ///
    /// Returns `None` if the peer has to pull the log instead.
    fn gossip_parts(
        &self,
        budget: TrainBudget,
        now: Timestamp,
    ) -> Option<Vec<(LogDelta<'a>, usize)>> {
        if self.is_large() {
            return None;
        }

        let mut log = self.clone();
        let mut parts = Vec::with_capacity(1);
        let mut room = budget.room;
        loop {
            match log.plan(room, now) {
                Planned::Nothing => return Some(parts),
                Planned::Delta { delta, len } => {
                    parts.push((delta, len));
                    room = budget.room;
                }
                Planned::TooSmall { needed, .. } if needed <= budget.single_room => room = needed,
                Planned::TooSmall { .. } => return None,
            }
        }
    }
}
