//! The interface for keeping keys over restarts.

use std::io;

/// Stores the keys that clients of a [control router](crate::Admin::control_router) write.
pub trait KeyStore: Send + Sync {
    /// Stores changes of one or several different keys. Keep all or none, also if the process is
    /// killed. This runs on a thread that may block, and is not cancelled if the client disconnects.
    ///
    /// Do what can fail first, then call `apply` once. It changes the node, and returns whether the
    /// node has accepted the changes. Keep them only then. Hold a lock throughout, so that the store
    /// and the node see concurrent changes in the same order.
    ///
    /// # Errors
    ///
    /// If the changes cannot be stored. The client gets the message, with status 507.
    fn write(
        &self,
        changes: &[(&str, KeyWrite<'_>)],
        apply: &mut dyn FnMut() -> bool,
    ) -> io::Result<Persistence>;

    /// The error, while the store is known not to work. It becomes a problem in the node's
    /// [condition](crate::api::NodeCondition). Must not block.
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

/// Whether the changes that a [`KeyStore`] has applied survive a restart.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Persistence {
    /// All that should survive has been stored.
    Stored,
    /// They are in effect, but could not be stored. The client gets this reason with its result.
    NotStored(String),
}

impl Persistence {
    pub(crate) fn into_reason(self) -> Option<String> {
        match self {
            Persistence::Stored => None,
            Persistence::NotStored(reason) => Some(reason),
        }
    }
}
