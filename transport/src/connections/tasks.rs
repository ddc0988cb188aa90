//! Background tasks that are aborted when their transport closes.
//!
//! Every panic is logged. A panic in a dial or a connection affects only that peer, so that no peer
//! can stop the node. If an essential task exits, the hub closes the transport.

use std::pin::Pin;
use std::sync::Mutex;

use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tracing::Instrument as _;

use crate::connections::lock;
use crate::unwind::catch_panic;

/// A boxed task. Each distinct task type would make rustc compile much of the runtime again.
pub(crate) type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Runs tasks in the runtime and the log span in which the transport was opened.
#[derive(Debug)]
pub(crate) struct Tasks {
    /// `None` after the transport has closed.
    running: Mutex<Option<JoinSet<Option<()>>>>,
    runtime: Handle,
    span: tracing::Span,
}

impl Tasks {
    /// Captures the current runtime and span. Panics outside a runtime.
    pub(crate) fn new() -> Self {
        Self {
            running: Mutex::new(Some(JoinSet::new())),
            runtime: Handle::current(),
            span: tracing::Span::current(),
        }
    }

    /// Starts a task, unless the tasks have been [aborted](Self::abort).
    pub(crate) fn spawn(&self, task: Task) {
        if let Some(tasks) = lock(&self.running).as_mut() {
            // Remove finished tasks, so that they do not pile up.
            while tasks.try_join_next().is_some() {}
            tasks.spawn_on(log_panic(task).instrument(self.span.clone()), &self.runtime);
        }
    }

    /// Aborts all tasks, and prevents new ones from starting.
    pub(crate) fn abort(&self) {
        if let Some(mut tasks) = lock(&self.running).take() {
            tasks.abort_all();
        }
    }
}

/// Runs a future to completion. If it panics, logs the panic and returns `None`.
pub(crate) async fn log_panic<F: Future + Unpin>(future: F) -> Option<F::Output> {
    let log = |panic: &String| tracing::error!(panic, "a task of the transport panicked");
    catch_panic(future).await.inspect_err(log).ok()
}

/// Awaits an optional branch of a `select!`. Without a future, it never finishes.
pub(crate) async fn if_any<F: Future>(future: Option<F>) -> F::Output {
    match future {
        Some(future) => future.await,
        None => std::future::pending().await,
    }
}
