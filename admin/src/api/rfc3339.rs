//! Serializes times like `2026-12-17T08:30:00.250Z`.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serializer};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// The end of the year 9999, in seconds since 1970: the latest time in this format.
const END: Duration = Duration::from_secs(253_402_300_799);

pub(super) fn serialize<S: Serializer>(at: &SystemTime, to: S) -> Result<S::Ok, S::Error> {
    let at = OffsetDateTime::from((*at).clamp(UNIX_EPOCH, UNIX_EPOCH + END));
    let (hour, minute, second, milli) = at.to_hms_milli();
    to.collect_str(&format_args!("{}T{hour:02}:{minute:02}:{second:02}.{milli:03}Z", at.date()))
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<SystemTime, D::Error> {
    let text = String::deserialize(from)?;
    let at = OffsetDateTime::parse(&text, &Rfc3339).map_err(D::Error::custom)?;

    // Not every platform can represent earlier times.
    if at < OffsetDateTime::UNIX_EPOCH {
        return Err(D::Error::custom("the time is before 1970"));
    }
    Ok(at.into())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, value};

    use super::*;

    #[test]
    fn times_are_written_and_read_as_by_humantime() {
        let steps = (0..1000).map(|step| Duration::new(253_402_300, 1_999_900) * step);

        for at in steps.chain([END]).map(|since| UNIX_EPOCH + since) {
            let text = humantime::format_rfc3339_millis(at).to_string();
            assert_eq!(serialize(&at, value::Serializer).unwrap(), text);
            assert_eq!(deserialize(Value::from(&*text)).ok(), humantime::parse_rfc3339(&text).ok());
        }
        assert!(deserialize(Value::from("0001-01-01T00:00:00Z")).is_err());
    }
}
