//! Publishes immutable snapshots of the cluster for the application (rules E1 and E3).
//!
//! Code that changes a node's state marks that node as *dirty*. Publishing rebuilds only the dirty
//! nodes, after hiding their expired keys, and shares the rest with the previous snapshot.
//!
//! Expired keys are hidden in *slices*, batches of bounded size, so that no call takes long. For
//! the same reason, each state has a [`Bin`], through which its data is freed incrementally. An
//! *incarnation* is one run of a node. The numbered rules are in `docs/internals/algorithm.md`.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use crate::addresses::Addresses;
use crate::certificate::CertificateInfo;
use crate::config::Config;
use crate::id::{ChitchatId, NodeId};
use crate::log::{Bin, InitialEntry, KEY_ADDRS, KEY_CERTIFICATE, KEY_PROTOCOL, Key, encode_addrs};
use crate::members::Member;
use crate::node::timers::Timer;
use crate::node::{Node, View};
use crate::snapshot::{ClusterStateSnapshot, NodeState, NodeStatus};
use crate::time::Timestamp;
use crate::tuning::{INITIAL_ROUND_TRIP, RETRANSMISSION_TIMEOUT, max_renewal_wait};

/// The round trips that are added to that wait if a connection may have been lost: one to find it
/// closed, three for a handshake, and two for an exchange.
const RECONNECT_ROUND_TRIPS: u32 = 6;

/// Returns the protocol's own entries, with which the log of each incarnation starts.
pub(crate) fn reserved_entries(addresses: &Addresses, config: &Config) -> Vec<InitialEntry> {
    let versions = config.wire_versions.to_string();
    let addrs = encode_addrs(addresses.advertised());
    let certificate = config.certificate.as_ref().map(CertificateInfo::encode);

    let always = [(KEY_PROTOCOL, versions), (KEY_ADDRS, addrs)];
    let entries = always.into_iter().chain(certificate.map(|text| (KEY_CERTIFICATE, text)));
    entries.map(|(key, value)| (key.into(), value.into(), None)).collect()
}

/// Returns the configured key-value pairs. If a key occurs twice, the last one counts.
pub(crate) fn initial_entries(config: &Config) -> Vec<InitialEntry> {
    let unique: std::collections::BTreeMap<&str, &str> =
        config.initial_key_values.iter().map(|(key, value)| (&**key, &**value)).collect();
    unique.into_iter().map(|(key, value)| (key.into(), value.into(), None)).collect()
}

impl View<'_> {
    /// Builds a node's state for the next snapshot, or returns `None` if it is not to be listed.
    ///
    /// `old` is its state in the previous snapshot, and `is_leaving` refers to this node.
    fn node_state(
        self,
        node_id: &NodeId,
        is_leaving: bool,
        old: Option<&Arc<NodeState>>,
        bin: Bin,
    ) -> Option<NodeState> {
        let (mut state, first_status_at) = if *node_id == self.config.node_id {
            (self.own_state(is_leaving, bin), self.now)
        } else {
            let member = self.members.get(node_id).filter(|member| member.is_visible())?;
            let since = if member.is_live() { self.now } else { member.vitals.last_heartbeat_at() };
            (member_state(node_id, member, bin), since)
        };

        state.status_since_ms = match old.filter(|old| old.incarnation == state.incarnation) {
            Some(old) if old.status == state.status => old.status_since_ms,
            Some(_) => self.own.wall_clock.ms(self.now),
            // This incarnation was not in the previous snapshot.
            None => self.own.wall_clock.ms(first_status_at),
        };
        Some(state)
    }

    /// Builds this node's own state, except for `status_since_ms`.
    fn own_state(self, is_leaving: bool, bin: Bin) -> NodeState {
        let own = self.own;
        let status = if is_leaving {
            NodeStatus::Left
        } else if own.identity.is_yielding() {
            NodeStatus::Duplicate
        } else {
            NodeStatus::Alive
        };

        let incarnation = own.identity.incarnation;
        NodeState {
            id: ChitchatId::new(self.config.node_id.clone(), incarnation.generation_id),
            incarnation,
            status,
            status_since_ms: 0,
            addrs: own.addresses.advertised().into(),
            max_version: own.log.version(),
            last_gc_version: own.log.watermark(),
            entries: own.log.state().map().clone(),
            key_count: OnceLock::new(),
            bin,
        }
    }
}

/// Builds a member's state, except for `status_since_ms`.
fn member_state(node_id: &NodeId, member: &Member, bin: Bin) -> NodeState {
    let head = member.copy.head();
    NodeState {
        id: ChitchatId::new(node_id.clone(), member.incarnation.generation_id),
        incarnation: member.incarnation,
        status: member.status,
        status_since_ms: 0,
        addrs: member.contact.addrs().clone(),
        max_version: head.version,
        last_gc_version: head.watermark,
        entries: member.copy.map().clone(),
        key_count: OnceLock::new(),
        bin,
    }
}

