//! The node's tasks and wall clock, for code that a test cluster should simulate with the node.

use crate::handle::ChitchatHandle;
use crate::system::watchdog::Task;

/// Starts a task in the node's runtime, or in its simulated process.
pub(crate) type Spawner = Box<dyn Fn(Task) + Send + Sync>;

impl ChitchatHandle {
    /// Starts a task on the runtime that the node runs on. You can call this from any thread.
    ///
    /// Unlike with [`tokio::spawn`], a cluster of `chitchat::testing` pauses and crashes the task
    /// together with its node. Otherwise, the task keeps running when the node stops. Give it a
    /// [weak handle](Self::downgrade), unless it should keep the node running. If the node has
    /// already stopped, the task may never run.
    pub fn spawn_task(&self, task: impl Future<Output = ()> + Send + 'static) {
        (self.inner.spawner)(Box::pin(task));
    }

    /// Returns the node's wall clock as Unix time in milliseconds, or 0 if it is before 1970.
    ///
    /// This is the host's clock, except in a cluster of `chitchat::testing`, where it follows
    /// virtual time and has the node's skew.
    #[must_use]
    pub fn wall_clock_ms(&self) -> u64 {
        self.shared().broadcasts.inbox.wall_clock_ms()
    }
}
