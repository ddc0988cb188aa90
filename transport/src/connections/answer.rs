//! Defines an *answer*: evidence that the peer's process has received something from this node.
//!
//! | | an answer | not an answer |
//! | --- | --- | --- |
//! | to a dial | the peer completes the handshake, rejects it, or is busy | a connection that is accepted and then closed, as by a proxy |
//! | on a connection | the peer acknowledges something new | other traffic, which may flow in one direction only |

use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use crate::UnreachableReason::Busy;
use crate::connections::part::Carrier;
use crate::connections::protocol::ConnectError;

/// How far a dial has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Progress {
    Unanswered,
    /// Something responded at this time. The result will show whether it was the peer.
    Handshaking(Instant),
    /// Something accepted the connection, and then closed it.
    Dropped,
    Answered,
}

impl Progress {
    /// What remains of a dial that has failed.
    pub(crate) fn after(error: &ConnectError) -> Self {
        use ConnectError::{Gone, Malformed, Unreachable};
        match error {
            Unreachable(Busy) => Self::Answered,
            Gone => Self::Dropped,
            Unreachable(_) | Malformed => Self::Unanswered,
            _ => Self::Answered,
        }
    }
}

/// What the dials of one address over one carrier have encountered.
#[derive(Debug)]
pub(crate) struct Lane {
    pub(crate) carrier: Carrier,
    pub(crate) refused: Notify,
    pub(crate) progress: watch::Sender<Progress>,
}

impl Lane {
    pub(crate) fn new(carrier: Carrier) -> Self {
        Self { carrier, refused: Notify::new(), progress: watch::Sender::new(Progress::Unanswered) }
    }

    pub(crate) fn is_silent(&self) -> bool {
        matches!(*self.progress.borrow(), Progress::Unanswered | Progress::Dropped)
    }

    /// Whether the peer has answered. Waits for a running handshake to end.
    pub(crate) async fn has_answered(&self) -> bool {
        let mut progress = self.progress.subscribe();
        let ended = progress.wait_for(|progress| !matches!(progress, Progress::Handshaking(_)));
        ended.await.is_ok_and(|progress| *progress == Progress::Answered)
    }
}
