//! Defines an *answer*: evidence that the peer's process has received something from this node.
//!
//! | | an answer | not an answer |
//! | --- | --- | --- |
//! | to a dial | the peer completes the handshake, rejects it, or is busy | a connection that is accepted and then closed, as by a proxy |
//! | on a connection | the peer acknowledges something new | other traffic, which may flow in one direction only |

use tokio::sync::Notify;

use crate::UnreachableReason::Busy;
use crate::connections::carrier::Carrier;
use crate::connections::link::Since;
use crate::connections::protocol::ConnectError;

/// What a dial has received from the remote end so far.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Progress {
    /// Nothing suggests that a node is there.
    #[default]
    Unanswered,
    /// Something has responded. The result will show whether it was the peer.
    Handshaking,
    /// Something accepted the connection, and then closed it.
    Dropped,
    /// The peer completed the handshake, rejected it, or reported that it is busy.
    Answered,
}

impl Progress {
    /// Returns the final state of a dial that failed with `error`.
    pub(crate) fn after(error: &ConnectError) -> Self {
        use ConnectError::{Gone, Malformed, Unreachable};

        match error {
            Unreachable(Busy) => Self::Answered,
            Gone => Self::Dropped,
            Unreachable(_) | Malformed => Self::Unanswered,
            _ => Self::Answered,
        }
    }

    /// Returns whether the peer has not answered, and no handshake is in progress.
    pub(crate) fn is_silent(self) -> bool {
        matches!(self, Self::Unanswered | Self::Dropped)
    }
}

/// What a protocol reports while it dials one address over one [`Carrier`], such as QUIC or TCP.
#[derive(Debug)]
pub(crate) struct Lane {
    pub(crate) carrier: Carrier,
    /// Notified when the port is reported as closed.
    pub(crate) refused: Notify,
    /// Holds from the first response until the dial ends.
    pub(crate) handshake: Since,
}

impl Lane {
    pub(crate) fn new(carrier: Carrier) -> Self {
        Self { carrier, refused: Notify::new(), handshake: Since::default() }
    }
}
