//! The one verdict on a node's condition.
//!
//! The readiness probe, watchers, replies to writes, the live page, and in the agent also `doctor`,
//! the log and the service manager all read it, so that they cannot disagree. It is computed when
//! it is asked for.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use chitchat::{
    ChitchatHandle, ClusterStateSnapshot, JoinReport, NodeHealth, NodeId, NodeState, NodeStatus,
    Stats,
};
use futures_util::FutureExt as _;
use tokio::task::unconstrained;
use tokio::time::Instant;

use crate::api::{Level, NodeCondition, Problem, ProblemKind};
use crate::key_store::KeyStore;
use crate::leases::Leases;
use crate::rejections::{Cause, Rejections};

/// If no seed responds for this long, the node counts as the first member.
const ALONE_AFTER: Duration = Duration::from_secs(10);
/// A node to which no peer has replied for this many gossip intervals, and for `ALONE_AFTER`, is not
/// heard. It sends a request in each, and its peers have marked it dead after about six.
const UNHEARD_AFTER: u32 = 20;
/// Maximum number of nodes or seeds that are named.
const MAX_NAMED: usize = 5;

pub(crate) struct Checkup {
    pub(crate) node: ChitchatHandle,
    pub(crate) store: Option<Arc<dyn KeyStore>>,
    pub(crate) leases: Arc<Leases>,
    since: Instant,
    rejections: Arc<Rejections>,
    /// The node has had all states that its limits allow.
    had_all_it_can_hold: AtomicBool,
}

impl fmt::Debug for Checkup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Checkup").field("node", &self.node).finish_non_exhaustive()
    }
}

/// A problem, and whether it keeps the node from being ready.
struct Finding {
    problem: Problem,
    blocks: bool,
}

impl Finding {
    fn new(kind: ProblemKind, reason: impl Into<String>, remedy: &str) -> Finding {
        let (reason, remedy) = (reason.into(), remedy.to_owned());
        let problem =
            Problem { kind, level: Level::Bad, reason, details: None, node_id: None, remedy };
        Finding { problem, blocks: true }
    }

    fn details(mut self, details: String) -> Finding {
        self.problem.details = Some(details);
        self
    }

    fn blocks(self, blocks: bool) -> Finding {
        Finding { blocks, ..self }
    }

    /// Lowers the level to a warning, for a problem that usually resolves itself.
    fn transient(mut self) -> Finding {
        self.problem.level = Level::Warning;
        self
    }
}

impl Checkup {
    pub(crate) fn new(node: ChitchatHandle, store: Option<Arc<dyn KeyStore>>) -> Checkup {
        let (since, rejections) = (Instant::now(), Rejections::follow(&node));
        Checkup {
            node,
            store,
            leases: Arc::default(),
            since,
            rejections,
            had_all_it_can_hold: AtomicBool::new(false),
        }
    }

    pub(crate) fn condition(&self, ready_min_nodes: usize) -> NodeCondition {
        let caught_up = self.has_caught_up();
        let mut findings = self.isolation(caught_up);

        let live_nodes = self.node.snapshot().live_nodes().take(ready_min_nodes).count();
        if live_nodes < ready_min_nodes && ready_min_nodes > 1 {
            let reason = format!("fewer than {ready_min_nodes} nodes are alive");
            let remedy = "start more nodes, or lower `ready_min_nodes`";
            findings.push(Finding::new(ProblemKind::TooFewNodes, reason, remedy).transient());
        }

        if findings.iter().all(|finding| finding.problem.kind != ProblemKind::Expired) {
            findings.extend(self.expiry().map(|finding| finding.blocks(false)));
        }
        findings.extend(self.oversized_states());
        if let Some(fault) = self.store.as_ref().and_then(|store| store.fault()) {
            let reason = "the state folder cannot be written";
            let finding =
                Finding::new(ProblemKind::Storage, reason, "check its space and permissions");
            findings.push(finding.details(fault).blocks(false));
        }

        findings.sort_by_key(|finding| !finding.blocks);
        let ready = findings.iter().all(|finding| !finding.blocks);
        let problems = findings.into_iter().map(|finding| finding.problem).collect();
        NodeCondition { ready, caught_up, problems }
    }

