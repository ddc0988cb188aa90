//! Changes between snapshots, and notices for operators.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::id::{ChitchatId, Incarnation, NodeId};
use crate::message::Rejection;
use crate::snapshot::NodeState;
use crate::transfers::TransferStatus;
use crate::wire::VersionRange;

/// A change of the published state.
///
/// The events between two publications are the difference of their snapshots: applied to the first,
/// they give the second. A key that was deleted and set again in between is one [`Event::KeySet`].
///
/// Changes of one node's keys come in the order of its writes. If a tombstone has already been
/// dropped, the deletion comes after all writes that may be older. Keys that expire come last.
///
/// In JSON, an event is an object with its kind as the only field: `{"key_deleted": {"id": …,
/// "key": "role"}}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Event {
    /// A node appeared with all its initial key-values (see [`Event::Joined::state`]), or a later
    /// generation has replaced the previous one.
    Joined {
        /// Its state at that moment.
        state: Arc<NodeState>,
    },
    /// A node left on purpose, which is final for its generation.
    Left {
        /// Which node.
        id: ChitchatId,
    },
    /// A node was marked dead: its port is closed, or it had no heartbeat for too long.
    Failed {
        /// Which node.
        id: ChitchatId,
    },
    /// A dead node is alive again.
    Recovered {
        /// Which node.
        id: ChitchatId,
    },
    /// Another process uses this node's id, and this one has stopped gossiping. Happens only to the
    /// node itself. When the other process is gone, this node joins again with a later generation.
    Duplicate {
        /// This node. It keeps its generation until the other process is gone.
        id: ChitchatId,
    },
    /// A dead node, or one that has left, is no longer gossiped and will be removed.
    ScheduledForDeletion {
        /// Which node.
        id: ChitchatId,
    },
    /// A node and its key-values were removed from the state: after its grace period, on request,
    /// or because a later generation replaces it, which [`Event::Joined`] then reports.
    Removed {
        /// Which node.
        id: ChitchatId,
        /// The node that was asked to [forget](crate::Node::forget) it, if any.
        forgotten_by: Option<NodeId>,
    },
    /// A node's advertised addresses changed. Its identity did not.
    AddressesChanged {
        /// Which node.
        id: ChitchatId,
        /// The new addresses.
        addrs: Arc<[SocketAddr]>,
    },
    /// A node has a new certificate, or trusts other CAs. See [`NodeState::certificate`].
    CertificateChanged {
        /// The node.
        id: ChitchatId,
    },
    /// A key was set.
    KeySet {
        /// Whose key.
        id: ChitchatId,
        /// The key.
        key: Arc<str>,
        /// The new value.
        value: Arc<str>,
        /// The version of the write.
        version: u64,
    },
    /// A key was deleted, or has expired.
    KeyDeleted {
        /// Whose key.
        id: ChitchatId,
        /// The key.
        key: Arc<str>,
    },
}

