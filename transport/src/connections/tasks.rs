//! Tasks that end with their transport.
//!
//! Each panic is logged. One that concerns a single peer ends only that dial or connection, so that
//! no peer can stop the node. If a task ends that all peers need, the transport closes.

use std::pin::Pin;
use std::sync::Mutex;

use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tracing::Instrument as _;

use crate::connections::lock;
use crate::unwind::catch_panic;

/// Boxed, because each distinct task type makes rustc compile much of the runtime's code again.
pub(crate) type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Runs tasks in the runtime and the log span in which the transport was opened.
#[derive(Debug)]
pub(crate) struct Tasks {
    /// `None` after the transport has ended.
    running: Mutex<Option<JoinSet<Option<()>>>>,
    runtime: Handle,
    span: tracing::Span,
}

impl Tasks {
    /// Call this within a runtime.
    pub(crate) fn new() -> Self {
        Self {
            running: Mutex::new(Some(JoinSet::new())),
            runtime: Handle::current(),
            span: tracing::Span::current(),
        }
    }

    /// Starts a task, unless the tasks have been [ended](Self::end).
    pub(crate) fn spawn(&self, task: Task) {
        if let Some(tasks) = lock(&self.running).as_mut() {
            // Remove finished tasks, so that they do not pile up.
            while tasks.try_join_next().is_some() {}
            tasks.spawn_on(log_panic(task).instrument(self.span.clone()), &self.runtime);
        }
    }

    /// Ends all tasks. No more can be started.
    pub(crate) fn end(&self) {
        if let Some(mut tasks) = lock(&self.running).take() {
            tasks.abort_all();
        }
    }
}

/// Runs a future to its end. `None` if it has panicked.
pub(crate) async fn log_panic<F: Future + Unpin>(future: F) -> Option<F::Output> {
    let log = |panic: &String| tracing::error!(panic, "a task of the transport panicked");
    catch_panic(future).await.inspect_err(log).ok()
}
