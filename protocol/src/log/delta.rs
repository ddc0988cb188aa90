//! Deltas: the part of a log that a peer lacks.
//!
//! Each node writes key-value pairs to its own log, of which it is the *owner*. Every write takes
//! the next *version*, and a signed [`Head`] describes the state at one version. A peer that is
//! behind receives the newer entries in one or more deltas, or *parts*, each of which covers a
//! range of versions (rule K2).

use std::borrow::Cow;
use std::time::Duration;

use chitchat_notary::{Notary, NotaryError};
use serde::{Deserialize, Serialize};

use crate::id::{Incarnation, NodeId};
use crate::log::ENTRY_OVERHEAD;
use crate::log::head::{Head, Owner};

// Estimates of memory, in bytes: a delta without its lists, and one kept version.
const DELTA_MEMORY: usize = 512;
const KEPT_VERSION_MEMORY: usize = 8;

// Estimates of encoded lengths, in bytes, without node id, credential, keys and values.
const DELTA_WIRE_LEN: usize = 192;
const ENTRY_WIRE_LEN: usize = 12;
const KEPT_VERSION_WIRE_LEN: usize = 2;

/// A part of one owner's state: all entries of the state at `head` with versions in `(from, to]`.
///
/// Strings are borrowed from the message or from the state, so that decoding and encoding copy
/// nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogDelta<'a> {
    /// The owner.
    pub node_id: Cow<'a, str>,
    /// The owner's incarnation. Logs of different incarnations are never mixed.
    pub incarnation: Incarnation,
    /// The latest heartbeat of the owner that the sender has.
    pub heartbeat: u64,
    /// Time since the owner emitted that heartbeat; `None` if unknown.
    pub age: Option<Duration>,
    /// The owner's credential, if the recipient lacks it.
    #[serde(with = "crate::wire::bytes_as_hex::option")]
    pub credential: Option<Cow<'a, [u8]>>,
    /// The state that this is a part of.
    pub head: Head,
    /// The start of the range of versions, exclusive.
    pub from: u64,
    /// The end of the range, inclusive. The part that ends at the head's version is the last.
    pub to: u64,
    /// Versions of entries that the recipient already has, ascending.
    ///
    /// They are listed only if the recipient may have missed tombstones that have since been
    /// garbage-collected. It then removes the entries in the range that are not listed.
    pub kept: Vec<u64>,
    /// All other entries, ascending by version.
    pub entries: Vec<DeltaEntry<'a>>,
}

/// The latest write to one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeltaEntry<'a> {
    /// The key.
    pub key: Cow<'a, str>,
    /// Version of the write.
    pub version: u64,
    /// The write.
    pub op: DeltaOp<'a>,
}

/// The operation that a write performed on a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DeltaOp<'a> {
    /// Sets a value.
    Set {
        /// The value.
        value: Cow<'a, str>,
        /// Its time to live; `None` if it has none.
        lease: Option<Lease>,
    },
    /// Deletes the key.
    Delete,
}

/// Time to live of an entry, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// The original time to live, as signed by the owner.
    pub ttl_ms: u64,
    /// The remaining time according to the sender, which is at most `ttl_ms`.
    pub left_ms: u64,
}

impl DeltaOp<'_> {
    /// Returns the length of the value in bytes, or 0 for a deletion.
    pub(crate) fn payload_len(&self) -> usize {
        match self {
            DeltaOp::Set { value, .. } => value.len(),
            DeltaOp::Delete => 0,
        }
    }

    fn into_owned(self) -> DeltaOp<'static> {
        match self {
            DeltaOp::Set { value, lease } => {
                DeltaOp::Set { value: Cow::Owned(value.into_owned()), lease }
            }
            DeltaOp::Delete => DeltaOp::Delete,
        }
    }
}

