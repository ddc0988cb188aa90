//! Recent peers, which are additional seeds after a restart.
//!
//! A stored peer stays a seed until this node has joined and knows it as a member. One that never
//! appears has left, or belongs to another part of a cluster that restarts in parts. So the oldest
//! node of each part tries it for as long as a dead member, and the others soon drop it.
//!
//! Members that have left are not stored. A node that leaves keeps its file as it is, so of two nodes
//! that stop, the first still knows the second. A member that is no longer trusted stays stored as
//! long as a dead one, because all may have got a new secret at once.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use chitchat::__internal::{mark_remembered_seeds, run_blocking, warn_if_hung};
use chitchat::{
    ChitchatHandle, ClusterStateSnapshot, Error, NodeId, NodeState, NodeStatus, Notice,
    NoticeStream, OperatorNotice,
};
use tokio::sync::watch;
use tokio::time::sleep;

use super::directory::Directory;

pub(super) const FILE: &str = "peers.json";
const MAX_PEERS: usize = 32;
/// Least time between two writes.
const PAUSE: Duration = Duration::from_millis(200);
/// Time until a write that failed is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// For this many gossip intervals after it is synced, every node still tries its missing peers. Its
/// seed may have restarted, and know none of them.
const SEARCH_INTERVALS: u32 = 20;

type Peers = BTreeMap<NodeId, Vec<SocketAddr>>;

pub(crate) struct StoredPeers {
    folder: Arc<Directory>,
    written: Peers,
    /// Peers of the last run that are still seeds.
    missing: Peers,
    /// Members of this run that were removed as untrusted. The node tries their addresses itself.
    untrusted: Peers,
    is_failing: bool,
}

impl StoredPeers {
    pub(super) fn load(folder: Arc<Directory>) -> io::Result<StoredPeers> {
        let written: Peers = folder.read(FILE)?.unwrap_or_default();
        Ok(StoredPeers {
            folder,
            missing: written.clone(),
            untrusted: Peers::new(),
            written,
            is_failing: false,
        })
    }

    /// The configured seeds, followed by the addresses of stored peers.
    pub(crate) fn seeds(&self, configured: &[String]) -> Vec<String> {
        let addrs = self.missing.values().flat_map(|addrs| crate::families::private_or_all(addrs));
        // Members choose their addresses, and one bad seed would keep the node from starting.
        let usable = addrs.filter(|addr| addr.port() != 0 && !addr.ip().is_unspecified());
        let stored = usable.map(ToString::to_string).filter(|seed| !configured.contains(seed));
        configured.iter().cloned().chain(stored).collect()
    }

    /// Keeps the file and the node's seeds up to date, until the node ends.
    pub(crate) async fn follow(
        mut self,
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
            let _ = node.synced().await;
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
                Ok(_) = node.joined(), if !has_joined => has_joined = true,
                () = &mut search, if !has_searched => has_searched = true,
                () = &mut expiry, if !self.missing.is_empty() => self.missing.clear(),
                () = &mut untrusted_expiry, if !self.untrusted.is_empty() => self.untrusted.clear(),
                () = sleep(RETRY_INTERVAL), if self.is_failing => {}
            }
        }
    }

    fn pass_seeds(&self, node: &ChitchatHandle, configured: &[String]) -> Result<(), Error> {
        let seeds = self.seeds(configured);
        node.set_seeds(&seeds)?;
        mark_remembered_seeds(node, &seeds[configured.len()..]);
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

    /// Live members first. Each node ranks them differently, so that all are remembered by some.
    fn choose(&self, node: &ChitchatHandle, snapshot: &ClusterStateSnapshot) -> Peers {
        let others = snapshot
            .nodes()
            .filter(|state| !snapshot.is_self(state.id()) && !state.advertise_addrs().is_empty())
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

    async fn write(&mut self, peers: Peers) {
        if peers == self.written {
            return;
        }
        let folder = Arc::clone(&self.folder);
        let written = run_blocking(move || folder.write(FILE, &peers).map(|()| peers));
        match warn_if_hung("storing peers", written).await.unwrap_or_else(Err) {
            Ok(peers) => {
                self.written = peers;
                self.is_failing = false;
            }
            Err(error) => {
                if !std::mem::replace(&mut self.is_failing, true) {
                    tracing::warn!(folder = ?self.folder.path, %error, "cannot store peers: retrying");
                }
            }
        }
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
