//! Elects one node to republish the broadcasts of a lost state (docs/internals/algorithm.md, rule
//! B3).
//!
//! When a node (the *source*) restarts or is no longer gossiped, the unexpired broadcasts in its
//! state become *orphans*. Most nodes hold the same orphans, but only one needs to *relay* them by
//! copying them into its own keys. Each holder waits for a backoff that grows with its rank, so the
//! first usually acts alone. Time is counted in [steps](step).
//!
//! Orphans can be large, so a holder first writes a small key, its *claim*. It deletes the claim
//! when it writes the orphans. States are replicated atomically, so the other holders see the claim
//! for exactly as long as they lack the orphans, however slow the link is.
//!
//! ```text
//! b ── claim ──► ·········· orphans, no claim ══════════════►
//! c        backoff ends: sees the claim, waits ... sees the orphans, drops its own
//! ```

use std::time::Duration;

use chitchat_protocol::{ChitchatId, ClusterStateSnapshot, Node, NodeId, Timestamp};

use crate::shared::broadcast::record::CLAIM_PREFIX;
use crate::types::placement::rank;

/// Steps between two waves of holders: one for the restart to reach all holders, and one for a
/// claim to do so.
const STEPS_PER_WAVE: u32 = 2;
/// A write reaches all nodes within about this many round trips.
const ROUND_TRIPS_PER_STEP: u32 = 2;
/// Steps for which a claim is honoured, in addition to the transfer time of its orphans.
const CLAIM_TIMEOUT_STEPS: u32 = 20;
/// The slowest link for which holders wait, in bytes per second.
const MIN_RATE: f64 = 8_192.0;

/// Returns the duration of a step: the time in which a claim reaches all nodes.
///
/// This is one gossip interval, or more if the median round-trip time is high.
pub(super) fn step(node: &Node, now: Timestamp) -> Duration {
    let health = node.health(now).into_values();
    let mut round_trips: Vec<_> = health.filter_map(|health| health.round_trip).collect();
    round_trips.sort_unstable();
    let median = round_trips.get(round_trips.len().saturating_sub(1) / 2).copied();

    node.config().gossip_interval.max(median.unwrap_or_default() * ROUND_TRIPS_PER_STEP)
}

/// Returns how many steps this node waits before it claims the orphans of `lost`.
///
/// Nodes act in waves, each twice as large as the previous one. This keeps the wait short even if
/// the only holder ranks last, and the number of claims low if most nodes are holders.
pub(super) fn backoff_steps(snapshot: &ClusterStateSnapshot, lost: &ChitchatId) -> u32 {
    let others = snapshot.live_nodes().filter(|state| state.id().node_id != lost.node_id);
    let ahead = rank(lost.to_string(), others).take_while(|state| !snapshot.is_self(state.id()));
    STEPS_PER_WAVE * (ahead.count() + 1).ilog2()
}

/// Returns the maximum expected time for orphans of this size to arrive from another node.
pub(super) fn transfer_time(bytes: usize) -> Duration {
    Duration::from_secs_f64(bytes as f64 / MIN_RATE)
}

/// Returns how long a claim is honoured. It must time out, because it may be malicious.
pub(super) fn claim_timeout(step: Duration, bytes: usize) -> Duration {
    step * CLAIM_TIMEOUT_STEPS + transfer_time(bytes)
}

/// Returns whether another live node has a winning claim on the orphans of `source`.
///
/// If this node `has_claimed` them too, the claims were concurrent, and the smaller node id wins.
pub(super) fn is_claimed(
    snapshot: &ClusterStateSnapshot,
    source: &NodeId,
    has_claimed: bool,
) -> bool {
    let own_id = &snapshot.self_id().node_id;
    let mut rivals = snapshot.live_nodes().filter(|state| {
        let node_id = &state.id().node_id;
        if has_claimed { node_id < own_id } else { node_id != own_id }
    });

    rivals.any(|state| {
        // An honest node has at most one claim for each member.
        let mut claims = state.iter_prefix(CLAIM_PREFIX).take(snapshot.len());
        claims.any(|(_, claim)| claim.value() == Some(source))
    })
}

/// Returns whether an incoming transfer is large enough to contain the orphans.
///
/// This covers a node that returns from an outage, and so has never seen the relay's claim.
pub(super) fn may_be_arriving(node: &Node, source: &NodeId, bytes: usize, now: Timestamp) -> bool {
    node.transfers(now).iter().any(|transfer| {
        transfer.owner != *source
            && !transfer.is_stalled
            && transfer.total_bytes >= bytes as u64 / 2
    })
}
