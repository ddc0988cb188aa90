//! Waits for notifications in a `poll` function.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::sync::Notify;
use tokio::sync::futures::OwnedNotified;

/// Waits for a [`Notify`] whose owner calls `notify_waiters` after every change.
///
/// Readers are woken in the order in which they started to wait. A watch channel would wake them in
/// random order, and tests with paused time would not be repeatable.
pub(crate) struct Waiter {
    notify: Arc<Notify>,
    /// Receives every notification since its creation.
    notified: Pin<Box<OwnedNotified>>,
}

impl Waiter {
    pub(crate) fn new(notify: &Arc<Notify>) -> Waiter {
        let notify = Arc::clone(notify);
        Waiter { notified: Box::pin(Arc::clone(&notify).notified_owned()), notify }
    }

    /// Polls until `check` returns `Some`, calling it immediately and after every notification.
    pub(crate) fn poll<T>(
        &mut self,
        cx: &mut Context<'_>,
        mut check: impl FnMut() -> Option<T>,
    ) -> Poll<T> {
        loop {
            if let Some(found) = check() {
                return Poll::Ready(found);
            }

            ready!(self.notified.as_mut().poll(cx));
            // Subscribe again before the next check, so that no change can fall between the two.
            self.notified.set(Arc::clone(&self.notify).notified_owned());
        }
    }
}

impl Clone for Waiter {
    fn clone(&self) -> Waiter {
        Waiter::new(&self.notify)
    }
}

impl std::fmt::Debug for Waiter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Waiter")
    }
}
