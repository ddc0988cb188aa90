//! The broadcasts that wait for one reader, oldest first.
//!
//! Each node estimates when a broadcast was sent from the time to live that is left, so no wall
//! clock is involved. The estimates are off by the time in transit, and must not reorder the
//! broadcasts of one run of a sender. So each run has a line of its own, in the order of sending,
//! and the oldest of their fronts is next.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chitchat_protocol::{ChitchatId, NodeId, NodeState, Timestamp};

use super::Broadcast;
use super::record::{RELAYED_PREFIX, Record};
use super::slots::Size;

/// What waits for one reader at most: the quotas of 16 senders.
pub(super) const CAPACITY: Size = Size { count: 65_536, bytes: 64 << 20 };

/// A sender's node id and boot.
type Run = (NodeId, u64);
/// A run, the sequence number, and the hash, because a forged copy can have the same number.
type Place = (Run, u64, u64);

/// A broadcast that has reached this node.
#[derive(Debug)]
pub(super) struct Arrival {
    /// Shared with the state that had it.
    value: Arc<str>,
    place: Place,
    pub(super) relay: Option<NodeId>,
    pub(super) deadline: Timestamp,
    /// No earlier than the truth, if the nodes are honest.
    pub(super) sent_at: Timestamp,
    /// False if `sent_at` is only when it was relayed, because its sender runs 0.1.2.
    is_dated: bool,
}

impl Arrival {
    /// The broadcast in a key of `owner`, if any, and its topic.
    pub(super) fn read<'a>(
        owner: &'a NodeState,
        key: &str,
        hash: impl FnOnce(&str) -> u64,
        now: Timestamp,
    ) -> Option<(Arrival, &'a str)> {
        let (entry, owner_id) = (owner.get_versioned(key)?, &owner.id().node_id);
        let (value, deadline) = (entry.value_arc()?, entry.deadline()?);
        let record = Record::read(owner_id, key, value)?;
        let relay = key.starts_with(RELAYED_PREFIX).then(|| owner_id.clone());
        let ttl = record.ttl().or_else(|| owner.ttl_of(entry))?;
        let arrival = Arrival {
            value: Arc::clone(value),
            place: ((record.sender.into(), record.incarnation.boot), record.sequence, hash(value)),
            is_dated: record.ttl().is_some() || relay.is_none(),
            relay,
            deadline,
            sent_at: (deadline - ttl).min(now),
        };
        Some((arrival, record.topic))
    }

    pub(super) fn sender(&self) -> &NodeId {
        &self.place.0.0
    }

    pub(super) fn hash(&self) -> u64 {
        self.place.2
    }

    /// The position among the fronts. Undated broadcasts come first, because their run has ended.
    fn front(&self) -> (bool, Timestamp, Place) {
        (self.is_dated, self.sent_at, self.place.clone())
    }
}

#[derive(Debug, Default)]
pub(super) struct Queue {
    waiting: BTreeMap<Place, Arc<Arrival>>,
    /// The first broadcast of each run.
    fronts: BTreeSet<(bool, Timestamp, Place)>,
    bytes: usize,
    /// How many were dropped since the last one that was returned.
    missed: u64,
    /// The youngest one that was returned.
    youngest: Option<(Timestamp, Place)>,
}

impl Queue {
    /// Adds a broadcast, and returns how many were dropped to make room.
    pub(super) fn push(&mut self, arrival: Arc<Arrival>) -> u64 {
        let run = arrival.place.0.clone();
        if let Some(front) = self.first_of(&run).map(Arrival::front) {
            self.fronts.remove(&front);
        }
        self.bytes += arrival.value.len();
        if let Some(same) = self.waiting.insert(arrival.place.clone(), arrival) {
            self.bytes -= same.value.len();
        }
        self.fronts.extend(self.first_of(&run).map(Arrival::front));
        let mut dropped = 0;
        while !(Size { count: self.waiting.len(), bytes: self.bytes }).fits(CAPACITY)
            && self.remove_oldest().is_some()
        {
            dropped += 1;
        }
        self.missed += dropped;
        dropped
    }

    /// Drops the broadcasts that the reader should not get. They do not count as missed.
    pub(super) fn retain(&mut self, keeps: impl Fn(&Arrival) -> bool) {
        (self.fronts, self.bytes) = Default::default();
        for arrival in
            std::mem::take(&mut self.waiting).into_values().filter(|arrival| keeps(arrival))
        {
            self.push(arrival);
        }
    }

    pub(super) fn pop(&mut self, now: Timestamp) -> Option<Broadcast> {
        let arrival = self.remove_oldest()?;
        let Arrival { place, sent_at, .. } = &*arrival;
        let is_late = self.youngest.as_ref().is_some_and(|(latest, youngest)| {
            if youngest.0 == place.0 { place.1 < youngest.1 } else { sent_at < latest }
        });
        if !is_late && arrival.is_dated {
            self.youngest = Some((*sent_at, place.clone()));
        }
        let record = Record::parse(&arrival.value)?;
        Some(Broadcast {
            id: record.id(),
            sender: ChitchatId::new(arrival.sender().clone(), record.incarnation.generation_id),
            relay: arrival.relay.clone(),
            topic: record.topic.into(),
            text: record.text.into(),
            time_left: arrival.deadline.since(now),
            age: now.since(*sent_at),
            is_late,
            missed: std::mem::take(&mut self.missed),
        })
    }

    fn remove_oldest(&mut self) -> Option<Arc<Arrival>> {
        let (.., place) = self.fronts.pop_first()?;
        let arrival = self.waiting.remove(&place)?;
        self.bytes -= arrival.value.len();
        self.fronts.extend(self.first_of(&place.0).map(Arrival::front));
        Some(arrival)
    }

    fn first_of(&self, run: &Run) -> Option<&Arrival> {
        let (place, arrival) = self.waiting.range((run.clone(), 0, 0)..).next()?;
        (place.0 == *run).then_some(arrival)
    }
}
