//! Values with their versions, and heartbeats.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use tokio::time::Instant;

/// Orders the writes of one node. Versions grow, but not in steps of one.
pub type Version = u64;

/// A counter that grows while a node runs.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Heartbeat(pub(crate) u64);

impl From<Heartbeat> for u64 {
    fn from(Heartbeat(count): Heartbeat) -> u64 {
        count
    }
}

/// Whether a key stays, is deleted, or will expire. Times say when this node learned of it.
#[derive(Clone, Copy, Debug)]
pub enum DeletionStatus {
    /// The key stays.
    Set,
    /// A tombstone, which is kept for the grace period.
    Deleted(Instant),
    /// The key is readable until its time to live is over.
    DeleteAfterTtl(Instant),
}

impl DeletionStatus {
    /// The status of a value that is written or received now.
    pub(crate) fn of_value(expires: bool) -> DeletionStatus {
        if expires { Self::DeleteAfterTtl(Instant::now()) } else { Self::Set }
    }

    /// The time in this status; `None` for a key that stays.
    pub fn time_of_start_scheduled_for_deletion(&self) -> Option<Instant> {
        let (Self::Deleted(since) | Self::DeleteAfterTtl(since)) = *self else { return None };
        Some(since)
    }
}

/// The value of a key, or its tombstone.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct VersionedValue {
    /// The value; empty in a tombstone.
    pub value: String,
    /// The version of the write. For a tombstone, an estimate that no other entry has.
    pub version: Version,
    /// Serialized without its time.
    #[serde(serialize_with = "write_status", deserialize_with = "read_status")]
    pub status: DeletionStatus,
}

impl VersionedValue {
    /// Whether this is a tombstone.
    pub fn is_deleted(&self) -> bool {
        matches!(self.status, DeletionStatus::Deleted(_))
    }

    pub(crate) fn readable(&self) -> Option<&str> {
        (!self.is_deleted()).then_some(&self.value)
    }

    pub(crate) fn expires(&self) -> bool {
        matches!(self.status, DeletionStatus::DeleteAfterTtl(_))
    }
}

/// A status as 0.13 serializes it.
#[derive(Serialize, Deserialize)]
enum StatusName {
    Set,
    Delete,
    DeleteAfterTtl,
}

fn write_status<S: Serializer>(status: &DeletionStatus, serializer: S) -> Result<S::Ok, S::Error> {
    let name = match status {
        DeletionStatus::Set => StatusName::Set,
        DeletionStatus::Deleted(_) => StatusName::Delete,
        DeletionStatus::DeleteAfterTtl(_) => StatusName::DeleteAfterTtl,
    };
    name.serialize(serializer)
}

fn read_status<'de, D: Deserializer<'de>>(deserializer: D) -> Result<DeletionStatus, D::Error> {
    Ok(match StatusName::deserialize(deserializer)? {
        StatusName::Set => DeletionStatus::Set,
        StatusName::Delete => DeletionStatus::Deleted(Instant::now()),
        StatusName::DeleteAfterTtl => DeletionStatus::DeleteAfterTtl(Instant::now()),
    })
}
