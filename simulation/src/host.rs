//! A simulated host with its addresses and node.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use chitchat_protocol::__internal::{Footprint, Inspector};
use chitchat_protocol::{
    ClusterStateSnapshot, Config, Event, LinkLimits, Node, NodeState, NodeStatus, Notary, Notice,
    Timestamp, Transmit, diff,
};

use crate::events::Delivery;
use crate::fingerprint::Fingerprint;
use crate::{SimNotary, Work};

/// Index of a host in its [`Sim`](crate::Sim).
pub type HostId = usize;

/// Outputs of a node.
#[derive(Default)]
pub(crate) struct Outputs {
    pub(crate) messages: Vec<Transmit>,
    /// The previous snapshot, if there is a new one.
    pub(crate) published_before: Option<ClusterStateSnapshot>,
}

/// A host, whose node can be killed and restarted.
pub struct Host {
    /// At least one, of one or both families.
    pub(crate) addrs: Vec<SocketAddr>,
    pub(crate) config: Config,
    pub(crate) link: LinkLimits,
    pub(crate) seeds: Vec<SocketAddr>,
    pub(crate) node: Option<Node>,
    /// It answers that nobody listens.
    pub(crate) refuses: bool,
    /// Until then, the process is suspended and events queue.
    pub(crate) stopped_until: Timestamp,
    /// Until then, the machine is suspended: like a suspended process, but messages are lost.
    pub(crate) suspended_until: Timestamp,
    /// How far its clock is behind, if it stops during suspends.
    pub(crate) lag: Duration,
    /// Maximum delay of the process after each event.
    pub(crate) starved: Option<Duration>,
    /// Until then, the process waits for CPU time.
    pub(crate) busy_until: Timestamp,
    /// The process has one part in this many of a core; 0 if its work takes no time.
    pub(crate) core_parts: u32,
    pub(crate) work: Work,
    /// The messages that a slow process has not read yet.
    pub(crate) inbox: VecDeque<Delivery>,
    /// The earliest scheduled wake-up.
    pub(crate) wake_at: Timestamp,
    pub(crate) notary: Option<Arc<SimNotary>>,
    snapshot: Option<ClusterStateSnapshot>,
    first: Option<ClusterStateSnapshot>,
    fingerprint: Fingerprint,
    /// How often a node has been started on this host.
    pub(crate) runs: usize,
    /// Messages of the node to addresses without a node, or of an address family that this host
    /// lacks.
    pub wasted: u64,
    /// How often a timer of the node has fired.
    pub wake_ups: u64,
    /// Whether to discard events with states or values.
    pub(crate) frugal: bool,
    /// Events since the node's start, with their times.
    pub events: Vec<(Timestamp, Event)>,
    /// Notices since the node's start, with their times.
    pub notices: Vec<(Timestamp, Notice)>,
}

impl Host {
    pub(crate) fn new(
        addrs: Vec<SocketAddr>,
        config: Config,
        link: LinkLimits,
        seeds: Vec<SocketAddr>,
    ) -> Host {
        Host {
            addrs,
            config,
            link,
            seeds,
            node: None,
            refuses: false,
            stopped_until: Timestamp::MIN,
            suspended_until: Timestamp::MIN,
            lag: Duration::ZERO,
            starved: None,
            busy_until: Timestamp::MIN,
            core_parts: 0,
            work: Work::default(),
            inbox: VecDeque::new(),
            wake_at: Timestamp::MAX,
            notary: None,
            snapshot: None,
            first: None,
            fingerprint: Fingerprint::from_env(),
            runs: 0,
            wasted: 0,
            wake_ups: 0,
            frugal: false,
            events: Vec::new(),
            notices: Vec::new(),
        }
    }

    pub(crate) fn start(&mut self, seed: u64, now: Timestamp, notary: Option<Arc<SimNotary>>) {
        let mut node = Node::new(self.config.clone(), self.link, seed, now)
            .expect("the simulated configuration is valid");
        node.set_seed_addrs(self.seeds.clone());
        self.notary = notary;
        if let Some(notary) = &self.notary {
            node.set_notary(notary.clone(), now);
            answer_claims(&mut node, &**notary, now);
            node.publish();
        }
        self.snapshot = Some(node.snapshot().clone());
        self.first = self.snapshot.clone();
        self.runs += 1;
        self.refuses = false;
        self.events.clear();
        self.notices.clear();
        self.node = Some(node);
    }

