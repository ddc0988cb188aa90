//! The interface through which a chitchat node signs its own state and verifies that of others.
//!
//! Gossip relays state through third parties. Each node therefore signs what it writes, and only
//! accepts state that was signed by its owner, regardless of who relayed it. This prevents a member
//! from forging, modifying or deleting another member's writes. A [`Notary`] performs the
//! cryptographic operations.
//!
//! This crate decouples the state machine (`chitchat-protocol`), which treats credentials and
//! signatures as opaque bytes, from the certificates that the transport supplies (`chitchat-tls`).
//! Most applications never use it directly. Implement the trait if your private keys are neither in
//! files nor in memory.

use std::fmt;
use std::time::Duration;

/// An Ed25519 public key.
pub type PublicKey = [u8; 32];

/// An Ed25519 signature.
pub type Signature = [u8; 64];

/// Signs for this node, and verifies what others have signed.
///
/// A *credential* vouches for one incarnation of a node, that is, one run of it. It binds a public
/// key to a *claim*, which names the cluster, the node and the incarnation. That key signs the
/// *heads* of the node's log, each of which summarises the node's state at one version.
pub trait Notary: Send + Sync + fmt::Debug {
    /// Issues a credential for a claim of this node.
    ///
    /// This may be slow if the key is in hardware, so do not call it where it would block other
    /// work.
    ///
    /// # Errors
    ///
    /// Returns [`NotaryError::Unavailable`] if no credential can be issued at the moment.
    fn issue(&self, claim: &[u8]) -> Result<Vec<u8>, NotaryError>;

    /// Signs a head of this node's log with the key in its credential.
    ///
    /// Returns `None` if the key is currently unusable. Peers then accept none of the node's
    /// writes.
    fn sign(&self, head: &[u8]) -> Option<Signature>;

    /// Verifies a node's credential for this claim, and returns the key that signs its heads.
    ///
    /// Certificates may have expired up to `tolerated_expiry` ago, because dead nodes cannot renew
    /// theirs.
    ///
    /// # Errors
    ///
    /// Returns [`NotaryError::Forged`] only if no node could have accepted the credential, because
    /// the peer that relayed it is then treated as malicious. Returns [`NotaryError::Untrusted`]
    /// for any other rejection.
    fn admit(
        &self,
        node_id: &str,
        claim: &[u8],
        credential: &[u8],
        tolerated_expiry: Duration,
    ) -> Result<PublicKey, NotaryError>;

    /// Returns whether `signature` is a valid signature of `head` by `key`.
    fn verify(&self, key: &PublicKey, head: &[u8], signature: &Signature) -> bool;

    /// Returns whether the name that a rejected peer presented belongs to no node of this cluster.
    ///
    /// The node then reports a reused address as unreachable, instead of raising an alert about
    /// certificates. The default is `false`.
    fn is_foreign(&self, _presented: &str) -> bool {
        false
    }
}

/// Why a credential was not issued or not accepted. The text is safe to log.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NotaryError {
    /// This node's own key cannot be used now.
    #[error("{reason}")]
    Unavailable {
        /// What is wrong, and what to do.
        reason: String,
    },
    /// The node is not trusted here. Other nodes may trust it, because they may have other CAs and
    /// revocation lists.
    #[error("{reason}")]
    Untrusted {
        /// What is wrong, and what to do.
        reason: String,
    },
    /// The credential is forged or belongs to another claim, so no node can have accepted it.
    #[error("the credential is not for this node and incarnation, or was modified")]
    Forged,
}

impl fmt::Debug for NotaryError {
    /// Prints the message, for `main` and `unwrap`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
