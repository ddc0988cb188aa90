//! Packs deltas of many owners into messages, with fair shares, a byte budget, and cuts between
//! entries only.

use std::collections::VecDeque;

use crate::id::NodeId;
use crate::limits::LinkLimits;
use crate::log::LogDelta;
use crate::time::Timestamp;
use crate::transfers::{LogToSend, Planned};

/// Minimum share of an owner per turn, in bytes. Below this, repeated headers cost more than
/// fairness gains.
const MIN_QUANTUM: usize = 256;

/// How much may be sent.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TrainBudget {
    /// Bytes of deltas in all messages.
    pub(crate) total: usize,
    /// Room for deltas in the first message, which also has other content.
    pub(crate) first_room: usize,
    /// Room for deltas in each further message.
    pub(crate) room: usize,
    /// Room for a single large entry in its own message.
    pub(crate) single_room: usize,
    /// The first part may exceed `total` up to this length, so that a large entry does not wait for
    /// ever. For an address that is not proved, this equals `total`.
    pub(crate) first_part: usize,
    /// The peer pulls long logs, so they are only offered (rule T1).
    pub(crate) offers: bool,
}

impl TrainBudget {
    /// A budget for messages with this much other content in the first one, and in each further
    /// one.
    pub(crate) fn new(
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
            offers: false,
        }
    }
}

/// Deltas for one peer, packed into messages.
#[derive(Debug, Default)]
pub(crate) struct Train<'a> {
    /// The deltas of each message. The first may be empty, because that message has other content.
    pub(crate) messages: Vec<Vec<LogDelta<'a>>>,
    /// The budget was used up before everything was sent.
    pub(crate) more: bool,
    /// Bytes of the deltas.
    pub(crate) spent: usize,
    /// Logs that may have more to send, in the order of their turns, with what the peer will have
    /// of them.
    pub(crate) rest: Vec<LogToSend<'a>>,
    /// Entries that are too large for any message: owner and version.
    pub(crate) too_large: Vec<(NodeId, u64)>,
}

impl<'a> Train<'a> {
    /// Packs the logs, beginning at the one that `rotation` selects. With `budget.offers`, short
    /// logs go whole and long ones are only offered. Otherwise they share the messages by deficit
    /// round robin (Shreedhar and Varghese, 1996): every owner gets a share of each turn, so that
    /// one key of a quiet owner does not wait behind another's backlog. If an owner's next entry
    /// fits into no message, the owner is skipped.
    pub(crate) fn pack(
        mut owners: Vec<LogToSend<'a>>,
        budget: TrainBudget,
        rotation: usize,
        now: Timestamp,
    ) -> Train<'a> {
        if !owners.is_empty() {
            let start = rotation % owners.len();
            owners.rotate_left(start);
        }
        Train::pack_on(urgent_first(owners), budget, now)
    }

    /// Continues with the [rest](Train::rest) of an earlier train.
    pub(crate) fn pack_on(
        owners: Vec<LogToSend<'a>>,
        budget: TrainBudget,
        now: Timestamp,
    ) -> Train<'a> {
        if budget.offers {
            return Train::pack_small_and_offer_large(owners, budget, now);
        }
        let mut train = Train::default();
        let count = owners.len().max(1);
        let mut queue: VecDeque<(LogToSend<'a>, usize)> =
            owners.into_iter().map(|owner| (owner, 0)).collect();
        let quantum = (budget.room / count).max(MIN_QUANTUM);

        let mut packer = Packer::new(budget);
        while let Some((mut owner, deficit)) = queue.pop_front() {
            let left = budget.total.saturating_sub(train.spent);
            if left == 0 {
                queue.push_front((owner, deficit));
                // Owners stay in the queue until they have nothing left, so check.
                train.more |=
                    queue.iter().any(|(owner, _)| owner.has_more(budget.single_room, now));
                break;
            }
            // The last owner in the queue delays nobody.
            let share = if queue.is_empty() { usize::MAX } else { deficit.saturating_add(quantum) };
            match owner.plan(share.min(packer.room).min(left), now) {
                Planned::Nothing => {}
                Planned::Delta { delta, len } => {
                    train.spent += len;
                    packer.push(delta, len);
                    queue.push_back((owner, share.saturating_sub(len).min(budget.room)));
                }
                Planned::TooSmall { needed, version } if needed > budget.single_room => {
                    train.too_large.push((owner.node_id.clone(), version));
                }
                Planned::TooSmall { needed, .. }
                    if needed > left && (needed > budget.first_part || train.spent > 0) =>
                {
                    train.more = true;
                    train.rest.push(owner);
                }
                Planned::TooSmall { needed, .. } if needed > packer.room && !packer.is_fresh() => {
                    packer.close();
                    queue.push_front((owner, deficit));
                }
                // Each owner that is served gets at least one whole entry. If it exceeds the
                // preferred length, it gets its own message.
                Planned::TooSmall { needed, .. } => {
                    if let Planned::Delta { delta, len } = owner.plan(needed, now) {
                        train.spent += len;
                        packer.push(delta, len);
                        queue.push_back((owner, 0));
                    }
                }
            }
        }
        train.rest.extend(queue.into_iter().map(|(owner, _)| owner));
        train.messages = packer.finish();
        train
    }

    /// Packs short logs one after the other, each in as few parts as possible, and offers the long
    /// ones.
    fn pack_small_and_offer_large(
        owners: Vec<LogToSend<'a>>,
        budget: TrainBudget,
        now: Timestamp,
    ) -> Train<'a> {
        let (mut train, mut packer) = (Train::default(), Packer::new(budget));
        let mut owners = owners.into_iter();
        for owner in owners.by_ref() {
            let parts = owner.gossip_parts(budget, now).unwrap_or_else(|| vec![owner.offer()]);
            let len: usize = parts.iter().map(|(_, len)| len).sum();
            if parts.iter().any(|(_, len)| *len > budget.single_room) {
                train.too_large.push((owner.node_id.clone(), owner.copy.version()));
                continue;
            }
            if train.spent + len > budget.total && (train.spent > 0 || len > budget.first_part) {
                train.more = true;
                train.rest.push(owner);
                break;
            }
            train.spent += len;
            for (delta, len) in parts {
                if len > packer.room && !packer.is_fresh() {
                    packer.close();
                }
                packer.push(delta, len);
            }
        }
        train.rest.extend(owners);
        train.messages = packer.finish();
        train
    }
}

