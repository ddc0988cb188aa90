//! A received broadcast, in the form in which it waits in the readers' queues.
//!
//! A broadcast travels as the value of an expiring key. That key belongs to the sender, or to a
//! *relay*: a node that has republished the broadcast because the sender's state was lost.

use std::sync::Arc;

use chitchat_protocol::{ChitchatId, NodeId, NodeState, Timestamp};

use super::order::Position;
use super::queue::{Delivery, Queued};
use super::record::{RELAYED_PREFIX, Record};
use crate::types::broadcast::Broadcast;

/// A broadcast that was found in a node's keys.
#[derive(Debug)]
pub(super) struct Arrival {
    /// The encoded [`Record`], shared with the state in which it was found.
    pub(super) value: Arc<str>,
    /// Its place in the order of delivery.
    pub(super) position: Position,
    /// The node that relayed it, or `None` if it came from the sender's own state.
    pub(super) relay: Option<NodeId>,
    /// When it expires, on this node's clock.
    pub(super) deadline: Timestamp,
}

impl Arrival {
    /// Reads the broadcast in a key of `owner`, and returns it with its topic.
    ///
    /// Returns `None` if the key does not expire, or does not contain a valid record.
    pub(super) fn read<'a>(
        owner: &'a NodeState,
        key: &str,
        now: Timestamp,
    ) -> Option<(Arrival, &'a str)> {
        let owner_id = &owner.id().node_id;
        let entry = owner.get_versioned(key)?;
        let value = entry.value_arc()?;
        let deadline = entry.deadline()?;
        let record = Record::read(owner_id, key, value)?;
        let relay = key.starts_with(RELAYED_PREFIX).then(|| owner_id.clone());

        // The deadline minus the original time to live gives the time of sending, without any wall
        // clock. The keys of `chitchat-compat` are relayed without one, and count as just sent.
        let sent_at = record.id().ttl().map_or(now, |ttl| (deadline - ttl).min(now));
        let position = Position::new(record.sender, record.id(), sent_at);

        let arrival = Arrival { value: Arc::clone(value), position, relay, deadline };
        Some((arrival, record.topic))
    }

    pub(super) fn sender(&self) -> &NodeId {
        &self.position.run.sender
    }
}

impl Queued for Arc<Arrival> {
    fn position(&self) -> &Position {
        &self.position
    }

    fn bytes(&self) -> usize {
        self.value.len()
    }
}

/// Converts a dequeued arrival to the public type, with its age and remaining time as of `now`.
pub(super) fn describe(delivery: Delivery<Arc<Arrival>>, now: Timestamp) -> Option<Broadcast> {
    let Delivery { item: arrival, is_late, missed } = delivery;
    let record = Record::parse(&arrival.value)?;
    Some(Broadcast {
        id: record.id().to_string().into(),
        sender: ChitchatId::new(arrival.sender().clone(), record.incarnation.generation_id),
        relay: arrival.relay.clone(),
        topic: record.topic.into(),
        text: record.text.into(),
        time_left: arrival.deadline.since(now),
        age: now.since(arrival.position.sent_at),
        is_late,
        missed,
    })
}
