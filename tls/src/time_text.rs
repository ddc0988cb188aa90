//! Formats times for error messages.

use std::fmt;
use std::time::{SystemTime, UNIX_EPOCH};

use x509_parser::time::ASN1Time;

/// Formats a time like `2031-01-31 12:00:00 UTC`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Utc(pub(crate) SystemTime);

impl fmt::Display for Utc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.0.duration_since(UNIX_EPOCH).ok().map(|since| since.as_secs());
        let time =
            seconds.and_then(|seconds| ASN1Time::from_timestamp(seconds.try_into().ok()?).ok());
        let Some(time) = time.map(|time| time.to_datetime()) else {
            return f.write_str("a time out of range");
        };

        let (hour, minute, second) = time.to_hms();
        write!(f, "{} {hour:02}:{minute:02}:{second:02} UTC", time.date())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn times_are_readable() {
        assert_eq!(Utc(UNIX_EPOCH).to_string(), "1970-01-01 00:00:00 UTC");
        let later = UNIX_EPOCH + Duration::from_secs(1_700_000_000);
        assert_eq!(Utc(later).to_string(), "2023-11-14 22:13:20 UTC");
        assert_eq!(Utc(crate::secret::never()).to_string(), "9999-12-31 23:59:59 UTC");
        // Windows has no times after the year 30828.
        let never = UNIX_EPOCH + Duration::from_secs(if cfg!(windows) { 1 << 39 } else { 1 << 60 });
        assert_eq!(Utc(never).to_string(), "a time out of range");
    }
}
