//! Formats times for error messages.

use std::fmt;
use std::time::{SystemTime, UNIX_EPOCH};

/// Formats a time like `2031-01-31 12:00:00 UTC`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Utc(pub(crate) SystemTime);

impl fmt::Display for Utc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // humantime formats the years 1970 to 9999.
        if !(UNIX_EPOCH..=crate::secret::never()).contains(&self.0) {
            return f.write_str("a time out of range");
        }
        let text = humantime::format_rfc3339_seconds(self.0).to_string();
        f.write_str(&text.replace('T', " ").replace('Z', " UTC"))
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
        // Windows has no times after the year 30828.
        let never = UNIX_EPOCH + Duration::from_secs(if cfg!(windows) { 1 << 39 } else { 1 << 60 });
        assert_eq!(Utc(never).to_string(), "a time out of range");
    }
}