    /// Why no other node gets this node's writes, unless it has only just started.
    pub(crate) fn held_back(&self) -> Option<ProblemKind> {
        let problems =
            self.isolation(self.has_caught_up()).into_iter().map(|finding| finding.problem);
        problems.filter(|problem| problem.level == Level::Bad).map(|problem| problem.kind).next()
    }

    /// `None` while the node waits for the state of its cluster.
    pub(crate) fn join_report(&self) -> Option<JoinReport> {
        unconstrained(self.node.joined()).now_or_never()?.ok()
    }

    /// A state beyond this node's limits never arrives. To wait for it would let one member keep
    /// all nodes that restart out of service.
    pub(crate) fn has_caught_up(&self) -> bool {
        if self.node.is_synced() || self.had_all_it_can_hold.load(Ordering::Relaxed) {
            return true;
        }
        let Some(JoinReport { incomplete, .. }) = self.join_report() else { return false };
        let (oversized, snapshot) = (self.oversized(), self.node.snapshot());
        let is_settled = |owner: &NodeId| {
            oversized.iter().any(|(other, _)| other == owner) || snapshot.node(owner).is_some()
        };
        let has_all = !oversized.is_empty() && incomplete.iter().all(is_settled);
        self.had_all_it_can_hold.fetch_or(has_all, Ordering::Relaxed);
        has_all
    }

    /// What keeps the node from being a full member of its cluster.
    fn isolation(&self, caught_up: bool) -> Vec<Finding> {
        if let Some(reason) = self.node.close_reason() {
            let reason = format!("the node has stopped: {reason}");
            return vec![Finding::new(ProblemKind::Stopped, reason, "restart it")];
        }

        let snapshot = self.node.snapshot();
        match snapshot.self_state().map(|state| state.status()) {
            Some(NodeStatus::Left) => {
                let reason = "the node has left its cluster";
                return vec![Finding::new(ProblemKind::Stopped, reason, "restart it")];
            }
            Some(NodeStatus::Duplicate) => {
                let reason = "duplicate node id: this node has stopped gossiping";
                let finding =
                    Finding::new(ProblemKind::Duplicate, reason, "give every node a unique id");
                let own_id = &snapshot.self_id().node_id;
                return vec![finding.details(format!("another process runs as {own_id}"))];
            }
            _ => {}
        }

        // With a live peer, a rejection only affects one link, and does not isolate this node.
        let has_live_peer = snapshot.live_nodes().nth(1).is_some() && !self.is_unheard();
        if has_live_peer || self.awaits_state_of_peers(&snapshot, caught_up) {
            return Vec::from_iter((!caught_up).then(|| self.joining(snapshot.seeds())));
        }

        let finding = |(cause, details)| rejection(cause, caught_up).details(details);
        let mut findings: Vec<_> = self.rejections.recent().into_iter().map(finding).collect();
        if findings.is_empty() {
            findings.extend(self.lost_peers(&snapshot));
            if !caught_up {
                findings.push(self.joining(snapshot.seeds()));
            }
        }

        // An expired certificate explains the other findings, so it comes first. Without any, the
        // node is alone by design, and the expiry does not isolate it.
        if !findings.is_empty()
            && let Some(expiry) = self.expiry()
        {
            findings.insert(0, expiry);
        }
        findings
    }

    /// Whether peers that once replied have all stopped. They may still look alive: without
    /// connections, their own requests arrive even if nothing leaves this host.
    fn is_unheard(&self) -> bool {
        let has_replied = |state: &Arc<NodeState>| {
            self.health_of(state).is_some_and(|health| health.round_trip.is_some())
        };
        self.is_last_reply_recent() == Some(false)
            && self.node.snapshot().live_nodes().any(has_replied)
    }

