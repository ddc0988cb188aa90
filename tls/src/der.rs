//! Reads DER structures for which the X.509 parsers have no type.

use x509_parser::asn1_rs::{Any, FromBer as _};

/// The bytes that precede a 32-byte Ed25519 private key in PKCS #8 (RFC 8410).
pub(crate) const ED25519_PKCS8_PREFIX: [u8; 16] = [
    0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20,
];

/// The maximum number of values that are read. No structure of interest has more, and without a
/// limit, hostile input could fill memory with tiny values.
const MAX_FIELDS: usize = 10;

/// Returns the fields of an encoded sequence, up to the first malformed one.
pub(crate) fn fields(sequence: &[u8]) -> Vec<Any<'_>> {
    Any::from_ber(sequence).map(|(_, sequence)| values(sequence.data)).unwrap_or_default()
}

/// Returns consecutive encoded values, up to the first malformed one.
pub(crate) fn values(mut bytes: &[u8]) -> Vec<Any<'_>> {
    let next = || {
        let (rest, value) = Any::from_ber(bytes).ok()?;
        bytes = rest;
        Some(value)
    };
    std::iter::from_fn(next).take(MAX_FIELDS).collect()
}

/// Strips the leading zeros from a big-endian number.
pub(crate) fn significant(number: &[u8]) -> &[u8] {
    &number[number.iter().take_while(|byte| **byte == 0).count()..]
}

/// Returns the length of a big-endian number in bits.
pub(crate) fn bits(number: &[u8]) -> usize {
    let number = significant(number);
    number.first().map_or(0, |first| 8 * number.len() - first.leading_zeros() as usize)
}