impl LogDelta<'_> {
    /// Returns whether an entry has a time to live.
    pub(crate) fn has_lease(&self) -> bool {
        self.entries.iter().any(|entry| matches!(entry.op, DeltaOp::Set { lease: Some(_), .. }))
    }

    /// Returns the owner as a shared id.
    pub(crate) fn owner(&self) -> NodeId {
        NodeId::new(&*self.node_id)
    }

    /// Returns whether this is the final part of the state that its head describes.
    pub(crate) fn is_last(&self) -> bool {
        self.to == self.head.version
    }

    /// Returns whether this is an *offer*: a head without entries.
    ///
    /// An offer invites the recipient to request that state (rule T1).
    pub(crate) fn is_offer(&self) -> bool {
        (self.from, self.to) == (0, 0) && self.kept.is_empty() && self.entries.is_empty()
    }

    /// Returns whether the delta is internally consistent.
    ///
    /// Nodes check this before they apply a delta. An offer has an empty range, so it fails the
    /// check.
    pub(crate) fn is_valid(&self) -> bool {
        let entry_versions = self.entries.iter().map(|entry| entry.version);

        self.from < self.to
            && self.to <= self.head.version
            && self.head.watermark <= self.head.version
            && self.head.credential_version <= self.head.version
            && is_ascending_within(self.from, self.to, self.kept.iter().copied())
            && is_ascending_within(self.from, self.to, entry_versions)
            && self.len() as u64 <= self.head.entries
            && self.kept.iter().all(|version| !self.has_entry(*version))
    }

    /// Returns the number of entries, including the kept ones.
    pub(crate) fn len(&self) -> usize {
        self.kept.len() + self.entries.len()
    }

    fn has_entry(&self, version: u64) -> bool {
        self.entries.binary_search_by_key(&version, |entry| entry.version).is_ok()
    }

    /// Estimates the memory that the delta occupies, in bytes, to enforce buffer limits.
    pub(crate) fn payload_len(&self) -> usize {
        let entries = self
            .entries
            .iter()
            .map(|entry| ENTRY_OVERHEAD + entry.key.len() + entry.op.payload_len());
        entries.sum::<usize>() + KEPT_VERSION_MEMORY * self.kept.len() + DELTA_MEMORY
    }

    /// Estimates the encoded length in bytes, erring on the high side.
    pub(crate) fn wire_len(&self) -> usize {
        let entries_len: usize = self
            .entries
            .iter()
            .map(|entry| ENTRY_WIRE_LEN + entry.key.len() + entry.op.payload_len())
            .sum();
        let kept_len = KEPT_VERSION_WIRE_LEN * self.kept.len();
        let credential_len = self.credential.as_ref().map_or(0, |bytes| bytes.len());

        entries_len + kept_len + credential_len + DELTA_WIRE_LEN + self.node_id.len()
    }

    /// Signs the delta with a new credential.
    ///
    /// This is for tools and tests that use the protocol without a [`Node`](crate::Node). The
    /// credential is valid from the head's [`credential_version`](Head::credential_version), or
    /// from the first version.
    ///
    /// # Errors
    ///
    /// Fails if the notary issues no credential.
    pub fn sign(&mut self, cluster_id: &str, notary: &dyn Notary) -> Result<(), NotaryError> {
        let owner = Owner { cluster_id, node_id: &self.node_id, incarnation: self.incarnation };
        let credential = notary.issue(&owner.claim())?;

        self.head.credential_version = self.head.credential_version.max(1);
        self.head.signature = notary.sign(&self.head.to_sign(&owner, &credential));
        self.credential = Some(Cow::Owned(credential));
        Ok(())
    }

    /// Converts all borrowed data to owned data.
    pub fn into_owned(self) -> LogDelta<'static> {
        let into_owned_entry = |entry: DeltaEntry<'_>| DeltaEntry {
            key: Cow::Owned(entry.key.into_owned()),
            version: entry.version,
            op: entry.op.into_owned(),
        };

        LogDelta {
            node_id: Cow::Owned(self.node_id.into_owned()),
            incarnation: self.incarnation,
            heartbeat: self.heartbeat,
            age: self.age,
            credential: self.credential.map(|bytes| Cow::Owned(bytes.into_owned())),
            head: self.head,
            from: self.from,
            to: self.to,
            kept: self.kept,
            entries: self.entries.into_iter().map(into_owned_entry).collect(),
        }
    }
}

/// Returns whether the versions ascend strictly within `(low, high]`.
fn is_ascending_within(low: u64, high: u64, mut versions: impl Iterator<Item = u64>) -> bool {
    let mut previous = low;
    versions.all(|version| {
        let fits = version > previous && version <= high;
        previous = version;
        fits
    })
}
