//! How a scripted peer behaves at one address, over one carrier.

use std::future::pending;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::sleep;

use super::SECOND;
use crate::UnreachableReason;
use crate::connections::{Carrier, ConnectError, Hub, Protocol};

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Port {
    Open,
    /// It answers at once, but needs a second for the handshake.
    Slow,
    /// Its first response takes a second, as after packet loss or a pause of the peer.
    Late,
    /// It completes handshakes, and then carries nothing.
    Stalls,
    Silent,
    Closed,
    /// It accepts a connection and resets it, as a process does while it dies.
    Resets,
    /// It accepts a connection, and closes it this much later, because it has no backend.
    Proxy(Duration),
    Busy,
}

impl Port {
    /// Plays the first response to a dial. Succeeds if a handshake follows.
    pub(crate) async fn respond<P: Protocol>(
        self,
        hub: &Hub<P>,
        addr: SocketAddr,
        carrier: Carrier,
    ) -> Result<(), ConnectError> {
        match self {
            Self::Silent => pending().await,
            Self::Closed if carrier == Carrier::Preferred => {
                hub.refused(addr);
                pending().await
            }
            Self::Closed => Err(ConnectError::Unreachable(UnreachableReason::PortClosed)),
            Self::Resets => Err(ConnectError::Gone),
            Self::Proxy(closes_after) => {
                hub.carrier_answered(addr, carrier);
                sleep(closes_after).await;
                Err(ConnectError::Gone)
            }
            Self::Busy => Err(ConnectError::Unreachable(UnreachableReason::Busy)),
            Self::Open | Self::Slow | Self::Late | Self::Stalls => {
                if self == Self::Late {
                    sleep(SECOND).await;
                }
                hub.carrier_answered(addr, carrier);
                Ok(())
            }
        }
    }

    /// Returns how long the handshake takes after the first response.
    pub(crate) fn handshake(self, round_trip: Duration) -> Duration {
        if self == Self::Slow { SECOND } else { round_trip }
    }

    /// Returns whether the peer answers both dials and messages within a round trip.
    pub(super) fn answers(self) -> bool {
        matches!(self, Self::Open | Self::Slow | Self::Busy)
    }
}
