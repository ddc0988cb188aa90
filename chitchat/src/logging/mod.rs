//! Turns membership events, the node's notices and the transport's reports into log lines.
//!
//! Logging has two steps. A function such as [`notice_line`] first classifies the input for the
//! rate limiter. If the limiter allows the line, the matching `write_` function logs it, with the
//! number of similar lines that were `suppressed` before it.
//!
//! Operators build alerts on these messages, so `docs/compatibility.md` promises to keep their
//! wording. The error texts and advice that they quote may change.

pub(crate) mod limit;

use std::fmt;
use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use chitchat_protocol::message::Rejection;
use chitchat_protocol::{Event, NodeHealth, NodeId, Notice};
use chitchat_transport::{
    AddressFamily, CredentialsReport, Report, TransportStats, UnreachableReason,
};

use crate::types::error::CloseReason;

/// Maximum number of similar lines per published snapshot. Further ones are summarised, so that a
/// node that joins a cluster of thousands does not write thousands of lines.
const MAX_LINES: usize = 16;
/// Maximum number of similar lines per member and minute. A member can restart ten times a second.
const MEMBER_BURST: usize = 16;

/// Replaces advice about the network while this node is overloaded, which has the same symptoms.
pub(crate) const OVERLOAD_REMEDY: &str = "this node is short of CPU time, so raise its CPU limit";

/// Describes a log line to the [`LogLimiter`](crate::logging::limit::LogLimiter), which decides whether
/// it is written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Line {
    /// The name of the rate limit that the line counts against. It is not logged.
    pub(crate) kind: &'static str,
    /// The member that the line is about, if each has a limit of its own.
    pub(crate) member: Option<NodeId>,
    /// The peer that has caused the line, if any. One peer gets at most half of `burst`.
    pub(crate) cause: Option<NodeId>,
    /// Maximum number of lines of this kind per minute.
    pub(crate) burst: usize,
    /// The lasting condition that the line reports, if any. It is logged once while it lasts.
    pub(crate) state: Option<String>,
}

impl Line {
    /// Describes a line about a one-off occurrence.
    fn event(kind: &'static str, burst: usize) -> Line {
        Line { kind, member: None, cause: None, burst, state: None }
    }

    /// Describes a line about a lasting condition, which the `Debug` output of `state` identifies.
    ///
    /// Peers can cause any number of distinct conditions, so these lines have a burst too.
    pub(crate) fn state(kind: &'static str, state: impl fmt::Debug) -> Line {
        Line { kind, member: None, cause: None, burst: 8, state: Some(format!("{state:?}")) }
    }

    /// Attributes the line to the peer that caused it.
    fn by(self, cause: &str) -> Line {
        Line { cause: Some(cause.into()), ..self }
    }

    /// Describes the line for a membership event, or returns `None` if such events are not logged.
    fn member(event: &Event) -> Option<Line> {
        let (kind, id) = match event {
            Event::Joined { state } => ("joined", state.id()),
            Event::Recovered { id } => ("recovered", id),
            Event::Failed { id } => ("failed", id),
            Event::Left { id } => ("left", id),
            Event::ScheduledForDeletion { id } => ("scheduled for deletion", id),
            Event::Removed { id, forgotten_by: Some(_) } => ("forgotten", id),
            Event::Removed { id, .. } => ("removed", id),
            Event::AddressesChanged { id, .. } => ("addresses changed", id),
            _ => return None,
        };
        let member = Some(id.node_id.clone());
        Some(Line { kind, member, cause: None, burst: MEMBER_BURST, state: None })
    }
}

/// Counts the events of one snapshot, for the types that are limited to [`MAX_LINES`].
#[derive(Default)]
struct EventCounts {
    joined: usize,
    recovered: usize,
    failed: usize,
    left: usize,
    forgotten: usize,
}

impl EventCounts {
    /// Returns the counter for an event, or `None` if its type is not limited.
    fn counter_for(&mut self, event: &Event) -> Option<&mut usize> {
        match event {
            Event::Joined { .. } => Some(&mut self.joined),
            Event::Recovered { .. } => Some(&mut self.recovered),
            Event::Failed { .. } => Some(&mut self.failed),
            Event::Left { .. } => Some(&mut self.left),
            Event::Removed { forgotten_by: Some(_), .. } => Some(&mut self.forgotten),
            _ => None,
        }
    }

