//! Wire versions: which ones a node reads, and which ones two nodes share.

use std::fmt;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::wire::{WIRE_VERSION_MAX, WIRE_VERSION_MIN};

/// The wire versions that a node reads and writes: a non-empty range.
///
/// ```
/// use chitchat_protocol::wire::VersionRange;
///
/// let ours = VersionRange::new(2, 3).unwrap();
/// assert_eq!(ours.newest_common(VersionRange::new(3, 5).unwrap()), Some(3));
/// assert_eq!(ours.newest_common(VersionRange::new(4, 5).unwrap()), None);
/// assert_eq!(VersionRange::new(3, 2), None);
/// ```
///
/// Serialized as text, such as `2-3`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct VersionRange {
    oldest: u8,
    newest: u8,
}

impl VersionRange {
    /// The versions that this build reads and writes.
    pub const BUILD: VersionRange =
        VersionRange { oldest: WIRE_VERSION_MIN, newest: WIRE_VERSION_MAX };

    /// Creates a range, or returns `None` if it would be empty.
    pub const fn new(oldest: u8, newest: u8) -> Option<VersionRange> {
        if oldest <= newest { Some(VersionRange { oldest, newest }) } else { None }
    }

    /// Returns the oldest version of the range.
    pub const fn oldest(self) -> u8 {
        self.oldest
    }

    /// Returns the newest version of the range.
    pub const fn newest(self) -> u8 {
        self.newest
    }

    /// Returns whether the range contains the version.
    pub const fn contains(self, version: u8) -> bool {
        self.oldest <= version && version <= self.newest
    }

    /// Returns the newest version in both ranges, which two nodes use with each other.
    pub fn newest_common(self, other: VersionRange) -> Option<u8> {
        let newest = self.newest.min(other.newest);
        (self.contains(newest) && other.contains(newest)).then_some(newest)
    }

    /// Parses `oldest-newest`, as nodes announce it in their own log.
    pub(crate) fn from_text(text: &str) -> Option<VersionRange> {
        let (oldest, newest) = text.split_once('-')?;
        VersionRange::new(oldest.parse().ok()?, newest.parse().ok()?)
    }
}

impl fmt::Display for VersionRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.oldest, self.newest)
    }
}

impl Serialize for VersionRange {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for VersionRange {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<VersionRange, D::Error> {
        let text = String::deserialize(deserializer)?;
        VersionRange::from_text(&text).ok_or_else(|| {
            D::Error::custom(format!("{text:?} is not a version range, such as 2-3"))
        })
    }
}
