//! A Bloom filter: a compact set that can report false positives, but no false negatives.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use siphasher::sip::SipHasher13;

/// With 800 items, these parameters give about 1 % false positives.
const BYTES: usize = 1_024;
const HASHES: u64 = 7;

pub(crate) struct Bloom([u8; BYTES]);

impl Bloom {
    pub(crate) fn of(items: &[&str]) -> Bloom {
        let mut bytes = [0; BYTES];
        for bit in items.iter().flat_map(|item| bits_of(item)) {
            bytes[bit / 8] |= 1 << (bit % 8);
        }
        Bloom(bytes)
    }

    pub(crate) fn may_contain(&self, item: &str) -> bool {
        bits_of(item).all(|bit| self.0[bit / 8] & (1 << (bit % 8)) != 0)
    }

    /// Encodes the filter in base64, because values are strings.
    pub(crate) fn encode(&self) -> String {
        BASE64_STANDARD.encode(self.0)
    }

    /// Decodes a filter. The text comes from another node, so no input may cause a panic.
    pub(crate) fn decode(text: &str) -> Result<Bloom, String> {
        let bytes = BASE64_STANDARD.decode(text).map_err(|error| error.to_string())?;
        let len = bytes.len();
        bytes.try_into().map(Bloom).map_err(|_| format!("{len} bytes instead of {BYTES}"))
    }
}

/// Returns the positions of an item's bits.
///
/// All nodes must agree on them, which rules out `DefaultHasher`: it may change between releases.
fn bits_of(item: &str) -> impl Iterator<Item = usize> {
    let hash = |seed| SipHasher13::new_with_keys(seed, 0).hash(item.as_bytes());
    (0..HASHES).map(move |seed| hash(seed) as usize % (BYTES * 8))
}
