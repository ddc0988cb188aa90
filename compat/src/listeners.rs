//! Callbacks for changes of keys.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use crate::ChitchatId;

/// A key has a new value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyChangeEvent<'a> {
    /// The rest of the key, after the subscribed prefix.
    pub key: &'a str,
    /// Its value now.
    pub value: &'a str,
    /// The key's owner.
    pub node: &'a ChitchatId,
}

struct Listener {
    prefix: String,
    callback: Box<dyn Fn(KeyChangeEvent<'_>) + Send + Sync>,
}

#[derive(Default)]
pub(crate) struct Listeners(Mutex<Vec<Arc<Listener>>>);

impl Listeners {
    pub(crate) fn add(
        self: &Arc<Self>,
        prefix: String,
        callback: Box<dyn Fn(KeyChangeEvent<'_>) + Send + Sync>,
    ) -> ListenerHandle {
        let listener = Arc::new(Listener { prefix, callback });
        self.lock().push(Arc::clone(&listener));
        ListenerHandle { listeners: Arc::downgrade(self), listener: Arc::downgrade(&listener) }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.lock().is_empty()
    }

    pub(crate) fn call(&self, node: &ChitchatId, key: &str, value: &str) {
        // Call them without the lock, so that a callback can drop a handle.
        let listeners = self.lock().clone();
        for listener in listeners {
            if let Some(key) = key.strip_prefix(&listener.prefix) {
                (listener.callback)(KeyChangeEvent { key, value, node });
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Arc<Listener>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Ends a [subscription](crate::Chitchat::subscribe_event) when it is dropped.
pub struct ListenerHandle {
    listeners: Weak<Listeners>,
    listener: Weak<Listener>,
}

impl ListenerHandle {
    /// Keeps the subscription for as long as the node exists.
    pub fn forever(mut self) {
        self.listener = Weak::new();
    }
}

impl Drop for ListenerHandle {
    fn drop(&mut self) {
        // `own` keeps the callback alive until the lock is released. The callback may hold other
        // handles, and dropping those takes the lock again.
        if let Some((listeners, own)) = self.listeners.upgrade().zip(self.listener.upgrade()) {
            listeners.lock().retain(|listener| !Arc::ptr_eq(listener, &own));
        }
    }
}
