//! The reasons for dropping an incoming message, and how each is counted and logged.

use crate::error::DecodeError;
use crate::message::Rejection;
use crate::node::{Counters, Origin};

/// Why a message, or the rest of it, is not used.
#[derive(Debug)]
pub(in crate::node) enum Dropped {
    /// The bytes are not a message in a version that this node reads.
    Unreadable(DecodeError),
    /// The message contradicts itself, or the request that it replies to.
    Malformed,
    OtherCluster,
    /// The transport has not authenticated the sender, or has done so under another name.
    WrongIdentity,
    /// This node's own message has come back.
    Own,
    /// A reply that matches no request, or does not come from the request's recipient.
    Unsolicited,
    /// The first part of this reply has been handled already.
    Duplicate,
    /// Its positions refer to a member set that one of the two nodes does not have (rule P10).
    OtherMemberSet,
    /// A later incarnation of the sender is known, or it has been silent for too long (rule L4).
    OutdatedSender,
    /// This node does not admit the sender, and has told it why.
    RejectedSender(Rejection),
    /// A push from a node that is not known to be alive (rule N1).
    PushOfStranger,
}

impl From<DecodeError> for Dropped {
    fn from(error: DecodeError) -> Dropped {
        Dropped::Unreadable(error)
    }
}

impl Dropped {
    /// Logs the dropped message, and increments the counter for its reason.
    pub(in crate::node) fn record(self, origin: &Origin, counters: &mut Counters) {
        let from = origin.path.remote;
        let peer = origin.peer.as_deref();
        tracing::debug!(%from, ?peer, reason = ?self, "dropped a message");

        let counter = match self {
            Dropped::Unreadable(DecodeError::UnsupportedVersion { .. }) => {
                &mut counters.rejected_version
            }
            Dropped::Unreadable(_) | Dropped::Malformed => &mut counters.rejected_malformed,
            Dropped::OtherCluster => &mut counters.rejected_cluster,
            Dropped::WrongIdentity => &mut counters.rejected_identity,
            Dropped::Own => &mut counters.rejected_own,
            Dropped::Unsolicited => &mut counters.rejected_unsolicited,
            Dropped::RejectedSender(Rejection::TooManyNodes) => &mut counters.rejected_nodes,
            Dropped::PushOfStranger => &mut counters.rejected_pushes,
            // These are normal, or were already counted when the sender was classified.
            Dropped::Duplicate
            | Dropped::OtherMemberSet
            | Dropped::OutdatedSender
            | Dropped::RejectedSender(_) => return,
        };
        *counter += 1;
    }
}
