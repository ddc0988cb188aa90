//! Values for tests that depend on the number of bytes on the wire.

use std::hash::{DefaultHasher, Hasher as _};

/// Returns `len` letters and digits that the wire format cannot compress.
#[must_use]
pub fn incompressible(len: usize) -> String {
    const ALPHABET: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";

    let mut hasher = DefaultHasher::new();
    let blocks = std::iter::repeat_with(|| {
        hasher.write_u8(0);
        hasher.finish().to_le_bytes()
    });
    let letter = |byte| char::from(ALPHABET[usize::from(byte) % ALPHABET.len()]);
    blocks.flatten().take(len).map(letter).collect()
}