    /// Summarises the events that exceeded the limit.
    fn write_excess(&self) {
        let excess = |count: usize| count.saturating_sub(MAX_LINES);
        let failed = excess(self.failed);
        if failed > 0 {
            tracing::warn!(nodes = failed, "more nodes marked dead at the same time");
        }

        let joined = excess(self.joined);
        let recovered = excess(self.recovered);
        let left = excess(self.left);
        let forgotten = excess(self.forgotten);
        if joined + recovered + left + forgotten > 0 {
            tracing::info!(
                joined,
                recovered,
                left,
                forgotten,
                "more nodes changed at the same time"
            );
        }
    }
}

/// Logs the membership events of one snapshot.
///
/// `deaths` has the health of each node that was marked dead, in the order of the events. `allow`
/// decides whether a line is written, as the [`LogLimiter`](crate::logging::limit::LogLimiter) does.
///
/// Never call this with a lock held, because log subscribers are application code.
pub(crate) fn write_events(
    events: &[Event],
    deaths: impl IntoIterator<Item = Option<NodeHealth>>,
    mut allow: impl FnMut(Line) -> Option<u64>,
) {
    let mut deaths = deaths.into_iter();
    let mut counts = EventCounts::default();

    for event in events {
        let health = match event {
            Event::Failed { .. } => deaths.next().flatten(),
            _ => None,
        };

        if let Some(count) = counts.counter_for(event) {
            *count += 1;
            if *count > MAX_LINES {
                continue;
            }
        }

        if let Some(suppressed) = Line::member(event).and_then(&mut allow) {
            write_event(event, health, suppressed);
        }
    }

    counts.write_excess();
}

fn write_event(event: &Event, health: Option<NodeHealth>, suppressed: u64) {
    // Omit the field if nothing was suppressed, which is the usual case.
    let suppressed = (suppressed > 0).then_some(suppressed);

    match event {
        Event::Joined { state } => {
            let id = state.id();
            let addrs = state.advertise_addrs();
            tracing::info!(
                node = %id.node_id, generation_id = id.generation_id, ?addrs, suppressed,
                "node joined"
            );
        }
        Event::Recovered { id } => {
            tracing::info!(node = %id.node_id, suppressed, "node is alive again");
        }
        Event::Failed { id } if health.is_some_and(|health| health.port_closed) => tracing::warn!(
            node = %id.node_id,
            generation_id = id.generation_id,
            suppressed,
            "marked dead: its port is closed"
        ),
        Event::Failed { id } => tracing::warn!(
            node = %id.node_id,
            generation_id = id.generation_id,
            suppressed,
            "marked dead: no heartbeat for {}",
            Span(health.map_or(Duration::ZERO, |health| health.silence))
        ),
        Event::Left { id } => tracing::info!(node = %id.node_id, suppressed, "node left"),
        Event::ScheduledForDeletion { id } => {
            tracing::debug!(node = %id.node_id, suppressed, "dead node is scheduled for deletion");
        }
        Event::Removed { id, forgotten_by: Some(by) } => tracing::info!(
            node = %id.node_id, forgotten_by = %by, suppressed, "dead node removed on request"
        ),
        Event::Removed { id, .. } => tracing::debug!(
            node = %id.node_id,
            generation_id = id.generation_id,
            suppressed,
            "node removed, or replaced by its next generation"
        ),
        Event::AddressesChanged { id, addrs } => {
            tracing::debug!(node = %id.node_id, ?addrs, suppressed, "node has new addresses");
        }
        _ => {}
    }
}

/// Logs why the node has stopped.
pub(crate) fn write_end(reason: &CloseReason) {
    // A stopped runtime is not an error: it happens whenever a program returns from `main`.
    if reason.is_orderly() || *reason == CloseReason::RuntimeStopped {
        tracing::info!(%reason, "node stopped");
    } else {
        tracing::error!(%reason, "node stopped: this process is no longer part of the cluster");
    }
}

