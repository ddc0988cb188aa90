//! Handles a different node answering at a member's address.
//!
//! This is routine where addresses are reused, as with Kubernetes pods. The transport reports a
//! rejected identity, but no certificate is at fault, so no alert about certificates should fire.

use chitchat_protocol::NodeStatus;
use chitchat_transport::{Report, UnreachableReason};

use crate::log_limit::LogLimiter;
use crate::logging::Line;
use crate::shared::Shared;

/// If `report` says that another node answers at a member's address, logs that, and converts it to
/// [`Report::Unreachable`]. Returns other reports unchanged.
pub(crate) fn reclassify(report: Report, shared: &Shared, limiter: &mut LogLimiter) -> Report {
    let is_taken = report.is_another_node();
    match report {
        Report::IdentityRejected { addr, expected: Some(member), presented, reason }
            if is_taken =>
        {
            let status = shared.snapshot().node(&member).map(|state| state.status());
            let is_alive = status == Some(NodeStatus::Alive);

            let line = Line::state("address taken", (addr, &member, is_alive));
            let found = presented.as_deref();
            match limiter.allow(line, shared.clock.now()) {
                Some(suppressed) if is_alive => tracing::warn!(
                    %member, %addr, found, suppressed,
                    "another node answers at a member's address; unless the member has just ended \
                     or moved, correct its `advertise`"
                ),
                Some(suppressed) => tracing::info!(
                    %member, %addr, found, suppressed,
                    "another node has the address of a dead member"
                ),
                None => {}
            }

            let reason = UnreachableReason::Other(reason);
            Report::Unreachable { node_id: Some(member), addr, reason }
        }
        other => other,
    }
}
