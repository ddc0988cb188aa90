//! Whether a node that has started may act on what it sees.

use crate::error::Error;
use crate::handle::ChitchatHandle;

impl ChitchatHandle {
    /// Waits until this node has seen its cluster, so that it can decide which work is its own.
    /// Returns at once if this node is the only seed. Cancel-safe.
    ///
    /// It returns when this node has everything that a peer has which is itself synced. In
    /// contrast, [`joined`](Self::joined) gives up on a state that stops arriving: a node that is
    /// cut off during its first transfer has joined, but sees only itself. This call goes on
    /// waiting.
    ///
    /// A new cluster has no synced peer. Seeds that have all just started wait six gossip intervals
    /// for a running member to dial them, or ten if a seed is silent, and then assume that the
    /// cluster is new. In a running cluster, a dead or unknown seed gets six intervals to reply,
    /// unless its address refuses or has no route.
    ///
    /// It waits for ever if nobody replies, or if the state of a live node exceeds the
    /// [limits](crate::Limits) of this one. Once it has returned it no longer waits, even during a
    /// later partition.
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
    /// [`Error::Closed`].
    pub async fn synced(&self) -> Result<(), Error> {
        self.wait_for(|progress| progress.synced.then_some(())).await
    }

    /// Whether [`synced`](Self::synced) would return at once, for a readiness check.
    #[must_use]
    pub fn is_synced(&self) -> bool {
        self.shared().progress.borrow().synced
    }
}
