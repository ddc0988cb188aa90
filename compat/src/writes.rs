//! Passes a program's writes to the native node.
//!
//! Writes wait in a queue until the program releases the view's lock, and are then applied together
//! and in order. Each gets its own version, as in 0.13.
//!
//! The native handle does not take that lock, so its writes could overtake queued ones. To prevent
//! that, it applies the queued writes of a key before it writes that key, and all queued writes
//! before it leaves.

use std::collections::HashSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use chitchat::__internal::{ID_KEY, ListedWrite, set_deferred_writer, write_deferred};
use chitchat::{ChitchatHandle, ClusterStateSnapshot, Error, WeakChitchatHandle, WriteError};
use tokio::sync::Notify;
use tracing::error;

use crate::VersionedValue;

/// The writes that are not yet applied to the native node.
pub(crate) struct WriteQueue {
    ttl: Duration,
    /// Held while writes are applied, so that no later write overtakes them.
    waiting: Mutex<Waiting>,
    pub(crate) on_write: Notify,
}

#[derive(Default)]
struct Waiting {
    node: Option<WeakChitchatHandle>,
    writes: Vec<ListedWrite>,
    /// The keys of `writes`.
    keys: HashSet<String>,
}

impl Waiting {
    fn running_node(&self) -> Option<ChitchatHandle> {
        self.node.as_ref()?.upgrade().filter(|node| !node.is_closed())
    }
}

impl WriteQueue {
    pub(crate) fn new(grace_period: Duration) -> WriteQueue {
        // The node rejects a time to live of zero.
        let ttl = grace_period.max(Duration::from_millis(1));
        WriteQueue { ttl, waiting: Mutex::default(), on_write: Notify::new() }
    }

    pub(crate) fn connect(self: &Arc<Self>, node: &ChitchatHandle) {
        self.lock().node = Some(node.downgrade());
        let queue = Arc::clone(self);
        set_deferred_writer(node, Box::new(move |node, selects| queue.flush(node, selects)));
    }

    /// Queues a write, unless the key is reserved or no node is running.
    pub(crate) fn push(&self, key: &str, entry: &VersionedValue) {
        self.on_write.notify_one();
        if key == ID_KEY {
            error!(key, "write dropped: the key is reserved; choose another key");
            return;
        }

        let mut waiting = self.lock();
        if waiting.running_node().is_some() {
            let value = entry.readable().map(str::to_owned);
            let ttl = entry.expires().then_some(self.ttl);
            waiting.writes.push(ListedWrite { key: key.to_owned(), value, ttl });
            waiting.keys.insert(key.to_owned());
        }
    }

    /// Returns the native node's snapshot, unless it is stale for this key because a write is still
    /// queued.
    pub(crate) fn snapshot_for(&self, key: &str) -> Option<Arc<ClusterStateSnapshot>> {
        let waiting = self.lock();
        let is_current = key != ID_KEY && !waiting.keys.contains(key);
        let node = waiting.running_node()?;
        is_current.then(|| node.snapshot())
    }

    /// Applies the queued writes of the selected keys as one batch. The 0.13 API cannot return an
    /// error, so rejected writes are logged, and the others are still applied.
    pub(crate) fn flush(&self, node: &ChitchatHandle, selects: &dyn Fn(&str) -> bool) {
        let mut waiting = self.lock();
        let due: HashSet<String> = waiting.keys.extract_if(|key| selects(key)).collect();
        if due.is_empty() {
            return;
        }

        let writes = waiting.writes.extract_if(.., |write| due.contains(&write.key)).collect();
        let rejected = apply(node, writes);

        // Unlock before logging, because a `tracing` subscriber may write keys too.
        drop(waiting);
        for (error, writes) in rejected {
            let key = writes.first().map(|write| write.key.chars().take(100).collect::<String>());
            error!(writes = writes.len(), first_key = ?key.unwrap_or_default(), %error, "writes dropped");
        }
    }

    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Applies all writes that the node accepts. Returns each error with the writes that caused it.
fn apply(node: &ChitchatHandle, mut writes: Vec<ListedWrite>) -> Vec<(Error, Vec<ListedWrite>)> {
    let mut rejected = Vec::new();
    while !writes.is_empty()
        && let Err(error) = write_deferred(node, &writes)
    {
        let mut causes: Vec<_> = writes.extract_if(.., |write| is_cause(&error, write)).collect();
        if causes.is_empty() {
            // The error concerns the batch as a whole.
            causes = std::mem::take(&mut writes);
        }
        rejected.push((error, causes));
    }
    rejected
}

/// Returns whether this write alone would have caused the error.
fn is_cause(error: &Error, write: &ListedWrite) -> bool {
    let ListedWrite { key, value, .. } = write;
    let value_len = value.as_ref().map_or(0, String::len);
    match error {
        Error::Rejected(WriteError::EmptyKey) => key.is_empty(),
        Error::Rejected(WriteError::ReservedKey) => key.starts_with('\0'),
        Error::Rejected(WriteError::KeyTooLong { limit, .. }) => key.len() > *limit,
        Error::Rejected(WriteError::ValueTooLong { limit, .. }) => key.len() + value_len > *limit,
        _ => false,
    }
}
