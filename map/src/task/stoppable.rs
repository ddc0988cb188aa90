//! A task that can be dropped synchronously.
//!
//! An aborted tokio task keeps what it owns until its runtime gets to it. A map must instead free
//! its name before `drop` returns, so that it can be opened again immediately.

use std::future::poll_fn;
use std::sync::{Arc, Mutex, Weak};
use std::task::{Poll, Waker};

use futures_util::future::BoxFuture;

use crate::replica::lock;

pub(crate) type Task = BoxFuture<'static, ()>;

struct Slot {
    task: Option<Task>,
    waker: Waker,
}

/// Stops a task. It is weak, so that the task also ends if its runtime drops it.
pub(crate) struct Stopper(Weak<Mutex<Slot>>);

/// Returns the future to spawn in place of `task`, and its stopper.
pub(crate) fn stoppable(task: Task) -> (Task, Stopper) {
    let slot = Arc::new(Mutex::new(Slot { task: Some(task), waker: Waker::noop().clone() }));
    let stopper = Stopper(Arc::downgrade(&slot));

    let runner = poll_fn(move |cx| {
        let mut slot = lock(&slot);
        slot.waker.clone_from(cx.waker());
        slot.task.as_mut().map_or(Poll::Ready(()), |task| task.as_mut().poll(cx))
    });
    (Box::pin(runner), stopper)
}

impl Stopper {
    /// Drops the task, after waiting for a poll that is in progress.
    pub(crate) fn stop(&self) {
        if let Some(slot) = self.0.upgrade() {
            let mut slot = lock(&slot);
            slot.task = None;
            slot.waker.wake_by_ref();
        }
    }
}
