//! Internal keys, which are hidden from an application that lists, watches or replaces a prefix.

use crate::log::reserved::RESERVED_PREFIX;

/// The library keeps broadcasts in keys that begin with this.
const BROADCAST_PREFIX: &str = "chitchat:broadcast/";

/// Returns whether an operation on `prefix` skips `key`, even if the key has that prefix.
///
/// The protocol's reserved keys are always skipped. Keys of broadcasts are skipped unless `prefix`
/// asks for them explicitly.
pub(crate) fn is_hidden(key: &str, prefix: &str) -> bool {
    key.starts_with(RESERVED_PREFIX)
        || (key.starts_with(BROADCAST_PREFIX) && !prefix.starts_with(BROADCAST_PREFIX))
}
