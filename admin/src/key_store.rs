//! The interface for keeping keys over restarts.

use std::io;

/// Stores the keys that clients of a [control router](crate::Admin::control_router) write.
pub trait KeyStore: Send + Sync {
    /// Stores one change. `value` is `None` if the key is deleted or gets a time to live. This runs
    /// on a thread that may block, and is not cancelled if the client disconnects.
    ///
    /// Do what can fail first, then call `apply` once. It changes the node, and returns whether the
    /// node has accepted the change. Keep the change only then. Hold a lock throughout, so that the
    /// store and the node see concurrent changes in the same order.
    ///
    /// # Errors
    ///
    /// If the change cannot be stored. The client gets the message, with status 507.
    fn write(
        &self,
        key: &str,
        value: Option<&str>,
        apply: &mut dyn FnMut() -> bool,
    ) -> io::Result<()>;

    /// Like [`write`](Self::write), for changes of several different keys. Keep all or none, also
    /// if the process is killed.
    ///
    /// # Errors
    ///
    /// As for `write`. By default, always.
    fn write_all(
        &self,
        changes: &[(&str, Option<&str>)],
        apply: &mut dyn FnMut() -> bool,
    ) -> io::Result<()> {
        let _ = (changes, apply);
        let error = "this server cannot store several keys atomically; write them one by one";
        Err(io::Error::new(io::ErrorKind::Unsupported, error))
    }

    /// The error, while the store is known not to work. It becomes a problem in the node's
    /// [condition](crate::api::NodeCondition). Must not block.
    fn fault(&self) -> Option<String> {
        None
    }
}
