//! Seeds and addresses that the application discovers while its node runs.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use chitchat_protocol::__internal::Inspector;
use chitchat_protocol::{NodeId, NodeStatus};
use chitchat_transport::{Report, UnreachableReason};
use tokio::time::sleep;

use crate::driver::seeds::look_up;
use crate::handle::ChitchatHandle;
use crate::handle::readers::stream::NoticeStream;
use crate::shared::seeds;
use crate::system::background::warn_if_hung;
use crate::types::builder::{check_seed, texts};
use crate::types::error::Error;
use crate::types::notice::OperatorNotice;

/// A call of `contact` sends up to this many requests, one per [`REQUEST_INTERVAL`]. That takes ten
/// seconds, which is enough for a handshake on a slow link.
const MAX_REQUESTS: u32 = 20;
const REQUEST_INTERVAL: Duration = Duration::from_millis(500);
/// How many times `contact` checks for a reply after each request. Its calls are rare and short,
/// and polling needs no bookkeeping in the driver.
const POLLS_PER_REQUEST: u32 = 20;

fn check_address(address: &str) -> Result<(), Error> {
    check_seed(address).map_err(|error| Error::BadSeed(Box::new(error)))
}

impl ChitchatHandle {
    /// Replaces the node's [seeds](crate::ChitchatConfigBuilder::seeds).
    ///
    /// Use this with addresses from mDNS, SRV records or a database. Existing members are
    /// unaffected, and passing the same list again is cheap.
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
    /// Returns [`Error::BadSeed`] if a seed is not `host:port`, and [`Error::Closed`] if the node
    /// has stopped. The seeds are unchanged in either case.
    pub fn set_seeds<T: ToString>(&self, seeds: impl IntoIterator<Item = T>) -> Result<(), Error> {
        let names = texts(seeds);
        names.iter().try_for_each(|name| check_address(name))?;
        Ok(seeds::set(self.shared(), names)?)
    }

    /// Returns the seed addresses that have been resolved so far.
    #[must_use]
    pub fn seed_addrs(&self) -> Vec<SocketAddr> {
        self.shared().core_even_if_closed().seeds.addrs()
    }

    /// Gossips with the node at `host:port` immediately, which merges their member lists.
    ///
    /// Returns the id of that node, or this node's own id if the address leads only to itself.
    /// After resolving a name, it tries all the addresses for up to ten seconds. It fails early if
    /// the peer has a different secret or an untrusted certificate. This method is cancel-safe.
    ///
    /// The address does not become a seed: it is not tried again later, and
    /// [`joined`](Self::joined) does not wait for it.
    ///
    /// # Errors
    ///
    /// Returns [`Error::BadSeed`] if the address is not `host:port`, [`Error::Unreachable`] if no
    /// node of this cluster replies, and [`Error::Closed`] if this node has stopped.
    pub async fn contact(&self, address: impl ToString) -> Result<NodeId, Error> {
        let address = address.to_string();
        check_address(&address)?;

        let reason = match warn_if_hung("looking up a contact", look_up(&address)).await {
            Ok(addrs) => match self.request_until_reply(&addrs).await? {
                Ok(node_id) => return Ok(node_id),
                Err(reason) => reason,
            },
            Err(reason) => reason,
        };
        Err(Error::Unreachable { address, reason })
    }

    /// Sends requests to `addrs` until a node replies, and returns its id.
    ///
    /// The inner error explains why no node replied. The outer one means that this node has
    /// stopped.
    async fn request_until_reply(
        &self,
        addrs: &BTreeSet<SocketAddr>,
    ) -> Result<Result<NodeId, String>, Error> {
        let shared = self.shared();
        let own_id = self.id().node_id;
        let started_at = shared.clock.now();
        let mut peer = None;
        let mut rejections = Rejections::new(self.notices(), addrs);

        for _ in 0..MAX_REQUESTS {
            shared.with_node(|node, now| addrs.iter().for_each(|addr| node.contact(*addr, now)))?;
            shared.wake.notify_one();

            for _ in 0..POLLS_PER_REQUEST {
                sleep(REQUEST_INTERVAL / POLLS_PER_REQUEST).await;
                rejections.read_reports();
                if rejections.all_untrusted() && peer.is_none() {
                    return Ok(Err(rejections.reason));
                }

                let core = shared.core()?;
                let responders = addrs.iter().map(|addr| core.node.responder_at(*addr, started_at));
                if responders.clone().all(|responder| responder == Some(&own_id)) {
                    return Ok(Ok(own_id));
                }
                if let Some(other) = responders.flatten().find(|node_id| **node_id != own_id) {
                    peer = Some(other.clone());
                }

                // Keep asking until the peer is a live member, because the rest of the exchange may
                // be lost. From then on, the gossip rounds take over.
                let state = peer.as_ref().and_then(|peer| core.node.snapshot().node(peer));
                if state.is_some_and(|state| state.status() == NodeStatus::Alive) {
                    return Ok(peer.ok_or(rejections.reason));
                }
            }
        }

        Ok(peer.ok_or(rejections.reason))
    }
}

/// Returns whether a member that was removed as untrusted had this address, and is still dialled.
#[must_use]
pub fn has_untrusted_member_at(node: &ChitchatHandle, addr: &SocketAddr) -> bool {
    Inspector::new(&node.shared().core_even_if_closed().node).has_untrusted_member_at(addr)
}

/// Tracks the transport's reports of rejected handshakes at the addresses that `contact` tries.
struct Rejections {
    notices: NoticeStream,
    /// The addresses that may still reply: all but those where an untrusted node has answered.
    remaining: BTreeSet<SocketAddr>,
    /// Why no node has replied.
    reason: String,
}

impl Rejections {
    fn new(notices: NoticeStream, addrs: &BTreeSet<SocketAddr>) -> Rejections {
        let reason =
            "no node of this cluster has replied, perhaps because of a firewall".to_owned();
        Rejections { notices, remaining: addrs.clone(), reason }
    }

    /// Returns whether every address has an untrusted node, so that waiting is pointless.
    fn all_untrusted(&self) -> bool {
        self.remaining.is_empty()
    }

    /// Processes the reports that have arrived since the last call.
    fn read_reports(&mut self) {
        use UnreachableReason::{ForeignCluster, Other};

        while let Some(notice) = self.notices.try_next() {
            let Ok(OperatorNotice::Transport(report)) = notice else { continue };
            match report {
                Report::IdentityRejected { addr, reason, .. } if self.remaining.contains(&addr) => {
                    self.remaining.remove(&addr);
                    self.reason = format!("the node there is not trusted: {reason}");
                }
                // Keep trying this address, because the peer may only be overloaded.
                Report::RejectedByPeer { addr, reason, .. } if self.remaining.contains(&addr) => {
                    self.reason = format!("the node there rejected this one: {reason}");
                }
                // These reasons say more than the guess about a firewall.
                Report::Unreachable {
                    node_id: None,
                    addr,
                    reason: reason @ (ForeignCluster(_) | Other(_)),
                } if self.remaining.contains(&addr) => {
                    self.reason = reason.to_string();
                }
                _ => {}
            }
        }
    }
}
