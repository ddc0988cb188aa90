//! Passes a program's writes to the native node.

use std::sync::Arc;
use std::time::Duration;

use chitchat::{Batch, Error, WriteError};
use tracing::error;

use crate::id::ID_KEY;
use crate::{NodeState, VersionedValue};

/// Applies what was written to a node's own state since the last call, as one batch. The program
/// cannot get an error, so a write that the node rejects is logged, and the others go on.
pub(crate) fn flush(own: &mut NodeState, node: &chitchat::ChitchatHandle, ttl: Duration) {
    let Some(owner) = &mut own.owner else { return };
    let keys = std::mem::take(&mut owner.written);
    let mut writes: Vec<(&Arc<str>, &Arc<VersionedValue>)> =
        keys.iter().filter_map(|key| own.key_values.get_key_value(key)).collect();
    if keys.contains(ID_KEY) {
        error!(key = ID_KEY, "write dropped: the key is reserved; choose another key");
        writes.retain(|(key, _)| &***key != ID_KEY);
    }
    while !writes.is_empty() {
        let mut batch = Batch::new();
        for (key, entry) in &writes {
            match entry.readable() {
                None => batch.delete(&***key),
                Some(value) if entry.expires() => batch.set_with_ttl(&***key, value, ttl),
                Some(value) => batch.set(&***key, value),
            };
        }
        let Err(error) = node.apply_batch(&batch) else { return };
        let before = writes.len();
        writes.retain(|(key, entry)| {
            let is_cause = is_cause(&error, key, &entry.value);
            if is_cause {
                error!(key = ?key.chars().take(100).collect::<String>(), %error, "write dropped");
            }
            !is_cause
        });
        if writes.len() == before {
            error!(writes = before, %error, "writes dropped");
            return;
        }
    }
}

/// Whether this write alone would have caused the error.
fn is_cause(error: &Error, key: &str, value: &str) -> bool {
    match error {
        Error::Rejected(WriteError::EmptyKey) => key.is_empty(),
        Error::Rejected(WriteError::ReservedKey) => key.starts_with('\0'),
        Error::Rejected(WriteError::KeyTooLong { limit, .. }) => key.len() > *limit,
        Error::Rejected(WriteError::ValueTooLong { limit, .. }) => key.len() + value.len() > *limit,
        _ => false,
    }
}
