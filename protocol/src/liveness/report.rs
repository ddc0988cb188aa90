//! A heartbeat as reported in a message, and how far its reporter is trusted.

use std::time::Duration;

use crate::id::Incarnation;
use crate::log::LogDelta;

/// A heartbeat in a message, from the node itself or from a peer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HeartbeatReport {
    pub(crate) incarnation: Incarnation,
    pub(crate) heartbeat: u64,
    /// The time since the node emitted this heartbeat, if known.
    pub(crate) age: Option<Duration>,
}

impl From<&LogDelta<'_>> for HeartbeatReport {
    fn from(delta: &LogDelta<'_>) -> HeartbeatReport {
        let LogDelta { incarnation, heartbeat, age, .. } = *delta;
        HeartbeatReport { incarnation, heartbeat, age }
    }
}

/// The origin of a member's heartbeat, in order of increasing trust (rule D2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reporter {
    /// Another node. It can raise the heartbeat only by [`MAX_LEAP`](super::MAX_LEAP).
    Relay,
    /// A sender that claims to be the member, but whose address is not validated (rule P6).
    Unproven,
    /// The member itself, at a validated address. Its heartbeat cannot have been decoded wrongly
    /// from a digest, so it needs only the minimum margin to count as newer (rule P12).
    Owner,
    /// The member itself, authenticated by its certificate, in a message that was not delayed. Its
    /// heartbeat also replaces one whose number or age other nodes have overstated.
    CertifiedOwner,
}

impl Reporter {
    /// Classifies an unvalidated `sender` that reports the heartbeat of `node_id`.
    pub(crate) fn of(node_id: &str, sender: &str) -> Reporter {
        if node_id == sender { Reporter::Unproven } else { Reporter::Relay }
    }
}
