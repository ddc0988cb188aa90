//! What a log stores for each key.
//!
//! An entry is either a value, or a *tombstone*, which records that the key was deleted. A value
//! with a time to live has a *deadline*, after which it is marked as *expired*. An expired value is
//! hidden from the application, but stays in the state that its owner has signed, until the owner
//! deletes it (rule E1).

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::time::Timestamp;

/// The value of a key, together with the version at which it was written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VersionedValue {
    /// `None` is a tombstone.
    value: Text,
    version: u64,
    deadline_and_flag: PackedDeadline,
}

/// A value whose comparison checks the pointer first. Snapshots share most of their values, and
/// `Arc<str>` would compare them byte by byte.
#[derive(Clone, Eq)]
struct Text(Option<Arc<str>>);

impl PartialEq for Text {
    fn eq(&self, other: &Text) -> bool {
        match (&self.0, &other.0) {
            (Some(one), Some(other)) if Arc::ptr_eq(one, other) => true,
            (one, other) => one == other,
        }
    }
}

impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A deadline in microseconds, with the "expired" flag in the lowest bit.
///
/// They share one word because a node may hold millions of entries. The remaining 63 bits still
/// reach 140,000 years ahead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct PackedDeadline(i64);

impl PackedDeadline {
    const EXPIRED: i64 = 1;
    const FLAG_BITS: u32 = 1;
    /// The lowest deadline that fits.
    const MIN: i64 = i64::MIN >> PackedDeadline::FLAG_BITS;
    /// The highest deadline that fits, which stands for a value that does not expire.
    const NEVER: i64 = i64::MAX >> PackedDeadline::FLAG_BITS;

    fn new(deadline: Timestamp) -> PackedDeadline {
        let micros = deadline.as_micros().clamp(PackedDeadline::MIN, PackedDeadline::NEVER);
        PackedDeadline(micros << PackedDeadline::FLAG_BITS)
    }

    fn deadline(self) -> Timestamp {
        match self.0 >> PackedDeadline::FLAG_BITS {
            PackedDeadline::NEVER => Timestamp::MAX,
            micros => Timestamp::from_micros(micros),
        }
    }

    fn is_expired(self) -> bool {
        self.0 & PackedDeadline::EXPIRED != 0
    }
}

impl VersionedValue {
    pub(crate) fn new(value: Option<Arc<str>>, version: u64, deadline: Timestamp) -> Self {
        VersionedValue {
            value: Text(value),
            version,
            deadline_and_flag: PackedDeadline::new(deadline),
        }
    }

    /// Returns the value, unless the key is deleted or expired.
    pub fn value(&self) -> Option<&str> {
        if self.is_expired() { None } else { self.value.0.as_deref() }
    }

    /// Returns the value as a shared string, unless the key is deleted or expired.
    pub fn value_arc(&self) -> Option<&Arc<str>> {
        if self.is_expired() { None } else { self.value.0.as_ref() }
    }

    /// Returns the version of the write, counting all of the owner's writes from 1.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Returns the entry's expiry on this node's clock, or `None` if it does not expire.
    pub fn deadline(&self) -> Option<Timestamp> {
        let deadline = self.raw_deadline();
        (deadline != Timestamp::MAX).then_some(deadline)
    }

    /// Returns whether the key is neither deleted nor expired.
    pub fn is_readable(&self) -> bool {
        self.value.0.is_some() && !self.is_expired()
    }

    /// Returns whether the value is readable, and its deadline has not passed.
    ///
    /// This also detects an expiry for which the entry has not been marked yet.
    pub(crate) fn is_readable_at(&self, now: Timestamp) -> bool {
        self.is_readable() && self.raw_deadline() > now
    }

    /// Returns whether the key was deleted.
    pub fn is_tombstone(&self) -> bool {
        self.value.0.is_none()
    }

    fn is_expired(&self) -> bool {
        self.deadline_and_flag.is_expired()
    }

    /// Returns the stored value, even if it has expired.
    pub(crate) fn stored(&self) -> Option<&Arc<str>> {
        self.value.0.as_ref()
    }

    /// Returns the deadline, or [`Timestamp::MAX`] if the value does not expire.
    pub(crate) fn raw_deadline(&self) -> Timestamp {
        self.deadline_and_flag.deadline()
    }

    /// Sets the deadline, and clears the flag "expired".
    pub(crate) fn set_deadline(&mut self, deadline: Timestamp) {
        self.deadline_and_flag = PackedDeadline::new(deadline);
    }

    pub(crate) fn set_version(&mut self, version: u64) {
        self.version = version;
    }

    pub(crate) fn set_expired(&mut self) {
        self.deadline_and_flag.0 |= PackedDeadline::EXPIRED;
    }

    /// Returns the length of the stored value in bytes, or 0 for a tombstone.
    pub(crate) fn payload_len(&self) -> usize {
        self.value.0.as_ref().map_or(0, |value| value.len())
    }
}

/// The serde form of a [`VersionedValue`]. The value is `null` if the key is deleted or expired.
#[derive(Serialize, Deserialize)]
#[serde(rename = "VersionedValue")]
struct Readable {
    value: Option<Arc<str>>,
    version: u64,
    deadline: Option<Timestamp>,
}

impl Serialize for VersionedValue {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let value = self.value_arc().cloned();
        Readable { value, version: self.version, deadline: self.deadline() }.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for VersionedValue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let Readable { value, version, deadline } = Readable::deserialize(deserializer)?;
        Ok(VersionedValue::new(value, version, deadline.unwrap_or(Timestamp::MAX)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deadline_and_the_flag_do_not_touch_each_other() {
        assert_eq!(size_of::<VersionedValue>(), 32);
        let times = [Timestamp::MAX, Timestamp::ZERO, Timestamp::from_micros(-7)];
        for deadline in times.into_iter().chain([1, 1 << 60].map(Timestamp::from_micros)) {
            let mut value = VersionedValue::new(Some("v".into()), 1, deadline);
            assert_eq!((value.raw_deadline(), value.value()), (deadline, Some("v")));
            value.set_expired();
            assert_eq!((value.raw_deadline(), value.value()), (deadline, None));
            assert!(value.stored().is_some() && !value.is_readable());
        }
        let far = VersionedValue::new(None, 1, Timestamp::from_micros(i64::MAX - 1));
        assert_eq!(far.deadline(), None, "in 140,000 years is never");
    }
}
