//! Encodes and validates the segments (the parts between slashes) of a URI that identifies a node.
//!
//! That URI is a subject alternative name (SAN) in the node's certificate.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::error::debug_is_message;

/// Maximum length of a cluster or node id, in bytes of UTF-8.
pub const MAX_ID_LEN: usize = 255;

/// Everything except the unreserved characters of RFC 3986, section 2.3.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

debug_is_message!(SanError);

/// The reason why a SAN is not a valid node name.
#[derive(Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SanError {
    /// The SAN has no scheme, or no `://` after it.
    #[error("it is not a URI with a scheme and an authority")]
    NotAUri,
    /// The SAN is a valid URI, but does not match the template.
    #[error("it does not match the template")]
    OtherForm,
    /// The SAN is too long.
    #[error("it is longer than 4096 bytes")]
    TooLong,
    /// The SAN has an empty segment.
    #[error("it has an empty segment")]
    EmptyPart,
    /// A segment is `.` or `..`, which tools that resolve URIs remove.
    #[error("it has a dot segment")]
    DotSegment,
    /// The SAN has a query or a fragment.
    #[error("it has a query or a fragment")]
    QueryOrFragment,
    /// The authority has a user or a port.
    #[error("its authority has a user or a port")]
    UserOrPort,
    /// The SAN has a character that must be percent-encoded.
    #[error("it has a character that must be percent-encoded")]
    NotEncoded,
    /// The SAN has a percent sign without two hexadecimal digits.
    #[error("it has a percent sign without two hexadecimal digits")]
    BadPercent,
    /// An id is not valid UTF-8 after decoding.
    #[error("an id in it is not UTF-8")]
    NotUtf8,
    /// An id is longer than [`MAX_ID_LEN`] bytes after decoding.
    #[error("an id in it is longer than 255 bytes")]
    IdTooLong,
    /// The SAN is a DNS name with a wildcard, which many nodes could share.
    #[error("it has a wildcard")]
    Wildcard,
    /// A label of a DNS name is malformed.
    #[error("a label is not 1 to 63 letters, digits, hyphens and underscores")]
    NotALabel,
    /// The template is a DNS name, and the certificate's `chitchat:` URI names a different node.
    #[error("it contradicts the DNS name")]
    ContradictsDnsName,
}

/// The position of a segment in its URI, which determines the allowed characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place {
    Authority,
    Path,
}

impl Place {
    /// Returns the position of the segment with this index, counted from `://`.
    pub(crate) fn at(index: usize) -> Place {
        if index == 0 { Place::Authority } else { Place::Path }
    }
}

/// Percent-encodes an id.
pub(crate) fn encode(id: &str) -> String {
    // Unencoded, these two would be path navigation.
    match id {
        "." => "%2E".to_owned(),
        ".." => "%2E%2E".to_owned(),
        _ => utf8_percent_encode(id, RESERVED).to_string(),
    }
}

/// Decodes percent-encoding once, and strictly: an unencoded character that should have been
/// encoded is an error. So each id has only one form.
pub(crate) fn decode(part: &str, place: Place) -> Result<Vec<u8>, SanError> {
    if part.is_empty() {
        return Err(SanError::EmptyPart);
    }
    if matches!(part, "." | "..") {
        return Err(SanError::DotSegment);
    }

    let mut decoded = Vec::with_capacity(part.len());
    let mut bytes = part.bytes();
    while let Some(byte) = bytes.next() {
        decoded.push(match byte {
            b'%' => {
                let high = hex_digit(bytes.next()).ok_or(SanError::BadPercent)?;
                let low = hex_digit(bytes.next()).ok_or(SanError::BadPercent)?;
                high << 4 | low
            }
            b'?' | b'#' => return Err(SanError::QueryOrFragment),
            b'@' | b':' if place == Place::Authority => return Err(SanError::UserOrPort),
            // RFC 3986: `pchar` in section 3.3. `reg-name` in section 3.2.2 is the same without `@`
            // and `:`.
            b'-' | b'.' | b'_' | b'~' | b'!' | b'$' | b'&' | b'\'' | b'(' | b')' | b'*' | b'+'
            | b',' | b';' | b'=' | b':' | b'@' => byte,
            _ if byte.is_ascii_alphanumeric() => byte,
            _ => return Err(SanError::NotEncoded),
        });
    }
    Ok(decoded)
}

fn hex_digit(byte: Option<u8>) -> Option<u8> {
    match byte? {
        digit @ b'0'..=b'9' => Some(digit - b'0'),
        digit @ b'a'..=b'f' => Some(digit - b'a' + 10),
        digit @ b'A'..=b'F' => Some(digit - b'A' + 10),
        _ => None,
    }
}

/// Converts a decoded segment to an id.
pub(crate) fn check_id(decoded: Vec<u8>) -> Result<String, SanError> {
    if decoded.len() > MAX_ID_LEN {
        return Err(SanError::IdTooLong);
    }
    String::from_utf8(decoded).map_err(|_| SanError::NotUtf8)
}
