//! Request headers that the agent's commands send. They are not part of the API. Earlier agents
//! ignore them, whereas they would reject a query parameter.

use std::str::FromStr;

use axum::http::HeaderMap;

/// The client has no use for values of more bytes, so descriptions of nodes may omit them.
pub const MAX_VALUE_LEN: &str = "chitchat-max-value-len";

/// The random number of a client that renews or deletes a key. The key stays while another
/// holder has a lease.
pub const HOLDER: &str = "chitchat-holder";

pub(crate) fn number<T: FromStr>(headers: &HeaderMap, name: &str) -> Option<T> {
    headers.get(name)?.to_str().ok()?.parse().ok()
}
