//! The context that an application receives when a test cluster starts it on a node.

use tokio::sync::watch;

use super::process::Process;
use crate::handle::ChitchatHandle;

/// The context that an application receives each time its node starts.
///
/// Clones refer to the same run of the node.
///
/// ```
/// use chitchat::testing::{ClusterBuilder, TestNode, for_each_seed};
///
/// /// What `main` of the application does once it has a handle.
/// fn application(node: &TestNode) {
///     let handle = node.handle().clone();
///     node.spawn(async move {
///         let (_, mut events) = handle.events();
///         while let Some(event) = events.next().await {
///             let _ = event; // react
///         }
///     });
/// }
///
/// for_each_seed(2, async |seed| {
///     let mut cluster = ClusterBuilder::new(seed, 3).start_with(application).await;
///     cluster.until_converged().await;
/// });
/// ```
#[derive(Clone)]
pub struct TestNode {
    pub(super) index: usize,
    pub(super) run: u64,
    pub(super) seed: u64,
    pub(super) handle: ChitchatHandle,
    pub(super) process: Process,
    pub(super) stopping: watch::Sender<bool>,
}

impl TestNode {
    /// Returns the number of the node in its cluster, starting at 0.
    #[must_use]
    pub fn index(&self) -> usize {
        self.index
    }

    /// Returns the number of this run: 0 for the first, 1 after the first restart.
    #[must_use]
    pub fn run(&self) -> u64 {
        self.run
    }

    /// Returns a seed for the application's randomness.
    ///
    /// It is derived from the seed of the cluster, and differs for each node and run.
    #[must_use]
    pub fn seed(&self) -> u64 {
        self.seed
    }

    /// Returns the node's handle.
    #[must_use]
    pub fn handle(&self) -> &ChitchatHandle {
        &self.handle
    }

    /// Starts a task that belongs to the node's process.
    ///
    /// The task is suspended while the node is [paused](super::Cluster::pause), is dropped when the
    /// node [crashes](super::Cluster::crash), and fails the test if it panics.
    ///
    /// Tasks that you start with [`tokio::spawn`] do none of this.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.process.spawn(task);
    }

    /// Waits until [`Cluster::leave`](super::Cluster::leave) asks the application to shut down.
    ///
    /// This stands in for a termination signal.
    pub fn stopping(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut stopping = self.stopping.subscribe();
        async move {
            // If the sender is gone, so is the process.
            let _ = stopping.wait_for(|stopping| *stopping).await;
        }
    }
}

impl std::fmt::Debug for TestNode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { index, run, handle, .. } = self;
        f.debug_struct("TestNode")
            .field("index", index)
            .field("run", run)
            .field("handle", handle)
            .finish_non_exhaustive()
    }
}
