//! What a verdict is based on. Each fact is read once, so the findings agree with each other.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use chitchat::__internal::{
    LookupTrouble, join_stage, missing_stored_peers, silent_seeds, stored_seeds,
};
use chitchat::protocol::JoinStage;
use chitchat::transport::TransportStats;
use chitchat::{CloseReason, ClusterStateSnapshot, NodeHealth, NodeId, Stats};

use super::Checkup;
use crate::health::rejections::Cause;

/// If no seed responds for this long, the node counts as the first member.
pub(super) const ALONE_AFTER: Duration = Duration::from_secs(10);
/// Replies are overdue after this many gossip intervals, but not before [`ALONE_AFTER`]. The node
/// sends a request in each, and its peers have marked it dead after about six.
const OVERDUE_AFTER: u32 = 20;

/// When any peer has last replied to this node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LastReply {
    Never,
    Recent,
    Overdue,
}

impl LastReply {
    fn of(stats: &Stats, gossip_interval: Duration) -> LastReply {
        let limit = gossip_interval.saturating_mul(OVERDUE_AFTER).max(ALONE_AFTER);
        match stats.ipv4.iter().chain(&stats.ipv6).filter_map(|family| family.since_reply).min() {
            None => LastReply::Never,
            Some(since_reply) if since_reply <= limit => LastReply::Recent,
            Some(_) => LastReply::Overdue,
        }
    }
}

pub(super) struct Facts<'a> {
    pub(super) close_reason: Option<CloseReason>,
    pub(super) stage: JoinStage,
    pub(super) caught_up: bool,
    /// Like `caught_up`, but without the wait of a first node for a cluster that may not exist.
    pub(super) has_state: bool,
    pub(super) snapshot: Arc<ClusterStateSnapshot>,
    pub(super) lists_live_peer: bool,
    pub(super) last_reply: LastReply,
    /// The other members, including those whose state has not arrived. It is left empty while the
    /// node works normally, because every write needs a verdict, and this can take milliseconds.
    pub(super) members: BTreeMap<NodeId, NodeHealth>,
    pub(super) rejections: Vec<(Cause, String)>,
    /// The seeds that were not configured, but stored as peers before a restart. It is left empty
    /// while the node works normally.
    pub(super) stored_peers: BTreeSet<String>,
    /// The addresses of all stored peers, until the node has rejoined a cluster.
    pub(super) missing_peers: BTreeSet<String>,
    /// The node has met no peer since its start, and waits for no configured seed.
    pub(super) has_only_stored_peers: bool,
    /// The seeds whose lookups fail or are slow. It is left empty for writes, whose verdict does not
    /// depend on it.
    pub(super) lookup_troubles: BTreeMap<Arc<str>, LookupTrouble>,
    /// The seeds that the node waits for, which excludes itself. It is left empty once it has state.
    pub(super) silent_seeds: Vec<String>,
    pub(super) busy_seed: Option<SocketAddr>,
    /// Why a seed cannot be reached and what to do, if the transport has reported both.
    pub(super) seed_failure: Option<String>,
    /// The time since the start, without pauses of this process: those have no gossip rounds.
    pub(super) time_awake: Duration,
    pub(super) has_expired: bool,
    pub(super) has_address_warning: bool,
    pub(super) local_addrs: &'a [SocketAddr],
    pub(super) transport: TransportStats,
}

impl Facts<'_> {
    pub(super) fn gather(checkup: &Checkup) -> Facts<'_> {
        let node = &checkup.node;
        let caught_up = checkup.update_caught_up();
        let has_state = caught_up || node.is_ready();
        let snapshot = node.snapshot();
        let stats = node.stats();
        let interval = node.gossip_interval();

        let lists_live_peer = snapshot.live_nodes().nth(1).is_some();
        let last_reply = LastReply::of(&stats, interval);
        let works_normally = has_state && lists_live_peer && last_reply != LastReply::Overdue;
        let members =
            if works_normally { BTreeMap::new() } else { node.health().unwrap_or_default() };

        let stored_peers = if works_normally { BTreeSet::new() } else { stored_seeds(node) };
        let missing_peers = missing_stored_peers(node);
        let has_only_stored_peers = last_reply == LastReply::Never
            && !missing_peers.is_empty()
            && silent_seeds(node).iter().all(|seed| stored_peers.contains(seed));

        let expires_at = stats.transport.credentials_expire_at;
        Facts {
            close_reason: node.close_reason(),
            stage: join_stage(node),
            caught_up,
            has_state,
            snapshot,
            lists_live_peer,
            last_reply,
            members,
            rejections: checkup.rejections.recent(),
            stored_peers,
            missing_peers,
            has_only_stored_peers,
            lookup_troubles: BTreeMap::new(),
            silent_seeds: if has_state { Vec::new() } else { silent_seeds(node) },
            busy_seed: checkup.rejections.busy_seed(),
            seed_failure: checkup.rejections.seed_failure(),
            time_awake: checkup.time_awake(&stats),
            has_expired: expires_at.is_some_and(|at| at < SystemTime::now())
                && !stats.transport.has_only_ca_expired,
            has_address_warning: !stats.address_warnings.is_empty(),
            local_addrs: node.local_addrs(),
            transport: stats.transport,
        }
    }
}
