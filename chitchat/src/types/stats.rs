//! A node's public statistics, and the atomic counters behind them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use chitchat_protocol::{Counters, FamilyStatus, TransferStatus};
use chitchat_transport::{Report, SendError, StreamStats, TransportStats};
use serde::{Deserialize, Serialize};

/// A node's counters since startup, and its current gauges.
///
/// Returned by [`ChitchatHandle::stats`](crate::ChitchatHandle::stats).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Stats {
    /// Protocol counters: rounds, messages, and rejections by reason.
    pub protocol: Counters,
    /// Transport statistics: messages, drops, recoverable errors, and queue sizes.
    pub transport: TransportStats,
    /// Messages that the transport did not accept.
    pub send_errors: SendErrors,
    /// Problems that the transport has reported.
    pub reports: ReportCounts,
    /// DNS lookups of the seeds.
    pub seeds: SeedStats,
    /// Number of snapshots published.
    pub publications: u64,
    /// Number of events published.
    ///
    /// Key events are computed and counted only while an event stream exists. For a change of
    /// thousands of keys, the number is an estimate.
    pub events: u64,
    /// Events and notices missed by slow readers, counted for each reader.
    pub missed_by_readers: u64,
    /// Incoming transfers of other nodes' states that are in progress.
    pub transfers: Vec<TransferStatus>,
    /// Whether peers reach this node over IPv4; `None` if it has no such socket.
    pub ipv4: Option<FamilyStatus>,
    /// Whether peers reach this node over IPv6; `None` if it has no such socket.
    pub ipv6: Option<FamilyStatus>,
    /// Broadcast counters and remaining capacity.
    pub broadcasts: BroadcastStats,
    /// The application's [streams](crate::ChitchatHandle::connect), and their failures.
    pub streams: StreamStats,
    /// The recent average delay of this node's timers, capped at half a gossip interval.
    ///
    /// A single pause is excluded. A lagging node takes longer to mark members dead.
    pub lag: Duration,
    /// Whether the lag is so high that the node gossips less, to save CPU time.
    pub is_overloaded: bool,
    /// Current problems with this node's address settings, and the live members that it cannot
    /// reach directly.
    ///
    /// These texts are meant for display, and their wording may change.
    pub address_warnings: Vec<String>,
}

/// Counters and remaining capacity for [broadcasts](crate::ChitchatHandle::broadcast).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct BroadcastStats {
    /// Broadcasts sent by this node.
    pub sent: u64,
    /// Broadcasts received on any topic, including this node's own but excluding duplicates.
    pub received: u64,
    /// Broadcasts relayed by this node.
    pub relayed: u64,
    /// Broadcasts dropped because a reader's queue was full, counted for each reader.
    pub missed: u64,
    /// Number of additional broadcasts that this node can currently send.
    pub room_to_send: u64,
    /// Remaining capacity for sending, in bytes, including topics and headers.
    pub room_to_send_bytes: u64,
    /// Number of additional broadcasts that this node can currently relay.
    pub room_to_relay: u64,
    /// Remaining capacity for relaying, in bytes, including topics and headers.
    pub room_to_relay_bytes: u64,
}

/// Counts of messages that the transport did not accept, by reason.
///
/// These messages are dropped, and later gossip repairs the loss.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct SendErrors {
    /// The queue was full.
    pub queue_full: u64,
    /// The message was too large: the node and the transport disagree about the limit.
    pub too_large: u64,
    /// The peer has no address of a supported family.
    pub no_usable_address: u64,
    /// The transport was already closed.
    pub closed: u64,
    /// All other errors.
    pub other: u64,
}

/// Counts of the transport's reports, by kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ReportCounts {
    /// An address could not be reached.
    pub unreachable: u64,
    /// A peer rejected this node.
    pub rejected_by_peer: u64,
    /// An unauthenticated client rejected this node's certificate.
    pub rejected_by_unauthenticated_client: u64,
    /// Peer authentication failed.
    pub identity_rejected: u64,
    /// Reports about this node's own credentials.
    pub credentials: u64,
    /// All other reports.
    pub other: u64,
}

/// Statistics on DNS lookups of the seeds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct SeedStats {
    /// Number of lookups.
    pub lookups: u64,
    /// Number of failed lookups.
    pub failures: u64,
    /// Current number of addresses of all seeds.
    pub addresses: u64,
}

/// A counter shared by several tasks.
#[derive(Debug, Default)]
pub(crate) struct Tally(AtomicU64);

impl Tally {
    pub(crate) fn add(&self, amount: u64) {
        self.0.fetch_add(amount, Ordering::Relaxed);
    }

