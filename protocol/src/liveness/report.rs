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

/// Who reports a member's heartbeat, which decides how far it is believed (rule D2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reporter {
    /// Another node. It can raise the heartbeat only by [`MAX_LEAP`](super::MAX_LEAP).
    Relay,
    /// A sender with the member's name.
    Unproven,
    /// The member, from a proved address. Its heartbeat needs no margin for the wrap of cells.
    Owner,
    /// The member, with its certificate, in a message that is not late. Its heartbeat also replaces
    /// one that others have overstated, or have made too old.
    CertifiedOwner,
}

impl Reporter {
    /// The reporter of what `sender` says about `node_id`, without any proof.
    pub(crate) fn of(node_id: &str, sender: &str) -> Reporter {
        if node_id == sender { Reporter::Unproven } else { Reporter::Relay }
    }
}
