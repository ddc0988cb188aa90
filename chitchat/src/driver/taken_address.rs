//! Handles a different node answering at the address of a member or of a stored peer.
//!
//! This is routine where addresses are reused, as with Kubernetes pods, and the new node may belong
//! to any cluster. The transport rejects that node, but no certificate is at fault, so no alert
//! about certificates should fire.

use std::net::SocketAddr;
use std::sync::Arc;

use chitchat_protocol::NodeStatus;
use chitchat_transport::{Report, UnreachableReason};

use crate::logging::Line;
use crate::logging::limit::LogLimiter;
use crate::shared::Shared;

/// Converts a report about an address that another node has taken over to [`Report::Unreachable`],
/// and logs it if the address was a member's. Returns other reports unchanged.
pub(crate) fn reclassify(report: Report, shared: &Shared, limiter: &mut LogLimiter) -> Report {
    match report {
        Report::AnotherNode { addr, expected, presented, reason } => {
            log(&expected, &addr, presented.as_deref(), shared, limiter);
            let reason = UnreachableReason::Other(reason);
            Report::Unreachable { node_id: Some(expected), addr, reason }
        }
        // The transport's reason advises sharing credentials, which would merge both clusters.
        Report::IdentityRejected { addr, expected, presented: Some(name), .. }
            if may_be_reused(&addr, expected.is_some(), shared) && is_foreign(&name, shared) =>
        {
            if let Some(member) = &expected {
                log(member, &addr, Some(&name), shared, limiter);
            }
            let reason = UnreachableReason::ForeignCluster(name);
            Report::Unreachable { node_id: expected, addr, reason }
        }
        report => report,
    }
}

/// Returns whether this node has the address only from a member or a stored peer. Another
/// cluster at a configured seed is a mistake that the operator has to correct.
fn may_be_reused(addr: &SocketAddr, is_of_member: bool, shared: &Shared) -> bool {
    let seeds = &shared.core_even_if_closed().seeds;
    if is_of_member { !seeds.is_configured(addr) } else { seeds.is_only_stored(addr) }
}

/// A rejected certificate that names this cluster is a real fault, wherever it is presented.
fn is_foreign(name: &str, shared: &Shared) -> bool {
    shared.notary().is_some_and(|notary| notary.is_foreign(name))
}

fn log(
    member: &Arc<str>,
    addr: &SocketAddr,
    found: Option<&str>,
    shared: &Shared,
    limiter: &mut LogLimiter,
) {
    let status = shared.snapshot().node(member).map(|state| state.status());
    let is_alive = status == Some(NodeStatus::Alive);

    let line = Line::state("address taken", (addr, member, is_alive));
    match limiter.allow(line, shared.clock.now()) {
        Some(suppressed) if is_alive => tracing::warn!(
            %member, %addr, found, suppressed,
            "another node answers at a member's address; unless the member has just ended or \
             moved, correct its `advertise`"
        ),
        Some(suppressed) => tracing::info!(
            %member, %addr, found, suppressed, "another node has the address of a dead member"
        ),
        None => {}
    }
}
