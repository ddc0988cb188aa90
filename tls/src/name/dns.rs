//! Labels of DNS names.

use crate::name::segment::SanError;

/// Marks a DNS name among SANs and in a template, as in openssl's notation.
pub(crate) const PREFIX: &str = "DNS:";

/// The name behind [`PREFIX`]. `None` for anything else, including a URI with the scheme `dns`.
pub(crate) fn strip_prefix(san: &str) -> Option<&str> {
    let (prefix, name) = san.split_at_checked(PREFIX.len())?;
    (prefix.eq_ignore_ascii_case(PREFIX) && !name.starts_with("//")).then_some(name)
}

/// A label in lower case: a CA that issues one spelling of a name would issue all others.
pub(crate) fn decode(label: &str) -> Result<Vec<u8>, SanError> {
    if label.contains('*') {
        return Err(SanError::Wildcard);
    }
    let label = label.to_ascii_lowercase();
    if is_label(&label) { Ok(label.into_bytes()) } else { Err(SanError::NotALabel) }
}

/// Whether a DNS name can contain this id.
pub(crate) fn is_label(id: &str) -> bool {
    (1..=63).contains(&id.len())
        && id.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_'))
}
