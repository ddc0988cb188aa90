//! Runs a 0.13 node (the old node) beside the native one.
//!
//! Every change to our own keys is copied to the old node, whichever handle made it. In the other
//! direction, the old node's copies of other nodes are added to the native copies, and `runs`
//! picks the best copy of each run.
//!
//! Version numbers need care. Programs such as Quickwit pass the states of a view to
//! `reset_node_state_if_update` of 0.13, which then ignores all writes up to the state's version.
//! So no state in the view may have a higher version than it has in the old cluster:
//!
//! - A 0.13 node is shown with exactly its own versions.
//! - A bridge is shown with versions below [`OLD_VERSION_BASE`], where its old node starts
//!   counting. A 0.13 node rejects such a state if it has the real one, and otherwise replaces it
//!   completely in its next round.

mod runs;

use std::collections::{BTreeMap, HashSet};
use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Context as _;
use chitchat_original as original;
use futures_core::future::BoxFuture;
use tokio::sync::{Mutex, Notify};

use self::runs::RunMerger;
use crate::config::{Addresses, Settings};
use crate::copies::{Member, MemberInfo, Status};
use crate::state::Entries;
use crate::transport::Transport;
use crate::transport::start::{Nodes, Plan};
use crate::{
    ChitchatId, DeletionStatus, Heartbeat, NodeState, ProtocolVersion, Version, VersionedValue,
};

/// Maximum length of key plus value in the old cluster, in bytes. An entry that does not fit into a
/// datagram would block all later writes there. The rest of the datagram is for ids and headers.
const MAX_OLD_ENTRY_LEN: usize = 65_000;

/// The first version and watermark of a bridge's old node. A native node would need years at a
/// million writes per second to get there, and JSON still represents the number exactly.
const OLD_VERSION_BASE: Version = 1 << 48;

/// Makes a process a node of two clusters, so that a cluster of 0.13 can move one node at a time.
///
/// A real node of 0.13 runs on UDP, with the addresses and seeds of the configuration. The native
/// node runs on another port. Writes go to both, and the view shows a node as live if either
/// cluster does. **So while a bridge runs, the view trusts plain UDP**: anyone who reaches the old
/// port can invent nodes and keys.
///
/// ```no_run
/// # use chitchat_compat as chitchat;
/// use chitchat::transport::{Bridge, UdpTransport};
///
/// # async fn example(config: chitchat::ChitchatConfig) -> anyhow::Result<()> {
/// let handle = chitchat::spawn_chitchat(config, Vec::new(), &Bridge::new(UdpTransport, 7282)).await?;
/// let waiting = handle.with_chitchat(|view| view.nodes_only_in_old_cluster().count()).await;
/// # Ok(())
/// # }
/// ```
///
/// The old node uses plain UDP even if the new cluster runs on a [`Socket`](crate::transport::Socket).
/// Each start of a node needs a higher generation than the last, as in 0.13.
pub struct Bridge {
    transport: Box<dyn Transport>,
    port: u16,
    advertise_addr: Option<SocketAddr>,
    seed_nodes: Option<Vec<String>>,
}

impl Bridge {
    /// The new cluster runs on `transport`. It uses the configured listen address, advertised
    /// address and seeds, each with its port replaced by `port`.
    pub fn new(transport: impl Transport, port: u16) -> Bridge {
        Bridge { transport: Box::new(transport), port, advertise_addr: None, seed_nodes: None }
    }

    /// Where peers reach this node in the new cluster, if a gateway maps its port to another.
    #[must_use]
    pub fn with_advertise_addr(self, addr: SocketAddr) -> Bridge {
        Bridge { advertise_addr: Some(addr), ..self }
    }

    /// The seeds of the new cluster, if its nodes have different ports.
    #[must_use]
    pub fn with_seed_nodes(self, seeds: Vec<String>) -> Bridge {
        Bridge { seed_nodes: Some(seeds), ..self }
    }

    fn new_addresses(&self, old: &Addresses) -> Addresses {
        let with_new_port = |mut addr: SocketAddr| {
            addr.set_port(self.port);
            addr
        };
        let hosts = old.seeds.iter().filter_map(|seed| seed.rsplit_once(':'));
        let seeds = hosts.map(|(host, _)| format!("{host}:{}", self.port));
        Addresses {
            listen: with_new_port(old.listen),
            advertise: self.advertise_addr.unwrap_or_else(|| with_new_port(old.advertise)),
            seeds: self.seed_nodes.clone().unwrap_or_else(|| seeds.collect()),
        }
    }
}

