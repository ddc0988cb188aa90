//! Serializes times like `2026-12-17T08:30:00.250Z`.
//!
//! This uses `DateTime`, because jiff's `Timestamp` ends a day before 9999-12-31T23:59:59Z, which
//! marks a certificate that never expires.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use jiff::civil::{DateTime, date};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serializer};

const EPOCH: DateTime = date(1970, 1, 1).at(0, 0, 0, 0);

pub(super) fn serialize<S: Serializer>(at: &SystemTime, to: S) -> Result<S::Ok, S::Error> {
    let at = EPOCH.saturating_add(at.duration_since(UNIX_EPOCH).unwrap_or_default());
    to.collect_str(&format_args!("{at:.3}Z"))
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<SystemTime, D::Error> {
    let text = String::deserialize(from)?;
    let in_utc =
        text.strip_suffix('Z').ok_or_else(|| D::Error::custom("the time is not in UTC"))?;
    let at: DateTime = in_utc.parse().map_err(D::Error::custom)?;

    // Not every platform can represent earlier times.
    let since_epoch = Duration::try_from(at.duration_since(EPOCH));
    Ok(UNIX_EPOCH + since_epoch.map_err(|_| D::Error::custom("the time is before 1970"))?)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, value};

    use super::*;

    #[test]
    fn times_from_1970_to_9999_are_written_and_read_to_the_millisecond() {
        for (millis, text) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (1_797_496_200_250, "2026-12-17T08:30:00.250Z"),
            (253_402_300_799_000, "9999-12-31T23:59:59.000Z"),
        ] {
            let at = UNIX_EPOCH + Duration::from_millis(millis);
            let finer = at + Duration::from_micros(999);
            assert_eq!(serialize(&finer, value::Serializer).unwrap(), text);
            assert_eq!(deserialize(Value::from(text)).unwrap(), at);
        }

        for text in ["0001-01-01T00:00:00Z", "2026-12-17T08:30:00+01:00"] {
            assert!(deserialize(Value::from(text)).is_err(), "{text}");
        }
    }
}
