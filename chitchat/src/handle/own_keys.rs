//! What a program that stores the node's keys needs to know about them.

use chitchat_protocol::__internal::Inspector;

use crate::handle::ChitchatHandle;
use crate::types::error::Error;

/// Checks a key and its value against the limits that do not depend on the node's state.
///
/// # Errors
///
/// Returns [`Error::Rejected`] if [`ChitchatHandle::set`] would always reject them.
pub fn check_entry(node: &ChitchatHandle, key: &str, value: &str) -> Result<(), Error> {
    Ok(Inspector::new(&node.shared().core_even_if_closed().node).check_entry(key, value)?)
}
