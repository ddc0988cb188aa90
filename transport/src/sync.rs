//! Locking without poisoning, and waiting without a signal.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::sleep;

/// Locks a mutex and ignores poisoning, because nothing under this crate's locks can panic halfway.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Waits for a condition by polling it, which is cheap enough only during a shutdown.
pub(crate) async fn poll_until(is_done: impl Fn() -> bool) {
    while !is_done() {
        sleep(Duration::from_millis(2)).await;
    }
}
