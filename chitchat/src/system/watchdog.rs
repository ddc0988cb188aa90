//! Wakes a node whose task is overdue because one worker of its runtime is blocked.
//!
//! An application task that blocks can stall a node in two ways, although other workers are idle:
//!
//! - Its worker was the one that polled timers and sockets, and the others stay parked
//!   (<https://github.com/tokio-rs/tokio/issues/4730>).
//! - The node's task has just yielded on that worker, which resumes it only after other tasks.
//!
//! A wake from outside the runtime unparks a worker, which runs the node and then takes over the
//! polling. It has no effect if all workers are blocked, so peers still detect a hung application.
//!
//! Tokio's `Builder::enable_eager_driver_handoff` addresses the first case, but it is off by
//! default, requires `tokio_unstable`, and only the application can call it. This module can be
//! removed once that is the default, and idle workers can also steal a task that has just yielded.

use std::future::poll_fn;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Poll, Waker};
use std::thread;
use std::time::{Duration, Instant};

use futures_core::future::BoxFuture;

use crate::system::stealable::runtime_with_several_workers;

/// The task that drives a node.
pub(crate) type Task = BoxFuture<'static, ()>;

/// A node is overdue if its task has not run for this many gossip intervals. It normally runs in
/// each, and peers tolerate about six. A lower value would wake the thread more often when idle.
const OVERDUE_AFTER_INTERVALS: u32 = 2;

static REGISTRY: Mutex<Registry> = Mutex::new(Registry { tasks: Vec::new(), has_thread: false });
static TASK_ADDED: Condvar = Condvar::new();

struct Registry {
    /// Weak, because a waker keeps parts of its runtime alive.
    tasks: Vec<Weak<Watched>>,
    /// The thread never exits. It waits without a timeout while there are no tasks.
    has_thread: bool,
}

/// A node's task, as the thread sees it.
struct Watched {
    waker: Waker,
    timeout: Duration,
    deadline: Mutex<Instant>,
}

impl Watched {
    fn extend_deadline(&self) {
        *lock(&self.deadline) = Instant::now() + self.timeout;
    }

    /// Wakes the task if it is overdue, and returns when to check again.
    fn check(&self, now: Instant) -> Instant {
        let deadline = *lock(&self.deadline);
        if now < deadline {
            return deadline;
        }

        self.waker.wake_by_ref();
        now + self.timeout
    }
}

/// Runs a node's task, which the watchdog wakes whenever it is overdue.
pub(crate) async fn watch(mut task: Task, gossip_interval: Duration) {
    if runtime_with_several_workers().is_none() {
        return task.await;
    }

    let waker = poll_fn(|cx| Poll::Ready(cx.waker().clone())).await;
    let timeout = gossip_interval * OVERDUE_AFTER_INTERVALS;
    let deadline = Mutex::new(Instant::now() + timeout);
    let watched = Arc::new(Watched { waker, timeout, deadline });
    if let Err(error) = register(&watched) {
        // The node works without the thread, and the next one to start tries again.
        tracing::debug!(%error, "cannot start the watchdog thread");
    }

    poll_fn(|cx| {
        watched.extend_deadline();
        task.as_mut().poll(cx)
    })
    .await;
}

/// Adds a task, and starts the thread if there is none yet.
fn register(watched: &Arc<Watched>) -> std::io::Result<()> {
    let mut registry = lock(&REGISTRY);
    registry.tasks.retain(|task| task.strong_count() > 0);
    registry.tasks.push(Arc::downgrade(watched));
    TASK_ADDED.notify_one();

    if !registry.has_thread {
        thread::Builder::new().name("chitchat-watch".into()).spawn(keep_checking)?;
        registry.has_thread = true;
    }
    Ok(())
}

fn keep_checking() {
    let mut registry = lock(&REGISTRY);
    loop {
        let now = Instant::now();
        let running = registry.tasks.iter().filter_map(Weak::upgrade);
        let next_check = running.map(|task| task.check(now)).min();

        registry = match next_check {
            Some(at) => {
                let waited = TASK_ADDED.wait_timeout(registry, at - now);
                waited.unwrap_or_else(PoisonError::into_inner).0
            }
            None => TASK_ADDED.wait(registry).unwrap_or_else(PoisonError::into_inner),
        };
    }
}

/// Ignores poisoning, because the data is valid at every step.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::task::Wake;

    use chitchat_test_support::wait::block_until;

    use super::*;

    struct WasWoken(AtomicBool);

    impl Wake for WasWoken {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    /// Adds a task that is already overdue, waits until it is woken, and ends it.
    fn expect_wake(timeout: Duration) {
        let was_woken = Arc::new(WasWoken(AtomicBool::new(false)));
        let waker = Waker::from(Arc::clone(&was_woken));
        let watched = Arc::new(Watched { waker, timeout, deadline: Mutex::new(Instant::now()) });

        register(&watched).unwrap();
        block_until("the task is woken", || was_woken.0.load(Ordering::Relaxed));
    }

    /// Other nodes in this process would also wake the thread, so this is not an integration test.
    #[test]
    fn a_new_task_is_watched_although_the_thread_is_idle_or_waits_for_another() {
        const SHORT: Duration = Duration::from_millis(1);
        const LONG: Duration = Duration::from_hours(1);

        expect_wake(SHORT);
        // Lets the thread find that no task is left. The test passes even if it has not.
        thread::sleep(SHORT * 50);

        expect_wake(LONG);
        expect_wake(SHORT);
    }
}
