//! Simulates connections: as over TCP, lost messages arrive late, and all arrive in order.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use super::conditions::Conditions;
use super::network::EndpointId;

/// The endpoints that send over connections, and their connections.
#[derive(Debug, Default)]
pub(super) struct Connections {
    users: BTreeSet<EndpointId>,
    /// When the latest message from one endpoint to another arrives.
    arrivals: BTreeMap<(EndpointId, EndpointId), Instant>,
}

impl Connections {
    pub(super) fn add_user(&mut self, id: EndpointId) {
        self.users.insert(id);
    }

    pub(super) fn are_used_by(&self, id: EndpointId) -> bool {
        self.users.contains(&id)
    }

    pub(super) fn close(&mut self, id: EndpointId) {
        self.users.remove(&id);
        self.arrivals.retain(|(from, to), _| *from != id && *to != id);
    }

    /// Schedules a message on a connection, and returns when it arrives.
    ///
    /// As a datagram, it would arrive `at`. On a connection, it also waits for the handshake, and
    /// for the messages before it.
    pub(super) fn arrival(
        &mut self,
        from: EndpointId,
        to: EndpointId,
        at: Instant,
        round_trip: Duration,
    ) -> Instant {
        let is_opened_by_peer = self.arrivals.contains_key(&(to, from));
        let first_arrival = if is_opened_by_peer { at } else { at + round_trip };

        let latest = self.arrivals.entry((from, to)).or_insert(first_arrival);
        *latest = at.max(*latest);
        *latest
    }
}

/// Returns the conditions as seen through a connection, which hides loss, duplicates and
/// reordering. Only a link that loses everything stays lossy.
pub(super) fn repaired(conditions: &Conditions) -> Conditions {
    Conditions {
        loss: conditions.loss.floor(),
        duplication: 0.0,
        reordering: 0.0,
        mtu: None,
        max_queue_delay: Duration::MAX,
        ..conditions.clone()
    }
}
