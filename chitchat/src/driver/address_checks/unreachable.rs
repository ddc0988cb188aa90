//! Finds the members that are running, but with which this node has no direct contact.
//!
//! An unanswered request counts as a *failure* only once other nodes have relayed a later heartbeat
//! of its recipient, and the next request must be sent after that. A crash therefore causes no
//! failure, and an outage at most one. Any direct message from the member clears its record.
//! In a large cluster, there may be no further request for hours, so a report also expires.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use chitchat_protocol::__internal::{Inspector, SilentMember};
use chitchat_protocol::{ClusterStateSnapshot, Incarnation, Node, NodeId, NodeState, Timestamp};
use chitchat_transport::{Report, UnreachableReason};

/// A member is reported only if it has been running for this long without direct contact.
const MIN_SILENCE: Duration = Duration::from_secs(8);
/// The minimum time after which a request counts as unanswered.
const REPLY_TIME: Duration = Duration::from_secs(1);
/// The number of failures after which a member is reported, if the transport has named an error.
const FAILURES_WITH_ERROR: u8 = 2;
/// The same without an error, when packet loss could be the cause.
const FAILURES_WITHOUT_ERROR: u8 = 4;
/// A report ends this many gossip intervals after the last request that failed. That is the maximum
/// backoff for an unresponsive member (rule P7).
const LIFETIME_INTERVALS: u32 = 1_200;
/// The maximum number of members that a report names.
const MAX_NAMED: usize = 3;
/// The pause after the first log line. It doubles with each line, because a spoke of a large
/// cluster keeps finding further spokes.
const FIRST_LOG_PAUSE: Duration = Duration::from_mins(1);
const MAX_LOG_PAUSE: Duration = Duration::from_hours(1);

const PROBLEM: &str = "live members cannot be reached directly";
const REMEDY: &str = "unless NAT or a firewall separates these nodes by design, check `advertise` \
                      on both ends, and any proxy between them";

/// The live members that have not replied to their latest request.
#[derive(Debug, Default)]
pub(crate) struct Unreachable {
    silent: BTreeMap<NodeId, Silence>,
    /// The pace of the log lines of each [`Severity`].
    paces: [LogPace; 2],
}

/// The level at which a member is logged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Severity {
    /// NAT and firewalls have the same effect.
    Info,
    Warning,
}

/// What has happened since a member's last direct message.
#[derive(Debug)]
struct Silence {
    incarnation: Incarnation,
    addrs: Vec<SocketAddr>,
    since: Timestamp,
    /// The time of the member's latest relayed heartbeat.
    running_at: Timestamp,
    /// The time of the request that will count as the next failure.
    request_at: Option<Timestamp>,
    failures: u8,
    counted_at: Timestamp,
    /// When the failures become too old to report, unless another one confirms them.
    expires_at: Timestamp,
    /// The member advertises only addresses of this node.
    has_own_address: bool,
    /// The transport's latest error, and the address that caused it.
    error: Option<(SocketAddr, String)>,
    severity: Severity,
    logged: Option<Severity>,
}

impl Unreachable {
    /// Stores the error of a failed dial.
    pub(crate) fn record(
        &mut self,
        report: &Report,
        snapshot: &ClusterStateSnapshot,
        now: Timestamp,
    ) {
        use UnreachableReason::{Busy, ForeignCluster, Other, PortClosed};

        let (node_id, addr, error, severity) = match report {
            // The member is there, and will accept a later dial.
            Report::Unreachable { node_id: Some(node_id), reason: Busy, .. } => {
                self.silent.remove(&**node_id);
                return;
            }
            Report::Unreachable { node_id: Some(node_id), addr, reason } => {
                // A paused or congested member causes a timeout or a stalled handshake instead.
                let has_answered = matches!(reason, PortClosed | ForeignCluster(_) | Other(_));
                let severity = if has_answered { Severity::Warning } else { Severity::Info };
                (node_id, addr, reason.to_string(), severity)
            }
            // These have warnings of their own.
            Report::RejectedByPeer { node_id: Some(node_id), addr, reason }
            | Report::IdentityRejected { expected: Some(node_id), addr, reason, .. } => {
                (node_id, addr, reason.to_string(), Severity::Info)
            }
            _ => return,
        };

        let Some(state) = snapshot.node(node_id) else { return };
        let silence = self.silent.entry(state.id().node_id.clone());
        let silence = silence.or_insert_with(|| Silence::new(state, now));
        silence.error = Some((*addr, error));
        silence.severity = silence.severity.max(severity);
    }

