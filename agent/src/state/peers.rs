//! Recent peers, which are additional seeds after a restart.
//!
//! A stored peer stays a seed until this node has joined and knows it as a member. One that never
//! appears has left, or belongs to another part of a cluster that restarts in parts. So the oldest
//! node of each part tries it for as long as a dead member, and the others soon drop it.
//!
//! Members that have left are not stored. A node that leaves on a signal keeps its peers as they
//! are, so of two nodes that stop, the first still knows the second. A member that is no longer
//! trusted stays stored as long as a dead one, because all may have got a new secret at once.
//!
//! Nobody has asked for a default directory, so its peers on loopback, which belong to an
//! experiment, are not stored. The others are dropped if the node starts with entirely different seeds.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use chitchat::__internal::{mark_stored_peers, rejoined};
use chitchat::{
    ChitchatHandle, ClusterStateSnapshot, Error, NodeId, NodeState, NodeStatus, Notice,
    NoticeStream, OperatorNotice,
};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{sleep, timeout};

use super::row::{Kind, Row};
use super::store::Store;
use super::upkeep::on_disk;

const MAX_PEERS: usize = 32;
/// Least time between two writes.
const PAUSE: Duration = Duration::from_millis(200);
/// Time until a write that failed is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// For this many gossip intervals after it has rejoined, every node still tries its missing peers. Its
/// seed may have restarted, and know none of them.
const SEARCH_INTERVALS: u32 = 20;
/// How long the disk may delay the stop after a leave.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(4);

type Peers = BTreeMap<NodeId, Vec<SocketAddr>>;

/// The id or an address of a peer, and where to report whether it was stored.
type Removal = (String, oneshot::Sender<bool>);

/// Lets an operator remove stored peers.
#[derive(Clone)]
pub(crate) struct PeerRemover {
    removals: mpsc::Sender<Removal>,
    /// Where to report whether all peers were removed.
    leaves: mpsc::Sender<oneshot::Sender<bool>>,
}

impl PeerRemover {
    /// Removes a peer that is no member. False if none has this id or address.
    pub(crate) async fn remove(&self, peer: String) -> bool {
        let (answer, was_stored) = oneshot::channel();
        self.removals.send((peer, answer)).await.is_ok() && was_stored.await.unwrap_or(false)
    }

    /// Removes all peers once one has confirmed the node's leave, which the next start would undo.
    pub(crate) async fn remove_all_after_leave(&self, node: &ChitchatHandle) {
        if !node.leave().await.is_ok_and(|outcome| outcome.confirmed > 0) {
            return;
        }

        let (answer, are_removed) = oneshot::channel();
        let remove =
            async { self.leaves.send(answer).await.is_ok() && are_removed.await == Ok(true) };
        if timeout(LEAVE_TIMEOUT, remove).await != Ok(true) {
            tracing::warn!("cannot remove the stored peers: the next start may rejoin them");
        }
    }
}

pub(crate) struct StoredPeers {
    store: Arc<Store>,
    written: Peers,
    /// Peers of the last run that are still sought.
    missing: Peers,
    /// Members of this run that were removed as untrusted. The node tries their addresses itself.
    untrusted: Peers,
    is_failing: bool,
    remover: PeerRemover,
    removals: mpsc::Receiver<Removal>,
    leaves: mpsc::Receiver<oneshot::Sender<bool>>,
}

impl StoredPeers {
    pub(super) fn new(store: Arc<Store>, rows: &[Row]) -> StoredPeers {
        let parse = |row: &Row| {
            Some((row.key.as_str().into(), serde_json::from_str(row.value.as_ref()?).ok()?))
        };
        let written: Peers =
            rows.iter().filter(|row| row.kind == Kind::Peer).filter_map(parse).collect();

        let (removal_sender, removals) = mpsc::channel(1);
        let (leave_sender, leaves) = mpsc::channel(1);
        StoredPeers {
            store,
            missing: written.clone(),
            untrusted: Peers::new(),
            written,
            is_failing: false,
            remover: PeerRemover { removals: removal_sender, leaves: leave_sender },
            removals,
            leaves,
        }
    }

