//! A read-only view of the node, for code that builds digests, deltas and replies.
//!
//! Such code can neither modify the node nor send anything. [`Node::split`] lends the view together
//! with the state machines that make decisions from it.
//!
//! A *log* is one node's key-value pairs in the order of its writes. A *digest* summarises the log
//! versions and heartbeats that a node has, and a *delta* carries a log's entries. An *incarnation*
//! is one run of a node. A *proof* shows that an incarnation has reached a version: it consists of
//! the signed summary of its log (the *head*), and the *credential* that certifies the signing key.
//! The numbered rules are in `docs/internals/algorithm.md`.

use std::borrow::Cow;
use std::time::Duration;

use rand::rngs::StdRng;

use crate::config::Config;
use crate::departure::Departure;
use crate::digest::{Cell, Heartbeat, cell_of};
use crate::id::{Incarnation, NodeId};
use crate::join::Join;
use crate::limits::LinkLimits;
use crate::liveness::Liveness;
use crate::members::{Member, Members, MinState, Removed};
use crate::message::{Header, SelfReport, SenderEntry};
use crate::node::own::OwnNode;
use crate::node::replication::verify::proof;
use crate::node::{Node, Origin};
use crate::partners::Partners;
use crate::pushes::Pushes;
use crate::time::Timestamp;
use crate::transfers::{LogToSend, PeerView, PendingLog, Source};

/// Read-only access to this node's own state and to its members.
#[derive(Clone, Copy)]
pub(super) struct View<'a> {
    pub(super) config: &'a Config,
    pub(super) link: LinkLimits,
    pub(super) now: Timestamp,
    pub(super) own: &'a OwnNode,
    pub(super) members: &'a Members,
}

impl<'a> View<'a> {
    /// Builds a message header. `echo` repeats a nonce from the peer, or is 0 if there is none.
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

