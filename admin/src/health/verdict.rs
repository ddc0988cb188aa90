//! Derives a node's problems from the [`Facts`]. All functions here are pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytesize::ByteSize;
use chitchat::__internal::{STALE_REASON, Span, StaleReplica, stale_remedy};
use chitchat::protocol::JoinStage;
use chitchat::transport::AddressFamily;
use chitchat::{NodeHealth, NodeId, NodeState, NodeStatus};

use super::facts::{ALONE_AFTER, Facts, LastReply};
use super::files::{FileFault, Files};
use super::lookups;
use crate::access::Access;
use crate::api::{Level, NodeCondition, Problem, ProblemKind};
use crate::health::rejections::Cause;

/// Maximum number of nodes or seeds that are named.
pub(super) const MAX_NAMED: usize = 5;

/// The errors of the files that the node depends on. It keeps running without them.
pub(super) struct FileFaults {
    pub(super) storage: Option<String>,
    pub(super) reported: BTreeMap<Files, FileFault>,
}

impl FileFaults {
    fn findings(mut self, access: &Access) -> impl Iterator<Item = Finding> {
        // A failed write is the more urgent symptom of the same cause.
        if self.storage.is_some() {
            self.reported.remove(&Files::State);
        }

        let storage = self.storage.map(|fault| {
            let reason = "the state folder cannot be written";
            Finding::new(ProblemKind::Storage, reason, "check its space and permissions")
                .details(fault)
        });
        let reported = self.reported.into_iter().map(|(files, fault)| {
            let (kind, reason, remedy) = files.problem();
            Finding::new(kind, reason, remedy).details(fault.shown_with(access))
        });
        storage.into_iter().chain(reported).map(|finding| finding.blocks(false))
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

impl Facts<'_> {
    pub(super) fn condition(
        &self,
        access: &Access,
        oversized: &[(NodeId, &str)],
        stale: &[StaleReplica],
        faults: FileFaults,
    ) -> NodeCondition {
        let mut findings = self.isolation();

        let ready_min_nodes = access.ready_min_nodes;
        let live_nodes = self.snapshot.live_nodes().take(ready_min_nodes).count();
        if live_nodes < ready_min_nodes && ready_min_nodes > 1 {
            let reason = format!("fewer than {ready_min_nodes} nodes are alive");
            let remedy = "start more nodes, or lower `ready_min_nodes`";
            findings.push(Finding::new(ProblemKind::TooFewNodes, reason, remedy).transient());
        }

        if findings.iter().all(|finding| finding.problem.kind != ProblemKind::Expired) {
            findings.extend(self.expiry().map(|finding| finding.blocks(false)));
        }
        findings.extend(oversized.iter().take(MAX_NAMED).map(oversized_state));
        findings.extend(faults.findings(access));
        findings.extend(stale.iter().map(|replica| stale_replica(replica, access)));

        // A name that does not resolve explains why the node is alone, so it precedes that.
        let alone = findings.iter().position(|finding| finding.problem.kind == ProblemKind::Alone);
        let position = alone.unwrap_or(findings.len());
        findings.splice(position..position, self.unresolved_seeds());

        findings.sort_by_key(|finding| !finding.blocks);
        let ready = findings.iter().all(|finding| !finding.blocks);
        let problems = findings.into_iter().map(|finding| finding.problem).collect();
        NodeCondition { ready, caught_up: self.caught_up, problems }
    }

    /// Why no other node gets this node's writes, unless it has only just started.
    pub(super) fn held_back(&self) -> Option<ProblemKind> {
        let problems = self.isolation().into_iter().map(|finding| finding.problem);
        problems.filter(|problem| problem.level == Level::Bad).map(|problem| problem.kind).next()
    }

    /// What keeps the node from being a full member of its cluster.
    fn isolation(&self) -> Vec<Finding> {
        if let Some(reason) = &self.close_reason {
            let reason = format!("the node has stopped: {reason}");
            return vec![Finding::new(ProblemKind::Stopped, reason, "restart it")];
        }

        let snapshot = &self.snapshot;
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
        if self.is_connected() {
            return Vec::from_iter((!self.has_state).then(|| self.joining(snapshot.seeds())));
        }

        let finding = |(cause, details)| rejection(cause, self.has_state).details(details);
        let mut findings: Vec<_> = self.rejections.iter().cloned().map(finding).collect();
        if findings.is_empty() {
            findings.extend(self.lost_peers());
            if !self.has_state {
                findings.push(self.joining(snapshot.seeds()));
            } else if findings.is_empty() && self.has_only_stored_peers {
                findings.push(self.missing_stored_peers());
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

    /// Whether this node exchanges messages with any peer.
    fn is_connected(&self) -> bool {
        let has_replied = |state: &Arc<NodeState>| {
            self.health_of(state).is_some_and(|health| health.round_trip.is_some())
        };
        let is_awaited = |(node_id, health): (&NodeId, &NodeHealth)| {
            self.snapshot.node(node_id).is_none() && health.silence <= health.tolerated_silence
        };

        match (self.lists_live_peer, self.last_reply) {
            (true, LastReply::Never | LastReply::Recent) => true,
            // Peers that have stopped replying may still look alive: without connections, their own
            // requests arrive even if nothing leaves this host.
            (true, LastReply::Overdue) => !self.snapshot.live_nodes().any(has_replied),
            // A peer is not listed until its state has arrived.
            (false, LastReply::Recent) if self.has_state => self.members.iter().any(is_awaited),
            // A node that is catching up may learn of dead members before any live one.
            (false, LastReply::Recent) => !self.members.is_empty(),
            (false, LastReply::Never | LastReply::Overdue) => false,
        }
    }

    fn health_of(&self, state: &NodeState) -> Option<&NodeHealth> {
        self.members.get(&state.id().node_id)
    }

    /// For a node that no peer replies to. It cannot tell whether it is cut off or the last
    /// survivor, so it stays ready.
    fn lost_peers(&self) -> Option<Finding> {
        let snapshot = &self.snapshot;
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
        let ports = peer_addrs.chain(self.local_addrs).map(|addr| addr.port()).collect();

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

    fn unresolved_seeds(&self) -> impl Iterator<Item = Finding> {
        let troubles = self.lookup_troubles.iter();
        let problems = troubles
            .filter_map(|(seed, trouble)| lookups::problem(seed, trouble, self.lists_live_peer));
        problems.take(MAX_NAMED).map(|problem| Finding { problem, blocks: false })
    }

    fn expiry(&self) -> Option<Finding> {
        let remedy = "issue a new one, and check this host's clock";
        self.has_expired.then(|| {
            Finding::new(ProblemKind::Expired, "this node's certificate has expired", remedy)
        })
    }

    /// Such as `no firewall blocks UDP port 7280`.
    fn firewall_advice(&self, ports: BTreeSet<u16>) -> String {
        let transport = &self.transport;
        let hint = chitchat::__internal::fallback_hint(transport);
        let hint = hint.map(|hint| format!(" ({hint})")).unwrap_or_default();
        let protocol =
            transport.ip_protocol.as_ref().map(|name| format!("{name} ")).unwrap_or_default();
        let ports: Vec<_> = ports.iter().map(u16::to_string).collect();
        let plural = if ports.len() == 1 { "" } else { "s" };
        let advice = format!("no firewall blocks {protocol}port{plural} {}", listed(&ports));
        format!("{}{hint}", advice.trim_end())
    }

    /// What to check in this node's own settings, before its seeds and the network.
    fn settings_advice(&self, seeds: &[String]) -> Option<String> {
        if self.has_address_warning {
            let advice = "see this node's warning about `listen` or `advertise`";
            return Some(format!("{advice}; if those are right, "));
        }

        let family = self.skipped_family(seeds)?;
        let any = if family == AddressFamily::V4 { "0.0.0.0" } else { "[::]" };
        Some(format!(
            "add {any} to `listen`, because the {family} seeds are skipped without an {family} \
             socket; otherwise, "
        ))
    }

    /// Returns the address family of seeds for which this node has no socket.
    ///
    /// The addresses of names are not available here, so only the node's log covers those.
    fn skipped_family(&self, seeds: &[String]) -> Option<AddressFamily> {
        let has_socket = |family| {
            let sockets = self.local_addrs;
            sockets.is_empty() || sockets.iter().any(|addr| AddressFamily::of(*addr) == family)
        };

        let addrs = seeds.iter().filter_map(|seed| seed.parse().ok());
        addrs.map(AddressFamily::of).find(|family| !has_socket(*family))
    }

    fn joining(&self, seeds: &[String]) -> Finding {
        let has_found_cluster = self.stage >= JoinStage::Stalled || !self.members.is_empty();
        if has_found_cluster {
            let reason = "the state of the cluster has not arrived yet";
            let remedy = "see /v1/transfers for its progress";
            return Finding::new(ProblemKind::Joining, reason, remedy).transient();
        }

        // The seed runs, so this node is not the first member.
        if let Some(seed) = self.busy_seed {
            let remedy = "allocate more CPU to the seed if this persists";
            let finding = Finding::new(ProblemKind::Joining, "the seed is busy", remedy);
            return finding.details(seed.to_string()).transient();
        }

        if self.has_only_stored_peers {
            return self.missing_stored_peers();
        }

        let (stored, configured): (Vec<_>, Vec<_>) =
            seeds.iter().cloned().partition(|seed| self.stored_peers.contains(seed));
        let mut details = listed(&configured);
        if !stored.is_empty() {
            details = format!("{details}; stored peers: {}", listed(&stored));
        }

        let is_unresolved = |seed: &String| {
            self.lookup_troubles.get(seed.as_str()).is_some_and(lookups::prevents_contact)
        };
        let (unresolved, contacted): (Vec<_>, Vec<_>) =
            configured.into_iter().partition(is_unresolved);
        let awaits_reply = contacted.iter().any(|seed| self.silent_seeds.contains(seed));
        let remedy = if !awaits_reply && !unresolved.is_empty() {
            format!("make sure that this host can resolve {}", listed(&unresolved))
        } else {
            self.seed_advice("a seed", &contacted)
        };
        self.alone("no seed has responded", &remedy).details(details)
    }

    /// This outlasts the wait for them, because the node cannot tell whether they are gone, or still
    /// run where it cannot reach them.
    fn missing_stored_peers(&self) -> Finding {
        let stored = Vec::from_iter(self.missing_peers.iter().cloned());
        let advice = self.seed_advice("a stored peer", &stored);
        let wait = if self.has_state {
            ""
        } else {
            "; a minute after its start, this node continues without them"
        };

        let remedy = format!(
            "{advice}; if they are gone for good, run `chitchat forget` with each address{wait}"
        );
        self.alone("no stored peer has responded", &remedy).details(listed(&stored))
    }

    /// After a while, the node counts as the first of its cluster, and is ready.
    fn alone(&self, reason: &str, remedy: &str) -> Finding {
        if !self.has_state && self.time_awake < ALONE_AFTER {
            Finding::new(ProblemKind::Alone, format!("{reason} yet"), remedy).transient()
        } else {
            Finding::new(ProblemKind::Alone, reason, remedy).blocks(false)
        }
    }

    /// What to check if none of these seeds responds. `one_of_them` is a phrase such as `a seed`.
    fn seed_advice(&self, one_of_them: &str, seeds: &[String]) -> String {
        let ports = seeds.iter().filter_map(|seed| seed.rsplit_once(':')?.1.parse().ok()).collect();
        let first_step = self.settings_advice(seeds).unwrap_or_default();
        let general_advice = format!(
            "check that {one_of_them} is running, with the same transport and cluster id, and \
             that {}",
            self.firewall_advice(ports)
        );
        match &self.seed_failure {
            None => format!("{first_step}{general_advice}"),
            Some(failure) if seeds.len() == 1 => format!("{first_step}{failure}"),
            Some(failure) => format!("{first_step}{failure}; for the others, {general_advice}"),
        }
    }
}

fn oversized_state((owner, limit): &(NodeId, &str)) -> Finding {
    let reason = "the keys of another node are outdated or missing here";
    let remedy = "use the same limits on all nodes, or shrink that state";
    let details = format!("the state of {owner} exceeds the limit {limit}");
    let mut finding = Finding::new(ProblemKind::Limits, reason, remedy).details(details);
    finding.problem.node_id = Some(owner.to_string());
    finding.blocks(false)
}

fn stale_replica(replica: &StaleReplica, access: &Access) -> Finding {
    let StaleReplica { owner, lag, largest_key, .. } = replica;
    let mut details = format!("the writes of {owner} take {}", Span(*lag));
    if let Some((key, bytes)) = largest_key.as_ref().filter(|(key, _)| access.shows(key)) {
        let size = ByteSize(*bytes as u64).display().si();
        details = format!("{details}, and its largest changing key is {key:?}, with {size}");
    }

    let mut finding =
        Finding::new(ProblemKind::Stale, STALE_REASON, stale_remedy(replica)).details(details);
    finding.problem.node_id = Some(owner.to_string());
    finding.transient().blocks(false)
}

/// The first few names.
pub(crate) fn listed(names: &[String]) -> String {
    let more = if names.len() > MAX_NAMED { ", …" } else { "" };
    names[..names.len().min(MAX_NAMED)].join(", ") + more
}

/// If this node is the one that rejects, the peer may be at fault, or a stranger may have got its
/// address. So that takes no working node out of service.
fn rejection(cause: Cause, has_state: bool) -> Finding {
    let clock =
        |reason| Finding::new(ProblemKind::Clock, reason, "synchronize both clocks with NTP");
    let rejected = |reason| {
        let remedy = "check the secret or certificates, the cluster id, and the logs of both nodes";
        Finding::new(ProblemKind::Rejected, reason, remedy)
    };
    match cause {
        Cause::OwnClockAhead => clock("this node's clock is more than a day ahead"),
        Cause::OwnClockBehind => {
            clock("this node's clock is more than a day behind").blocks(!has_state)
        }
        Cause::ByPeer => rejected("peers reject this node"),
        Cause::UntrustedPeer => rejected("this node trusts none of its peers").blocks(!has_state),
    }
}
