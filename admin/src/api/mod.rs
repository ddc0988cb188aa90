//! The JSON of the HTTP API. Server and clients use the same types.
//!
//! | route | response | changes state |
//! | --- | --- | --- |
//! | `GET /v1/nodes` | [`Nodes`] | |
//! | `GET /v1/nodes/{id}`, `GET /v1/self` | [`Node`] | |
//! | `GET /v1/values` | [`Values`], once or for as long as the client reads | |
//! | `GET /v1/watch` | [`WatchEvent`]s, for as long as the client reads | |
//! | `GET /v1/broadcasts/{topic}` | [`Broadcast`]s, for as long as the client reads | |
//! | `GET /v1/condition` | [`NodeCondition`] | |
//! | `GET /v1/trust` | [`Trust`] | |
//! | `GET /v1/stats` | [`chitchat::Stats`] | |
//! | `GET /v1/transfers` | list of [`Transfer`] | |
//! | `GET /v1/seeds` | [`Seeds`] | |
//! | `GET /v1/targets?port-key=metrics-port` | list of [`Targets`] | |
//! | `GET /metrics` | Prometheus text | |
//! | `GET /live`, `GET /ready` | text | |
//! | `GET /openapi.json` | this API, for client generators | |
//! | `PUT /v1/keys/{key}`, `DELETE /v1/keys/{key}` | [`WriteResult`] | yes |
//! | `POST /v1/keys`, with [`KeyChanges`] | [`KeysChanged`] | yes |
//! | `POST /v1/broadcasts/{topic}` | [`BroadcastSent`] | yes |
//! | `POST /v1/forget/{id}` | [`Forgotten`] | yes |
//! | `POST /v1/join?address=HOST:PORT` | list of [`Contact`] | yes |
//! | `POST /v1/leave` | [`Left`] | yes |
//!
//! If one of these routes fails, the body of its response is an [`Error`]. With status 429 or 503,
//! the header `Retry-After` says when to try again, except for the probes. Ignore unknown fields:
//! later versions may add some. Times are in UTC, such as `2026-12-17T08:30:00.250Z`.

mod broadcast;
pub(crate) mod condition;
mod rfc3339;
mod trust;
mod values;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::SystemTime;

use serde::{Deserialize, Serialize};

pub use broadcast::{Broadcast, BroadcastSent};
pub use condition::{NodeCondition, Problem, ProblemKind};
pub use trust::{Authority, ExpiringCa, Trust};
pub use values::{ValueEntry, Values};

/// The key in which an agent announces the port of its metrics.
pub const METRICS_PORT: &str = "metrics-port";
/// The key with the IP address that belongs to [`METRICS_PORT`]. Without it, that is the member's
/// first advertised address.
pub const METRICS_IP: &str = "metrics-ip";
/// Maximum length of a request body, in bytes. No transport of chitchat carries longer values.
pub const MAX_BODY_LEN: usize = 16 << 20;

/// The members of a cluster, as seen by one of them.
///
/// Query parameters of `GET /v1/nodes`, all optional:
///
/// - `status=dead`: only nodes with this [`Status`]. If repeated, with any of them.
/// - `where=role=indexer`: only nodes with this key-value. Once per key; all must match.
/// - `where=drain!=yes`: only nodes that lack this key, or have another value. Up to 64 times.
/// - `prefix=shard/`: shows only keys with this prefix. Also for a single node. The status is 403 if
///   the server hides all such keys.
/// - `wait=false`: responds immediately, although nodes may be missing. Also for a single node.
///
/// Until the responding member has [caught up](NodeCondition::caught_up) with its cluster, a request
/// waits for 12 gossip intervals, within 5 to 20 seconds, and then fails with status 503. A request
/// for a single node does so only if that node is unknown, or if `prefix` is not one of its keys.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Nodes {
    /// The cluster id.
    pub cluster_id: String,
    /// The responding member.
    pub self_node_id: String,
    /// Whether the responding member has caught up with its cluster since it started. Until then,
    /// nodes may be missing.
    pub caught_up: bool,
    /// The selected nodes, ordered by id.
    pub nodes: Vec<Node>,
}