/// Orders urgent and other owners alternately, starting with an urgent one, so that neither kind
/// has to wait for all of the other.
fn urgent_first(owners: Vec<LogToSend<'_>>) -> Vec<LogToSend<'_>> {
    if owners.iter().all(|owner| !owner.urgent) {
        return owners;
    }
    let (urgent, others): (Vec<_>, Vec<_>) = owners.into_iter().partition(|owner| owner.urgent);
    let mut turns: Vec<_> = urgent.into_iter().enumerate().collect();
    turns.extend(others.into_iter().enumerate());
    // The sort is stable, so the urgent owner comes first in each turn.
    turns.sort_by_key(|(turn, _)| *turn);
    turns.into_iter().map(|(_, owner)| owner).collect()
}

/// Fills one message after the other.
struct Packer<'a> {
    budget: TrainBudget,
    messages: Vec<Vec<LogDelta<'a>>>,
    open: Vec<LogDelta<'a>>,
    room: usize,
}

impl<'a> Packer<'a> {
    fn new(budget: TrainBudget) -> Self {
        Packer { budget, messages: Vec::new(), open: Vec::new(), room: budget.first_room }
    }

    /// Whether the current message is empty and has the full room.
    fn is_fresh(&self) -> bool {
        self.open.is_empty() && self.room >= self.budget.room
    }

    fn push(&mut self, delta: LogDelta<'a>, len: usize) {
        self.open.push(delta);
        self.room = self.room.saturating_sub(len);
    }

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
    /// All that the peer lacks, with the length of each part; `None` if that needs a pull.
    fn gossip_parts(
        &self,
        budget: TrainBudget,
        now: Timestamp,
    ) -> Option<Vec<(LogDelta<'a>, usize)>> {
        if self.is_large() {
            return None;
        }
        let (mut log, mut parts, mut room) = (self.clone(), Vec::with_capacity(1), budget.room);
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

    /// Whether there is anything to send that fits into a message. Plans only the first part.
    fn has_more(&self, room: usize, now: Timestamp) -> bool {
        match self.clone().plan(MIN_QUANTUM, now) {
            Planned::Nothing => false,
            Planned::Delta { .. } => true,
            Planned::TooSmall { needed, .. } => needed <= room,
        }
    }
}