    /// Builds the header of a reply, whose nonce is a token for the peer's address (rule P6).
    pub(super) fn reply_header(
        self,
        origin: &Origin,
        echo: u64,
        about_you: Option<SelfReport<'a>>,
    ) -> Header<'a> {
        let token = self.own.tokens.issue(origin, self.now);
        Header { your_addr: Some(origin.path.remote), about_you, ..self.header(token, echo) }
    }

    /// Returns a report for a sender that is behind what this node holds for its id (rule L4).
    ///
    /// That is the case if this node has a later incarnation, version or heartbeat. Without the
    /// report, a node that restarts with a lower generation would stay invisible forever.
    pub(super) fn report_on(self, sender: &SenderEntry<'_>) -> Option<SelfReport<'a>> {
        let report = self.latest_known(&sender.node_id)?;
        let has_later_state =
            (report.incarnation, report.version) > (sender.incarnation, sender.version);
        if has_later_state {
            return Some(report);
        }

        // Heartbeats are not signed, so this report needs no proof.
        let has_later_heartbeat =
            report.incarnation == sender.incarnation && report.heartbeat > sender.heartbeat;
        has_later_heartbeat.then_some(SelfReport { proof: None, ..report })
    }

    /// Describes the latest known state for an id: this node's, a member's or a removed node's.
    fn latest_known(self, node_id: &str) -> Option<SelfReport<'a>> {
        if *node_id == *self.config.node_id {
            return Some(SelfReport {
                incarnation: self.own.identity.incarnation,
                heartbeat: self.own.identity.heartbeat,
                age: Some(self.own.identity.age(self.now)),
                version: self.own.log.state().version(),
                proof: proof(self.own.credentials.own.as_deref(), self.own.log.state().head()),
            });
        }

        let Some(member) = self.members.get(node_id) else {
            let Removed { incarnation, heartbeat, min_state, .. } =
                self.members.removed.get(node_id)?;
            return Some(report_of_removed(*incarnation, *heartbeat, None, min_state));
        };

        let heartbeat = member.vitals.heartbeat();
        let age = Some(self.age_of(member));
        if member.copy.version() < member.min_state.version {
            // The member was removed and has returned, but its copy is still behind the version
            // that this node had before the removal (`min_state`). Report that version.
            return Some(report_of_removed(member.incarnation, heartbeat, age, &member.min_state));
        }

        let credential = member.credential().map(|credential| &*credential.bytes);
        Some(SelfReport {
            incarnation: member.incarnation,
            heartbeat,
            age,
            version: member.copy.version(),
            proof: proof(credential, member.copy.head()),
        })
    }

    /// Prepares a member's log for sending to a peer, where `peer` describes what that peer has.
    ///
    /// Returns `None` if the peer is up to date, or if the member is excluded from gossip, for
    /// example because it is about to be deleted. An `urgent` log gets priority in the reply (rule
    /// P5).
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

    /// Prepares this node's log for sending, unless the `peer` is up to date or this node is an
    /// [observer](OwnNode::is_observer). The log must have been [sealed](OwnNode::seal).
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

    /// Prepares the rest of a partly sent log, unless its owner has restarted in the meantime.
    pub(super) fn still_to_send(self, log: &PendingLog) -> Option<LogToSend<'a>> {
        if log.node_id == self.config.node_id {
            let own = self.own_to_send(log.peer)?;
            return (own.incarnation == log.incarnation).then_some(own);
        }

        let (node_id, member) = self.members.get_key_value(&log.node_id)?;
        if member.incarnation != log.incarnation {
            return None;
        }
        self.to_send(node_id, member, log.peer, false)
    }

    /// Returns the age of a member's latest heartbeat.
    pub(super) fn age_of(self, member: &Member) -> Duration {
        self.now.since(member.vitals.last_heartbeat_at())
    }

    /// Returns a member's heartbeat in full, to be listed at `position` in a digest.
    pub(super) fn heartbeat_of(self, position: u32, member: &Member) -> Heartbeat {
        let heartbeat = member.vitals.heartbeat();
        Heartbeat { position, heartbeat, age: Some(self.age_of(member)) }
    }

    /// Returns a member's heartbeat in the compact form that digests normally use (rule P12).
    pub(super) fn cell_of(self, member: &Member) -> Cell {
        if !member.is_live() {
            return Cell::NotAlive;
        }
        cell_of(member.vitals.heartbeat(), self.age_of(member), self.config.gossip_interval)
    }

    /// Returns whether a member can be added without evicting another (rule L8).
    pub(super) fn has_room(self) -> bool {
        // The limit includes this node, which is not in `members`.
        self.members.len() + 1 < self.config.limits.max_nodes
    }

    /// Returns whether a node that introduces itself would be admitted, if necessary by an
    /// eviction.
    pub(super) fn may_join(self, node_id: &str) -> bool {
        self.has_room()
            || self.members.get(node_id).is_some()
            || self.members.next_to_evict().is_some()
    }
}

/// Builds a report from the last state that this node had of a member before removing it.
fn report_of_removed<'a>(
    incarnation: Incarnation,
    heartbeat: u64,
    age: Option<Duration>,
    min_state: &'a MinState,
) -> SelfReport<'a> {
    let last = min_state.proof.as_deref();
    let version = last.map_or(0, |(_, head)| head.version);
    let proof = last.and_then(|(credential, head)| proof(Some(&credential.bytes), head));
    SelfReport { incarnation, heartbeat, age, version, proof }
}

/// The state machines that can be borrowed together with a [`View`].
pub(super) struct Machines<'a> {
    pub(super) liveness: &'a mut Liveness,
    pub(super) partners: &'a mut Partners,
    pub(super) pushes: &'a mut Pushes,
    pub(super) source: &'a mut Source,
    pub(super) departure: Option<&'a mut Departure>,
    pub(super) join: &'a Join,
    pub(super) rng: &'a mut StdRng,
}

impl Node {
    /// Borrows the view together with the machines that read it.
    pub(super) fn split(&mut self) -> (View<'_>, Machines<'_>) {
        let Node { config, link, now, own, members, .. } = self;
        let view = View { config, link: *link, now: *now, own, members };
        let machines = Machines {
            liveness: &mut self.liveness,
            partners: &mut self.partners,
            pushes: &mut self.pushes,
            source: &mut self.source,
            departure: self.departure.as_mut(),
            join: &self.join,
            rng: &mut self.rng,
        };
        (view, machines)
    }

    /// Returns a read-only view of this node.
    pub(super) fn view(&self) -> View<'_> {
        let Node { config, link, now, own, members, .. } = self;
        View { config, link: *link, now: *now, own, members }
    }
}
