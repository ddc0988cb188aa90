//! Statistics for monitoring: a node's counters, its memory usage, and the health of its peers.
//!
//! A *delta* carries changes to the key-value pairs of one node, their *owner*. A *push* sends a
//! change between gossip rounds, and a *pull* requests a large one. The *notary* signs and verifies
//! *heads*, the summaries of an owner's state, and a *credential* certifies the signing key.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::id::NodeId;
use crate::limits::Exceeded;
use crate::liveness::is_refused;
use crate::members::Member;
use crate::node::Node;
use crate::node::inspector::Inspector;
use crate::time::Timestamp;

/// The protocol's counters since startup, which only increase.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Counters {
    /// Rounds of gossip that this node has started.
    pub rounds: u64,
    /// Rounds with more requests than usual, because a member was about to be marked dead.
    pub rounds_in_doubt: u64,
    /// Messages received, including rejected ones.
    pub messages_received: u64,
    /// Bytes received.
    pub bytes_received: u64,
    /// Messages handed to the transport.
    pub messages_sent: u64,
    /// Bytes sent.
    pub bytes_sent: u64,
    /// Deltas that completed a later state.
    pub deltas_applied: u64,
    /// Deltas that were added to a state that is being fetched.
    pub deltas_staged: u64,
    /// Pulls of large states, and requests for gossip that did not fit into an earlier message.
    pub pulls: u64,
    /// Pushes, and the exchanges that replace them in a busy cluster.
    ///
    /// A push to several peers counts once.
    pub pushes: u64,
    /// Pushes left to the rounds because the traffic budget was used up.
    pub pushes_withheld: u64,
    /// Rejected: not a valid message.
    pub rejected_malformed: u64,
    /// Rejected: written in a wire version that this node does not read.
    ///
    /// If both share another version, the sender switches to it.
    pub rejected_version: u64,
    /// Requests repeated in another wire version because the peer could not read the first.
    pub renegotiated: u64,
    /// Messages and nodes without a wire version in common with this node.
    pub no_common_version: u64,
    /// Rejected: from another cluster.
    pub rejected_cluster: u64,
    /// Rejected: a reply without a request.
    pub rejected_unsolicited: u64,
    /// Rejected: the verified identity differs from the one in the message.
    pub rejected_identity: u64,
    /// Rejected: this node's own messages.
    pub rejected_own: u64,
    /// Rejected: from an incarnation that has been superseded.
    pub rejected_superseded: u64,
    /// Rejected: a generation more than a day ahead of the wall clock.
    pub rejected_future: u64,
    /// Rejected: about a node that has been dead for too long.
    pub rejected_expired: u64,
    /// Rejected: nodes beyond the limits.
    pub rejected_nodes: u64,
    /// Rejected: changes to this node's own log.
    pub rejected_foreign_writes: u64,
    /// Rejected: pushes from nodes that are not known to be alive.
    pub rejected_pushes: u64,
    /// Deltas that contained nothing new.
    pub deltas_stale: u64,
    /// Deltas that are invalid.
    pub deltas_invalid: u64,
    /// Deltas dropped because earlier changes are missing.
    pub deltas_with_gap: u64,
    /// Deltas whose state did not match the owner's signed head.
    pub deltas_mismatched: u64,
    /// Deltas whose signature or credential is missing, or does not match the known credential.
    pub deltas_unsigned: u64,
    /// Deltas from a peer that has forged state, or has sent too many untrusted credentials.
    pub deltas_distrusted: u64,
    /// Deltas that were not applied for now, because of their cost or their age.
    ///
    /// Either their owner's state has used too much CPU time, or they have a time to live and may
    /// have been queued during a pause or an outage.
    pub deltas_postponed: u64,
    /// Credentials that are not trusted here.
    pub credentials_rejected: u64,
    /// Forged statements in another node's name.
    pub forgeries: u64,
    /// Rejected: reports about this node's own id without proof.
    pub rejected_reports: u64,
    /// Deltas of states that exceed the limits.
    pub deltas_frozen: u64,
    /// Entries that are too large for any message of the transport.
    pub entries_too_large: u64,
    /// Removed nodes forgotten early, because there were too many.
    pub removed_forgotten: u64,
    /// Nodes removed to make room for others.
    pub nodes_evicted: u64,
    /// Notices dropped because nobody fetched them.
    pub notices_dropped: u64,
    /// Messages from verified peers that this node handled without a notary.
    pub messages_without_notary: u64,
    /// Deltas in which a verified peer sent its own state without a signature.
    pub unsigned_states: u64,
    /// Pushes that only offered a change, which their recipients then pull.
    pub pushes_offered: u64,
    /// Times that this node's writes were delayed because of their rate or size.
    pub waits_for_pace: u64,
    /// Times that this node's writes were delayed because the push budget was exhausted.
    pub waits_for_budget: u64,
    /// Times that this node's writes were left to an exchange because of the cluster's write rate.
    pub waits_for_busy_cluster: u64,
    /// Times that this node's writes were left to an exchange because it was short of CPU time or
    /// bandwidth.
    pub waits_for_slow_host: u64,
    /// Pulls that had to wait because their source served other readers first.
    pub waits_for_source: u64,
    /// Pulls that had to wait because a near peer was fetching the change from another site.
    pub waits_for_site: u64,
    /// Messages dropped because this node has a notary, but their sender was not authenticated.
    ///
    /// They also count in `rejected_identity`.
    pub messages_without_peer: u64,
}

