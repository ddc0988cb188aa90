//! Heads: an owner's signed summary of its log.
//!
//! The *owner* of a log is the node that writes to it. A head lets other nodes verify a state
//! regardless of which peer has relayed it (rule O3). It is signed with the key in the owner's
//! *credential*, which binds that key to one run (*incarnation*) of the node (rule A1).

use chitchat_notary::Signature;
use serde::{Deserialize, Serialize};

use crate::id::Incarnation;
use crate::log::delta::DeltaEntry;
use crate::log::store::entries::{Entries, NewEntry};
use crate::log::store::root::Root;
use crate::time::Timestamp;

/// The prefix of the signed bytes. It prevents a signature from being reused in another protocol,
/// as in RFC 9345.
const CONTEXT: &[u8] = b"chitchat log head v1\0";

/// An owner's summary of its log at one version.
///
/// Every copy of the log is exactly the state that some head describes
/// (docs/internals/algorithm.md, rule K1).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// The version of the log.
    ///
    /// It increases with each write, each move of the watermark, and each new credential.
    pub version: u64,
    /// The watermark: tombstones up to this version have been dropped.
    pub watermark: u64,
    /// Version from which the owner's current credential is valid; 0 without one.
    pub credential_version: u64,
    /// Number of entries, including tombstones.
    pub entries: u64,
    /// Size of the entries: keys, values, and 64 bytes for each.
    pub bytes: u64,
    /// Hash that identifies the state.
    #[serde(with = "crate::wire::bytes_as_hex")]
    pub root: Root,
    /// The signature, made with the key in the owner's credential; `None` without one.
    #[serde(with = "crate::wire::bytes_as_hex::option")]
    pub signature: Option<Signature>,
}

/// The owner of a log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Owner<'a> {
    pub(crate) cluster_id: &'a str,
    pub(crate) node_id: &'a str,
    pub(crate) incarnation: Incarnation,
}

impl Owner<'_> {
    /// Encodes the identity that a credential certifies: the cluster, node and incarnation.
    pub(crate) fn claim(&self) -> Vec<u8> {
        let mut claim = Vec::with_capacity(64);
        for text in [self.cluster_id, self.node_id] {
            claim.extend((text.len() as u64).to_le_bytes());
            claim.extend(text.as_bytes());
        }

        claim.extend(self.incarnation.generation_id.to_le_bytes());
        claim.extend(self.incarnation.boot.to_le_bytes());
        claim
    }
}

impl Head {
    /// Computes the unsigned head of a state with these entries.
    ///
    /// This is for tools and tests that use the protocol without a [`Node`](crate::Node).
    ///
    /// ```
    /// use chitchat_protocol::{DeltaEntry, DeltaOp, Head};
    ///
    /// let set = DeltaOp::Set { value: "indexer".into(), lease: None };
    /// let role = DeltaEntry { key: "role".into(), version: 1, op: set };
    /// let head = Head::of_state(1, &[role]);
    /// assert_eq!((head.version, head.entries), (1, 1));
    /// ```
    pub fn of_state(version: u64, entries: &[DeltaEntry<'_>]) -> Head {
        let mut state = Entries::default();
        for entry in entries {
            state.merge(vec![NewEntry::of_delta(entry, None, Timestamp::ZERO)], |_, _| {});
        }

        Head {
            version,
            entries: state.len() as u64,
            bytes: state.bytes() as u64,
            root: state.root(),
            ..Head::default()
        }
    }

    /// Returns the bytes that the signature covers.
    ///
    /// They include a hash of the credential, so that a head cannot be combined with an older one.
    pub(crate) fn to_sign(&self, owner: &Owner<'_>, credential: &[u8]) -> Vec<u8> {
        let mut bytes = CONTEXT.to_vec();
        bytes.extend(owner.claim());

        let numbers =
            [self.version, self.watermark, self.credential_version, self.entries, self.bytes];
        for number in numbers {
            bytes.extend(number.to_le_bytes());
        }

        bytes.extend(self.root);
        bytes.extend(blake3::hash(credential).as_bytes());
        bytes
    }
}
