//! The names, kinds and descriptions of the metrics.

use metrics::{Unit, describe_counter, describe_gauge};

/// A metric that every node reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Metric {
    /// The name. Ends with the unit unless that is a count, and with `_total` for counters.
    pub name: &'static str,
    /// Counter or gauge.
    pub kind: MetricKind,
    unit: Unit,
    /// The metric's label, in addition to `cluster_id` and `node_id`.
    pub label: Option<&'static str>,
    /// The help text, which includes the label's values.
    pub description: &'static str,
}

/// The kind of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MetricKind {
    /// A total that only increases while the process runs.
    Counter,
    /// A value that can go up and down.
    Gauge,
}

/// Declares metrics. Each declaration creates a constant, its documentation, an entry in [`ALL`],
/// and the description for recorders.
macro_rules! metrics {
    ($(
        $(#[doc = $description:literal])+
        $constant:ident: $kind:ident, $unit:ident, $name:literal $(by $label:literal)?;
    )+) => {
        $(
            #[doc = concat!("`", $name, "`:", $($description),+, ".")]
            pub const $constant: Metric = Metric {
                name: $name,
                kind: MetricKind::$kind,
                unit: Unit::$unit,
                label: metrics!(@label $($label)?),
                description: concat!($($description),+).trim_ascii(),
            };
        )+

        /// All metrics.
        pub const ALL: &[Metric] = &[$($constant),+];
    };
    (@label) => { None };
    (@label $label:literal) => { Some($label) };
}

metrics! {
    /// Nodes as seen by this node, by status: alive, dead, left, scheduled_for_deletion, duplicate
    /// (this node itself, which has stopped gossiping because another process has its node id)
    NODES: Gauge, Count, "chitchat_nodes" by "status";
    /// Resolved addresses of the seeds
    SEED_ADDRESSES: Gauge, Count, "chitchat_seed_addresses";
    /// DNS lookups of seeds, by outcome: ok, failed
    SEED_LOOKUPS: Counter, Count, "chitchat_seed_lookups_total" by "outcome";
    /// Gossip rounds started
    GOSSIP_ROUNDS: Counter, Count, "chitchat_gossip_rounds_total";
    /// How late the node's timers fire on average, without a single pause; above an eighth of the
    /// gossip interval, the node is short of CPU time
    LAG: Gauge, Seconds, "chitchat_lag_seconds";
    /// How long this node has known of a live member's version that it still lacks, without the
    /// downloads at a join
    REPLICA_LAG: Gauge, Seconds, "chitchat_replica_lag_seconds";
    /// Messages, by direction: sent, received
    MESSAGES: Counter, Count, "chitchat_messages_total" by "direction";
    /// Bytes of messages, without the overhead of the transport, by direction: sent, received
    MESSAGE_BYTES: Counter, Bytes, "chitchat_message_bytes_total" by "direction";
    /// Pushes of new writes, by outcome: sent, withheld (the push budget is spent, and the write
    /// spreads with the gossip rounds)
    PUSHES: Counter, Count, "chitchat_pushes_total" by "outcome";
    /// Waits of writes at this node, by reason: pace, budget, busy_cluster, slow_host (its own
    /// writes), offer (its recipients have to pull a write), source, site (its pulls)
    WRITE_WAITS: Counter, Count, "chitchat_write_waits_total" by "reason";
    /// Deltas received, by outcome: applied, staged (part of a transfer), stale (nothing new),
    /// early (an earlier part is missing), mismatched (does not match the owner's signature),
    /// unsigned, distrusted (from a peer that made false claims), postponed (the log has taken too
    /// much CPU time, or the delta may have waited in a queue), frozen (the owner's state has
    /// reached its limit), invalid
    DELTAS: Counter, Count, "chitchat_deltas_total" by "outcome";
    /// Rejected messages, or parts of them, by reason: malformed, unsupported_version,
    /// other_cluster, unsolicited, identity_mismatch, own_message, own_state, superseded,
    /// future_generation, expired, too_many_nodes, unknown_sender, unproven_report,
    /// untrusted_credential, forgery
    REJECTED: Counter, Count, "chitchat_rejected_total" by "reason";
    /// Requests repeated in another wire version
    VERSION_RENEGOTIATIONS: Counter, Count, "chitchat_version_renegotiations_total";
    /// Messages and members that have no wire version in common with this node
    NO_COMMON_VERSION: Counter, Count, "chitchat_no_common_version_total";
    /// Messages that the transport did not accept for sending, by reason: queue_full, too_large,
    /// no_usable_address, closed, other
    SEND_ERRORS: Counter, Count, "chitchat_send_errors_total" by "reason";
    /// Messages lost after the transport had accepted or received them, by reason: send_failed,
    /// receive_queue_full, malformed
    MESSAGES_DROPPED: Counter, Count, "chitchat_messages_dropped_total" by "reason";
    /// Bytes queued in the transport, by queue: send, receive
    QUEUE_BYTES: Gauge, Bytes, "chitchat_queue_bytes" by "queue";
    /// How full this node's own state is, from 0 to 1 and including tombstones, by limit:
    /// max_keys_per_node, max_bytes_per_node
    STATE_USAGE: Gauge, Count, "chitchat_state_usage_ratio" by "limit";
    /// States of other nodes that are on their way, by state: arriving, stalled
    TRANSFERS: Gauge, Count, "chitchat_transfers" by "state";
    /// Bytes of the states that are on their way, by part: received, missing
    TRANSFER_BYTES: Gauge, Bytes, "chitchat_transfer_bytes" by "part";
    /// Open connections of the transport
    CONNECTIONS: Gauge, Count, "chitchat_connections";
    /// Connections established, in both directions
    CONNECTIONS_OPENED: Counter, Count, "chitchat_connections_opened_total";
    /// Peers that the auto transport reaches over TCP instead of QUIC
    PEERS_ON_FALLBACK: Gauge, Count, "chitchat_peers_on_fallback";
    /// When the certificate of this node, or one above it, expires, in seconds since 1970; absent
    /// without certificates
    CERTIFICATE_EXPIRY: Gauge, Seconds, "chitchat_certificate_expiry_timestamp_seconds";
    /// When the certificate became valid, in seconds since 1970; absent without certificates
    CERTIFICATE_START: Gauge, Seconds, "chitchat_certificate_start_timestamp_seconds";
    /// When the first of this node's revocation lists is due for an update, in seconds since 1970;
    /// the end of the year 9999 without lists, and absent without certificates
    CRL_NEXT_UPDATE: Gauge, Seconds, "chitchat_crl_next_update_timestamp_seconds";
    /// Peers rejected because of their certificate, by reason, such as unknown_issuer or expired;
    /// absent before the first
    IDENTITIES_REJECTED: Counter, Count, "chitchat_identities_rejected_total" by "reason";
    /// Failures from which the transport recovered, by error, such as ENOBUFS or
    /// handshake_timed_out; absent before the first
    TRANSPORT_FAILURES: Counter, Count, "chitchat_transport_failures_total" by "error";
    /// Reports of the transport to its node, by kind: unreachable, rejected_by_peer,
    /// rejected_by_unauthenticated_client, identity_rejected, credentials, other
    TRANSPORT_REPORTS: Counter, Count, "chitchat_transport_reports_total" by "kind";
    /// Events published to the application; key events count only while it reads events
    EVENTS: Counter, Count, "chitchat_events_total";
    /// Events and notices that slow readers missed
    EVENTS_MISSED: Counter, Count, "chitchat_events_missed_total";
    /// Broadcasts, by outcome: sent, received, relayed, missed (too many waited for a reader)
    BROADCASTS: Counter, Count, "chitchat_broadcasts_total" by "outcome";
    /// Room for more unexpired broadcasts, by purpose: send, relay
    BROADCAST_ROOM: Gauge, Count, "chitchat_broadcast_room" by "purpose";
    /// Room for broadcasts in bytes, by purpose: send, relay
    BROADCAST_ROOM_BYTES: Gauge, Bytes, "chitchat_broadcast_room_bytes" by "purpose";
    /// Open byte streams of the application
    STREAMS: Gauge, Count, "chitchat_streams";
    /// Byte streams opened, in both directions
    STREAMS_OPENED: Counter, Count, "chitchat_streams_opened_total";
    /// Failures of byte streams, by reason: unknown_node, unreachable, rejected, no_such_service,
    /// busy, unsupported, other (this node's calls), refused (a peer's call), lost, untrusted (open
    /// streams); all but lost are absent before their first
    STREAM_FAILURES: Counter, Count, "chitchat_stream_failures_total" by "reason";
}

impl Metric {
    /// Returns the unit of the values: `bytes`, `seconds`, or `count` for plain numbers.
    #[must_use]
    pub fn unit(&self) -> &'static str {
        self.unit.as_str()
    }

    pub(crate) fn describe(&self) {
        match self.kind {
            MetricKind::Counter => describe_counter!(self.name, self.unit, self.description),
            MetricKind::Gauge => describe_gauge!(self.name, self.unit, self.description),
        }
    }
}
