//! The runtimes of commands and nodes.

use std::{io, thread};

use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::oneshot;
use tokio::task::{JoinError, JoinSet};

use crate::exit::Failure;

fn no_threads(error: io::Error) -> Failure {
    Failure::failed(format!("cannot start threads: {error}"))
}

fn build() -> Result<Runtime, Failure> {
    Builder::new_current_thread().enable_all().build().map_err(no_threads)
}

/// Runs a command on this thread.
pub(crate) fn block_on(command: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    build()?.block_on(command)
}

/// Also starts a thread for a node, so that requests, files and output never delay gossip. A second
/// worker would be woken for nearly every message, only to find no work.
pub(crate) fn block_on_with_node_thread(
    command: impl AsyncFnOnce(&Handle) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let thread = RuntimeThread::start("node")?;
    block_on(command(&thread.handle))
}

/// A runtime on its own thread, which stops when this is dropped.
pub(crate) struct RuntimeThread {
    pub(crate) handle: Handle,
    _running: oneshot::Sender<()>,
}

impl RuntimeThread {
    pub(crate) fn start(name: &str) -> Result<RuntimeThread, Failure> {
        let runtime = build()?;
        let handle = runtime.handle().clone();
        let (running, stopped) = oneshot::channel();
        let serve = move || runtime.block_on(stopped);
        thread::Builder::new().name(name.into()).spawn(serve).map_err(no_threads)?;
        Ok(RuntimeThread { handle, _running: running })
    }
}

/// Returns when one of the tasks has panicked. Cancel-safe.
pub(crate) async fn first_panic(tasks: &mut JoinSet<()>) -> JoinError {
    while let Some(ended) = tasks.join_next().await {
        if let Err(panic) = ended {
            return panic;
        }
    }
    std::future::pending().await
}
