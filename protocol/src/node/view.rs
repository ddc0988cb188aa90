//! A read-only view of the node, for code that builds digests, deltas and replies.

use std::borrow::Cow;
use std::time::Duration;

use rand::rngs::StdRng;

use crate::catch_up::CatchUp;
use crate::config::Config;
use crate::digest::{Cell, Heartbeat, cell_of};
use crate::id::{Incarnation, NodeId};
use crate::leave::Leave;
use crate::limits::LinkLimits;
use crate::liveness::Liveness;
use crate::members::{LeastState, Member, Members};
use crate::message::{Header, SelfReport, SenderEntry};
use crate::node::own::OwnNode;
use crate::node::replication::verify::proof;
use crate::node::round::seeds::Seeds;
use crate::node::{Node, Origin};
use crate::partners::Partners;
use crate::pushes::Pushes;
use crate::time::Timestamp;
use crate::transfers::{LogToSend, PeerView, PendingLog, Source};

/// What this node knows about itself and the other members. Digests, deltas and replies are made
/// from it.
#[derive(Clone, Copy)]
pub(super) struct View<'a> {
    pub(super) config: &'a Config,
    pub(super) link: LinkLimits,
    pub(super) now: Timestamp,
    pub(super) own: &'a OwnNode,
    pub(super) members: &'a Members,
}

impl<'a> View<'a> {
    /// The header of a message from this node.
    pub(super) fn header(self, nonce: u64, echo: u64) -> Header<'a> {
        Header {
            cluster_id_hash: self.own.cluster_id_hash,
            nonce,
            echo,
            versions: self.config.wire_versions,
            gossip_interval: self.config.gossip_interval,
            sender: SenderEntry {
                node_id: Cow::Borrowed(&self.config.node_id),
                incarnation: self.own.identity.incarnation,
                place: None,
                heartbeat: self.own.identity.heartbeat,
                age: self.own.identity.age(self.now),
                version: self.own.log.version(),
            },
            observer: self.own.is_observer(),
            your_addr: None,
            about_you: None,
        }
    }

    /// The header of a reply.
    pub(super) fn reply_header(
        self,
        origin: &Origin,
        echo: u64,
        about_you: Option<SelfReport<'a>>,
    ) -> Header<'a> {
        let token = self.own.tokens.issue(origin, self.now);
        Header { your_addr: Some(origin.path.remote), about_you, ..self.header(token, echo) }
    }

    /// A report for the sender about its own node id, if this node knows a later incarnation,
    /// version or heartbeat than the sender has stated (rule L4). Without this, a restart with a
    /// lower generation would stay invisible forever.
    pub(super) fn report_on(self, sender: &SenderEntry<'_>) -> Option<SelfReport<'a>> {
        let report = if *sender.node_id == *self.config.node_id {
            SelfReport {
                incarnation: self.own.identity.incarnation,
                heartbeat: self.own.identity.heartbeat,
                age: Some(self.own.identity.age(self.now)),
                version: self.own.log.state().version(),
                proof: proof(self.own.credentials.own.as_deref(), self.own.log.state().head()),
            }
        } else if let Some(member) = self.members.get(&sender.node_id) {
            let (heartbeat, age) = (member.vitals.heartbeat(), Some(self.age_of(member)));
            if member.copy.version() < member.least.version {
                report_of_removed(member.incarnation, heartbeat, age, &member.least)
            } else {
                SelfReport {
                    incarnation: member.incarnation,
                    heartbeat,
                    age,
                    version: member.copy.version(),
                    proof: proof(
                        member.credential().map(|credential| &*credential.bytes),
                        member.copy.head(),
                    ),
                }
            }
        } else {
            let removed = self.members.removed.get(&sender.node_id)?;
            report_of_removed(removed.incarnation, removed.heartbeat, None, &removed.least)
        };
        let is_later = (report.incarnation, report.version) > (sender.incarnation, sender.version);
        if is_later {
            Some(report)
        } else {
            let is_more =
                report.incarnation == sender.incarnation && report.heartbeat > sender.heartbeat;
            is_more.then_some(SelfReport { proof: None, ..report })
        }
    }

    /// A member's log, prepared for a `peer`; `None` if the peer lacks nothing of it.
    pub(super) fn to_send(
        self,
        node_id: &'a NodeId,
        member: &'a Member,
        peer: PeerView,
        urgent: bool,
    ) -> Option<LogToSend<'a>> {
        (member.is_gossiped() && peer.is_behind(&member.copy)).then(|| LogToSend {
            node_id,
            incarnation: member.incarnation,
            copy: &member.copy,
            credential: member.credential().map(|credential| &*credential.bytes),
            heartbeat: member.vitals.heartbeat(),
            age: Some(self.age_of(member)),
            peer,
            urgent,
        })
    }

    /// This node's own log, prepared for a `peer`. `None` if the peer lacks nothing of it, or while
    /// this node is an observer.
    pub(super) fn own_to_send(self, peer: PeerView) -> Option<LogToSend<'a>> {
        let copy = self.own.log.state();
        debug_assert_eq!(copy.version(), self.own.log.version(), "the own log is not sealed");
        (!self.own.is_observer() && peer.is_behind(copy)).then(|| LogToSend {
            node_id: &self.config.node_id,
            incarnation: self.own.identity.incarnation,
            copy,
            credential: self.own.credentials.own.as_deref(),
            heartbeat: self.own.identity.heartbeat,
            age: Some(self.own.identity.age(self.now)),
            peer,
            urgent: true,
        })
    }

    /// What the peer still lacks of a log, if its owner has the same incarnation as before.
    pub(super) fn still_to_send(self, log: &PendingLog) -> Option<LogToSend<'a>> {
        if log.node_id == self.config.node_id {
            let own = self.own_to_send(log.peer)?;
            return (own.incarnation == log.incarnation).then_some(own);
        }
        let (node_id, member) = self.members.get_key_value(&log.node_id)?;
        let is_same = member.incarnation == log.incarnation;
        is_same.then(|| self.to_send(node_id, member, log.peer, false)).flatten()
    }

    /// The age of a member's latest heartbeat.
    pub(super) fn age_of(self, member: &Member) -> Duration {
        self.now.since(member.vitals.last_heartbeat_at())
    }

    pub(super) fn heartbeat_of(self, position: u32, member: &Member) -> Heartbeat {
        let heartbeat = member.vitals.heartbeat();
        Heartbeat { position, heartbeat, age: Some(self.age_of(member)) }
    }

    pub(super) fn cell_of(self, member: &Member) -> Cell {
        if !member.is_live() {
            return Cell::NotAlive;
        }
        cell_of(member.vitals.heartbeat(), self.age_of(member), self.config.gossip_interval)
    }

    /// Whether there is room for a new node that only others have named (rule L8).
    pub(super) fn has_room(self) -> bool {
        self.members.len() + 1 < self.config.limits.max_nodes
    }

    /// Whether a node would be admitted that introduces itself.
    pub(super) fn may_join(self, node_id: &str) -> bool {
        self.has_room()
            || self.members.get(node_id).is_some()
            || self.members.next_to_evict().is_some()
    }
}

