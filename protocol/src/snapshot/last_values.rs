//! Reads that also return an expired value, until its owner's deletion arrives.

use std::sync::Arc;

use super::NodeState;
use crate::log::is_hidden;

/// Like [`NodeState::get`], but includes an expired value.
pub fn last_value<'a>(state: &'a NodeState, key: &str) -> Option<&'a Arc<str>> {
    state.entries.get(key).filter(|_| !NodeState::is_reserved(key))?.stored()
}

/// Like [`NodeState::iter_prefix`], but includes expired values.
pub fn last_values<'a>(
    state: &'a NodeState,
    prefix: &'a str,
) -> impl Iterator<Item = (&'a str, &'a Arc<str>)> {
    let entries = state.entries.iter_from(prefix).map(|(key, entry)| (key.as_str(), entry));
    entries
        .take_while(move |(key, _)| key.starts_with(prefix))
        .filter(move |(key, _)| !NodeState::is_reserved(key) && !is_hidden(key, prefix))
        .filter_map(|(key, entry)| Some((key, entry.stored()?)))
}

/// Returns the keys with `prefix` whose [last value](last_value) or expiry may differ between two
/// states. The cost depends on the changes, because parts that both share are skipped.
pub fn changed_keys<'a>(
    before: &'a NodeState,
    after: &'a NodeState,
    prefix: &'a str,
) -> impl Iterator<Item = &'a str> {
    let pairs = before.entries.unshared(&after.entries, prefix);
    pairs
        .map(|pair| pair.key.as_str())
        .take_while(move |key| key.starts_with(prefix))
        .filter(move |key| !is_hidden(key, prefix))
}