impl Node {
    /// Returns the cluster's state as of the last [`Node::publish`] or [`Node::publish_own`].
    ///
    /// Cloning a snapshot is cheap, and the clone is unaffected by later changes.
    pub fn snapshot(&self) -> &ClusterStateSnapshot {
        &self.published
    }

    /// Updates the [snapshot](Node::snapshot), and returns it if it changed.
    ///
    /// Call this after every call that modifies the node. It also updates [`Node::join_stage`].
    /// Its cost depends on what changed, not on the size of the state.
    ///
    /// To get the events between two snapshots, use [`diff`](crate::diff).
    pub fn publish(&mut self) -> Option<&ClusterStateSnapshot> {
        // A node with expired keys still to hide stays dirty, and is published by a later call.
        let mut dirty = std::mem::take(&mut self.out.dirty);
        dirty.retain(|node_id| {
            let is_ready = self.hide_expired(node_id);
            if !is_ready {
                self.out.dirty.insert(node_id.clone());
            }
            is_ready
        });

        // Do not report a join while a state that it waited for may be missing from the snapshot.
        if self.out.dirty.is_empty() {
            self.review_catch_up();
        }
        let (join, inputs, _) = self.split_join();
        join.update_stage(inputs);

        self.publish_nodes(dirty)
    }

    /// Postpones the expiry of the members' keys after a pause of this process (rule E1).
    pub(super) fn await_renewals(&mut self, pause: Duration) {
        // A state with overdue keys is not published, which would hold up the join.
        if !self.join.catch_up.is_ready() {
            return;
        }

        let wait = pause.min(max_renewal_wait(self.config.gossip_interval));
        let may_be_disconnected = self.link.max_peers.is_some() && pause > RETRANSMISSION_TIMEOUT;
        let round_trips = if may_be_disconnected { RECONNECT_ROUND_TRIPS } else { 0 };
        for (_, member) in self.members.iter_mut() {
            let distance = member.contact.round_trip.distance().unwrap_or(INITIAL_ROUND_TRIP);
            let reconnect = distance * round_trips;
            member.await_renewals(self.now - pause..self.now + wait + reconnect);
        }
    }

    /// Hides a slice of the expired keys of each member, and sets the timer for the next ones.
    pub(super) fn expire_entries(&mut self) {
        let mut next = Timestamp::MAX;
        for (node_id, member) in self.members.iter_mut() {
            if member.next_expiry() <= self.now {
                member.incoming.expire_with(&mut member.copy, self.now);
                self.out.dirty.insert(node_id.clone());
            }
            next = next.min(member.next_expiry());
        }
        self.timers.set(Timer::Expiry, next);
    }

    /// Hides a slice of a member's expired keys, and returns whether all of them are now hidden.
    ///
    /// Its state must not be published until they are hidden or renewed (rule E1).
    fn hide_expired(&mut self, node_id: &str) -> bool {
        let Some(member) = self.members.get_mut(node_id) else { return true };
        if member.copy.store().has_due(self.now) && member.next_expiry() <= self.now {
            member.incoming.expire_with(&mut member.copy, self.now);
        }
        !member.copy.store().has_due(self.now)
    }

    /// Like [`Node::publish`], but only updates this node's own state.
    ///
    /// Use it to make a write visible without the cost of publishing other nodes' changes.
    pub fn publish_own(&mut self) -> Option<&ClusterStateSnapshot> {
        let own = self.out.dirty.take(&self.config.node_id);
        self.publish_nodes(own.into_iter().collect())
    }

    /// Updates these nodes in the snapshot, and returns it if it changed.
    fn publish_nodes(&mut self, nodes: BTreeSet<NodeId>) -> Option<&ClusterStateSnapshot> {
        let mut changed = false;
        for node_id in nodes {
            let old = self.published.nodes.get(&node_id);
            let state =
                self.view().node_state(&node_id, self.has_announced_leave(), old, self.trash.bin());

            // A member that was listed, but has no state to show now, has restarted.
            if state.is_some() || self.members.get(&node_id).is_none() {
                self.published.restarting.remove(&node_id);
            } else if old.is_some() {
                self.published.restarting.insert(Key::new(&node_id), ());
            }

            match state {
                Some(state) if old.is_some_and(|old| is_same(old, &state)) => {}
                Some(state) => {
                    self.published.nodes.insert(Key::new(&node_id), Arc::new(state));
                    changed = true;
                }
                None => changed |= self.published.nodes.remove(&node_id).is_some(),
            }
        }

        let id = self.id();
        if self.published.self_id != id {
            self.published.self_id = id;
            changed = true;
        }
        changed.then_some(&self.published)
    }
}

/// Returns whether two states are equal, without visiting the entries that they share.
fn is_same(old: &NodeState, new: &NodeState) -> bool {
    old.incarnation == new.incarnation
        && old.status == new.status
        && old.addrs == new.addrs
        && old.max_version == new.max_version
        && old.last_gc_version == new.last_gc_version
        && (old.entries.ptr_eq(&new.entries) || old.entries.diff(&new.entries).next().is_none())
}
