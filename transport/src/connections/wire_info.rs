//! What a protocol measures about a connection.

use std::time::Duration;

use crate::connections::carrier::Carrier;

/// The current state of a connection, as returned by [`Wire::info`](super::Wire::info).
///
/// Start from the default, which reports nothing, and set the fields that your protocol measures.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct WireInfo {
    /// Whether the connection uses the preferred or the fallback protocol.
    pub carrier: Carrier,
    /// Whether the peer has acknowledged anything since
    /// [`Link::unanswered`](super::Link::unanswered) began.
    ///
    /// An incoming message only ends that timeout if this is true, because a path may work in one
    /// direction only. The default, true, suits TCP: a peer that receives no acknowledgements soon
    /// stops sending, so its messages show that both directions work.
    pub is_acknowledged: bool,
    /// The protocol's estimate of the round-trip time, or zero.
    pub round_trip: Duration,
    /// The round trip of a push that is sent now, including its wait for earlier ones, but no
    /// retransmission. `None` unless the protocol times each packet separately.
    pub loaded_round_trip: Option<Duration>,
}

impl Default for WireInfo {
    fn default() -> Self {
        Self {
            carrier: Carrier::Preferred,
            is_acknowledged: true,
            round_trip: Duration::ZERO,
            loaded_round_trip: None,
        }
    }
}