/// Classifies a notice for the rate limiter.
pub(crate) fn notice_line(notice: &Notice) -> Line {
    match notice {
        Notice::GenerationBumped { .. } => Line::event("generation raised", 8),
        Notice::IdentityConflict { .. } => Line::event("duplicate node id", 8),
        Notice::IdentityConflictOver => Line::event("duplicate node id over", 8),
        Notice::Deaf => Line::event("deaf", 4),
        Notice::HearingAgain { .. } => Line::event("hearing again", 4),
        Notice::MassFailure { .. } => Line::event("mass failure", 4),
        Notice::Paused { .. } => Line::event("paused", 1),
        Notice::ForeignWrite { peer } => Line::state("foreign write", notice).by(peer),
        Notice::TransferStalled { transfer } => {
            Line::state("transfer stalled", &transfer.owner).by(&transfer.owner)
        }
        Notice::OwnerFrozen { id } => Line::state("node frozen", notice).by(&id.node_id),
        Notice::NodeRejected { node_id, .. } => Line::state("node rejected", notice).by(node_id),
        Notice::RejectedByPeer { peer, .. } => Line::state("rejected by peer", notice).by(peer),
        Notice::UnsupportedVersion { peer, .. } => {
            Line { cause: peer.clone(), ..Line::state("no common wire version", notice) }
        }
        Notice::IdentityMismatch { verified, .. } => {
            Line::state("identity mismatch", notice).by(verified)
        }
        Notice::EntryTooLarge { id, .. } => Line::state("entry too large", id).by(&id.node_id),
        Notice::Liar { peer, .. } => Line::state("liar", notice).by(peer),
        Notice::CredentialRejected { from, .. } => {
            Line::state("credential rejected", notice).by(from)
        }
        Notice::NoLongerTrusted { .. } => Line::event("no longer trusted", 8),
        Notice::NoCredential { .. } => Line::state("no credential", notice),
        Notice::NoNotary => Line::state("no notary", notice),
        Notice::NoVerifiedPeer => Line::state("no verified peer", notice),
        Notice::UnsignedState { peer } => Line::state("unsigned state", notice).by(peer),
        Notice::TwoHistories { id, .. } => Line::state("two histories", id).by(&id.node_id),
        Notice::AdvertisedAddrsChanged { .. } => Line::event("advertised addresses", 16),
        Notice::SeedsSilent { .. } => Line::event("seeds silent", 1),
        Notice::DiedWhileRestarting { node_id, .. } => {
            Line::state("died while restarting", notice).by(node_id)
        }
        _ => Line::event("other notice", 1),
    }
}