    /// Whether peers reply that the snapshot does not list, because their state has yet to arrive.
    /// A node that is catching up may even learn of dead members before any live one.
    fn awaits_state_of_peers(&self, snapshot: &ClusterStateSnapshot, caught_up: bool) -> bool {
        let is_awaited = |(node_id, health): (&NodeId, &NodeHealth)| {
            snapshot.node(node_id).is_none() && health.silence <= health.tolerated_silence
        };
        self.is_last_reply_recent() == Some(true)
            && self.node.health().is_ok_and(|members| {
                if caught_up { members.iter().any(is_awaited) } else { !members.is_empty() }
            })
    }

    /// `None` if no peer has ever replied.
    fn is_last_reply_recent(&self) -> Option<bool> {
        let Stats { ipv4, ipv6, .. } = self.node.stats();
        let since_reply = ipv4.iter().chain(&ipv6).filter_map(|family| family.since_reply).min()?;
        let limit = self.node.gossip_interval().saturating_mul(UNHEARD_AFTER).max(ALONE_AFTER);
        Some(since_reply <= limit)
    }

    /// The time since the start, without pauses of this process: those have no gossip rounds.
    fn time_awake(&self) -> Duration {
        let rounds = u32::try_from(self.node.stats().protocol.rounds).unwrap_or(u32::MAX);
        self.since.elapsed().min(self.node.gossip_interval().saturating_mul(rounds))
    }

    fn health_of(&self, state: &NodeState) -> Option<NodeHealth> {
        self.node.node_health(state.id().node_id.as_str()).ok().flatten()
    }

    /// For a node that no peer replies to. It cannot tell whether it is cut off or the last
    /// survivor, so it stays ready.
    fn lost_peers(&self, snapshot: &ClusterStateSnapshot) -> Option<Finding> {
        let is_lost = |state: &&Arc<NodeState>| match state.status() {
            NodeStatus::Left => false,
            NodeStatus::ScheduledForDeletion => {
                self.health_of(state).is_some_and(|health| !health.has_left)
            }
            _ => !snapshot.is_self(state.id()),
        };
        let lost: Vec<_> = snapshot.nodes().filter(is_lost).take(MAX_NAMED + 1).collect();
        if lost.is_empty() {
            return None;
        }

        let peer_addrs = lost.iter().flat_map(|state| state.advertise_addrs().iter());
        let ports = peer_addrs.chain(self.node.local_addrs()).map(|addr| addr.port()).collect();

        let is_closed =
            |state: &Arc<NodeState>| self.health_of(state).is_some_and(|health| health.port_closed);
        // With a single peer, no other node has confirmed a refusal, which may be a firewall's.
        let have_stopped = lost.len() > 1 && snapshot.nodes().filter(is_lost).all(is_closed);
        let remedy = if have_stopped {
            "they refuse connections, so restart them or check this node's own network".to_owned()
        } else {
            format!(
                "check this node's own network first, then that its peers are running, and that {}",
                self.firewall_advice(ports)
            )
        };

        let names: Vec<_> = lost.iter().map(|state| state.id().node_id.to_string()).collect();
        let finding =
            Finding::new(ProblemKind::Isolated, "this node has lost all its peers", &remedy);
        Some(finding.details(listed(&names)).blocks(false))
    }

    fn expiry(&self) -> Option<Finding> {
        let expires_at = self.node.stats().transport.credentials_expire_at?;
        let remedy = "issue a new one, and check this host's clock";
        (expires_at < SystemTime::now()).then(|| {
            Finding::new(ProblemKind::Expired, "this node's certificate has expired", remedy)
        })
    }

