//! Elects the relay among the nodes that hold the same orphans (B3).
//!
//! Each holder waits for a *backoff* that grows with its rank, so the first usually acts alone.
//!
//! Orphans can take long to reach the other holders, so a holder first writes a short *claim*. It
//! deletes the claim together with writing the orphans. A state arrives whole, so the others see
//! the claim for exactly as long as they lack the orphans, however slow the link is.
//!
//! ```text
//! b ── claim ──► ·········· orphans, no claim ══════════════►
//! c        backoff ends: sees the claim, waits ... sees the orphans, drops its own
//! ```

use std::time::Duration;

use chitchat_protocol::{ChitchatId, ClusterStateSnapshot, Node, NodeId, Timestamp};

use super::record::CLAIM_PREFIX;
use crate::placement::rank;

/// Steps between two waves of holders: one for the restart to reach all holders, and one for the claim.
const STEPS_PER_WAVE: u32 = 2;
/// A write reaches all nodes within about this many round trips.
const ROUND_TRIPS_PER_STEP: u32 = 2;
/// Steps for which a claim is honoured, besides the time for its orphans to arrive.
const CLAIM_TIMEOUT_STEPS: u32 = 20;
/// The slowest link for which holders wait, in bytes per second.
const MIN_RATE: f64 = 8_192.0;

/// The time in which a claim reaches all nodes: a gossip interval, or more on long links.
pub(super) fn step(node: &Node, now: Timestamp) -> Duration {
    let health = node.health(now).into_values();
    let mut round_trips: Vec<_> = health.filter_map(|health| health.round_trip).collect();
    round_trips.sort_unstable();
    let median = round_trips.get(round_trips.len().saturating_sub(1) / 2).copied();
    node.config().gossip_interval.max(median.unwrap_or_default() * ROUND_TRIPS_PER_STEP)
}

/// This node's backoff. Each wave has twice as many nodes as the one before. So the wait
/// is short even if the only holder ranks last, and few nodes claim if most are holders.
pub(super) fn backoff_steps(snapshot: &ClusterStateSnapshot, lost: &ChitchatId) -> u32 {
    let others = snapshot.live_nodes().filter(|state| state.id().node_id != lost.node_id);
    let ahead = rank(lost.to_string(), others).take_while(|state| !snapshot.is_self(state.id()));
    STEPS_PER_WAVE * (ahead.count() + 1).ilog2()
}

/// The longest time in which orphans of this size should arrive from another node.
pub(super) fn transfer_time(bytes: usize) -> Duration {
    Duration::from_secs_f64(bytes as f64 / MIN_RATE)
}

/// For how long claims are honoured. They may be lies.
pub(super) fn claim_timeout(step: Duration, bytes: usize) -> Duration {
    step * CLAIM_TIMEOUT_STEPS + transfer_time(bytes)
}

/// Whether another live node has claimed the orphans of `source`. If this node `has_claimed` them
/// too, the claims have crossed, and the smaller node id wins.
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

/// Whether a state is on its way that is large enough to have the orphans. A node that returns from
/// an outage has seen no claim.
pub(super) fn may_be_arriving(node: &Node, source: &NodeId, bytes: usize, now: Timestamp) -> bool {
    node.transfers(now).iter().any(|transfer| {
        transfer.owner != *source
            && !transfer.is_stalled
            && transfer.total_bytes >= bytes as u64 / 2
    })
}
