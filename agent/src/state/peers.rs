//! Recent peers, which are additional seeds after a restart.
//!
//! They are the members that have not left, and some that are [`absent`]. A node that leaves
//! on a signal keeps its peers as they are, so of two nodes that stop, the first still knows the
//! second.
//!
//! Nobody has asked for a default directory, so its peers on loopback, which belong to an
//! experiment, are not stored. The others are dropped if the node starts with entirely different seeds.

mod absent;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use chitchat::__internal::{mark_stored_peers, rejoined};
use chitchat::{
    ChitchatHandle, ClusterStateSnapshot, Error, NodeId, NodeState, NodeStatus, Notice,
    NoticeStream, OperatorNotice,
};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, timeout};

use self::absent::{Absent, Event, Peers, Timing};
use super::row::{Kind, Row};
use super::store::Store;
use super::upkeep::on_disk;
use crate::config::Config;

const MAX_PEERS: usize = 32;
/// Least time between two writes.
const PAUSE: Duration = Duration::from_millis(200);
/// Time until a write that failed is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// How long the disk may delay the stop after a leave.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(4);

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
    absent: Absent,
    is_failing: bool,
    remover: PeerRemover,
    removals: mpsc::Receiver<Removal>,
    leaves: mpsc::Receiver<oneshot::Sender<bool>>,
}

impl StoredPeers {
    /// If the node `has_moved` to another cluster, its peers are removed from the store once it runs.
    pub(super) fn new(
        store: Arc<Store>,
        rows: &[Row],
        config: &Config,
        has_moved: bool,
    ) -> StoredPeers {
        let parse = |row: &Row| {
            Some((row.key.as_str().into(), serde_json::from_str(row.value.as_ref()?).ok()?))
        };
        let written: Peers =
            rows.iter().filter(|row| row.kind == Kind::Peer).filter_map(parse).collect();
        let missing = if has_moved { Peers::new() } else { written.clone() };
        let protocol = config.node.protocol();
        let timing = Timing {
            gossip_interval: protocol.gossip_interval,
            grace_period: protocol.dead_node_grace_period(),
        };

        let (removal_sender, removals) = mpsc::channel(1);
        let (leave_sender, leaves) = mpsc::channel(1);
        StoredPeers {
            store,
            absent: Absent::new(missing, timing),
            written,
            is_failing: false,
            remover: PeerRemover { removals: removal_sender, leaves: leave_sender },
            removals,
            leaves,
        }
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
        let addrs =
            self.absent.missing().values().flat_map(|addrs| crate::families::private_or_all(addrs));
        // Members choose their addresses, and one bad seed would keep the node from starting.
        let usable = addrs.filter(|addr| addr.port() != 0 && !addr.ip().is_unspecified());
        usable.map(ToString::to_string).collect()
    }

    /// Keeps the store and the node's seeds up to date, until the agent stops.
    pub(crate) async fn follow(
        mut self,
        node: ChitchatHandle,
        configured: watch::Receiver<Vec<String>>,
    ) {
        match self.follow_members(&node, configured).await {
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
        node: &ChitchatHandle,
        mut configured: watch::Receiver<Vec<String>>,
    ) -> Result<(), Error> {
        let start = Instant::now();
        let mut members = node.live_nodes_watcher();
        let mut notices = node.notices();

        loop {
            let snapshot = members.current();
            if snapshot.self_state().is_some_and(|own| own.status() == NodeStatus::Left) {
                return Ok(());
            }

            self.absent.apply(Event::TimePassed, start.elapsed());
            self.observe_members(&snapshot, start.elapsed());
            // This takes the node's lock, which ensures that the notices for the snapshot have been
            // published before they are read below.
            self.pass_seeds(node, &configured.borrow_and_update())?;
            self.observe_notices(&mut notices, start.elapsed());

            let peers = self.choose(node, &snapshot);
            drop(snapshot);
            self.write(peers).await;

            tokio::select! {
                changed = members.changed() => drop(changed?),
                Ok(()) = configured.changed() => {}
                () = sleep(self.idle_time(start.elapsed())) => {}
                Ok(()) = rejoined(node), if self.absent.is_joining() => {
                    self.absent.apply(Event::Rejoined, start.elapsed());
                }
                Some((peer, answer)) = self.removals.recv() => {
                    let count = self.absent.all().count();
                    self.absent.apply(Event::Forgotten(peer), start.elapsed());
                    self.pass_seeds(node, &configured.borrow())?;
                    self.write(self.choose(node, &node.snapshot())).await;
                    // The client may have given up.
                    let _ = answer.send(self.absent.all().count() < count);
                }
            }
        }
    }

    /// The time until a peer expires, or a write that failed is repeated.
    fn idle_time(&self, now: Duration) -> Duration {
        let idle_time = self.absent.deadline().map_or(Duration::MAX, |it| it.saturating_sub(now));
        if self.is_failing { idle_time.min(RETRY_INTERVAL) } else { idle_time }
    }

    fn observe_members(&mut self, snapshot: &ClusterStateSnapshot, now: Duration) {
        let absent = self.absent.all().map(|(node_id, _)| node_id);
        let appeared = absent.filter(|node_id| snapshot.node(node_id).is_some());
        for node_id in Vec::from_iter(appeared.cloned()) {
            self.absent.apply(Event::Appeared(node_id), now);
        }

        if !is_oldest(snapshot) {
            self.absent.apply(Event::FoundOlderMember, now);
        }
    }

    fn observe_notices(&mut self, notices: &mut NoticeStream, now: Duration) {
        while let Some(notice) = notices.try_next() {
            if let Ok(OperatorNotice::Node(Notice::NoLongerTrusted { node_id, .. })) = notice
                && let Some(addrs) = self.written.get(&node_id)
            {
                self.absent.apply(Event::Untrusted(node_id, addrs.clone()), now);
            }
        }
    }

    fn pass_seeds(&self, node: &ChitchatHandle, configured: &[String]) -> Result<(), Error> {
        node.set_seeds(self.seeds(configured))?;
        mark_stored_peers(node, &self.missing_addrs(), configured);
        Ok(())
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
        let absent = self.absent.all().filter(|(node_id, _)| snapshot.node(node_id).is_none());
        let absent = absent.map(|(node_id, addrs)| (node_id.clone(), addrs.clone()));
        known.chain(absent).take(MAX_PEERS).collect()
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