    /// Gives up the peers of the last run. They are removed from the store once the node runs.
    pub(super) fn stop_seeking(&mut self) {
        self.missing.clear();
    }

    pub(crate) fn remover(&self) -> PeerRemover {
        self.remover.clone()
    }

    /// The configured seeds, followed by the addresses of stored peers.
    pub(crate) fn seeds(&self, configured: &[String]) -> Vec<String> {
        let stored = self.missing_addrs().into_iter().filter(|it| !configured.contains(it));
        configured.iter().cloned().chain(stored).collect()
    }

    pub(crate) fn missing_addrs(&self) -> Vec<String> {
        let addrs = self.missing.values().flat_map(|addrs| crate::families::private_or_all(addrs));
        // Members choose their addresses, and one bad seed would keep the node from starting.
        let usable = addrs.filter(|addr| addr.port() != 0 && !addr.ip().is_unspecified());
        usable.map(ToString::to_string).collect()
    }

    /// Keeps the store and the node's seeds up to date, until the agent stops.
    pub(crate) async fn follow(
        mut self,
        node: ChitchatHandle,
        configured: watch::Receiver<Vec<String>>,
        grace_period: Duration,
    ) {
        match self.follow_members(node, configured, grace_period).await {
            Ok(()) | Err(Error::Closed { .. }) => {}
            Err(error) => tracing::error!(%error, "peers are no longer stored"),
        }

        self.removals.close();
        while self.removals.try_recv().is_ok() {}

        if let Some(answer) = self.leaves.recv().await {
            self.write(Peers::new()).await;
            // The agent may have given up.
            let _ = answer.send(self.written.is_empty());
        }
    }

    /// Returns once the node has left.
    async fn follow_members(
        &mut self,
        node: ChitchatHandle,
        mut configured: watch::Receiver<Vec<String>>,
        grace_period: Duration,
    ) -> Result<(), Error> {
        let mut members = node.live_nodes_watcher();
        let mut expiry = pin!(sleep(grace_period));
        let mut untrusted_expiry = pin!(sleep(grace_period));
        let mut has_joined = false;
        let mut search = pin!(async {
            // An error ends the loop below.
            let _ = rejoined(&node).await;
            sleep(node.gossip_interval() * SEARCH_INTERVALS).await;
        });
        let mut has_searched = false;
        let mut notices = node.notices();

        loop {
            let snapshot = members.current();
            if snapshot.self_state().is_some_and(|own| own.status() == NodeStatus::Left) {
                return Ok(());
            }

            if has_searched && !is_oldest(&snapshot) {
                self.missing.clear();
            }
            if has_joined {
                self.missing.retain(|node_id, _| snapshot.node(node_id).is_none());
            }

            // This takes the node's lock, which ensures that the notices for the snapshot have been
            // published before they are read below.
            self.pass_seeds(&node, &configured.borrow_and_update())?;
            self.untrusted.retain(|node_id, _| snapshot.node(node_id).is_none());
            let has_new_untrusted = self.keep_untrusted(&mut notices);
            if has_new_untrusted {
                untrusted_expiry.set(sleep(grace_period));
            }

            let peers = self.choose(&node, &snapshot);
            drop(snapshot);
            self.write(peers).await;

            tokio::select! {
                changed = members.changed() => drop(changed?),
                Ok(()) = configured.changed() => {}
                Ok(()) = rejoined(&node), if !has_joined => has_joined = true,
                () = &mut search, if !has_searched => has_searched = true,
                () = &mut expiry, if !self.missing.is_empty() => self.missing.clear(),
                () = &mut untrusted_expiry, if !self.untrusted.is_empty() => self.untrusted.clear(),
                () = sleep(RETRY_INTERVAL), if self.is_failing => {}
                Some((peer, answer)) = self.removals.recv() => {
                    let was_stored = self.remove(&peer);
                    self.pass_seeds(&node, &configured.borrow())?;
                    self.write(self.choose(&node, &node.snapshot())).await;
                    // The client may have given up.
                    let _ = answer.send(was_stored);
                }
            }
        }
    }

