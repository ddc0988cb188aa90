//! Checking the settings of a transport.

use std::fmt;
use std::ops::RangeInclusive;

/// A setting of a transport is out of range.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("{setting} is {value}; set it to between {min} and {max}")]
#[non_exhaustive]
pub struct SettingError {
    /// The name of the field.
    pub setting: &'static str,
    /// The rejected value, in milliseconds for a duration.
    pub value: usize,
    /// The minimum, given the other settings.
    pub min: usize,
    /// The maximum, given the other settings.
    pub max: usize,
}

impl fmt::Debug for SettingError {
    /// Prints the message, for `main` and `unwrap`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Checks settings in order. Each is given as its name, its value, and the allowed range.
///
/// ```
/// use chitchat_transport::__internal::check_settings;
///
/// let error = check_settings([("queue_bytes", 10, 64..=1_024)]).unwrap_err();
/// assert_eq!(error.to_string(), "queue_bytes is 10; set it to between 64 and 1024");
/// ```
///
/// # Errors
///
/// Returns an error for the first setting that is out of range.
pub fn check_settings(
    settings: impl IntoIterator<Item = (&'static str, usize, RangeInclusive<usize>)>,
) -> Result<(), SettingError> {
    for (setting, value, allowed) in settings {
        if !allowed.contains(&value) {
            let (min, max) = allowed.into_inner();
            return Err(SettingError { setting, value, min, max });
        }
    }
    Ok(())
}

/// Converts a duration to milliseconds, for use with [`check_settings`].
#[cfg(feature = "connections")]
pub(crate) fn setting_millis(duration: std::time::Duration) -> usize {
    usize::try_from(duration.as_millis()).unwrap_or(usize::MAX)
}