impl Transport for Bridge {
    fn start(&self, mut plan: Plan) -> BoxFuture<'_, anyhow::Result<Nodes>> {
        Box::pin(async move {
            let settings = plan.settings.clone();
            plan.settings.addresses = self.new_addresses(&settings.addresses);
            let nodes = self.transport.start(plan).await?;
            match start_old(settings).await {
                Ok(old) => Ok(Nodes { old: Some(old), ..nodes }),
                Err(error) => {
                    nodes.stop().await;
                    Err(error)
                }
            }
        })
    }
}

async fn start_old(settings: Settings) -> anyhow::Result<original::ChitchatHandle> {
    let Settings { id, detector, addresses: Addresses { listen, seeds, .. }, .. } = settings;
    let config = original::ChitchatConfig {
        chitchat_id: original::ChitchatId::new(
            id.node_id,
            id.generation_id,
            id.gossip_advertise_addr,
        ),
        cluster_id: settings.cluster_id,
        gossip_interval: settings.gossip_interval,
        listen_addr: listen,
        seed_nodes: seeds,
        failure_detector_config: original::FailureDetectorConfig::new(
            detector.phi_threshold,
            detector.sampling_window_size,
            detector.max_interval,
            detector.initial_interval,
            detector.dead_node_grace_period,
        ),
        marked_for_deletion_grace_period: settings.grace_period,
        catchup_callback: None,
        extra_liveness_predicate: None,
        protocol_version: match settings.protocol_version {
            ProtocolVersion::V0 => original::ProtocolVersion::V0,
            ProtocolVersion::V1 => original::ProtocolVersion::V1,
        },
    };

    // The old node starts empty. The first update of the view copies our keys to it.
    let start = original::spawn_chitchat(config, Vec::new(), &original::transport::UdpTransport);
    let old = start.await.with_context(|| {
        format!(
            "cannot start the old node on {listen}; use a free port, and another for the bridge"
        )
    })?;

    let id = old.chitchat_id();
    let base = OLD_VERSION_BASE;
    old.with_chitchat(|node| node.reset_node_state_if_update(id, std::iter::empty(), base, base))
        .await;
    Ok(old)
}

fn fits_old_cluster(key: &str, value: &str) -> bool {
    key.len() + value.len() <= MAX_OLD_ENTRY_LEN
}

/// Keeps the old node in step with the native one, and caches its states in the view's form.
pub(crate) struct OldCopies {
    node: Arc<Mutex<original::Chitchat>>,
    /// Our own entries as they were last copied to the old node.
    written: Arc<Entries>,
    /// Each converted state, with the watermark and version that it had in the old cluster.
    states: BTreeMap<original::ChitchatId, ((Version, Version), NodeState)>,
    merger: RunMerger,
}

impl OldCopies {
    pub(crate) fn new(node: &original::ChitchatHandle) -> OldCopies {
        OldCopies {
            node: node.chitchat(),
            written: Arc::default(),
            states: BTreeMap::new(),
            merger: RunMerger::default(),
        }
    }

    /// Notifies `changed` whenever a key is set in the old cluster.
    pub(crate) async fn notify_of_writes(&self, changed: Arc<Notify>) {
        self.node.lock().await.subscribe_event("", move |_| changed.notify_one()).forever();
    }

    /// Copies our keys and the `pulled` states to the old node. Returns the current runs of both
    /// clusters, and adds the others to `earlier_runs`.
    pub(crate) async fn exchange(
        &mut self,
        pulled: Vec<NodeState>,
        mut members: Vec<Member>,
        earlier_runs: &mut Vec<Member>,
    ) -> Vec<Member> {
        let node = Arc::clone(&self.node);
        let mut node = node.lock().await;

        let name = Arc::clone(&node.self_chitchat_id().node_id);
        if let Some(own) = members.iter().find(|member| member.state.chitchat_id.node_id == name) {
            self.copy_own_keys(&own.state, node.self_node_state());
        }
        for state in &pulled {
            apply_pulled(state, &mut node);
        }

        self.add_old_members(&node, &mut members);
        self.merger.merge(&name, members, earlier_runs)
    }

