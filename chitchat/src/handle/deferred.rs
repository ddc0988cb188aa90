//! Lets a layer above the handle defer its writes, and still keep their order.
//!
//! `chitchat-compat` collects writes while a program holds its lock. If the program then writes the
//! same key through the handle, or leaves, the collected write must reach the node first.

use std::cell::LazyCell;
use std::collections::HashSet;

use chitchat_protocol::__internal::{ListedWrite, Writes};

use crate::handle::ChitchatHandle;
use crate::types::error::Error;

/// Applies the deferred writes of the keys that its second argument selects.
pub(crate) type Flush = Box<dyn Fn(&ChitchatHandle, &dyn Fn(&str) -> bool) + Send + Sync>;

/// Registers `flush`, which is then called before each write and before a leave. Only the first
/// registration has an effect.
pub fn set_deferred_writer(node: &ChitchatHandle, flush: Flush) {
    node.deferred().get_or_init(|| flush);
}

/// Applies writes atomically and in order, without a flush.
///
/// # Errors
///
/// Fails like [`ChitchatHandle::apply_batch`].
pub fn write_deferred(node: &ChitchatHandle, writes: &[ListedWrite]) -> Result<u64, Error> {
    node.shared().write_all(Writes::List(writes))
}

impl ChitchatHandle {
    /// Applies the deferred writes of the selected keys, if a deferred writer is registered.
    pub(crate) fn flush_deferred(&self, selects: impl Fn(&str) -> bool) {
        if let Some(flush) = self.deferred().get() {
            flush(self, &selects);
        }
    }

    /// Applies `writes` atomically, after any deferred writes of the same keys.
    pub(crate) fn write_after_deferred(&self, writes: Writes<'_>) -> Result<u64, Error> {
        // Most applications defer nothing, so build the set only on demand.
        let keys = LazyCell::new(|| writes.keys().collect::<HashSet<_>>());
        self.flush_deferred(|key| match writes {
            Writes::Prefix(prefix, _) => key.starts_with(prefix),
            _ => keys.contains(key),
        });
        self.shared().write_all(writes)
    }
}
