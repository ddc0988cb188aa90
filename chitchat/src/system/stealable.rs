//! Keeps a node's tasks from waiting behind an application task that wakes them and then blocks.
//!
//! Tokio puts a woken task into the *LIFO slot* of the current worker, which runs it next. Other
//! workers cannot steal from that slot, even if they are idle.
//!
//! This module can be removed once tokio lets them (<https://github.com/tokio-rs/tokio/issues/4941>).
//! Version 1.51.0 did, but that was reverted because it slowed down other workloads. The runtime's
//! `Builder::disable_lifo_slot` avoids the problem too, but it requires `tokio_unstable`, and only
//! the application can call it.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use tokio::runtime::Handle;
use tokio::task;

/// Returns the current runtime, if one of its workers can take over from another.
#[must_use]
pub fn runtime_with_several_workers() -> Option<Handle> {
    Handle::try_current().ok().filter(|runtime| runtime.metrics().num_workers() > 1)
}

/// Lets other workers steal the task that the caller has just spawned or woken.
pub fn vacate_lifo_slot() {
    // Timers, sockets and other threads also wake tasks, but then no task is running that could
    // block the worker.
    let is_in_task = task::try_id().is_some();
    if is_in_task && let Some(runtime) = runtime_with_several_workers() {
        // This takes the slot. Tokio moves the previous task to a queue, and unparks a worker.
        runtime.spawn(async {});
    }
}

/// Runs `future`, and calls [`vacate_lifo_slot`] whenever another task wakes it.
///
/// That unparks a thread, so use it only for futures that application code can wake. Tokio must
/// poll the result with the waker of one task.
pub async fn stealable<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    if runtime_with_several_workers().is_none() {
        return future.await;
    }

    let inner = poll_fn(|cx| Poll::Ready(cx.waker().clone())).await;
    let waker = Waker::from(Arc::new(VacatingWaker { inner, task: task::try_id() }));
    poll_fn(|_| future.as_mut().poll(&mut Context::from_waker(&waker))).await
}

struct VacatingWaker {
    inner: Waker,
    /// The task that `inner` wakes.
    task: Option<task::Id>,
}

impl Wake for VacatingWaker {
    fn wake(self: Arc<Self>) {
        self.inner.wake_by_ref();

        let wakes_itself = task::try_id() == self.task;
        if !wakes_itself {
            vacate_lifo_slot();
        }
    }
}
