//! Seeds and addresses that the application discovers while its node runs.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use chitchat_protocol::{NodeId, NodeStatus};
use tokio::time::sleep;

use crate::builder::{check_seed, texts};
use crate::error::Error;
use crate::handle::ChitchatHandle;
use crate::seeds;

/// Together ten seconds, which is enough for a handshake on a slow link.
const REQUESTS: u32 = 20;
const REQUEST_INTERVAL: Duration = Duration::from_millis(500);
/// Contacts are rare and short, so they poll for the reply and cost the driver nothing.
const POLLS_PER_REQUEST: u32 = 20;

fn check(address: &str) -> Result<(), Error> {
    check_seed(address).map_err(|error| Error::BadSeed(Box::new(error)))
}

impl ChitchatHandle {
    /// Replaces the [seeds](crate::ChitchatConfigBuilder::seeds), for example with addresses from
    /// mDNS, SRV records or a database. Known members stay. Passing the same list again is cheap.
    ///
    /// Until the node has received the state of a cluster, [`joined`](Self::joined) waits for the
    /// current seeds, even if it returned earlier because there were none. After that, it never
    /// waits again.
    ///
    /// ```no_run
    /// # async fn example(node: chitchat::ChitchatHandle) -> Result<(), chitchat::Error> {
    /// node.set_seeds(["192.0.2.7:7280", "seed.example.org:7280"])?;
    /// node.joined().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::BadSeed`], [`Error::Closed`]. The seeds stay as they were.
    pub fn set_seeds<T: ToString>(&self, seeds: impl IntoIterator<Item = T>) -> Result<(), Error> {
        let names = texts(seeds);
        names.iter().try_for_each(|name| check(name))?;
        Ok(seeds::set(self.shared(), names)?)
    }

    /// Gossips with the node at `host:port` now, which merges the members that both know. Returns
    /// the id of that node, which is this node's own if the address leads only here. All addresses
    /// of a name are tried, for up to ten seconds. Cancel-safe.
    ///
    /// The address does not become a seed: it is not tried again later, and
    /// [`joined`](Self::joined) does not wait for it.
    ///
    /// # Errors
    ///
    /// [`Error::BadSeed`], [`Error::Unreachable`], [`Error::Closed`].
    pub async fn contact(&self, address: impl ToString) -> Result<NodeId, Error> {
        let address = address.to_string();
        check(&address)?;
        let reason = match seeds::look_up(&address).await {
            Ok(addrs) => match self.request_until_reply(&addrs).await? {
                Some(node_id) => return Ok(node_id),
                None => "no node of this cluster has replied".to_owned(),
            },
            Err(reason) => reason,
        };
        Err(Error::Unreachable { address, reason })
    }

    async fn request_until_reply(
        &self,
        addrs: &BTreeSet<SocketAddr>,
    ) -> Result<Option<NodeId>, Error> {
        let (shared, own_id) = (self.shared(), self.id().node_id);
        let begin = shared.clock.now();
        let mut peer = None;
        for _ in 0..REQUESTS {
            shared.with_node(|node, now| addrs.iter().for_each(|addr| node.contact(*addr, now)))?;
            shared.wake.notify_one();
            for _ in 0..POLLS_PER_REQUEST {
                sleep(REQUEST_INTERVAL / POLLS_PER_REQUEST).await;
                let core = shared.core()?;
                let responders = addrs.iter().map(|addr| core.node.responder_at(*addr, begin));
                if responders.clone().all(|responder| responder == Some(&own_id)) {
                    return Ok(Some(own_id));
                }
                peer = responders.flatten().find(|node_id| **node_id != own_id).cloned().or(peer);
                // The rest of the exchange may be lost. Rounds take over once the peer is a member.
                let state = peer.as_ref().and_then(|peer| core.node.snapshot().node(peer));
                if state.is_some_and(|state| state.status() == NodeStatus::Alive) {
                    return Ok(peer);
                }
            }
        }
        Ok(peer)
    }
}