/// A member of the cluster, as seen by the responding member.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Node {
    /// Its id, stable over restarts.
    pub node_id: String,
    /// Its generation, which grows with every start.
    pub generation_id: u64,
    /// Its status.
    pub status: Status,
    /// When it got this status.
    #[serde(with = "rfc3339")]
    #[cfg_attr(test, schema(value_type = String, format = DateTime))]
    pub since: SystemTime,
    /// Why it has this status, as text: `no heartbeat within the 3.0 s tolerated`. `None` while it
    /// is alive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The kind of that reason, for programs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<StatusCause>,
    /// Its advertised addresses.
    #[cfg_attr(test, schema(value_type = Vec<String>))]
    pub addrs: Vec<SocketAddr>,
    /// What reaches it, `quic` or `tcp-tls`, if the responding member runs the `auto` transport and
    /// is connected to it. Not in the events of a watch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transport: Option<String>,
    /// Its certificate. `None` if it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<Certificate>,
    /// Its last heartbeat, and the traffic with it. `None` for the responding member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<Health>,
    /// Its gossip interval in milliseconds. `None` if it has not told the responding member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gossip_interval_ms: Option<u64>,
    /// A newer state of it that is on its way. Only in responses about a single node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transfer: Option<Transfer>,
    /// The latest known version of its log. Equal on all members once they have the same state.
    pub max_version: u64,
    /// The number of its keys, including hidden ones.
    pub key_count: usize,
    /// Its keys and values. Over TCP, only those that the server is configured to show.
    pub keys: BTreeMap<String, String>,
}

/// A member's state that is on its way to the responding member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Transfer {
    /// Whose state it is. A new member is listed only when its first state is complete.
    pub owner: String,
    /// The member that sends it. `None` while another one is being looked for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// Bytes so far.
    pub received_bytes: u64,
    /// Bytes in all, as far as known. This can grow.
    pub total_bytes: u64,
    /// Milliseconds since the last progress.
    pub idle_ms: u64,
    /// Whether it has made no progress for too long.
    pub stalled: bool,
}

/// The status of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Status {
    /// Its heartbeats arrive.
    Alive,
    /// Its heartbeat is missing for longer than the failure detector tolerates.
    Dead,
    /// It has left the cluster.
    Left,
    /// It has been dead or left for long, is no longer gossiped, and will be removed soon.
    ScheduledForDeletion,
    /// Only for the responding member: another process has the same node id, so this one has
    /// stopped gossiping.
    Duplicate,
    /// A status unknown to this version of the library.
    #[serde(other)]
    Other,
}

/// Why a member is not alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum StatusCause {
    /// It has left gracefully.
    Left,
    /// Its host has reported that its port is closed.
    PortClosed,
    /// Its heartbeats have stopped arriving.
    Silent,
    /// It runs, but one of the two members rejects the other's secret or certificate.
    Rejected,
    /// Another process has the same node id.
    Duplicate,
    /// A cause unknown to this version of the library.
    #[serde(other)]
    Other,
}

/// A member's certificate, and the CAs that the member trusts, as announced by the member.
///
/// An old CA can be dropped when all members trust the new one, and no member has a certificate
/// that the old one issued.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Certificate {
    /// When the certificate expires, or one above it in its chain. After that, the others reject
    /// the member.
    #[serde(with = "rfc3339")]
    #[cfg_attr(test, schema(value_type = String, format = DateTime))]
    pub not_after: SystemTime,
    /// Subjects of the CAs that the member trusts, by fingerprint: the first eight bytes of the
    /// output of `openssl x509 -noout -fingerprint -sha256`.
    pub trusted_cas: BTreeMap<String, String>,
    /// Fingerprint of the CA that issued the certificate, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issuer: Option<String>,
}

/// What the responding member knows about another one at the moment of the response: the view of
/// its failure detector, and the traffic between the two.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Health {
    /// The suspicion level (phi).
    pub phi: f64,
    /// Milliseconds since its last heartbeat.
    pub silence_ms: u64,
    /// Maximum tolerated silence in milliseconds. After that, the member is dead.
    pub tolerated_silence_ms: u64,
    /// Its last heartbeat.
    pub heartbeat: u64,
    /// Smoothed time in milliseconds from a request to its reply. `None` if it has not replied to
    /// the responding member yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub round_trip_ms: Option<f64>,
    /// Bytes that the responding member has sent to it, without the transport's overhead.
    pub bytes_sent: u64,
    /// Bytes that the responding member has received from it.
    pub bytes_received: u64,
    /// Milliseconds for which the responding member has known of one of its writes without having
    /// received it. `None` while no write is missing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replica_lag_ms: Option<u64>,
}

