//! Lets an application wait until a newly started node has a complete view of its cluster.

use crate::handle::ChitchatHandle;
use crate::types::error::Error;

impl ChitchatHandle {
    /// Waits until this node has a complete view of its cluster.
    ///
    /// Call this before making decisions based on the snapshot, such as which shards to serve. It
    /// returns immediately if this node is the only seed.
    ///
    /// A node is synced once it has caught up with a peer that is already synced. Unlike
    /// [`joined`](Self::joined), this keeps waiting if a transfer stalls. A node that is
    /// disconnected during its first transfer has joined, but is not synced.
    ///
    /// A new cluster has no synced peer. Seeds that have all just started wait six gossip intervals
    /// for a running member to dial them, or ten if a seed is silent, and then bootstrap a new
    /// cluster, even though one may exist that they cannot reach. In a running cluster, a dead or
    /// unknown seed gets six intervals to reply, unless its port is closed or there is no route to
    /// it.
    ///
    /// This waits indefinitely if no seed replies, or if the state of a live node exceeds this
    /// node's [limits](crate::Limits). A synced node stays synced during later partitions.
    ///
    /// This method is cancel-safe.
    ///
    /// ```no_run
    /// # async fn example(node: chitchat::ChitchatHandle) -> Result<(), chitchat::Error> {
    /// node.synced().await?;
    /// node.set("endpoint", "10.0.0.1:8080")?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`Error::Closed`] if the node stops before it is synced.
    pub async fn synced(&self) -> Result<(), Error> {
        self.wait_for(|progress| progress.synced.then_some(())).await
    }

    /// Returns whether the node is [synced](Self::synced), for use in a readiness check.
    #[must_use]
    pub fn is_synced(&self) -> bool {
        self.shared().progress.borrow().synced
    }
}
