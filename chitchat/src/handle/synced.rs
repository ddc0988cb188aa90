//! Lets an application wait until a newly started node has a complete view of its cluster.

use chitchat_protocol::JoinStage;

use crate::handle::ChitchatHandle;
use crate::types::error::Error;

impl ChitchatHandle {
    /// Waits until this node has a complete view of its cluster.
    ///
    /// Call this before making decisions based on the snapshot, such as which shards to serve.
    ///
    /// A node is synced once it has caught up with a peer that is already synced. Unlike
    /// [`joined`](Self::joined), this keeps waiting if a transfer stalls. A node that is
    /// disconnected during its first transfer has joined, but is not synced.
    ///
    /// A seed cannot tell a restart from the start of a new cluster. If all seeds have just
    /// started, or this node has none, it waits six gossip intervals for a running member, or ten
    /// if a seed is silent. The nodes that can reach each other then bootstrap a new cluster. In a
    /// running cluster, a dead or unknown seed gets six intervals to reply, unless its port is
    /// closed or there is no route to it. If the cluster falls silent while this node joins, it waits
    /// a minute, and then syncs with the nodes that it can still reach.
    ///
    /// This waits indefinitely if no seed replies, unless this node is a seed itself and the ports
    /// of all others are closed. It also waits while the state of a live node exceeds this node's
    /// [limits](crate::Limits). A synced node stays synced during later partitions.
    ///
    /// This method is cancel-safe.
    ///
    /// ```no_run
    /// # async fn example(node: chitchat::ChitchatHandle) -> Result<(), chitchat::Error> {
    /// node.synced().await?;
    /// node.set("port", "8080")?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`Error::Closed`] if the node stops before it is synced.
    pub async fn synced(&self) -> Result<(), Error> {
        reach_stage(self, JoinStage::Synced).await
    }

    /// Returns whether the node is [synced](Self::synced).
    #[must_use]
    pub fn is_synced(&self) -> bool {
        join_stage(self) >= JoinStage::Synced
    }

    /// Returns whether the node has the state of its seeds, for use in a readiness check.
    ///
    /// Unlike [`is_synced`](Self::is_synced), this does not wait for a running cluster to contact
    /// its only seed. A first node is therefore ready immediately, and so are those that join it.
    /// Nor does it wait for a state that exceeds this node's [limits](crate::Limits).
    #[must_use]
    pub fn is_ready(&self) -> bool {
        join_stage(self) >= JoinStage::Ready
    }
}

/// Returns how far a node has joined its cluster.
#[must_use]
pub fn join_stage(node: &ChitchatHandle) -> JoinStage {
    node.shared().progress.borrow().stage
}

/// Waits until a node has reached this stage, or a later one.
///
/// # Errors
///
/// Returns [`Error::Closed`] if the node stops first.
pub async fn reach_stage(node: &ChitchatHandle, stage: JoinStage) -> Result<(), Error> {
    node.wait_for(|progress| (progress.stage >= stage).then_some(())).await
}
