//! The interface for keeping keys over restarts.

use std::io;
use std::time::Duration;

/// Stores the keys that clients of a [control router](crate::Admin::control_router) write.
pub trait KeyStore: Send + Sync {
    /// Stores a group of writes in the given order, in which a key can occur several times. Keep all
    /// or none, also if the process is killed. This runs on a thread that may block, never
    /// concurrently with itself, and is not cancelled if a client disconnects.
    ///
    /// Once the writes are on the disk, call `apply` once. It changes the node, and returns for each
    /// write whether the node has accepted it. Undo the others before returning.
    ///
    /// # Errors
    ///
    /// If the writes cannot be stored. Do not call `apply` then. All clients of the group get the
    /// message, with status 507.
    fn write(
        &self,
        writes: &[(&str, KeyWrite<'_>)],
        apply: &mut dyn FnMut() -> Vec<bool>,
    ) -> io::Result<()>;

    /// Whether a write may change what is stored. If not, it need not wait for the disk. Must not
    /// block.
    fn is_affected_by(&self, _key: &str, _write: KeyWrite<'_>) -> bool {
        true
    }

    /// Whether a client's value is stored for the key. After a restart, a `chitchat hold` that is
    /// still running yields to such a value, whereas it replaces a configured one. Must not block.
    fn has_value(&self, _key: &str) -> bool {
        false
    }

    /// Reports each change of a key, in order, as soon as the node has applied it. Must not block.
    ///
    /// `expiring` has the key's value and time to live if it is worth storing in the background: it
    /// was set for at least a minute or deleted with a delay, and is not held. Otherwise, any such
    /// value from an earlier call is outdated.
    fn record_change(&self, _key: &str, _expiring: Option<(&str, Duration)>) {}

    /// The error, while the store is known not to work. It becomes a problem in the node's
    /// [condition](crate::api::NodeCondition). If a group fails with a fault, each client's change is
    /// first tried again on its own. Must not block.
    fn fault(&self) -> Option<String> {
        None
    }
}

/// What a client does to a key, as far as it matters after a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyWrite<'a> {
    /// Sets it to this value, without a time to live.
    Set(&'a str),
    /// Deletes it, immediately or after a delay.
    Delete,
    /// Sets it with a time to live, or stops holding it. Either replaces a stored value.
    Temporary,
}