/// Writes a notice. `suppressed` is the number of lines of this kind that were omitted before.
///
/// `is_listed` says whether the configured seeds have an address itself, rather than a name for it.
pub(crate) fn write_notice(
    notice: &Notice,
    is_listed: impl Fn(&SocketAddr) -> bool,
    is_overloaded: bool,
    suppressed: u64,
) {
    match notice {
        Notice::GenerationBumped { from, to } if to < from => tracing::info!(
            %from, %to, suppressed,
            "generation lowered: the clock was ahead when this node started"
        ),
        Notice::GenerationBumped { from, to } => tracing::info!(
            %from, %to, suppressed,
            "generation raised: peers knew a later one of this node than its own"
        ),
        Notice::IdentityConflict { other } => tracing::error!(
            %other, suppressed,
            "duplicate node id: this process has stopped gossiping; give each node its own id"
        ),
        Notice::IdentityConflictOver => {
            tracing::info!(suppressed, "duplicate node id resolved: this process gossips again")
        }
        Notice::Deaf => {
            tracing::warn!(suppressed, "no message from any peer: the fault may be on this host")
        }
        Notice::HearingAgain { silence } => {
            tracing::info!(
                suppressed,
                "receiving messages from peers again, after {}",
                Span(*silence)
            );
        }
        Notice::MassFailure { failed, live } => tracing::warn!(
            failed,
            live,
            suppressed,
            "half of the live nodes or more marked dead at once: possibly a network partition"
        ),
        Notice::Paused { pause } => tracing::warn!(
            suppressed,
            "this process did not run for {}: CPU overload, a stopped process, or a suspended \
             machine",
            Span(*pause)
        ),
        Notice::ForeignWrite { peer } => tracing::warn!(
            %peer, suppressed, "peer sent changes of this node's own keys: ignored"
        ),
        Notice::TransferStalled { transfer } => tracing::warn!(
            node = %transfer.owner, source = transfer.source.as_deref(), suppressed,
            "transfer of a node's state makes no progress: {} of {} bytes, nothing for {:.0?}; {}",
            transfer.received_bytes, transfer.total_bytes, transfer.idle, stall_remedy(is_overloaded)
        ),
        Notice::OwnerFrozen { id } => tracing::warn!(
            node = %id, suppressed,
            "state of a node exceeds the limits here: no longer updated; use the same limits on \
             all nodes"
        ),
        Notice::NodeRejected { node_id, reason } => tracing::warn!(
            node = %node_id, suppressed, "node rejected: {}", rejection(*reason)
        ),
        Notice::RejectedByPeer { peer, reason } => tracing::warn!(
            %peer, suppressed, "this node is rejected by peer: {}", rejection(*reason)
        ),
        Notice::UnsupportedVersion { peer, addr, theirs, ours } => tracing::warn!(
            peer = peer.as_deref(),
            addr = addr.map(tracing::field::display),
            %theirs,
            %ours,
            suppressed,
            "no common wire version with peer; upgrade the older node"
        ),
        Notice::IdentityMismatch { claimed, verified } => tracing::warn!(
            %claimed, %verified, suppressed,
            "peer sent a message under another node id than its certificate's: rejected"
        ),
        Notice::EntryTooLarge { id, version } => tracing::warn!(
            node = %id, version, suppressed,
            "entry is too large for this node's transport: not forwarded"
        ),
        Notice::Liar { peer, about } => tracing::error!(
            %peer, %about, suppressed,
            "peer forged a statement of another node: ignored for an hour; find out who controls \
             it, and revoke its certificate"
        ),
        Notice::CredentialRejected { node_id, from, reason } => tracing::warn!(
            node = %node_id, %from, %reason, suppressed,
            "node rejected: its certificate is not trusted here"
        ),
        Notice::NoLongerTrusted { node_id, reason } => tracing::warn!(
            node = %node_id, %reason, suppressed,
            "node removed: its certificate is no longer trusted"
        ),
        Notice::NoCredential { reason } => tracing::error!(
            %reason, suppressed,
            "this node has no valid credential: it only observes, and retries in the next round"
        ),
        Notice::NoNotary => tracing::warn!(
            "signed state is off: the transport verifies peers but has no notary; a wrapper must \
             forward notary()"
        ),
        Notice::NoVerifiedPeer => tracing::error!(
            "dropping messages without a verified peer: the transport has a notary, so it must \
             authenticate each sender and call with_peer()"
        ),
        Notice::UnsignedState { peer } => tracing::warn!(
            %peer, suppressed,
            "peer does not sign its state: not admitted; its transport must forward notary()"
        ),
        Notice::TwoHistories { id, version } => tracing::error!(
            node = %id, version, suppressed,
            "node signed two different states as one version: it runs twice from one memory image, \
             or it lies"
        ),
        Notice::AdvertisedAddrsChanged { from, to, reason } => tracing::info!(
            ?from, ?to, %reason, suppressed, "this node advertises new addresses"
        ),
        Notice::SeedsSilent { addrs, .. } => {
            let advice = if addrs.iter().any(is_listed) {
                "remove stale ones from `seeds`"
            } else {
                "DNS may still list nodes that have stopped"
            };
            tracing::warn!(
                addrs = ?&addrs[..addrs.len().min(MAX_LINES)], count = addrs.len(),
                "the start has waited for seeds that did not reply; {advice}"
            );
        }
        Notice::DiedWhileRestarting { node_id, .. } => tracing::warn!(
            node = %node_id, suppressed,
            "node restarted, and died before its state had arrived: no longer listed; see its log"
        ),
        other => tracing::warn!(notice = ?other, suppressed, "notice"),
    }
}

/// Returns what an operator can do about a stalled transfer.
#[must_use]
pub fn stall_remedy(is_overloaded: bool) -> &'static str {
    if is_overloaded {
        OVERLOAD_REMEDY
    } else {
        "check the link to the source for loss and a small MTU"
    }
}

fn rejection(reason: Rejection) -> &'static str {
    match reason {
        Rejection::GenerationFromTheFuture => {
            "its generation is more than a day ahead; check the clocks"
        }
        Rejection::TooManyNodes => "the limit max_nodes is reached",
        _ => "for an unknown reason",
    }
}

