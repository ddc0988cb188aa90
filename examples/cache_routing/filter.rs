//! Publishes the paths that a cache stores as a Bloom filter of up to 200 KiB, in 200 keys.
//!
//! Each write sends the whole value, and the node's later writes wait behind it. So each path belongs
//! to one small *part* of the filter, and a new path changes only that key.

use std::collections::BTreeMap;

use chitchat::{ChitchatHandle, LiveValues};
use siphasher::sip::SipHasher13;

use super::bloom::Bloom;

pub(crate) const PREFIX: &str = "bloom/";
const PARTS: u64 = 200;

pub(crate) type Filters = LiveValues<Bloom, String>;

/// Publishes the filter as one atomic update, and returns the number of keys that have changed.
pub(crate) fn publish(node: &ChitchatHandle, paths: &[String]) -> Result<u64, chitchat::Error> {
    let mut parts = BTreeMap::<String, Vec<&str>>::new();
    for path in paths {
        parts.entry(key_of(path)).or_default().push(path);
    }

    // This skips the keys whose values are unchanged.
    let parts = parts.into_iter().map(|(key, paths)| (key, Bloom::of(&paths).encode()));
    node.replace_prefix(PREFIX, parts)
}

pub(crate) fn may_store(filters: &Filters, cache: &str, path: &str) -> bool {
    filters.get(cache, &key_of(path)).is_some_and(|part| part.may_contain(path))
}

/// Returns the key of a path's part. Its hash is independent of those that `Bloom` uses.
fn key_of(path: &str) -> String {
    let hash = SipHasher13::new_with_keys(0, 1).hash(path.as_bytes());
    format!("{PREFIX}{}", hash % PARTS)
}
