//! What a program that stores the node's keys needs to know about them.

use std::time::Duration;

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

/// Returns the node's keys that have a time to live, each with its value and the time left.
#[must_use]
pub fn expiring_keys(node: &ChitchatHandle) -> Vec<(String, String, Duration)> {
    let (snapshot, now) = (node.snapshot(), node.shared().clock.now());
    let entries = snapshot.self_state().into_iter().flat_map(|own| own.iter_prefix(""));
    let expiring = entries.filter_map(|(key, entry)| {
        let time_left = entry.deadline()?.since(now);
        Some((key.to_owned(), entry.value()?.to_owned(), time_left))
    });
    expiring.collect()
}