    fn remove(&mut self, peer: &str) -> bool {
        let addr = peer.parse().ok();
        let is_other = |node_id: &NodeId, addrs: &mut Vec<SocketAddr>| {
            node_id.as_str() != peer && !addr.is_some_and(|addr| addrs.contains(&addr))
        };

        let count = self.missing.len() + self.untrusted.len();
        self.missing.retain(is_other);
        self.untrusted.retain(is_other);
        self.missing.len() + self.untrusted.len() < count
    }

    fn pass_seeds(&self, node: &ChitchatHandle, configured: &[String]) -> Result<(), Error> {
        node.set_seeds(self.seeds(configured))?;
        mark_stored_peers(node, &self.missing_addrs(), configured);
        Ok(())
    }

    /// True if stored peers have become untrusted.
    fn keep_untrusted(&mut self, notices: &mut NoticeStream) -> bool {
        let mut has_new = false;
        while let Some(notice) = notices.try_next() {
            if let Ok(OperatorNotice::Node(Notice::NoLongerTrusted { node_id, .. })) = notice
                && let Some(addrs) = self.written.get(&node_id)
            {
                self.untrusted.insert(node_id, addrs.clone());
                has_new = true;
            }
        }
        has_new
    }

    /// Live members first. Each node ranks them differently, so that all are stored by some.
    fn choose(&self, node: &ChitchatHandle, snapshot: &ClusterStateSnapshot) -> Peers {
        let others = snapshot
            .nodes()
            .filter(|state| !snapshot.is_self(state.id()) && self.has_lasting_addr(state))
            .filter(|state| !has_left(node, state));
        let mut ranked: Vec<_> =
            chitchat::rank(snapshot.self_id().node_id.as_str(), others).collect();
        ranked.sort_by_key(|state| state.status() != NodeStatus::Alive);
        let known = ranked
            .iter()
            .map(|state| (state.id().node_id.clone(), state.advertise_addrs().to_vec()));
        let missing = self.missing.clone().into_iter().chain(self.untrusted.clone());
        let missing = missing.filter(|(node_id, _)| snapshot.node(node_id).is_none());
        known.chain(missing).take(MAX_PEERS).collect()
    }

    fn has_lasting_addr(&self, peer: &NodeState) -> bool {
        let is_default = self.store.location.is_default();
        peer.advertise_addrs().iter().any(|addr| !(is_default && addr.ip().is_loopback()))
    }

    async fn write(&mut self, peers: Peers) {
        if peers == self.written {
            return;
        }

        let row = |(node_id, addrs): (&NodeId, &Vec<SocketAddr>)| {
            Row::new(Kind::Peer, node_id, Some(serde_json::json!(addrs).to_string()))
        };
        let rows = peers.iter().map(row).collect();
        let written = on_disk(&self.store, "storing peers", |store| store.set_peers(rows)).await;

        let location = &self.store.location;
        match &written {
            Ok(()) => self.written = peers,
            Err(_) if self.is_failing || location.is_default() => {}
            Err(error) => {
                tracing::warn!(folder = ?location.shown(), %error, "cannot store peers: retrying");
            }
        }
        self.is_failing = written.is_err();
        sleep(PAUSE).await;
    }
}

/// Whether no live member has started before this node.
fn is_oldest(snapshot: &ClusterStateSnapshot) -> bool {
    let own = snapshot.self_id().generation_id;
    snapshot.live_nodes().all(|state| state.id().generation_id >= own)
}

fn has_left(node: &ChitchatHandle, state: &NodeState) -> bool {
    match state.status() {
        NodeStatus::Left => true,
        NodeStatus::ScheduledForDeletion => {
            let health = node.node_health(state.id().node_id.as_str());
            health.ok().flatten().is_some_and(|health| health.has_left)
        }
        _ => false,
    }
}