/// An event of `GET /v1/watch`, which sends the current state and then every change.
///
/// Each event is a line of JSON or, with `Accept: text/event-stream`, the data of a server-sent
/// event. Blank lines keep the connection alive: skip them.
///
/// ```text
/// {"type":"snapshot","cluster_id":"prod","self_node_id":"a","node_count":2}
/// {"type":"node","node_id":"a", …}
/// {"type":"node","node_id":"b", …}
/// {"type":"snapshot_end"}
/// {"type":"status","node_id":"b","status":"dead","reason":"no heartbeat within …", …}
/// ```
///
/// A slow client gets only the last of several changes to the same thing. A client that reads
/// nothing for 30 seconds, or takes more than a minute for the snapshot or for the changes that have
/// come together, is disconnected. Every connection begins with a full snapshot, so there is nothing
/// to resume.
///
/// The snapshot is sent when the member has [caught up](NodeCondition::caught_up) with its cluster.
///
/// Query parameters, all optional:
///
/// - `wait=false`: sends the snapshot at once, although running members may be missing. This is
///   the default with `monitor=true`.
/// - `prefix=shard/`: only keys with this prefix. The status is 403 if the server hides them all.
/// - `batches=true`: marks the end of each atomic group of changes with
///   [`BatchEnd`](Self::BatchEnd).
/// - `monitor=true`: for dashboards, also [`History`](Self::History), [`Timeline`](Self::Timeline)
///   and [`Vitals`](Self::Vitals).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(tag = "type", rename_all = "snake_case")]
#[non_exhaustive]
pub enum WatchEvent {
    /// Begins the current state: a `node` follows for each member, then `snapshot_end`.
    Snapshot {
        /// The cluster id.
        cluster_id: String,
        /// The responding member.
        self_node_id: String,
        /// The number of members.
        node_count: usize,
        /// Whether the server shows only the keys that it is configured to show.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        hides_keys: bool,
    },
    /// A member in the snapshot.
    Node(Node),
    /// The snapshot is complete. Changes follow.
    SnapshotEnd,
    /// A member joined or restarted. Includes its keys.
    Joined(Node),
    /// A member's status changed. With `monitor=true`, it is repeated to keep the reason up to date.
    Status {
        /// The member.
        node_id: String,
        /// Its new status.
        status: Status,
        /// When it changed.
        #[serde(with = "rfc3339")]
        #[cfg_attr(test, schema(value_type = String, format = DateTime))]
        since: SystemTime,
        /// The reason, as in [`Node::reason`].
        #[serde(default, skip_serializing_if = "Option::is_none")]
        reason: Option<String>,
        /// The kind of that reason, for programs.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        cause: Option<StatusCause>,
    },
    /// A member's advertised addresses changed.
    Addresses {
        /// The member.
        node_id: String,
        /// All its current addresses.
        #[cfg_attr(test, schema(value_type = Vec<String>))]
        addrs: Vec<SocketAddr>,
    },
    /// A member has a new certificate, or trusts other CAs.
    Certificate {
        /// The member.
        node_id: String,
        /// Its certificate, and the CAs that it trusts now.
        certificate: Option<Certificate>,
    },
    /// A member was removed with its keys. If it has restarted, `joined` follows.
    Removed {
        /// The member.
        node_id: String,
        /// The member that was asked to forget it, if any.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        forgotten_by: Option<String>,
    },
    /// A key was set.
    KeySet {
        /// The key's owner.
        node_id: String,
        /// The key.
        key: String,
        /// Its value.
        value: String,
        /// The version of the write.
        version: u64,
    },
    /// A key was deleted or expired.
    KeyDeleted {
        /// The key's owner.
        node_id: String,
        /// The key.
        key: String,
    },
    /// With `monitor=true`, after the snapshot: earlier events.
    History {
        /// When this server began to record.
        #[serde(with = "rfc3339")]
        #[cfg_attr(test, schema(value_type = String, format = DateTime))]
        since: SystemTime,
        /// The latest events, oldest first.
        timeline: Vec<TimelineEntry>,
        /// The traffic of the last ten minutes, oldest first.
        traffic: Vec<Traffic>,
    },
    /// With `monitor=true`: an event that may interest an operator.
    Timeline(TimelineEntry),
    /// With `monitor=true`: sent every second.
    Vitals {
        /// Live members that have been silent for more than half of the tolerated time.
        silent: BTreeMap<String, Health>,
        /// For up to 100 members whose handshakes are being rejected, who rejects them and why.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        rejections: BTreeMap<String, String>,
        /// The current counters.
        traffic: Traffic,
    },
    /// With `batches=true`: ends a batch of changes. An atomic update never spans two batches, so
    /// buffer the changes and apply them when this event arrives.
    BatchEnd,
}

/// An event, as text for people.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct TimelineEntry {
    /// When it happened.
    #[serde(with = "rfc3339")]
    #[cfg_attr(test, schema(value_type = String, format = DateTime))]
    pub at: SystemTime,
    /// Its severity.
    pub level: Level,
    /// The member that it concerns, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_id: Option<String>,
    /// What happened.
    pub text: String,
}

