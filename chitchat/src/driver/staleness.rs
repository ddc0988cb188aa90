//! Warns about members whose writes keep arriving late.

use std::time::Duration;

use chitchat_protocol::__internal::{Inspector, StaleReplica};
use chitchat_protocol::Timestamp;

use crate::logging::limit::LogLimiter;
use crate::logging::{Line, OVERLOAD_REMEDY, Span};
use crate::shared::Shared;
use crate::types::error::CloseReason;

/// The minimum time between two checks, each of which visits all members.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The maximum number of members that one check logs.
const MAX_NAMED: usize = 5;

/// The words with which both the log and the node's condition report a stale replica.
pub const STALE_REASON: &str = "the writes of another node keep arriving late";

/// Returns what an operator can do about a stale replica.
#[must_use]
pub fn stale_remedy(replica: &StaleReplica) -> &'static str {
    if replica.is_overloaded {
        OVERLOAD_REMEDY
    } else {
        "write large values less often, split them into smaller keys, or add bandwidth"
    }
}

#[derive(Default)]
pub(super) struct StalenessLog {
    due: Timestamp,
}

impl StalenessLog {
    /// Logs the replicas that have become stale, if a check is due.
    pub(super) fn run(
        &mut self,
        shared: &Shared,
        limiter: &mut LogLimiter,
        now: Timestamp,
    ) -> Result<(), CloseReason> {
        if now < self.due {
            return Ok(());
        }
        self.due = now + CHECK_INTERVAL;

        let replicas = Inspector::new(&shared.core()?.node).stale_replicas(MAX_NAMED, now);
        for replica in &replicas {
            let StaleReplica { owner, lag, largest_key, .. } = replica;
            let remedy = stale_remedy(replica);
            let Some(suppressed) = limiter.allow(Line::state("stale", (owner, remedy)), now) else {
                continue;
            };

            tracing::warn!(
                node = %owner,
                lag = %Span(*lag),
                largest_key = largest_key.as_ref().map(|(key, _)| tracing::field::debug(key)),
                bytes = largest_key.as_ref().map(|(_, bytes)| bytes),
                suppressed,
                "{STALE_REASON}; {remedy}"
            );
        }
        Ok(())
    }
}
