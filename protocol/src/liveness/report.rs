//! What a message says about the heartbeat of a node.

use std::time::Duration;

use crate::id::Incarnation;
use crate::log::LogDelta;

/// A heartbeat in a message, from the node itself or from a peer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HeartbeatReport {
    pub(crate) incarnation: Incarnation,
    pub(crate) heartbeat: u64,
    /// `None` if unknown.
    pub(crate) age: Option<Duration>,
}

impl From<&LogDelta<'_>> for HeartbeatReport {
    fn from(delta: &LogDelta<'_>) -> HeartbeatReport {
        let LogDelta { incarnation, heartbeat, age, .. } = *delta;
        HeartbeatReport { incarnation, heartbeat, age }
    }
}