/// Classifies a transport's report for the rate limiter, or returns `None` if it is not logged.
///
/// Unreachable seeds are logged only until the node has `joined`. After that, an unreachable peer
/// appears in the log when it is marked dead, or through the
/// [address checks](crate::driver::address_checks) if it stays alive.
pub(crate) fn report_line(report: &Report, joined: bool) -> Option<Line> {
    match report {
        Report::Unreachable { node_id: None, addr, reason } if !joined => {
            Some(Line::state("seed unreachable", (addr, reason)))
        }
        Report::RejectedByPeer { node_id: Some(node_id), .. } => {
            Some(Line::state("connection rejected", report).by(node_id))
        }
        Report::RejectedByPeer { node_id: None, .. } => {
            Some(Line::state("connection rejected by a seed", report))
        }
        // The client's port differs each time.
        Report::RejectedByUnauthenticatedClient { addr, reason } => {
            Some(Line::state("rejected by unauthenticated client", (addr.ip(), reason)))
        }
        Report::IdentityRejected { addr, expected, presented, reason } => {
            // Use separate kinds, so that unauthenticated clients cannot crowd out lines about
            // known nodes.
            Some(match expected {
                // That node has advertised this address, so it counts as the cause.
                Some(node_id) => {
                    Line::state("authentication of a known node failed", report).by(node_id)
                }
                None => Line::state("authentication failed", (addr.ip(), presented, reason)),
            })
        }
        Report::Credentials(_) => Some(Line::event("credentials", 8)),
        _ => None,
    }
}

/// Returns advice to use the `auto` transport, if the current one is QUIC without a fallback.
pub fn fallback_hint(transport: &TransportStats) -> Option<&'static str> {
    let has_certificate = transport.credentials_expire_at.is_some();
    let is_quic = has_certificate && transport.ip_protocol.as_deref() == Some("UDP");
    is_quic.then_some("where UDP is blocked, the `auto` transport falls back to TCP")
}

/// Returns advice for a seed that neither replies nor refuses.
fn timeout_hint(transport: &TransportStats) -> String {
    let fallback = fallback_hint(transport).map(|hint| format!("; {hint}")).unwrap_or_default();
    format!("check that the seed uses the same transport{fallback}")
}

/// Logs a report that [`report_line`] has classified.
///
/// `skipped` is the address family of any seeds for which this node has no socket.
pub(crate) fn write_report(
    report: &Report,
    transport: &TransportStats,
    skipped: Option<AddressFamily>,
    suppressed: u64,
) {
    let ip_protocol = transport.ip_protocol.as_deref();
    match report {
        Report::Unreachable { addr, reason: UnreachableReason::Busy, .. } => tracing::warn!(
            %addr, suppressed, "seed is busy: waiting for a turn; if this lasts, give it more CPU time"
        ),
        Report::Unreachable { addr, reason, .. } => tracing::warn!(
            %addr, %reason, suppressed,
            firewall_must_allow = ip_protocol.map(|name| format!("{name} port {}", addr.port())),
            hint = (*reason == UnreachableReason::TimedOut).then(|| timeout_hint(transport)),
            skipped = skipped
                .map(|family| format!("the {family} seeds, because {}", missing_socket(family))),
            "seed is unreachable: retrying until one responds"
        ),
        Report::RejectedByPeer { node_id, addr, reason } => tracing::warn!(
            peer = node_id.as_deref(), %addr, %reason, suppressed, "connection rejected by peer"
        ),
        Report::RejectedByUnauthenticatedClient { addr, reason } => tracing::info!(
            %addr, %reason, suppressed,
            "unauthenticated client rejected this node's certificate; ignore it unless you expect \
             a node at that address"
        ),
        Report::IdentityRejected { addr, expected, presented, reason } => tracing::warn!(
            %addr, expected = expected.as_deref(), presented = presented.as_deref(), %reason,
            suppressed, "peer authentication failed"
        ),
        Report::Credentials(report) => write_credentials(report, suppressed),
        _ => {}
    }
}

fn write_credentials(report: &CredentialsReport, suppressed: u64) {
    match report {
        CredentialsReport::Reloaded { not_after } => tracing::info!(
            expires = %Moment(*not_after), suppressed, "credentials reloaded"
        ),
        CredentialsReport::ReloadFailed { reason } => tracing::warn!(
            %reason, suppressed, "new credentials are not usable: the previous ones stay in use"
        ),
        CredentialsReport::Expiring { not_after } => tracing::warn!(
            expires = %Moment(*not_after), suppressed,
            "this node's certificate expires soon or has expired; issue a new one"
        ),
        CredentialsReport::StaleRevocationList { issuer, next_update } => tracing::warn!(
            %issuer, next_update = %Moment(*next_update), suppressed,
            "certificate revocation list is outdated: it stays in use; fetch the next one"
        ),
        other => tracing::warn!(report = ?other, suppressed, "credentials changed"),
    }
}

