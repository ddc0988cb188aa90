//! The unit in which keys and peers are stored.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

pub(super) type KeyValues = BTreeMap<String, String>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    /// A value without a time to live, or the deletion of a configured key.
    Key,
    /// A value with a time to live.
    Expiring,
    /// A node id, with a JSON list of addresses as its value.
    Peer,
}

impl Kind {
    pub(super) fn name(self) -> &'static str {
        match self {
            Kind::Key => "key",
            Kind::Expiring => "expiring",
            Kind::Peer => "peer",
        }
    }

    pub(super) fn parse(name: &str) -> Option<Kind> {
        [Kind::Key, Kind::Expiring, Kind::Peer].into_iter().find(|kind| kind.name() == name)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Row {
    pub(super) kind: Kind,
    pub(super) key: String,
    /// `None` for a deletion.
    pub(super) value: Option<String>,
    /// The key's value in the configuration at the time of the write.
    pub(super) configured: Option<String>,
    pub(super) expiry: Option<Expiry>,
}

impl Row {
    pub(super) fn new(kind: Kind, key: &str, value: Option<String>) -> Row {
        Row { kind, key: key.to_owned(), value, configured: None, expiry: None }
    }

    /// Whether its key has not changed in the configuration since the write.
    pub(super) fn is_current(&self, configured: &KeyValues) -> bool {
        self.kind == Kind::Peer || self.configured.as_ref() == configured.get(&self.key)
    }

    /// The first 128 bits of BLAKE3 over all fields. It is part of the format.
    pub(super) fn checksum(&self) -> [u8; 16] {
        let mut hasher = blake3::Hasher::new();
        let (value, configured) = (self.value.as_deref(), self.configured.as_deref());
        for text in [Some(self.kind.name()), Some(&self.key), value, configured] {
            hasher.update(&text.map_or(u64::MAX, |text| text.len() as u64).to_le_bytes());
            hasher.update(text.unwrap_or_default().as_bytes());
        }
        if let Some(Expiry { stored_at_ms, ttl_ms }) = self.expiry {
            hasher.update(&stored_at_ms.to_le_bytes()).update(&ttl_ms.to_le_bytes());
        }

        let mut checksum = [0; 16];
        hasher.finalize_xof().fill(&mut checksum);
        checksum
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Expiry {
    /// Since the Unix epoch.
    pub(super) stored_at_ms: i64,
    pub(super) ttl_ms: i64,
}

impl Expiry {
    pub(super) fn new(ttl: Duration, now: SystemTime) -> Expiry {
        Expiry { stored_at_ms: since_epoch_ms(now), ttl_ms: milliseconds(ttl) }
    }

    /// `None` if the time is over. A clock that was set back adds nothing.
    pub(super) fn time_left(self, now: SystemTime) -> Option<Duration> {
        let passed_ms = since_epoch_ms(now).saturating_sub(self.stored_at_ms).max(0);
        let left_ms = u64::try_from(self.ttl_ms.saturating_sub(passed_ms)).ok()?;
        (left_ms > 0).then(|| Duration::from_millis(left_ms))
    }
}

fn since_epoch_ms(time: SystemTime) -> i64 {
    milliseconds(time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default())
}

fn milliseconds(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

/// A change of the database.
#[derive(Clone, Debug)]
pub(super) enum Edit {
    Put(Row),
    Remove(Kind, String),
    RemoveAll(Kind),
    /// Changes nothing, but its commit syncs all that the log already has.
    Touch,
}

impl Edit {
    pub(super) fn adds_value(&self) -> bool {
        self.added_len().is_some()
    }

    /// The size of the key and value that it stores, if any.
    pub(super) fn added_len(&self) -> Option<usize> {
        match self {
            Edit::Put(Row { key, value: Some(value), .. }) => Some(key.len() + value.len()),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_keeps_the_time_that_the_clock_leaves_and_never_gains_any() {
        let (stop, hour) = (SystemTime::now(), Duration::from_hours(1));
        let expiry = Expiry::new(2 * hour, stop);

        assert_eq!(expiry.time_left(stop + hour), Some(hour));
        assert_eq!(expiry.time_left(stop + 2 * hour), None);
        assert_eq!(expiry.time_left(stop + 3 * hour), None);
        assert_eq!(expiry.time_left(stop - hour), Some(2 * hour));
    }
}
