//! A simulated process that can be paused and killed.
//!
//! It owns the tasks of one node and its application. tokio only runs a [`TaskRunner`] for each, so
//! a simulated crash can drop the tasks synchronously, before they send anything else.

use std::any::Any;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use crate::system::watchdog::Task;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Running,
    Paused,
    Ended,
}

struct TaskEntry {
    /// `None` while the task is being polled.
    task: Option<Task>,
    /// Wakes the task's runner when the process is resumed or killed.
    waker: Option<Waker>,
}

struct State {
    phase: Phase,
    /// In the order in which they were started. The node's driver is the first.
    tasks: BTreeMap<u64, TaskEntry>,
    /// The id of the next task.
    next: u64,
    /// Messages of tasks that panicked.
    panics: Vec<String>,
}

/// The tasks of one run of a node.
#[derive(Clone)]
pub(super) struct Process(Arc<Mutex<State>>);

impl Process {
    pub(super) fn new() -> Process {
        let state =
            State { phase: Phase::Running, tasks: BTreeMap::new(), next: 0, panics: Vec::new() };
        Process(Arc::new(Mutex::new(state)))
    }

    /// Locks the state. No application code may run under this lock.
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs a task as part of the process. If the process has ended, the task is dropped.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let id = {
            let mut state = self.state();
            if state.phase == Phase::Ended {
                return;
            }
            let id = state.next;
            state.next += 1;
            state.tasks.insert(id, TaskEntry { task: Some(Box::pin(task)), waker: None });
            id
        };

        tokio::spawn(TaskRunner { process: self.clone(), id });
    }

    /// Stops polling the tasks. Their timers continue, and messages are queued.
    pub(super) fn pause(&self) {
        self.state().phase = Phase::Paused;
    }

    /// Resumes the process, and wakes its tasks in the order in which they were started.
    pub(super) fn resume(&self) {
        let wakers: Vec<Waker> = {
            let mut state = self.state();
            state.phase = Phase::Running;
            state.tasks.values_mut().filter_map(|entry| entry.waker.take()).collect()
        };
        wakers.into_iter().for_each(Waker::wake);
    }

    /// Drops all tasks immediately. The driver goes first, so that writes in the destructors of
    /// other tasks are not sent.
    pub(super) fn end(&self) {
        let tasks = {
            let mut state = self.state();
            state.phase = Phase::Ended;
            std::mem::take(&mut state.tasks)
        };

        for (_, entry) in tasks {
            drop(entry.task);
            if let Some(waker) = entry.waker {
                waker.wake();
            }
        }
    }

    /// Returns the number of unfinished tasks.
    pub(super) fn tasks(&self) -> usize {
        self.state().tasks.len()
    }

    /// Returns the messages of the tasks that have panicked since the last call.
    pub(super) fn take_panics(&self) -> Vec<String> {
        std::mem::take(&mut self.state().panics)
    }
}

/// The future that tokio runs. It polls the task while the process runs.
struct TaskRunner {
    process: Process,
    id: u64,
}

impl Future for TaskRunner {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        // Take the task out, so that it runs without the lock and can spawn others.
        let task = {
            let mut state = self.process.state();
            let phase = state.phase;
            let Some(entry) = state.tasks.get_mut(&self.id) else { return Poll::Ready(()) };
            entry.waker = Some(cx.waker().clone());
            if phase == Phase::Paused {
                return Poll::Pending;
            }
            entry.task.take()
        };
        let Some(mut task) = task else { return Poll::Ready(()) };

        let polled = catch_unwind(AssertUnwindSafe(|| task.as_mut().poll(cx)));
        let mut state = self.process.state();
        if let Ok(Poll::Pending) = polled
            && let Some(entry) = state.tasks.get_mut(&self.id)
        {
            entry.task = Some(task);
            return Poll::Pending;
        }

        // The task has finished or panicked, or the process was killed in the meantime.
        state.tasks.remove(&self.id);
        if let Err(payload) = polled {
            state.panics.push(panic_text(&*payload).to_owned());
        }
        // Drop the task without holding the lock.
        drop(state);
        Poll::Ready(())
    }
}

/// Returns the message of a panic.
pub(super) fn panic_text(payload: &(dyn Any + Send)) -> &str {
    let text = payload.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| payload.downcast_ref::<&str>().copied()).unwrap_or("a panic without a message")
}