/// Returns the names and counts of the rejections that a correct member never causes.
pub fn suspicious_counts(counters: &Counters) -> [(&'static str, u64); 7] {
    [
        ("malformed", counters.rejected_malformed),
        ("no common wire version", counters.no_common_version),
        ("another cluster", counters.rejected_cluster),
        ("unsolicited replies", counters.rejected_unsolicited),
        ("invalid deltas", counters.deltas_invalid),
        ("forgeries", counters.forgeries),
        ("unproven reports", counters.rejected_reports),
    ]
}

/// The amount of data that a node currently stores, as returned by [`Inspector::footprint`].
///
/// Each value is bounded by [`Limits`](crate::Limits), except for the unsent messages, which depend
/// on the others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Footprint {
    /// Nodes, including this one.
    pub nodes: usize,
    /// Records of removed nodes.
    pub removed: usize,
    /// The largest number of entries of any one node, including tombstones.
    pub most_entries: usize,
    /// The largest total size of any one node's entries, in bytes.
    pub most_bytes: usize,
    /// Bytes of log parts that arrived before their predecessors.
    pub early_bytes: usize,
    /// Open requests, and ended ones whose late replies are still accepted.
    pub pending: usize,
    /// Messages and unfinished replies that have not been fetched yet.
    pub unsent: usize,
    /// Notices that have not been fetched yet.
    pub notices: usize,
}

/// What a node's own state counts against its [`Limits`](crate::Limits), as returned by
/// [`Node::state_usage`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StateUsage {
    /// The number of entries, which `max_keys_per_node` limits.
    pub entries: usize,
    /// Their size in bytes, which `max_bytes_per_node` limits.
    pub bytes: usize,
    /// How many of the entries are tombstones of deleted or expired keys.
    pub tombstones: usize,
    /// How many of the bytes belong to tombstones.
    pub tombstone_bytes: usize,
}

impl Node {
    /// Returns what this node's own state counts against its limits. This takes constant time.
    pub fn state_usage(&self) -> StateUsage {
        let own = self.own.log.state().store();
        StateUsage {
            entries: own.len(),
            bytes: own.bytes(),
            tombstones: own.tombstone_count(),
            tombstone_bytes: own.tombstone_bytes(),
        }
    }

    /// Returns the average time by which this node's recent deadlines were handled late.
    ///
    /// A single pause does not count, and the result is at most half a gossip interval. The higher
    /// the lag, the longer the node waits before marking a member dead.
    pub fn lag(&self) -> Duration {
        self.liveness.lag.mean_overrun()
    }

    /// Returns whether the node is gossiping less to save CPU time.
    ///
    /// This is the case while its [lag](Node::lag) exceeds an eighth of the gossip interval.
    pub fn is_overloaded(&self) -> bool {
        self.liveness.lag.is_overloaded()
    }
}

/// The failure detector's state for a peer, and statistics on the traffic with it.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NodeHealth {
    /// The suspicion level, which is compared with the configured `phi_threshold`.
    pub phi: f64,
    /// Time since the node's last heartbeat.
    pub silence: Duration,
    /// The current timeout, including any extension because other nodes are silent too.
    pub tolerated_silence: Duration,
    /// The latest heartbeat.
    pub heartbeat: u64,
    /// The smoothed round-trip time, or `None` until the node has replied.
    ///
    /// This includes the processing time on both nodes.
    pub round_trip: Option<Duration>,
    /// Bytes sent to the node's current generation, without the transport's overhead.
    pub bytes_sent: u64,
    /// Bytes received from the node's current generation, without the transport's overhead.
    ///
    /// Without certificates, other nodes may send in its name.
    pub bytes_received: u64,
    /// The node's gossip interval in whole milliseconds, or `None` until it has reported it.
    #[serde(default)]
    pub gossip_interval: Option<Duration>,
    /// The field of [`Limits`](crate::Limits) that the node's state exceeds here, for display.
    #[serde(skip)]
    pub exceeded_limit: Option<&'static str>,
    /// Whether the node left gracefully. This stays set when it is scheduled for deletion.
    #[serde(default)]
    pub has_left: bool,
    /// Whether the node's host reported a closed port, with no sign of life since.
    ///
    /// For a dead node, this distinguishes a closed port from a heartbeat timeout.
    #[serde(default)]
    pub port_closed: bool,
    /// How long this node has known of a write by that node that it has not received yet.
    ///
    /// This is zero while the copy of its keys is up to date, and during its download at a join.
    #[serde(default)]
    pub replica_lag: Duration,
}