    /// Counts new failures, and drops the members that have replied, moved, restarted or stopped.
    pub(super) fn update(&mut self, node: &Node, now: Timestamp) {
        let snapshot = node.snapshot();
        let own_addrs = snapshot.self_state().map_or(&[][..], |own| own.advertise_addrs());
        let is_of_own_family =
            |addr: &SocketAddr| own_addrs.iter().any(|own| own.is_ipv4() == addr.is_ipv4());
        let lifetime = node.config().gossip_interval * LIFETIME_INTERVALS;

        let mut earlier = std::mem::take(&mut self.silent);
        for SilentMember { node_id, heard_at, asked_at } in Inspector::new(node).silent_members() {
            let Some(state) = snapshot.node(node_id) else { continue };
            let Some(health) = node.node_health(node_id, now) else { continue };
            // IPv4-only and IPv6-only nodes are meant to gossip through others.
            if !state.advertise_addrs().iter().any(is_of_own_family) {
                continue;
            }

            let ongoing =
                earlier.remove(node_id).filter(|silence| silence.is_ongoing(state, heard_at));
            let mut silence = ongoing.unwrap_or_else(|| Silence::new(state, now));
            silence.update(asked_at, now - health.silence, lifetime, now);
            self.silent.insert(node_id.clone(), silence);
        }
    }

    fn members(&self) -> impl Iterator<Item = (&NodeId, &Silence)> {
        self.silent.iter().filter(|(_, silence)| silence.is_conclusive())
    }

    /// Returns whether an unreachable member advertises this node's address.
    pub(super) fn shares_own_address(&self) -> bool {
        self.members().any(|(_, silence)| silence.has_own_address)
    }

    /// Describes the unreachable members, if there are any.
    pub(super) fn summary(&self) -> Option<String> {
        let members: Vec<_> = self.members().collect();
        (!members.is_empty()).then(|| format!("{PROBLEM}: {}; {REMEDY}", list(members)))
    }

    /// Logs the members that have not been logged yet, in one line.
    ///
    /// Those members do not reach this node either, so the line is a warning whenever there is a
    /// reason to doubt its own address.
    pub(super) fn log(&mut self, doubts_own_address: bool, now: Timestamp) {
        let floor = if doubts_own_address { Severity::Warning } else { Severity::Info };
        let severity_of = |silence: &Silence| silence.severity.max(floor);
        let new: Vec<_> = self
            .members()
            .filter(|(_, silence)| silence.logged < Some(severity_of(silence)))
            .collect();
        let Some(severity) = new.iter().map(|(_, silence)| severity_of(silence)).max() else {
            return;
        };
        if now < self.paces[severity as usize].next_at {
            return;
        }

        let members = list(new);
        match severity {
            Severity::Info => tracing::info!(members, "{PROBLEM}; {REMEDY}"),
            Severity::Warning => tracing::warn!(members, "{PROBLEM}; {REMEDY}"),
        }

        self.paces[severity as usize].record_line(now);
        for silence in self.silent.values_mut().filter(|silence| silence.is_conclusive()) {
            silence.logged = silence.logged.max(Some(severity_of(silence)));
        }
    }
}

/// Names the first few members, starting with those that are most likely misconfigured.
fn list(mut members: Vec<(&NodeId, &Silence)>) -> String {
    members.sort_by_key(|(_, silence)| Reverse(silence.severity));
    let named = members.iter().take(MAX_NAMED);
    let mut items: Vec<_> =
        named.map(|(id, silence)| format!("{id} at {}", silence.describe())).collect();
    if members.len() > MAX_NAMED {
        items.push(format!("and {} more", members.len() - MAX_NAMED));
    }
    items.join(", ")
}

