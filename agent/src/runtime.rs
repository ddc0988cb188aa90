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
    let runtime = build()?;
    let handle = runtime.handle().clone();
    let (_running, ended) = oneshot::channel::<()>();
    let serve = move || runtime.block_on(ended);
    thread::Builder::new().name("node".into()).spawn(serve).map_err(no_threads)?;
    block_on(command(&handle))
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
