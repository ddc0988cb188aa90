//! Validates the labels (the parts between dots) of DNS names that identify nodes.

use crate::name::segment::SanError;

/// Marks a DNS name among SANs and in a template, as in openssl's notation.
pub(crate) const PREFIX: &str = "DNS:";

/// Returns the name after [`PREFIX`], or `None` for anything else, including a `dns://` URI.
pub(crate) fn strip_prefix(san: &str) -> Option<&str> {
    let (prefix, name) = san.split_at_checked(PREFIX.len())?;
    (prefix.eq_ignore_ascii_case(PREFIX) && !name.starts_with("//")).then_some(name)
}

/// Validates a label, and converts it to lower case.
///
/// Case must not distinguish nodes, because a CA that issues one spelling would issue all others.
pub(crate) fn decode(label: &str) -> Result<Vec<u8>, SanError> {
    if label.contains('*') {
        return Err(SanError::Wildcard);
    }
    let label = label.to_ascii_lowercase();
    if is_label(&label) { Ok(label.into_bytes()) } else { Err(SanError::NotALabel) }
}

/// Returns whether an id can be a label of a DNS name.
pub(crate) fn is_label(id: &str) -> bool {
    (1..=63).contains(&id.len())
        && id.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_'))
}