/// What a removed node should know about itself: the last state that this node had of it.
fn report_of_removed<'a>(
    incarnation: Incarnation,
    heartbeat: u64,
    age: Option<Duration>,
    least: &'a LeastState,
) -> SelfReport<'a> {
    let last = least.proof.as_deref();
    let version = last.map_or(0, |(_, head)| head.version);
    let proof = last.and_then(|(credential, head)| proof(Some(&credential.bytes), head));
    SelfReport { incarnation, heartbeat, age, version, proof }
}

/// The parts of a node that decide something from a [`View`].
pub(super) struct Machines<'a> {
    pub(super) liveness: &'a mut Liveness,
    pub(super) partners: &'a mut Partners,
    pub(super) pushes: &'a mut Pushes,
    pub(super) source: &'a mut Source,
    pub(super) leave: Option<&'a mut Leave>,
    pub(super) seeds: &'a Seeds,
    pub(super) catch_up: &'a CatchUp,
    pub(super) rng: &'a mut StdRng,
}

impl Node {
    /// Borrows the view together with the machines that read it.
    pub(super) fn split(&mut self) -> (View<'_>, Machines<'_>) {
        let Node {
            config, link, now, own, members, liveness, partners, source, seeds, rng, ..
        } = self;
        let view = View { config, link: *link, now: *now, own, members };
        let (leave, catch_up, pushes) = (self.leaving.as_mut(), &self.catch_up, &mut self.pushes);
        (view, Machines { liveness, partners, pushes, source, leave, seeds, catch_up, rng })
    }

    /// Everything that digests, deltas and replies are made from.
    pub(super) fn view(&self) -> View<'_> {
        let Node { config, link, now, own, members, .. } = self;
        View { config, link: *link, now: *now, own, members }
    }
}