/// The severity of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum Level {
    /// Something recovered or was added.
    Good,
    /// Neutral.
    Info,
    /// Needs attention.
    Warning,
    /// A member is missing.
    Bad,
}

/// What the responding member has sent and received since its start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Traffic {
    /// The time of this sample.
    #[serde(with = "rfc3339")]
    #[cfg_attr(test, schema(value_type = String, format = DateTime))]
    pub at: SystemTime,
    /// Messages sent.
    pub messages_sent: u64,
    /// Messages received.
    pub messages_received: u64,
    /// Bytes of the messages sent.
    pub bytes_sent: u64,
    /// Bytes of the messages received.
    pub bytes_received: u64,
    /// Counts of what was rejected, by reason, without zeros.
    pub rejected: BTreeMap<String, u64>,
    /// Up to ten current transfers, stalled ones first. Not kept in the history.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub transfers: Vec<Transfer>,
}

/// The result of a write to the member's own keys.
///
/// The body of `PUT /v1/keys/{key}` is the value. The query parameter `ttl=30s` sets a time to
/// live. With `DELETE`, the key keeps its value for that time. While `chitchat hold` holds a key,
/// changes by other clients fail with status 409.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct WriteResult {
    /// The version of the write. `None` if nothing changed, because the key already had this value
    /// or did not exist.
    pub version: Option<u64>,
    /// The member's generation.
    pub generation_id: u64,
    /// The member's latest version, even if nothing changed. Another member has the write once it
    /// shows the same `generation_id` and at least this `max_version`.
    pub max_version: u64,
    /// Only for `chitchat hold`: whether another holder or client has taken the key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub held: bool,
    /// The [problem](NodeCondition::problems) for which no other member gets the write for now. The
    /// member keeps it, and sends it when the problem is over.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_back: Option<ProblemKind>,
}

/// The body of `POST /v1/keys`: changes of up to 1,000 keys, which all members see together. If one
/// is rejected, nothing changes.
///
/// The query parameter `ttl=30s` gives a time to live to the keys that are set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct KeyChanges {
    /// The keys to set, and their values.
    #[serde(default, deserialize_with = "null_as_empty")]
    pub set: BTreeMap<String, String>,
    /// The keys to delete. None of them may also be set.
    #[serde(default, deserialize_with = "null_as_empty")]
    pub delete: Vec<String>,
}

/// Go, for example, encodes an empty list or map as `null`.
fn null_as_empty<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: serde::Deserializer<'de>,
    T: Deserialize<'de> + Default,
{
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

/// The result of `POST /v1/keys`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct KeysChanged {
    /// How many keys have changed.
    pub changed: u64,
    /// The member's generation.
    pub generation_id: u64,
    /// The member's latest version, even if nothing changed. Another member has the changes once it
    /// shows the same `generation_id` and at least this `max_version`.
    pub max_version: u64,
    /// The problem for which no other member gets the changes for now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_back: Option<ProblemKind>,
}

/// Where the responding member looks for its cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Seeds {
    /// Its current seeds, as `host:port`.
    pub seeds: Vec<String>,
    /// Whether it has received the state of a cluster, or has no seed except itself.
    pub joined: bool,
}

/// The result for one address of `POST /v1/join`. The address does not become a seed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Contact {
    /// The address, as it was given.
    pub address: String,
    /// The node that has replied there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_id: Option<String>,
    /// Why no other node has replied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The member has left its cluster for good. Its process is still running.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Left {
    /// The number of peers that confirmed the leave.
    pub confirmed: usize,
    /// The number of required confirmations. With fewer, others may mark the member dead instead of
    /// left.
    pub needed: usize,
}

/// The dead member was removed with its keys. All members that consider it dead remove it too.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Forgotten {
    /// The member.
    pub node_id: String,
}

/// One member, in the format of Prometheus' `http_sd_configs`.
///
/// `port-key` is the name of the key that contains each member's metrics port. Members without this
/// key are omitted. `status` and `where` filter members as for [`Nodes`]. Dead members are
/// included, so that Prometheus reports them as down. An endpoint that several members have is
/// listed once, for a live member if there is one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Targets {
    /// The first advertised IP address, with the metrics port. For `port-key=metrics-port`, the
    /// key `metrics-ip` overrides the address, if it is shown. If the responding member has no
    /// address yet, it uses the host in the request.
    pub targets: Vec<String>,
    /// `__meta_chitchat_cluster_id` and `__meta_chitchat_node_id`, for relabelling.
    pub labels: BTreeMap<String, String>,
}

/// The body of a failed request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Error {
    /// What is wrong, and how to fix it if possible.
    pub error: String,
}
