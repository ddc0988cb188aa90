//! The counters of a transport.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::SystemTime;

use serde::{Deserialize, Serialize};

use crate::small_mtu::SmallMtu;
use crate::unix_seconds;

/// Counters of a transport since it was opened, and the current lengths of its queues.
///
/// Counters only grow. Those that do not apply to a transport stay 0.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct TransportStats {
    /// Messages sent to the network.
    pub messages_sent: u64,
    /// Bytes of those messages, excluding the transport's overhead.
    pub bytes_sent: u64,
    /// Messages received, including those that wait for the node.
    pub messages_received: u64,
    /// Bytes of those messages, excluding the transport's overhead.
    pub bytes_received: u64,
    /// Rejected with [`SendError::QueueFull`](crate::SendError::QueueFull).
    pub rejected_queue_full: u64,
    /// Rejected with [`SendError::TooLarge`](crate::SendError::TooLarge).
    pub rejected_too_large: u64,
    /// Rejected with [`SendError::NoUsableAddress`](crate::SendError::NoUsableAddress).
    pub rejected_no_usable_address: u64,
    /// Messages that were accepted for sending, but dropped later.
    ///
    /// The network rejected them, they went stale during a dial, or the transport was closed.
    pub dropped_sending: u64,
    /// Received but dropped, because the node reads too slowly.
    pub dropped_receive_queue_full: u64,
    /// Received but dropped, because they were truncated, too large or malformed.
    pub dropped_malformed: u64,
    /// Reports dropped, because the queue was full or the address had just been reported.
    pub reports_suppressed: u64,
    /// How often a socket or connection was reopened after failures.
    pub reopened: u64,
    /// Recoverable errors, by name (for example `ENOBUFS`).
    pub failures: BTreeMap<Cow<'static, str>, u64>,
    /// Peers rejected because of their identity or certificate, by reason (for example `revoked`).
    pub identities_rejected: BTreeMap<Cow<'static, str>, u64>,
    /// Connections opened, in both directions.
    pub connections_opened: u64,
    /// Connections that are open now, including draining ones.
    pub connections: usize,
    /// With the `auto` transport: each connected peer's protocol, `quic` or `tcp-tls`, by node id.
    pub peer_transports: BTreeMap<Arc<str>, Cow<'static, str>>,
    /// With the `auto` transport: the number of peers that are reached over TCP instead of QUIC.
    pub peers_on_fallback: usize,
    /// The earliest expiry in this node's certificate chain, including its CA.
    #[serde(with = "unix_seconds::option")]
    pub credentials_expire_at: Option<SystemTime>,
    /// When that certificate became valid.
    #[serde(with = "unix_seconds::option")]
    pub credentials_valid_from: Option<SystemTime>,
    /// Whether only the CA has expired, so that its nodes still accept each other.
    #[doc(hidden)]
    #[serde(skip)]
    pub has_only_ca_expired: bool,
    /// The earliest time at which one of this node's revocation lists is due for an update.
    #[serde(with = "unix_seconds::option")]
    pub crl_next_update: Option<SystemTime>,
    /// Subjects of the CAs that this node trusts, by fingerprint.
    pub trust_anchors: BTreeMap<String, String>,
    /// Fingerprint of the CA that issued this node's certificate.
    pub certificate_issuer: Option<String>,
    /// The trusted CAs above each trusted intermediate CA, by fingerprint.
    #[doc(hidden)]
    #[serde(skip)]
    pub ca_ancestors: BTreeMap<String, BTreeSet<String>>,
    /// A number for each configured CA, by fingerprint. A renewed CA's certificates share theirs.
    #[doc(hidden)]
    #[serde(skip)]
    pub ca_numbers: BTreeMap<String, usize>,
    /// The trust anchors that are no CAs, and only admit themselves.
    #[doc(hidden)]
    #[serde(skip)]
    pub pinned_anchors: BTreeSet<String>,
    /// When each configured CA expires, by fingerprint.
    #[doc(hidden)]
    #[serde(skip)]
    pub ca_expiries: BTreeMap<String, SystemTime>,
    /// The subject of the intermediate CA with which this node's chain expires, if any.
    #[doc(hidden)]
    #[serde(skip)]
    pub expiring_intermediate: Option<String>,
    /// A path that was found to drop large packets within the last five minutes.
    pub small_mtu: Option<SmallMtu>,
    /// Bytes in send queues.
    pub send_queue_bytes: usize,
    /// Bytes in the receive queue.
    pub receive_queue_bytes: usize,
    /// The protocols that firewalls must allow: `UDP`, `TCP` or `UDP and TCP`.
    ///
    /// This is used in advice to operators.
    pub ip_protocol: Option<Cow<'static, str>>,
}