    /// Applies the changes to our own keys since the last call to the old node's state.
    fn copy_own_keys(&mut self, own: &NodeState, old: &mut original::NodeState) {
        if Arc::ptr_eq(&own.key_values, &self.written) {
            return;
        }

        // Set before deleting. If the changes need several datagrams, a renamed key is then never
        // missing under both names.
        let mut too_long = Vec::new();
        for (key, entry) in own.entries_since(&self.written) {
            match entry.readable() {
                None => {}
                Some(value) if !fits_old_cluster(key, value) => {
                    let key_start: String = key.chars().take(100).collect();
                    tracing::error!(key = ?key_start, "value too long for 0.13; only the new cluster has it");
                    too_long.push(key);
                }
                Some(value) => {
                    // 0.13 ignores a write of the same value. Delete first, so that it gets a new
                    // version.
                    if old.get(key) == Some(value) {
                        old.delete(key);
                    }
                    if entry.expires() { old.set_with_ttl(key, value) } else { old.set(key, value) }
                }
            }
        }

        let gone = self.written.keys().map(|key| &**key).filter(|key| !own.contains_key(key));
        for key in gone.chain(too_long) {
            if old.contains_key(key) {
                old.delete(key);
            }
        }

        self.written = Arc::clone(&own.key_values);
    }

    /// Appends the old cluster's members, converting only the states that have changed.
    fn add_old_members(&mut self, node: &original::Chitchat, members: &mut Vec<Member>) {
        let live: HashSet<_> = node.live_nodes().collect();
        let scheduled: HashSet<_> = node.scheduled_for_deletion_nodes().collect();
        let mut previous = std::mem::take(&mut self.states);

        for (id, old) in node.node_states() {
            if id == node.self_chitchat_id() {
                continue;
            }

            let progress = old.monotonic_property();
            let mut state = match previous.remove(id) {
                Some((converted_at, state)) if converted_at == progress => state,
                _ => convert(old),
            };
            state.heartbeat = Heartbeat(old.heartbeat().into());

            let status = match (live.contains(id), scheduled.contains(id)) {
                (true, _) => Status::Live,
                (false, false) => Status::Dead,
                (false, true) => Status::ScheduledForDeletion,
            };
            let timeout = node.failure_detection_timeout(id);
            self.states.insert(id.clone(), (progress, state.clone()));
            let info =
                MemberInfo { status, timeout, is_native: false, has_old_versions: !is_bridge(old) };
            members.push(Member { state, info });
        }
    }
}

/// Passes a state that the program has pulled to the old node, if that knows its owner. Any other
/// state may be of a node that has only the new transport, and must not spread over plain UDP.
fn apply_pulled(state: &NodeState, node: &mut original::Chitchat) {
    let ChitchatId { node_id, generation_id, gossip_advertise_addr } = state.chitchat_id.clone();
    let id = original::ChitchatId::new(node_id, generation_id, gossip_advertise_addr);
    let is_newer = node
        .node_state(&id)
        .is_some_and(|old| old.monotonic_property() < state.monotonic_property());
    if !is_newer {
        return;
    }

    let entries = state.key_values_including_deleted().map(|(key, entry)| {
        let status = match entry.status {
            DeletionStatus::Set => original::DeletionStatus::Set,
            DeletionStatus::Deleted(at) => original::DeletionStatus::Deleted(at),
            DeletionStatus::DeleteAfterTtl(at) => original::DeletionStatus::DeleteAfterTtl(at),
        };
        let entry =
            original::VersionedValue { value: entry.value.clone(), version: entry.version, status };
        (key.to_owned(), entry)
    });
    node.reset_node_state_if_update(&id, entries, state.max_version, state.last_gc_version);
}

/// Returns whether this state belongs to the old node of a bridge, and not to a program on 0.13.
fn is_bridge(old: &original::NodeState) -> bool {
    old.last_gc_version() >= OLD_VERSION_BASE
}

fn convert(old: &original::NodeState) -> NodeState {
    let base = if is_bridge(old) { OLD_VERSION_BASE } else { 0 };
    let entries = old.key_values_including_deleted().map(|(key, entry)| {
        let status = match entry.status {
            original::DeletionStatus::Set => DeletionStatus::Set,
            original::DeletionStatus::Deleted(at) => DeletionStatus::Deleted(at),
            original::DeletionStatus::DeleteAfterTtl(at) => DeletionStatus::DeleteAfterTtl(at),
        };
        let entry = VersionedValue {
            value: entry.value.clone(),
            version: entry.version.saturating_sub(base),
            status,
        };
        (key.into(), Arc::new(entry))
    });

    let id = old.chitchat_id();
    let id = ChitchatId::new(Arc::clone(&id.node_id), id.generation_id, id.gossip_advertise_addr);
    NodeState {
        key_values: Arc::new(entries.collect()),
        max_version: old.max_version().saturating_sub(base),
        last_gc_version: old.last_gc_version() - base,
        ..NodeState::empty(id)
    }
}