/// Something for operators that is not a change of the published state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Notice {
    /// A peer knew a later incarnation of this node that is not running. This node has taken a
    /// higher generation and announced its keys again. The generation is lower instead if the wall
    /// clock was more than a day ahead at the start, and has been corrected.
    GenerationBumped {
        /// Before.
        from: Incarnation,
        /// After.
        to: Incarnation,
    },
    /// Another process uses this node's id. This one has stopped announcing itself.
    IdentityConflict {
        /// The other process.
        other: Incarnation,
    },
    /// The other process has stopped. This node announces itself again.
    IdentityConflictOver,
    /// No message from any peer for three intervals. The fault may be on this host. As in any
    /// [shared silence](crate::Config#structfield.shared_silence_grace_period), peers get extra time.
    Deaf,
    /// After [`Notice::Deaf`]: a message has arrived.
    HearingAgain {
        /// How long none arrived.
        silence: Duration,
    },
    /// At least half of the live nodes died while others were still heard.
    MassFailure {
        /// How many were marked dead within two intervals.
        failed: usize,
        /// How many are still alive.
        live: usize,
    },
    /// This process did not run for a while: CPU overload, a stopped process, or a suspended
    /// machine.
    Paused {
        /// How long.
        pause: Duration,
    },
    /// A peer sent changes of this node's own keys. They were ignored.
    ForeignWrite {
        /// The peer.
        peer: NodeId,
    },
    /// A node's state exceeds the limits of this node, and is not updated for now.
    OwnerFrozen {
        /// Whose state.
        id: ChitchatId,
    },
    /// This node has rejected another one.
    NodeRejected {
        /// Which node.
        node_id: NodeId,
        /// Why.
        reason: Rejection,
    },
    /// A peer has rejected this node.
    RejectedByPeer {
        /// The peer.
        peer: NodeId,
        /// Why.
        reason: Rejection,
    },
    /// A peer has no wire version in common with this node, so the two cannot talk. Reported once
    /// per peer.
    UnsupportedVersion {
        /// The peer, if known.
        peer: Option<NodeId>,
        /// Its address, if known.
        addr: Option<SocketAddr>,
        /// The wire versions that the peer reads.
        theirs: VersionRange,
        /// The wire versions that this node reads.
        ours: VersionRange,
    },
    /// A verified peer sent a message under another name than its certificate's.
    IdentityMismatch {
        /// The name in the message.
        claimed: NodeId,
        /// The verified name.
        verified: NodeId,
    },
    /// A verified peer falsified another node's state. For an hour, this node takes no keys of
    /// others from it. Find out who controls that peer, and revoke its certificate.
    Liar {
        /// The peer.
        peer: NodeId,
        /// The node whose state it falsified.
        about: NodeId,
    },
    /// A node was rejected because its certificate is not trusted here.
    CredentialRejected {
        /// Which node.
        node_id: NodeId,
        /// The peer that passed it on. It is not at fault if it trusts other CAs.
        from: NodeId,
        /// What is wrong with the credential, and what to do.
        reason: String,
    },
    /// A member was removed, with its state, because it is no longer trusted after a change of CAs
    /// or revocation lists.
    NoLongerTrusted {
        /// Which node.
        node_id: NodeId,
        /// What is wrong with the credential, and what to do.
        reason: String,
    },
    /// This node has no valid credential. It only observes the cluster, and tries again in the next
    /// round.
    NoCredential {
        /// What is wrong, and what to do.
        reason: String,
    },
    /// A node has signed two different states with the same version: it runs twice from one memory
    /// image, or it lies. Readers end up with one of them.
    TwoHistories {
        /// Which node.
        id: ChitchatId,
        /// The version.
        version: u64,
    },
    /// An entry is too large for this node's transport, and cannot be passed on. Only the first
    /// such entry is reported; the others are counted.
    EntryTooLarge {
        /// Whose entry.
        id: ChitchatId,
        /// Its version.
        version: u64,
    },
    /// The transport verifies its peers, but has no notary. So this node neither signs nor verifies
    /// state, and any member can forge the keys of others. Usually a wrapper of the transport does
    /// not forward `notary()`. Reported once.
    NoNotary,
    /// A verified peer does not sign its state, so it is not admitted. Its transport has no notary.
    UnsignedState {
        /// Which peer.
        peer: NodeId,
    },
    /// The state of another node has stopped arriving. This node goes on trying.
    TransferStalled {
        /// Whose state, from where, and how far it has come.
        transfer: TransferStatus,
    },
    /// This node, which listens on `0.0.0.0` or `[::]`, advertises other addresses from now on.
    AdvertisedAddrsChanged {
        /// Before. Empty until a peer has replied.
        from: Vec<SocketAddr>,
        /// After.
        to: Vec<SocketAddr>,
        /// Why, as text for people.
        reason: String,
    },
    /// This node has waited in vain for these seeds before it counted as synced.
    #[non_exhaustive]
    SeedsSilent {
        /// Their addresses.
        addrs: Vec<SocketAddr>,
    },
    /// A member has restarted, and died before its new state had arrived. It is no longer listed,
    /// even as dead.
    #[non_exhaustive]
    DiedWhileRestarting {
        /// Which node.
        node_id: NodeId,
    },
    /// The transport has a notary, but delivered a message without a verified peer. Signed state
    /// requires authenticated peers, so all such messages are dropped. The transport must call
    /// `InboundMessage::with_peer`, or return no notary. Reported once.
    NoVerifiedPeer,
}

impl Notice {
    /// Whether any peer can cause this as often as it likes.
    pub(crate) fn is_caused_by_peer(&self) -> bool {
        matches!(
            self,
            Notice::ForeignWrite { .. }
                | Notice::AdvertisedAddrsChanged { .. }
                | Notice::OwnerFrozen { .. }
                | Notice::NodeRejected { .. }
                | Notice::RejectedByPeer { .. }
                | Notice::UnsupportedVersion { .. }
                | Notice::IdentityMismatch { .. }
                | Notice::CredentialRejected { .. }
                | Notice::TwoHistories { .. }
                | Notice::UnsignedState { .. }
                | Notice::TransferStalled { .. }
                | Notice::DiedWhileRestarting { .. }
        )
    }
}
