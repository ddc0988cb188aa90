//! Checks this node's writes against its limits.

use std::collections::BTreeMap;
use std::time::Duration;

use super::OwnLog;
use crate::error::WriteError;
use crate::exceeded::{NoRoom, SizeSetting};
use crate::limits::Limits;
use crate::log::reserved::RESERVED_PREFIX;
use crate::log::store::entries::{ENTRY_OVERHEAD, Entries};
use crate::log::store::value::VersionedValue;

/// The limits on this node's writes, and the settings that its errors name.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OwnLimits {
    pub(crate) settings: Limits,
    /// The size of key and value together that fits into a message, in bytes.
    pub(crate) max_entry_len: usize,
    /// The setting from which `max_entry_len` follows.
    pub(crate) message: SizeSetting,
    /// How long tombstones take room.
    pub(crate) grace_period: Duration,
}

impl OwnLimits {
    #[cfg(any(test, feature = "__fuzzing"))]
    pub(crate) fn for_test(settings: Limits, max_entry_len: usize) -> OwnLimits {
        let message = SizeSetting::Message(max_entry_len);
        OwnLimits { settings, max_entry_len, message, grace_period: Duration::ZERO }
    }

    /// Checks a write against the limits that do not depend on the state.
    pub(crate) fn check_entry(&self, key: &str, value: &str) -> Result<(), WriteError> {
        let Limits { max_key_len, max_value_len, .. } = self.settings;
        if key.is_empty() {
            return Err(WriteError::EmptyKey);
        }
        if key.starts_with(RESERVED_PREFIX) {
            return Err(WriteError::ReservedKey);
        }
        if key.len() > max_key_len {
            return Err(WriteError::KeyTooLong { len: key.len(), limit: max_key_len });
        }

        let len = key.len() + value.len();
        let limit = self.max_entry_len.min(key.len().saturating_add(max_value_len));
        if len <= limit {
            return Ok(());
        }

        let (setting, next_setting) = if limit < self.max_entry_len {
            (SizeSetting::Value(max_value_len), (len > self.max_entry_len).then_some(self.message))
        } else {
            let value_setting = SizeSetting::Value(max_value_len);
            (self.message, (value.len() > max_value_len).then_some(value_setting))
        };
        Err(WriteError::ValueTooLong { len, limit, setting, next_setting })
    }
}

impl OwnLog {
    /// Checks that the state would stay within its limits if these entries were written.
    ///
    /// Each item is a distinct key, and the length of its value. Sizes are counted in the same way
    /// as on the peers, which enforce the limits too.
    pub(in crate::log) fn check_room<'k>(
        &self,
        entries: impl IntoIterator<Item = (&'k str, usize)>,
    ) -> Result<(), WriteError> {
        let mut growth = Growth::default();
        for (key, value_len) in entries {
            growth.add(key, self.entries().get(key), Some(value_len));
        }
        self.check_growth(growth)
    }

    /// Like [`OwnLog::check_room`], but a key may occur twice, in which case its last value counts.
    pub(crate) fn check_room_for_all(
        &self,
        entries: &[(String, String)],
    ) -> Result<(), WriteError> {
        let sizes = || entries.iter().map(|(key, value)| (&**key, value.len()));
        // Counting a repeated key twice errs on the safe side. So remove duplicates only if that
        // check fails.
        self.check_room(sizes()).or_else(|_| self.check_room(sizes().collect::<BTreeMap<_, _>>()))
    }

    /// Checks that the state can grow by this much without exceeding its limits.
    pub(super) fn check_growth(&self, growth: Growth) -> Result<(), WriteError> {
        let entries = self.entries();

        let limit = self.limits.settings.max_keys_per_node;
        if growth.keys > 0 && entries.len() + growth.keys > limit {
            self.check_room_when_empty(growth.written)?;
            let cause = self.state_full(entries.tombstone_count(), entries.len());
            return Err(WriteError::TooManyKeys { limit, cause });
        }

        // Reserved keys may already have taken the state over the limit. A write that does not
        // enlarge it is still accepted.
        let limit = self.limits.settings.max_bytes_per_node;
        let bytes = entries.bytes();
        let allowed_bytes = limit.max(bytes);
        if bytes + growth.added_bytes > allowed_bytes.saturating_add(growth.freed_bytes) {
            self.check_room_when_empty(growth.written)?;
            let cause = self.state_full(entries.tombstone_bytes(), bytes);
            return Err(WriteError::StateTooLarge { limit, cause });
        }
        Ok(())
    }

    /// Checks that entries of this size would fit if the state had nothing else, apart from the
    /// reserved keys that never expire.
    fn check_room_when_empty(&self, mut size: Size) -> Result<(), WriteError> {
        for (key, entry) in self.reserved_entries() {
            if entry.is_readable() && entry.deadline().is_none() {
                size.add(key.as_str(), entry.payload_len());
            }
        }

        let Limits { max_keys_per_node, max_bytes_per_node, .. } = self.limits.settings;
        let cause = NoRoom::WriteTooLarge;
        if size.keys > max_keys_per_node {
            return Err(WriteError::TooManyKeys { limit: max_keys_per_node, cause });
        }
        if size.bytes > max_bytes_per_node {
            return Err(WriteError::StateTooLarge { limit: max_bytes_per_node, cause });
        }
        Ok(())
    }

    /// Describes a full state, given the size of its `tombstones` and its `total` size in one unit.
    fn state_full(&self, tombstones: usize, total: usize) -> NoRoom {
        let percent = 100 * tombstones as u64 / total.max(1) as u64;
        NoRoom::StateFull {
            tombstone_percent: u8::try_from(percent).unwrap_or(100),
            grace_period: self.limits.grace_period,
        }
    }
}

/// The size of some entries.
#[derive(Clone, Copy, Debug, Default)]
struct Size {
    keys: usize,
    bytes: usize,
}

impl Size {
    fn add(&mut self, key: &str, value_len: usize) {
        self.keys += 1;
        self.bytes += ENTRY_OVERHEAD + key.len() + value_len;
    }
}

/// How a set of writes would change the size of a state.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Growth {
    /// The number of additional keys.
    keys: usize,
    added_bytes: usize,
    freed_bytes: usize,
    /// The keys that the writes set, whether they are new or not.
    written: Size,
}

impl Growth {
    /// Returns the effect of replacing one entire state with another.
    pub(super) fn between(before: &Entries, after: &Entries) -> Growth {
        Growth {
            keys: after.len().saturating_sub(before.len()),
            added_bytes: after.bytes(),
            freed_bytes: before.bytes(),
            written: Size::default(),
        }
    }

    /// Counts a write that replaces `old`. A deletion has no `value_len`, but its tombstone keeps
    /// the key.
    pub(super) fn add(
        &mut self,
        key: &str,
        old: Option<&VersionedValue>,
        value_len: Option<usize>,
    ) {
        if let Some(value_len) = value_len {
            self.added_bytes += value_len;
            self.written.add(key, value_len);
        }

        if let Some(old) = old {
            self.freed_bytes += old.payload_len();
        } else {
            self.keys += 1;
            self.added_bytes += ENTRY_OVERHEAD + key.len();
        }
    }
}
