//! Request headers that the agent's commands send. They are not part of the API.

use std::str::FromStr;

use axum::http::HeaderMap;

/// The client has no use for values of more bytes, so descriptions of nodes may omit them.
pub const MAX_VALUE_LEN: &str = "chitchat-max-value-len";

/// The client has no use for keys of more bytes, so descriptions of nodes may end before the first.
/// With the length of the prefix, this selects a single key.
pub const MAX_KEY_LEN: &str = "chitchat-max-key-len";

/// The random number of a client that renews or deletes a key. The key stays while another
/// holder has a lease.
pub const HOLDER: &str = "chitchat-holder";

/// How many milliseconds ago that holder has started. If a key has several, the newest one's value
/// takes precedence.
pub const HELD_FOR: &str = "chitchat-held-for";

/// The [`Intent`] of a holder that sends a value, as a number.
pub const INTENT: &str = "chitchat-intent";

/// Why a holder sends its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Intent {
    /// To set the key for the first time, in place of any value.
    Acquire = 0,
    /// To set it again, unless another client has changed it.
    Renew = 1,
    /// Like `Renew`, but a key that has this value keeps its version and its deadline.
    Confirm = 2,
}

impl Intent {
    pub(crate) fn of(headers: &HeaderMap) -> Option<Intent> {
        let given: u64 = number(headers, INTENT)?;
        [Intent::Acquire, Intent::Renew, Intent::Confirm].into_iter().find(|it| *it as u64 == given)
    }
}

pub(crate) fn number<T: FromStr>(headers: &HeaderMap, name: &str) -> Option<T> {
    headers.get(name)?.to_str().ok()?.parse().ok()
}