/// Times further away than this are displayed as "never". Certificates that are derived from a
/// shared secret expire in the year 9999.
const NEVER: Duration = Duration::from_hours(8760000);

/// Displays a time relative to now, because the standard library cannot format dates.
struct Moment(SystemTime);

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.duration_since(SystemTime::now()) {
            Ok(left) if left > NEVER => f.write_str("never"),
            Ok(left) => write!(f, "in {}", Span(left)),
            Err(past) => write!(f, "{} ago", Span(past.duration())),
        }
    }
}

/// Displays a duration in the largest unit of which there are at least two.
#[derive(Debug)]
pub struct Span(pub Duration);

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.as_secs() {
            ..10 => write!(f, "{:.1} s", self.0.as_secs_f64()),
            seconds @ 10..120 => write!(f, "{seconds} s"),
            seconds @ 120..7_200 => write!(f, "{} min", seconds / 60),
            seconds @ 7_200..172_800 => write!(f, "{} h", seconds / 3_600),
            seconds => write!(f, "{} days", seconds / 86_400),
        }
    }
}

/// Explains why the seeds of an address family are skipped, and how to change that.
pub(crate) fn missing_socket(family: AddressFamily) -> String {
    let any = if family == AddressFamily::V4 { "0.0.0.0" } else { "[::]" };
    format!("this node has no {family} socket; add {any} to `listen`")
}

#[cfg(test)]
mod tests {
    use chitchat_test_support::log::Log;

    use super::*;

    #[test]
    fn a_stalled_transfer_is_not_blamed_on_the_link_while_this_node_is_overloaded() {
        let log = Log::start("chitchat", tracing::Level::INFO);
        let transfer = serde_json::json!({
            "owner": "a", "source": "b", "received_bytes": 1, "total_bytes": 2,
            "idle": Duration::from_secs(9), "is_stalled": true,
        });
        let notice =
            Notice::TransferStalled { transfer: serde_json::from_value(transfer).unwrap() };

        for is_overloaded in [false, true] {
            write_notice(&notice, |_| false, is_overloaded, 0);

            let (_, line) = log.take().remove(0);
            assert_eq!(line.contains("CPU"), is_overloaded, "{line}");
            assert_eq!(line.contains("link"), !is_overloaded, "{line}");
        }
    }

    #[test]
    fn only_a_seed_that_times_out_gets_the_hint_about_udp_and_transports() {
        let log = Log::start("chitchat", tracing::Level::INFO);
        let addr = ([10, 0, 0, 1], 7280).into();
        let mut quic = TransportStats::default();
        quic.credentials_expire_at = Some(SystemTime::UNIX_EPOCH);
        quic.ip_protocol = Some("UDP".into());

        for reason in [UnreachableReason::PortClosed, UnreachableReason::TimedOut] {
            let has_hint = reason == UnreachableReason::TimedOut;
            write_report(&Report::Unreachable { node_id: None, addr, reason }, &quic, None, 0);

            let (_, line) = log.take().remove(0);
            assert_eq!(line.contains("UDP is blocked"), has_hint, "{line}");
            assert_eq!(line.contains("same transport"), has_hint, "{line}");
        }
    }

    #[test]
    fn the_line_about_a_seed_names_its_port_whatever_the_text_of_the_reason() {
        let log = Log::start("chitchat", tracing::Level::INFO);
        let addr = ([10, 0, 0, 1], 7280).into();
        let mut tcp = TransportStats::default();
        tcp.ip_protocol = Some("TCP".into());

        for reason in [UnreachableReason::HandshakeStalled, UnreachableReason::Other("a; b".into())]
        {
            write_report(&Report::Unreachable { node_id: None, addr, reason }, &tcp, None, 0);

            let (_, line) = log.take().remove(0);
            assert!(line.contains(r#"firewall_must_allow="TCP port 7280""#), "{line}");
        }
    }
}