impl Node {
    /// Returns the failure detector's state and the traffic statistics for one member.
    ///
    /// Returns `None` for an unknown node, and for this node itself.
    pub fn node_health(&self, node_id: &str, now: Timestamp) -> Option<NodeHealth> {
        Some(self.health_of(node_id, self.members.get(node_id)?, now))
    }

    /// Returns the [health](Node::node_health) of every member, by node id.
    ///
    /// This includes members that are not in the snapshot yet.
    pub fn health(&self, now: Timestamp) -> BTreeMap<NodeId, NodeHealth> {
        let health = |(node_id, member): (&NodeId, _)| {
            (node_id.clone(), self.health_of(node_id, member, now))
        };
        self.members.iter().map(health).collect()
    }

    fn health_of(&self, node_id: &str, member: &Member, now: Timestamp) -> NodeHealth {
        let Member { vitals, contact, .. } = member;
        let (phi, tolerated_silence) = self.liveness.suspicion(node_id, member, now);
        NodeHealth {
            phi,
            silence: now.since(vitals.last_heartbeat_at()),
            tolerated_silence,
            heartbeat: vitals.heartbeat(),
            round_trip: contact.round_trip.smoothed(),
            bytes_sent: contact.bytes_sent,
            bytes_received: contact.bytes_received,
            gossip_interval: contact.interval,
            exceeded_limit: member.incoming.exceeded_limit().map(Exceeded::name),
            has_left: member.has_left(),
            port_closed: is_refused(member),
            replica_lag: member.missing.as_ref().map_or(Duration::ZERO, |missing| missing.lag(now)),
        }
    }
}

/// A live member that owes a reply, or cannot be asked for one.
#[derive(Clone, Copy, Debug)]
pub struct SilentMember<'a> {
    /// The member's id.
    pub node_id: &'a NodeId,
    /// The time of its last direct message.
    pub heard_at: Timestamp,
    /// The time of the last request to it, or `None` if it advertises only addresses of this node,
    /// which are never dialled.
    pub asked_at: Option<Timestamp>,
}

impl<'a> Inspector<'a> {
    /// Returns the amount of data that the node currently stores.
    ///
    /// This takes time in proportion to the number of members.
    pub fn footprint(self) -> Footprint {
        let Self { node } = self;
        let own = node.own.log.state();
        let mut most_entries = own.len();
        let mut most_bytes = own.bytes();
        for (_, member) in node.members.iter() {
            let fetched_entries = member.incoming.fetch().map_or(0, |fetch| fetch.len());
            most_entries = most_entries.max(member.copy.len() + fetched_entries);
            most_bytes = most_bytes.max(member.copy.bytes() + member.incoming.received_bytes());
        }

        Footprint {
            nodes: node.members.len() + 1,
            removed: node.members.removed.len(),
            most_entries,
            most_bytes,
            early_bytes: node.members.early_bytes(),
            pending: node.exchanges.pending_len(),
            unsent: node.out.transmits.len() + node.out.trains.len() + node.source.unsent(),
            notices: node.out.notices.len(),
        }
    }

    /// Returns the live members that owe a reply, or cannot be asked for one.
    pub fn silent_members(self) -> impl Iterator<Item = SilentMember<'a>> {
        let Self { node } = self;
        let live = node.members.iter().filter(|(_, member)| member.is_live());
        live.filter_map(|(node_id, Member { contact, .. })| {
            let reach = &contact.reach;
            let is_dialled = contact.advertises(|addr| !node.own.addresses.is_own(addr));
            let asked_at = is_dialled.then(|| reach.asked_at());

            let is_silent = asked_at.is_none_or(|asked_at| asked_at > reach.heard_at());
            is_silent.then(|| SilentMember { node_id, heard_at: reach.heard_at(), asked_at })
        })
    }
}