    /// Takes all outputs. Records events and notices, and returns messages.
    pub(crate) fn drain(&mut self, now: Timestamp) -> Outputs {
        let mut outputs = Outputs::default();
        let Some(node) = &mut self.node else {
            return outputs;
        };
        if let Some(notary) = &self.notary {
            answer_claims(node, &**notary, now);
        }
        while let Some(transmit) = node.poll_transmit() {
            self.fingerprint.add_message(&transmit);
            outputs.messages.push(transmit);
        }
        if let Some(after) = node.publish() {
            if let Some(before) = &self.snapshot {
                let holds =
                    |event: &Event| matches!(event, Event::Joined { .. } | Event::KeySet { .. });
                let events = diff(before, after);
                self.fingerprint.add(&events);
                let kept = events.into_iter().filter(|event| !self.frugal || !holds(event));
                self.events.extend(kept.map(|event| (now, event)));
            }
            outputs.published_before = self.snapshot.replace(after.clone());
        }
        while let Some(notice) = node.poll_notice() {
            self.fingerprint.add(&notice);
            self.notices.push((now, notice));
        }
        if self.fingerprint.is_enabled() {
            self.fingerprint.add(&(now, node.poll_timeout(), node.counters()));
            self.fingerprint.add_milestones(node);
        }
        outputs
    }

    /// The time on this host's clock.
    pub(crate) fn clock(&self, now: Timestamp) -> Timestamp {
        now - self.lag
    }

    /// The host's first address.
    pub fn addr(&self) -> SocketAddr {
        self.addrs[0]
    }

    /// Its address of the same family as `other`.
    pub(crate) fn addr_towards(&self, other: SocketAddr) -> Option<SocketAddr> {
        self.addrs.iter().find(|addr| addr.is_ipv4() == other.is_ipv4()).copied()
    }

    /// The running node, if any.
    pub fn node(&self) -> Option<&Node> {
        self.node.as_ref()
    }

    /// The running node. Panics if there is none.
    pub fn running(&self) -> &Node {
        self.node.as_ref().expect("a node runs on this host")
    }

    /// What the running node stores. Panics if there is none.
    pub fn footprint(&self) -> Footprint {
        Inspector::new(self.running()).footprint()
    }

    /// The node's current snapshot. Panics if there is none.
    pub fn snapshot(&self) -> &ClusterStateSnapshot {
        self.node.as_ref().expect("a node runs on this host").snapshot()
    }

    /// The node's first snapshot, before all events. Panics if there is none.
    pub fn first_snapshot(&self) -> &ClusterStateSnapshot {
        self.first.as_ref().expect("a node was started on this host")
    }

    /// Another node's state as seen by this one.
    pub fn state_of(&self, node_id: &str) -> Option<&Arc<NodeState>> {
        self.snapshot().node(node_id)
    }

    /// Another node's status as seen by this one.
    pub fn status_of(&self, node_id: &str) -> Option<NodeStatus> {
        Some(self.state_of(node_id)?.status())
    }

    /// The value of another node's key as seen by this one.
    pub fn get(&self, node_id: &str, key: &str) -> Option<&str> {
        self.state_of(node_id)?.get(key)
    }

    /// The number of live nodes as seen by this one, including itself.
    pub fn live(&self) -> usize {
        self.snapshot().live_nodes().count()
    }

    /// Whether this node lists another as live.
    pub fn lists_live(&self, node_id: &str) -> bool {
        self.status_of(node_id) == Some(NodeStatus::Alive)
    }

    /// The configured node id.
    pub fn node_id(&self) -> &str {
        &self.config.node_id
    }

    /// The times of the events that satisfy a condition.
    pub fn times_of(&self, holds: impl Fn(&Event) -> bool) -> Vec<Timestamp> {
        self.events.iter().filter(|(_, event)| holds(event)).map(|(at, _)| *at).collect()
    }

    /// The gossip interval.
    pub fn interval(&self) -> Duration {
        self.config.gossip_interval
    }
}

/// Signs a node's claims.
fn answer_claims(node: &mut Node, notary: &dyn Notary, now: Timestamp) {
    while let Some(claim) = node.poll_claim() {
        node.set_credential(&claim, notary.issue(&claim), now);
    }
}
