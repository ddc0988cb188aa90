//! Request headers that the agent's commands send. They are not part of the API.

use std::str::FromStr;

use axum::http::HeaderMap;

/// The client has no use for values of more bytes, so descriptions of nodes may omit them.
pub const MAX_VALUE_LEN: &str = "chitchat-max-value-len";

/// The random number of a client that renews or deletes a key. The key stays while another
/// holder has a lease.
pub const HOLDER: &str = "chitchat-holder";

/// How many milliseconds ago that holder has started. If a key has several, the newest one's value
/// takes precedence.
pub const HELD_FOR: &str = "chitchat-held-for";

pub(crate) fn number<T: FromStr>(headers: &HeaderMap, name: &str) -> Option<T> {
    headers.get(name)?.to_str().ok()?.parse().ok()
}
