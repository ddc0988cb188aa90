//! Reports the progress of incoming transfers to the application (rule T6).

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::id::NodeId;
use crate::members::Member;
use crate::time::Timestamp;
use crate::transfers::Transfer;

/// The progress of an incoming transfer of another node's state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TransferStatus {
    /// The owner of the state. A new node appears in snapshots only once its state is complete.
    pub owner: NodeId,
    /// The peer that sends it; `None` while this node looks for another one.
    pub source: Option<NodeId>,
    /// The bytes received so far: keys and values, plus 64 bytes per entry.
    pub received_bytes: u64,
    /// The total size in bytes, as far as it is known.
    ///
    /// A value that replaces another is counted only when it starts to arrive.
    pub total_bytes: u64,
    /// The time since the last progress. Queueing behind other transfers counts as progress.
    pub idle: Duration,
    /// Whether there has been no progress for ten gossip intervals.
    pub is_stalled: bool,
}

impl TransferStatus {
    /// Returns the status of a member's transfer, or `None` if this node has the newest offered
    /// version.
    pub(super) fn of(
        owner: &NodeId,
        member: &Member,
        has_stalled: impl Fn(&Transfer) -> bool,
        now: Timestamp,
    ) -> Option<TransferStatus> {
        let transfer = member.incoming.transfer()?;
        if transfer.version() <= member.version() {
            return None;
        }

        Some(TransferStatus {
            owner: owner.clone(),
            source: transfer.source().map(|source| source.node_id.clone()),
            received_bytes: member.incoming.received_bytes() as u64,
            total_bytes: member.incoming.received_bytes() as u64 + missing_bytes(member),
            idle: transfer.idle_for(now),
            is_stalled: has_stalled(transfer),
        })
    }
}

/// Returns a lower bound on the bytes that the transfer of a member's log still needs.
pub(super) fn missing_bytes(member: &Member) -> u64 {
    let Some(transfer) = member.incoming.transfer() else { return 0 };

    let replaces_copy = member.incoming.fetch().is_some_and(|fetch| fetch.is_whole());
    let reusable = if replaces_copy { 0 } else { member.copy.head().bytes };
    let growth = transfer.head.bytes.saturating_sub(reusable);
    let missing_growth = growth.saturating_sub(member.incoming.received_bytes() as u64);

    // An overwritten value need not grow the state, but its size is known once it starts to arrive.
    missing_growth.max(transfer.pieces.missing())
}