    /// Such as `no firewall blocks UDP port 7280`.
    fn firewall_advice(&self, ports: BTreeSet<u16>) -> String {
        let transport = self.node.stats().transport;
        let hint = chitchat::__internal::fallback_hint(&transport);
        let hint = hint.map(|hint| format!(" ({hint})")).unwrap_or_default();
        let protocol = transport.ip_protocol.map(|name| format!("{name} ")).unwrap_or_default();
        let ports: Vec<_> = ports.iter().map(u16::to_string).collect();
        let plural = if ports.len() == 1 { "" } else { "s" };
        let advice = format!("no firewall blocks {protocol}port{plural} {}", listed(&ports));
        format!("{}{hint}", advice.trim_end())
    }

    fn joining(&self, seeds: &[String]) -> Finding {
        if self.join_report().is_some()
            || self.node.health().is_ok_and(|members| !members.is_empty())
        {
            let reason = "the state of the cluster has not arrived yet";
            let remedy = "see /v1/transfers for its progress";
            return Finding::new(ProblemKind::Joining, reason, remedy).transient();
        }

        // The seed runs, so this node is not the first member.
        if let Some(seed) = self.rejections.busy_seed() {
            let remedy = "allocate more CPU to the seed if this persists";
            let finding = Finding::new(ProblemKind::Joining, "the seed is busy", remedy);
            return finding.details(seed.to_string()).transient();
        }

        let ports = seeds.iter().filter_map(|seed| seed.rsplit_once(':')?.1.parse().ok()).collect();
        let remedy = &format!(
            "check that a seed is running, with the same transport and cluster id, and that {}",
            self.firewall_advice(ports)
        );
        let finding = if self.time_awake() < ALONE_AFTER {
            Finding::new(ProblemKind::Alone, "no seed has responded yet", remedy).transient()
        } else {
            Finding::new(ProblemKind::Alone, "no seed has responded", remedy).blocks(false)
        };
        finding.details(listed(seeds))
    }

    /// The nodes whose state exceeds a limit of this one, with the limit.
    fn oversized(&self) -> Vec<(NodeId, &'static str)> {
        // The health of all members of a large cluster takes milliseconds.
        if self.node.stats().protocol.deltas_frozen == 0 {
            return Vec::new();
        }
        let members = self.node.health().unwrap_or_default().into_iter();
        members.filter_map(|(node_id, health)| Some((node_id, health.exceeded_limit?))).collect()
    }

    fn oversized_states(&self) -> impl Iterator<Item = Finding> {
        self.oversized().into_iter().take(MAX_NAMED).map(|(owner, limit)| {
            let reason = "the keys of another node are outdated or missing here";
            let remedy = "use the same limits on all nodes, or shrink that state";
            let details = format!("the state of {owner} exceeds the limit {limit}");
            let mut finding = Finding::new(ProblemKind::Limits, reason, remedy).details(details);
            finding.problem.node_id = Some(owner.to_string());
            finding.blocks(false)
        })
    }
}

/// The first few names.
fn listed(names: &[String]) -> String {
    let more = if names.len() > MAX_NAMED { ", …" } else { "" };
    names[..names.len().min(MAX_NAMED)].join(", ") + more
}

/// If this node is the one that rejects, the peer may be at fault, or a stranger may have got its
/// address. So that takes no working node out of service.
fn rejection(cause: Cause, caught_up: bool) -> Finding {
    let clock =
        |reason| Finding::new(ProblemKind::Clock, reason, "synchronize both clocks with NTP");
    let rejected = |reason| {
        let remedy = "check the secret or certificates, the cluster id, and the logs of both nodes";
        Finding::new(ProblemKind::Rejected, reason, remedy)
    };
    match cause {
        Cause::OwnClockAhead => clock("this node's clock is more than a day ahead"),
        Cause::OwnClockBehind => {
            clock("this node's clock is more than a day behind").blocks(!caught_up)
        }
        Cause::ByPeer => rejected("peers reject this node"),
        Cause::UntrustedPeer => rejected("this node trusts none of its peers").blocks(!caught_up),
    }
}