    pub(crate) fn set(&self, value: u64) {
        self.0.store(value, Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The counters that this crate maintains. The protocol and the transport have their own.
#[derive(Debug, Default)]
pub(crate) struct Tallies {
    send_queue_full: Tally,
    send_too_large: Tally,
    send_no_usable_address: Tally,
    send_closed: Tally,
    send_other: Tally,
    report_unreachable: Tally,
    report_rejected_by_peer: Tally,
    report_rejected_by_unauthenticated_client: Tally,
    report_identity_rejected: Tally,
    report_credentials: Tally,
    report_other: Tally,
    pub(crate) seed_lookups: Tally,
    pub(crate) seed_failures: Tally,
    pub(crate) seed_addresses: Tally,
    pub(crate) publications: Tally,
    pub(crate) events: Tally,
    /// Events and notices that slow readers have missed. The readers increment it themselves.
    pub(crate) missed: Arc<AtomicU64>,
}

impl Tallies {
    /// Counts an error, and returns its name.
    pub(crate) fn send_error(&self, error: &SendError) -> &'static str {
        let (tally, kind) = match error {
            SendError::QueueFull => (&self.send_queue_full, "send queue full"),
            SendError::TooLarge { .. } => (&self.send_too_large, "message too long"),
            SendError::NoUsableAddress => (&self.send_no_usable_address, "no usable address"),
            SendError::Closed => (&self.send_closed, "transport closed"),
            _ => (&self.send_other, "other"),
        };
        tally.add(1);
        kind
    }

    /// Counts a report from the transport.
    pub(crate) fn report(&self, report: &Report) {
        let tally = match report {
            Report::Unreachable { .. } => &self.report_unreachable,
            Report::RejectedByPeer { .. } => &self.report_rejected_by_peer,
            Report::RejectedByUnauthenticatedClient { .. } => {
                &self.report_rejected_by_unauthenticated_client
            }
            Report::IdentityRejected { .. } => &self.report_identity_rejected,
            Report::Credentials(_) => &self.report_credentials,
            _ => &self.report_other,
        };
        tally.add(1);
    }

    /// Combines all counters. The caller fills in addresses, lag and broadcasts.
    pub(crate) fn stats(
        &self,
        protocol: Counters,
        transfers: Vec<TransferStatus>,
        transport: TransportStats,
    ) -> Stats {
        Stats {
            protocol,
            transfers,
            transport,
            ipv4: None,
            ipv6: None,
            lag: Duration::ZERO,
            is_overloaded: false,
            address_warnings: Vec::new(),
            broadcasts: BroadcastStats::default(),
            streams: StreamStats::default(),
            send_errors: SendErrors {
                queue_full: self.send_queue_full.get(),
                too_large: self.send_too_large.get(),
                no_usable_address: self.send_no_usable_address.get(),
                closed: self.send_closed.get(),
                other: self.send_other.get(),
            },
            reports: ReportCounts {
                unreachable: self.report_unreachable.get(),
                rejected_by_peer: self.report_rejected_by_peer.get(),
                rejected_by_unauthenticated_client: self
                    .report_rejected_by_unauthenticated_client
                    .get(),
                identity_rejected: self.report_identity_rejected.get(),
                credentials: self.report_credentials.get(),
                other: self.report_other.get(),
            },
            seeds: SeedStats {
                lookups: self.seed_lookups.get(),
                failures: self.seed_failures.get(),
                addresses: self.seed_addresses.get(),
            },
            publications: self.publications.get(),
            events: self.events.get(),
            missed_by_readers: self.missed.load(Ordering::Relaxed),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::time::{Duration, SystemTime};

    use chitchat_protocol::Notice;
    use chitchat_transport::{CredentialsReport, UnreachableReason};

    use super::*;
    use crate::types::notice::OperatorNotice;

    #[test]
    fn stats_and_notices_are_the_same_when_they_were_written_and_read() {
        let tallies = Tallies::default();
        assert_eq!(tallies.send_error(&SendError::QueueFull), "send queue full");
        let mut transport = TransportStats::default();
        transport.failures.insert("ENOBUFS".into(), 3);
        let expires = SystemTime::UNIX_EPOCH + Duration::from_hours(500000);
        transport.credentials_expire_at = Some(expires);
        let stats = tallies.stats(Counters::default(), Vec::new(), transport);
        let json = serde_json::to_value(&stats).unwrap();
        assert_eq!(json["send_errors"]["queue_full"], 1);
        assert_eq!(json["transport"]["failures"]["ENOBUFS"], 3);
        assert_eq!(json["transport"]["credentials_expire_at"], 1_800_000_000);
        assert_eq!(json["protocol"]["rounds"], 0);
        assert_eq!(serde_json::from_value::<Stats>(json).unwrap(), stats);
        // JSON from another version: it has an unknown field, and lacks some known ones.
        let json = serde_json::json!({ "events": 7, "something": { "new": 1 } });
        assert_eq!(serde_json::from_value::<Stats>(json).unwrap().events, 7);

        let addr = SocketAddr::from(([10, 0, 0, 1], 7280));
        let (node_id, reason) = (Some("a".into()), UnreachableReason::TimedOut);
        let issuer = "CA".into();
        let notices = [
            OperatorNotice::Node(Notice::Deaf),
            OperatorNotice::Transport(Report::Unreachable { node_id, addr, reason }),
            OperatorNotice::Transport(Report::Credentials(
                CredentialsReport::StaleRevocationList { issuer, next_update: expires },
            )),
            OperatorNotice::SeedUnresolved { seed: "seed:1".into(), error: "no such host".into() },
        ];
        for notice in notices {
            let json = serde_json::to_string(&notice).unwrap();
            assert_eq!(serde_json::from_str::<OperatorNotice>(&json).unwrap(), notice, "{json}");
        }
    }
}
