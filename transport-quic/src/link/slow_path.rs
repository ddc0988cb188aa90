//! Detects a path on which small messages are better sent as datagrams.
//!
//! A stream is free again only once the peer has granted it anew. If acknowledgements are slow, so
//! are those grants, and messages would wait for them although their own direction may be clear. In
//! a full queue, retransmissions would also displace the current messages.

use std::time::Duration;

use chitchat_transport::connections::Wire;
use tokio::time::Instant;

use crate::link::QuicLink;

/// The maximum queueing delay. The streams of a new connection last this long at a push every 20 ms.
const MAX_QUEUE: Duration = Duration::from_millis(400);
/// The maximum round trip, including any queue. Up to here, 64 streams suffice for a node's highest
/// rate of pushes.
const MAX_ROUND_TRIP: Duration = Duration::from_millis(700);

/// Returns whether acknowledgements take too long, or have been missing for that long.
pub(super) fn is_path_slow(link: &QuicLink<'_, impl Wire>) -> bool {
    let limit = MAX_ROUND_TRIP.min(link.wire.acknowledgements.min_round_trip() + MAX_QUEUE);

    let has_waited = link.unanswered.elapsed(Instant::now()).is_some_and(|wait| wait > limit);
    link.wire.connection.rtt() > limit || (has_waited && !link.wire.is_acknowledged())
}
