//! Reports a node's metrics to the recorder of the `metrics` crate.

use std::borrow::Cow;
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use chitchat_protocol::__internal::Inspector;
use chitchat_protocol::{ClusterStateSnapshot, NodeStatus, Timestamp, TransferStatus};
use metrics::{Key, Label, Level, Metadata};

use crate::shared::Shared;
use crate::types::metrics::*;
use crate::types::stats::Stats;

/// The time from 1970 to the end of the year 9999, which X.509 uses for "no expiry".
const NEVER: Duration = Duration::from_secs(253_402_300_799);

/// A metric, the value of its label (empty if it has none), and its value.
type Sample = (Metric, Cow<'static, str>, u64);

/// Reports the metrics of one node.
pub(crate) struct Meter {
    /// The labels that every series has: `cluster_id` and `node_id`.
    labels: [Label; 2],
    /// When the next report is due.
    due: Timestamp,
    /// All series reported so far, in the order of the first report.
    series: Vec<Series>,
    /// Where the next search in `series` starts. Reports usually keep their order, so the first
    /// comparison tends to match.
    cursor: usize,
    /// The snapshot from which `statuses` was collected, which saves that work in an idle cluster.
    snapshot: Weak<ClusterStateSnapshot>,
    statuses: Vec<NodeStatus>,
}

/// A metric with one value of its label.
struct Series {
    label: Cow<'static, str>,
    key: Key,
    /// The value in the last report.
    reported: u64,
}

impl Series {
    const METADATA: Metadata<'static> =
        Metadata::new("chitchat::metrics", Level::INFO, Some(module_path!()));

    fn set(&self, value: f64) {
        metrics::with_recorder(|recorder| {
            recorder.register_gauge(&self.key, &Self::METADATA).set(value);
        });
    }

    /// Increments the counter by the growth of `value` since the last report.
    fn count_up_to(&mut self, value: u64) {
        let growth = value.saturating_sub(self.reported);
        self.reported = value;

        // Not `absolute`, which never decreases: after a restart in the same process, the counter
        // would not change until it exceeded its old value.
        metrics::with_recorder(|recorder| {
            recorder.register_counter(&self.key, &Self::METADATA).increment(growth);
        });
    }
}

impl Meter {
    pub(crate) fn new(snapshot: &ClusterStateSnapshot) -> Meter {
        let cluster_id = Label::new("cluster_id", snapshot.cluster_id().to_owned());
        let node_id = Label::new("node_id", snapshot.self_id().node_id.to_string());
        Meter {
            labels: [cluster_id, node_id],
            due: Timestamp::MIN,
            series: Vec::new(),
            cursor: 0,
            snapshot: Weak::new(),
            statuses: Vec::new(),
        }
    }

    pub(crate) fn is_due(&self, now: Timestamp) -> bool {
        self.due <= now
    }

    /// Reports all metrics. Do not hold a lock, because the recorder is application code.
    pub(crate) fn update(&mut self, shared: &Shared, next_due: Timestamp) {
        self.due = next_due;
        self.cursor = 0;

        // Describe them each time, because the recorder may be installed after the node has
        // started.
        ALL.iter().for_each(Metric::describe);

        let stats = shared.stats();
        let snapshot = shared.snapshot();
        if self.snapshot.as_ptr() != Arc::as_ptr(&snapshot) {
            self.statuses = snapshot.nodes().map(|node| node.status()).collect();
            self.snapshot = Arc::downgrade(&snapshot);
        }

        for (metric, label, value) in samples(&self.statuses, &stats) {
            self.report(metric, label, value);
        }
        self.series_of(LAG, "".into()).set(stats.lag.as_secs_f64());
        self.series_of(REPLICA_LAG, "".into()).set(replica_lag(shared).as_secs_f64());
        for (limit, ratio) in state_usage(shared) {
            self.series_of(STATE_USAGE, limit.into()).set(ratio);
        }
        for (error, times) in &stats.transport.failures {
            self.report(TRANSPORT_FAILURES, label_value(error), *times);
        }
        for (reason, times) in &stats.transport.identities_rejected {
            self.report(IDENTITIES_REJECTED, label_value(reason), *times);
        }

        // One reason is always there, so that the metric exists without ten series for every node.
        let mut stream_failures = stats.streams.failures;
        stream_failures.entry("lost".into()).or_default();
        for (reason, times) in stream_failures {
            self.report(STREAM_FAILURES, reason, times);
        }
    }

    fn report(&mut self, metric: Metric, label: Cow<'static, str>, value: u64) {
        let series = self.series_of(metric, label);
        match metric.kind {
            // Precision above 2^53 does not matter.
            MetricKind::Gauge => series.set(value as f64),
            MetricKind::Counter => series.count_up_to(value),
        }
    }

    /// Returns the series for a metric and a label value, creating it on first use.
    fn series_of(&mut self, metric: Metric, label: Cow<'static, str>) -> &mut Series {
        let mut indexes = (self.cursor..self.series.len()).chain(0..self.cursor);
        let known = indexes.find(|&index| {
            self.series[index].key.name() == metric.name && self.series[index].label == label
        });
        let index = match known {
            Some(index) => index,
            None => self.add_series(metric, label),
        };

        self.cursor = index + 1;
        &mut self.series[index]
    }

    /// Adds a series, and returns its index.
    fn add_series(&mut self, metric: Metric, label: Cow<'static, str>) -> usize {
        let own_label = metric.label.map(|key| Label::new(key, label.clone()));
        let labels: Vec<Label> = self.labels.iter().cloned().chain(own_label).collect();
        self.series.push(Series { label, key: Key::from_parts(metric.name, labels), reported: 0 });
        self.series.len() - 1
    }
}

/// Returns the values of all integer metrics, except those whose labels come from transports.
fn samples(statuses: &[NodeStatus], stats: &Stats) -> impl Iterator<Item = Sample> + use<> {
    let Stats { protocol, transport, send_errors, reports, seeds, broadcasts, .. } = stats;
    let nodes = |status| statuses.iter().filter(|other| **other == status).count() as u64;
    let transfers = |value: fn(&TransferStatus) -> u64| stats.transfers.iter().map(value).sum();

    let samples = [
        (NODES, "alive", nodes(NodeStatus::Alive)),
        (NODES, "dead", nodes(NodeStatus::Dead)),
        (NODES, "left", nodes(NodeStatus::Left)),
        (NODES, "scheduled_for_deletion", nodes(NodeStatus::ScheduledForDeletion)),
        (NODES, "duplicate", nodes(NodeStatus::Duplicate)),
        (SEED_ADDRESSES, "", seeds.addresses),
        (SEED_LOOKUPS, "ok", seeds.lookups.saturating_sub(seeds.failures)),
        (SEED_LOOKUPS, "failed", seeds.failures),
        (GOSSIP_ROUNDS, "", protocol.rounds),
        (MESSAGES, "sent", protocol.messages_sent),
        (MESSAGES, "received", protocol.messages_received),
        (MESSAGE_BYTES, "sent", protocol.bytes_sent),
        (MESSAGE_BYTES, "received", protocol.bytes_received),
        (PUSHES, "sent", protocol.pushes),
        (PUSHES, "withheld", protocol.pushes_withheld),
        (WRITE_WAITS, "pace", protocol.waits_for_pace),
        (WRITE_WAITS, "budget", protocol.waits_for_budget),
        (WRITE_WAITS, "busy_cluster", protocol.waits_for_busy_cluster),
        (WRITE_WAITS, "slow_host", protocol.waits_for_slow_host),
        (WRITE_WAITS, "offer", protocol.pushes_offered),
        (WRITE_WAITS, "source", protocol.waits_for_source),
        (WRITE_WAITS, "site", protocol.waits_for_site),
        (DELTAS, "applied", protocol.deltas_applied),
        (DELTAS, "staged", protocol.deltas_staged),
        (DELTAS, "stale", protocol.deltas_stale),
        (DELTAS, "early", protocol.deltas_with_gap),
        (DELTAS, "mismatched", protocol.deltas_mismatched),
        (DELTAS, "unsigned", protocol.deltas_unsigned),
        (DELTAS, "distrusted", protocol.deltas_distrusted),
        (DELTAS, "postponed", protocol.deltas_postponed),
        (DELTAS, "frozen", protocol.deltas_frozen),
        (DELTAS, "invalid", protocol.deltas_invalid),
        (REJECTED, "malformed", protocol.rejected_malformed),
        (REJECTED, "unsupported_version", protocol.rejected_version),
        (REJECTED, "other_cluster", protocol.rejected_cluster),
        (REJECTED, "unsolicited", protocol.rejected_unsolicited),
        (REJECTED, "identity_mismatch", protocol.rejected_identity),
        (REJECTED, "own_message", protocol.rejected_own),
        (REJECTED, "own_state", protocol.rejected_foreign_writes),
        (REJECTED, "superseded", protocol.rejected_superseded),
        (REJECTED, "future_generation", protocol.rejected_future),
        (REJECTED, "expired", protocol.rejected_expired),
        (REJECTED, "too_many_nodes", protocol.rejected_nodes),
        (REJECTED, "unknown_sender", protocol.rejected_pushes),
        (REJECTED, "unproven_report", protocol.rejected_reports),
        (REJECTED, "untrusted_credential", protocol.credentials_rejected),
        (REJECTED, "forgery", protocol.forgeries),
        (VERSION_RENEGOTIATIONS, "", protocol.renegotiated),
        (NO_COMMON_VERSION, "", protocol.no_common_version),
        (SEND_ERRORS, "queue_full", send_errors.queue_full),
        (SEND_ERRORS, "too_large", send_errors.too_large),
        (SEND_ERRORS, "no_usable_address", send_errors.no_usable_address),
        (SEND_ERRORS, "closed", send_errors.closed),
        (SEND_ERRORS, "other", send_errors.other),
        (MESSAGES_DROPPED, "send_failed", transport.dropped_sending),
        (MESSAGES_DROPPED, "receive_queue_full", transport.dropped_receive_queue_full),
        (MESSAGES_DROPPED, "malformed", transport.dropped_malformed),
        (QUEUE_BYTES, "send", transport.send_queue_bytes as u64),
        (QUEUE_BYTES, "receive", transport.receive_queue_bytes as u64),
        (TRANSFERS, "arriving", transfers(|transfer| u64::from(!transfer.is_stalled))),
        (TRANSFERS, "stalled", transfers(|transfer| u64::from(transfer.is_stalled))),
        (TRANSFER_BYTES, "received", transfers(|transfer| transfer.received_bytes)),
        (
            TRANSFER_BYTES,
            "missing",
            transfers(|transfer| transfer.total_bytes - transfer.received_bytes),
        ),
        (CONNECTIONS, "", transport.connections as u64),
        (CONNECTIONS_OPENED, "", transport.connections_opened),
        (STREAMS, "", stats.streams.open as u64),
        (STREAMS_OPENED, "", stats.streams.opened),
        (PEERS_ON_FALLBACK, "", transport.peers_on_fallback as u64),
        (TRANSPORT_REPORTS, "unreachable", reports.unreachable),
        (TRANSPORT_REPORTS, "rejected_by_peer", reports.rejected_by_peer),
        (
            TRANSPORT_REPORTS,
            "rejected_by_unauthenticated_client",
            reports.rejected_by_unauthenticated_client,
        ),
        (TRANSPORT_REPORTS, "identity_rejected", reports.identity_rejected),
        (TRANSPORT_REPORTS, "credentials", reports.credentials),
        (TRANSPORT_REPORTS, "other", reports.other),
        (EVENTS, "", stats.events),
        (EVENTS_MISSED, "", stats.missed_by_readers),
        (BROADCASTS, "sent", broadcasts.sent),
        (BROADCASTS, "received", broadcasts.received),
        (BROADCASTS, "relayed", broadcasts.relayed),
        (BROADCASTS, "missed", broadcasts.missed),
        (BROADCAST_ROOM, "send", broadcasts.room_to_send),
        (BROADCAST_ROOM, "relay", broadcasts.room_to_relay),
        (BROADCAST_ROOM_BYTES, "send", broadcasts.room_to_send_bytes),
        (BROADCAST_ROOM_BYTES, "relay", broadcasts.room_to_relay_bytes),
    ];

    // A recorder keeps a gauge's last value, so a node whose lists are removed must overwrite it.
    let without_lists =
        transport.credentials_expire_at.and(SystemTime::UNIX_EPOCH.checked_add(NEVER));
    let validity = [
        (CERTIFICATE_START, transport.credentials_valid_from),
        (CERTIFICATE_EXPIRY, transport.credentials_expire_at),
        (CRL_NEXT_UPDATE, transport.crl_next_update.or(without_lists)),
    ];
    let validity = validity.into_iter().filter_map(|(metric, at)| {
        Some((metric, "", at?.duration_since(SystemTime::UNIX_EPOCH).ok()?.as_secs()))
    });
    samples.into_iter().chain(validity).map(|(metric, label, value)| (metric, label.into(), value))
}

fn replica_lag(shared: &Shared) -> Duration {
    let now = shared.clock.now();
    Inspector::new(&shared.core_even_if_closed().node).replica_lag(now)
}

/// Returns the share of each limit that the node's own state uses.
fn state_usage(shared: &Shared) -> [(&'static str, f64); 2] {
    let node = &shared.core_even_if_closed().node;
    let (usage, limits) = (node.state_usage(), node.config().limits);
    [
        ("max_keys_per_node", usage.entries as f64 / limits.max_keys_per_node as f64),
        ("max_bytes_per_node", usage.bytes as f64 / limits.max_bytes_per_node as f64),
    ]
}

/// Converts a name from a transport to the format of labels.
fn label_value(name: &str) -> Cow<'static, str> {
    name.replace(|character: char| !character.is_alphanumeric(), "_").into()
}
