//! A flag that is set once, and that tasks can wait for.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::Notify;

/// Unlike a `watch` channel, this wakes its tasks in a fixed order, as a seeded test needs.
#[derive(Debug, Default)]
pub(super) struct Signal {
    is_set: AtomicBool,
    changed: Notify,
}

impl Signal {
    pub(super) fn set(&self) {
        self.is_set.store(true, Ordering::SeqCst);
        self.changed.notify_waiters();
    }

    pub(super) fn is_set(&self) -> bool {
        self.is_set.load(Ordering::SeqCst)
    }

    pub(super) async fn wait(&self) {
        // Created before the check, so that it sees a notification that follows it.
        let changed = self.changed.notified();
        if !self.is_set() {
            changed.await;
        }
    }
}
