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

/// A change to the cluster's state.
///
/// Applying the events between two snapshots to the first one produces the second. A key that was
/// deleted and set again in between is one [`Event::KeySet`].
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
    /// A node appeared, or a new generation of it replaced the previous one.
    ///
    /// Its [`state`](Event::Joined::state) contains all of its keys that have arrived so far, which
    /// can include keys that it set after starting. **No [`Event::KeySet`] is reported for them**,
    /// so code that tracks keys must handle both events.
    Joined {
        /// Its state at that moment.
        state: Arc<NodeState>,
    },
    /// A node left gracefully, which is final for its generation.
    Left {
        /// The node.
        id: ChitchatId,
    },
    /// A node was marked dead, because its port is closed or its heartbeats timed out.
    Failed {
        /// The node.
        id: ChitchatId,
    },
    /// A dead node is alive again.
    Recovered {
        /// The node.
        id: ChitchatId,
    },
    /// Another process uses this node's id, and this one has stopped gossiping.
    ///
    /// A node reports this only about itself. When the other process is gone, this node joins again
    /// with a later generation.
    Duplicate {
        /// This node. It keeps its generation until the other process is gone.
        id: ChitchatId,
    },
    /// A dead node, or one that has left, is no longer gossiped and will be removed.
    ScheduledForDeletion {
        /// The node.
        id: ChitchatId,
    },
    /// A node and its keys were removed.
    ///
    /// This happens after its grace period, on request, or when a new generation replaces it. In
    /// the last case, [`Event::Joined`] reports the new one.
    Removed {
        /// The node.
        id: ChitchatId,
        /// The node that was asked to [forget](crate::Node::forget) it, if any.
        forgotten_by: Option<NodeId>,
    },
    /// A node's advertised addresses changed. Its identity did not.
    AddressesChanged {
        /// The node.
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
        /// The node that owns the key.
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
        /// The node that owns the key.
        id: ChitchatId,
        /// The key.
        key: Arc<str>,
    },
}

/// A diagnostic for operators, as opposed to a change of the cluster's state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Notice {
    /// This node changed its generation, and announced its keys again.
    ///
    /// Usually, it raised the generation because a peer had seen a later incarnation that is not
    /// running. It lowers it instead if the wall clock was more than a day ahead at startup, and
    /// has since been corrected.
    GenerationBumped {
        /// The previous incarnation.
        from: Incarnation,
        /// The new incarnation.
        to: Incarnation,
    },
    /// Another process uses this node's id. This one has stopped announcing itself.
    IdentityConflict {
        /// The other process.
        other: Incarnation,
    },
    /// The other process has stopped. This node announces itself again.
    IdentityConflictOver,
    /// No peer's message has arrived for three gossip intervals.
    ///
    /// The cause may be on this host. As in any [shared
    /// silence](crate::Config#structfield.shared_silence_grace_period), peers get extra time.
    Deaf,
    /// Messages are arriving again after [`Notice::Deaf`].
    HearingAgain {
        /// The duration of the silence.
        silence: Duration,
    },
    /// At least half of the live nodes were marked dead, while others were still reachable.
    MassFailure {
        /// How many were marked dead within two intervals.
        failed: usize,
        /// How many are still alive.
        live: usize,
    },
    /// This process was paused, for example by CPU overload, `SIGSTOP` or a suspended machine.
    Paused {
        /// The duration of the pause.
        pause: Duration,
    },
    /// A peer sent changes of this node's own keys. They were ignored.
    ForeignWrite {
        /// The peer.
        peer: NodeId,
    },
    /// A node's state exceeds the limits of this node, and is not updated for now.
    OwnerFrozen {
        /// The owner of the state.
        id: ChitchatId,
    },
    /// This node has rejected another one.
    NodeRejected {
        /// The node.
        node_id: NodeId,
        /// The reason for the rejection.
        reason: Rejection,
    },
    /// A peer has rejected this node.
    RejectedByPeer {
        /// The peer.
        peer: NodeId,
        /// The reason for the rejection.
        reason: Rejection,
    },
    /// A peer has no wire version in common with this node, so the two cannot communicate.
    ///
    /// Reported once per peer.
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
    /// A verified peer falsified another node's state.
    ///
    /// For an hour, this node accepts no relayed state from it. Find out who controls that peer,
    /// and revoke its certificate.
    Liar {
        /// The peer.
        peer: NodeId,
        /// The node whose state it falsified.
        about: NodeId,
    },
    /// A node was rejected because its certificate is not trusted here.
    CredentialRejected {
        /// The node.
        node_id: NodeId,
        /// The peer that passed it on. It is not at fault if it trusts other CAs.
        from: NodeId,
        /// The problem, and how to fix it.
        reason: String,
    },
    /// A member and its state were removed, because a new CA or revocation list distrusts it.
    NoLongerTrusted {
        /// The node.
        node_id: NodeId,
        /// The problem, and how to fix it.
        reason: String,
    },
    /// This node has no valid credential.
    ///
    /// It only observes the cluster, and tries again in the next round.
    NoCredential {
        /// The problem, and how to fix it.
        reason: String,
    },
    /// A node signed two different states with the same version.
    ///
    /// It may be a cloned virtual machine, or malicious. Each reader keeps one of the two states.
    TwoHistories {
        /// The node.
        id: ChitchatId,
        /// The version.
        version: u64,
    },
    /// An entry is too large for this node's transport, and cannot be passed on.
    ///
    /// Only the first such entry is reported; the others are counted.
    EntryTooLarge {
        /// The owner of the entry.
        id: ChitchatId,
        /// Its version.
        version: u64,
    },
    /// The transport verifies its peers, but has no notary.
    ///
    /// This node therefore neither signs nor verifies state, and any member can forge the keys of
    /// others. Usually a wrapper of the transport does not forward `notary()`. Reported once.
    NoNotary,
    /// A verified peer does not sign its state, so it is not admitted. Its transport has no notary.
    UnsignedState {
        /// The peer.
        peer: NodeId,
    },
    /// The transfer of another node's state has stalled. This node keeps trying.
    TransferStalled {
        /// The transfer's owner, source and progress.
        transfer: TransferStatus,
    },
    /// This node, which listens on `0.0.0.0` or `[::]`, changed its advertised addresses.
    AdvertisedAddrsChanged {
        /// The previous addresses, which are empty until a peer has replied.
        from: Vec<SocketAddr>,
        /// The new addresses.
        to: Vec<SocketAddr>,
        /// A human-readable explanation.
        reason: String,
    },
    /// This node is synced, but timed out waiting for some seeds.
    #[non_exhaustive]
    SeedsSilent {
        /// Their addresses.
        addrs: Vec<SocketAddr>,
    },
    /// A member has restarted, and died before its new state had arrived.
    ///
    /// It is no longer listed, even as dead.
    #[non_exhaustive]
    DiedWhileRestarting {
        /// The node.
        node_id: NodeId,
    },
    /// The transport has a notary, but delivered a message without a verified peer.
    ///
    /// Signed state requires authenticated peers, so all such messages are dropped. The transport
    /// must call `InboundMessage::with_peer`, or return no notary. Reported once.
    NoVerifiedPeer,
}

impl Notice {
    /// Returns whether a peer can trigger this notice at will, and could flood the node with it.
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
