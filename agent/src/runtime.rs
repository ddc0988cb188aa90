//! Runtimes that do not delay the end of the process.
//!
//! Dropping a runtime waits for its blocking tasks, and a DNS lookup can hang for minutes.

use tokio::runtime::{Builder, Handle, Runtime};

use crate::exit::Failure;

fn build(builder: &mut Builder) -> Result<Runtime, Failure> {
    let runtime = builder.enable_all().build();
    runtime.map_err(|error| Failure::failed(format!("cannot start threads: {error}")))
}

/// Runs a command on this thread.
pub(crate) fn block_on(command: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    let runtime = build(&mut Builder::new_current_thread())?;
    let ended = runtime.block_on(command);
    runtime.shutdown_background();
    ended
}

/// Also starts a thread for a node, so that requests, files and output never delay gossip. A second
/// worker would be woken for nearly every message, only to find no work.
pub(crate) fn block_on_with_node_thread(
    command: impl AsyncFnOnce(&Handle) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let runtime = build(Builder::new_multi_thread().worker_threads(1).thread_name("node"))?;
    let ended = block_on(command(runtime.handle()));
    runtime.shutdown_background();
    ended
}
