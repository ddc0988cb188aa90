//! Whether a node that has started may act on what it sees.

use chitchat_protocol::{NodeId, Timestamp};

use crate::error::Error;
use crate::handle::ChitchatHandle;
use crate::shared::Core;

impl ChitchatHandle {
    /// Waits until this node has seen its cluster, so that it can decide which work is its own.
    /// Returns at once if this node is the only seed. Cancel-safe.
    ///
    /// [`joined`](Self::joined) gives up on a state that stops arriving, so a node that is cut off
    /// during its first transfer has joined and sees only itself. This call goes on waiting: until
    /// the missing states have arrived, or their owners are dead while another peer is alive.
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

impl Core {
    /// See [`ChitchatHandle::synced`].
    pub(crate) fn is_synced(&self, now: Timestamp) -> bool {
        let (node, snapshot) = (&self.node, self.node.snapshot());
        if !node.has_caught_up() {
            return self.has_joined();
        }
        let incomplete = node.incomplete_at_join();
        if incomplete.is_empty() && snapshot.len() > 1 {
            return true;
        }
        // Without a live peer, the death of the others may be this node's own isolation.
        if snapshot.live_nodes().all(|state| snapshot.is_self(state.id())) {
            return false;
        }
        let transfers = node.transfers(now);
        let is_missing = |owner: &NodeId| {
            snapshot.node(owner).is_none() || transfers.iter().any(|it| it.owner == *owner)
        };
        let is_alive = |owner: &NodeId| {
            node.node_health(owner, now).is_some_and(|it| it.silence <= it.tolerated_silence)
        };
        !incomplete.iter().any(|owner| is_missing(owner) && is_alive(owner))
    }
}
