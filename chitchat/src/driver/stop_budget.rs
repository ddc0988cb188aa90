//! Divides the time for stopping between the node's last writes and those of its streams.

use std::time::Duration;

use chitchat_protocol::{Node, Timestamp};
use tokio::time::sleep;

use crate::shared::Shared;

/// The time for a leave and the streams together. Containers and the systemd unit allow 20 s.
const BUDGET: Duration = Duration::from_secs(15);
/// The time that streams get even if the leave has taken all of the budget.
const MIN_FOR_STREAMS: Duration = Duration::from_secs(1);

/// How long the node has waited for peers to confirm its leave or its last writes.
///
/// The time between a leave and the shutdown does not count, because an application may use it to
/// hand over its data.
#[derive(Clone, Copy, Default)]
pub(super) enum StopBudget {
    #[default]
    Unused,
    WaitingSince(Timestamp),
    Spent(Duration),
}

impl StopBudget {
    /// Detects the start and the end of the wait.
    pub(super) fn observe(&mut self, node: &Node, now: Timestamp) {
        match *self {
            Self::Unused if !node.may_stop() => *self = Self::WaitingSince(now),
            Self::WaitingSince(since) if node.may_stop() => *self = Self::Spent(now.since(since)),
            _ => {}
        }
    }

    fn for_streams(self, now: Timestamp) -> Duration {
        let spent = match self {
            Self::Unused => Duration::ZERO,
            Self::WaitingSince(since) => now.since(since),
            Self::Spent(spent) => spent,
        };
        BUDGET.saturating_sub(spent).max(MIN_FOR_STREAMS)
    }
}

/// Closes the streams, once their bytes are delivered, the budget is spent, or the node is aborted.
pub(super) async fn close_streams(shared: &Shared, budget: StopBudget) {
    let Some(streams) = &shared.streams else { return };
    let aborted = async {
        while !shared.is_aborted() {
            shared.wake.notified().await;
        }
    };

    tokio::select! {
        biased;
        () = aborted => {}
        () = streams.flush() => {}
        () = sleep(budget.for_streams(shared.clock.now())) => {}
    }
    streams.close_now();
}