impl Silence {
    fn new(state: &NodeState, now: Timestamp) -> Silence {
        Silence {
            incarnation: state.incarnation(),
            addrs: state.advertise_addrs().to_vec(),
            since: now,
            running_at: Timestamp::MIN,
            request_at: None,
            failures: 0,
            counted_at: Timestamp::MIN,
            expires_at: Timestamp::MIN,
            has_own_address: false,
            error: None,
            severity: Severity::Info,
            logged: None,
        }
    }

    fn is_ongoing(&self, state: &NodeState, heard_at: Timestamp) -> bool {
        heard_at <= self.since
            && self.incarnation == state.incarnation()
            && *self.addrs == **state.advertise_addrs()
    }

    fn update(
        &mut self,
        asked_at: Option<Timestamp>,
        running_at: Timestamp,
        lifetime: Duration,
        now: Timestamp,
    ) {
        self.has_own_address = asked_at.is_none();
        self.running_at = running_at;
        self.request_at = self.request_at.or(asked_at.filter(|at| *at >= self.counted_at));

        if let Some(request_at) = self.request_at.filter(|at| running_at > *at + REPLY_TIME) {
            self.request_at = None;
            self.failures = self.failures.saturating_add(1);
            self.counted_at = now;
            self.expires_at = request_at + lifetime;
        }
    }

    fn is_conclusive(&self) -> bool {
        let needed =
            if self.error.is_some() { FAILURES_WITH_ERROR } else { FAILURES_WITHOUT_ERROR };
        let is_recent = self.running_at < self.expires_at;
        let keeps_failing = self.has_own_address || (self.failures >= needed && is_recent);
        keeps_failing && self.running_at >= self.since + MIN_SILENCE
    }

    /// Returns the address and what is wrong with it.
    fn describe(&self) -> String {
        let addrs: Vec<_> = self.addrs.iter().map(SocketAddr::to_string).collect();
        let addrs = addrs.join(" and ");
        match &self.error {
            _ if self.has_own_address => format!("{addrs} (this node's own address)"),
            Some((addr, error)) if self.addrs == [*addr] => format!("{addr} ({error})"),
            Some((addr, error)) => format!("{addrs} ({addr}: {error})"),
            None => format!("{addrs} (no reply)"),
        }
    }
}

/// Spaces log lines with an exponential backoff.
#[derive(Debug, Default)]
struct LogPace {
    next_at: Timestamp,
    pause: Duration,
}

impl LogPace {
    fn record_line(&mut self, now: Timestamp) {
        let was_quiet = now.since(self.next_at) > MAX_LOG_PAUSE;
        let pause = if was_quiet { Duration::ZERO } else { self.pause * 2 };
        self.pause = pause.clamp(FIRST_LOG_PAUSE, MAX_LOG_PAUSE);
        self.next_at = now + self.pause;
    }
}

#[cfg(test)]
mod tests {
    use chitchat_protocol::{Config, LinkLimits};

    use super::*;

    #[test]
    fn a_report_expires_unless_another_failure_confirms_it() {
        let at = |seconds: i64| Timestamp::from_millis(seconds * 1_000);
        let node = Node::new(Config::new("test", "a"), LinkLimits::default(), 1, at(0)).unwrap();
        let mut silence = Silence::new(node.snapshot().self_state().unwrap(), at(0));
        let mut is_reported = |asked_at, now| {
            silence.update(Some(at(asked_at)), at(now), Duration::from_mins(10), at(now));
            silence.is_conclusive()
        };

        for asked_at in [0, 10, 20] {
            assert!(!is_reported(asked_at, asked_at + 2));
        }
        assert!(is_reported(30, 32));
        assert!(is_reported(30, 629));
        assert!(!is_reported(30, 630));

        assert!(!is_reported(700, 700), "the reply may still arrive");
        assert!(is_reported(700, 702));
    }
}
