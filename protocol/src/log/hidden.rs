//! The keys that an application does not get when it asks for a prefix.

use crate::log::reserved::RESERVED_PREFIX;

/// The library keeps broadcasts in keys that begin with this.
const BROADCAST_PREFIX: &str = "chitchat:broadcast/";

/// Whether a key that starts with `prefix` is left out of its listings, events and replacements.
/// Reserved keys always are, and those of broadcasts unless `prefix` names them.
pub(crate) fn is_hidden(key: &str, prefix: &str) -> bool {
    key.starts_with(RESERVED_PREFIX)
        || key.starts_with(BROADCAST_PREFIX) && !prefix.starts_with(BROADCAST_PREFIX)
}
