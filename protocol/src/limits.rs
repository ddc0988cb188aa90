//! Limits on the resources that peers can make a node use, and on the sizes of messages.

use serde::{Deserialize, Serialize};

/// The limit that another node's state exceeds.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Exceeded {
    Keys,
    Bytes,
    EntryLen,
}

impl Exceeded {
    /// Returns the name of the setting, for diagnostics.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Keys => "max_keys_per_node",
            Self::Bytes => "max_bytes_per_node",
            Self::EntryLen => "max_value_len or max_key_len",
        }
    }
}

/// Limits on the resources that a node uses.
///
/// Input that exceeds a limit is rejected and counted, and affects nothing else.
///
/// They also apply to the node's own writes: a write that peers would have to reject returns an
/// error. Use the same limits on all nodes. If another node's state exceeds them, readers keep the
/// last copy that did not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Limits {
    /// Maximum number of nodes, including this one and dead ones. Default: 16,384.
    pub max_nodes: usize,
    /// Maximum size of a key, in bytes. Default: 1,024; at most 32,768.
    pub max_key_len: usize,
    /// Maximum size of a value, in bytes. Default: 1 MiB.
    ///
    /// A value must also fit into one message, with its key and up to 34 KiB of headers. If you
    /// raise this limit, keep the transport's `max_message_len` and `max_decompressed_len` 64 KiB
    /// above it. Messages can have up to 4 MiB over QUIC and TCP, and 65,507 bytes over UDP.
    pub max_value_len: usize,
    /// Maximum number of entries per node, including tombstones. Default: 2,097,152.
    pub max_keys_per_node: usize,
    /// Maximum size of a node's keys and values, plus 64 bytes per entry. Default: 1 GiB.
    pub max_bytes_per_node: usize,
    /// Maximum number of outstanding requests. Default: 4,096.
    ///
    /// This includes finished requests whose late replies are still accepted.
    pub max_pending_exchanges: usize,
    /// Maximum bytes buffered for data that arrives out of order, in total. Default: 16 MiB.
    pub max_early_bytes: usize,
    /// Maximum bytes requested from a peer in one exchange. Default: 1 MiB.
    ///
    /// The window starts at 8 KiB, and adapts up to this limit. Over a connection-oriented
    /// transport, three times this amount can be in flight to one reader.
    pub max_train_bytes: usize,
    /// Maximum size of a message after decompression, in bytes. Default: 16 MiB.
    ///
    /// This also limits the messages that the node sends.
    pub max_decompressed_len: usize,
    /// Maximum number of records of removed nodes. Default: 65,536.
    ///
    /// These records prevent old gossip from bringing a node back. They are kept beyond the grace
    /// period only while at most half of this capacity is in use.
    pub max_removed_nodes: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            max_nodes: 16_384,
            max_key_len: 1_024,
            max_value_len: 1 << 20,
            max_keys_per_node: 1 << 21,
            max_bytes_per_node: 1 << 30,
            max_pending_exchanges: 4_096,
            max_early_bytes: 16 << 20,
            max_train_bytes: 1 << 20,
            max_decompressed_len: 16 << 20,
            max_removed_nodes: 65_536,
        }
    }
}

impl Limits {
    /// Returns the transport's limits, capped by this node's own.
    ///
    /// Peers are assumed to have the same limits, and would reject larger messages.
    pub(crate) fn usable(&self, link: LinkLimits) -> LinkLimits {
        LinkLimits {
            preferred_message_len: link.preferred_message_len.min(MAX_PACKED_LEN),
            max_message_len: link.max_message_len.min(self.max_decompressed_len),
            ..link
        }
    }
}

/// The size up to which a node fills a message, in bytes, even if the transport prefers more.
///
/// This limits how long a recipient is busy with one message.
pub(crate) const MAX_PACKED_LEN: usize = 64 << 10;

/// The highest `max_key_len`. A message without its values has at most [`MAX_PACKED_LEN`] bytes.
pub(crate) const MAX_KEY_LEN: usize = 32 << 10;

/// A transport's limits on message sizes and peers. Sizes exclude its own overhead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkLimits {
    /// The target size of a message in bytes, of which at most 64 KiB are used.
    ///
    /// Only a message with a single entry may be larger.
    pub preferred_message_len: usize,
    /// The maximum length of a message, in bytes.
    pub max_message_len: usize,
    /// The number of peers that the transport can stay connected to, or `None` for no limit.
    ///
    /// With more live peers, a node gossips with a slowly changing set of half as many, because
    /// other nodes connect to it too (docs/internals/algorithm.md, rule P8).
    pub max_peers: Option<usize>,
    /// The number of connections above which the transport closes some, or `None` for no limit.
    ///
    /// If there is room, a node keeps connections to up to 31 distant peers, so that its writes
    /// reach them in one hop.
    pub max_connections: Option<usize>,
}

impl LinkLimits {
    /// The minimum `preferred_message_len`, which fits a header with the longest node ids.
    pub const MIN_PREFERRED: usize = 1_024;

    /// Creates limits with the given message sizes, for any number of peers.
    pub const fn new(preferred_message_len: usize, max_message_len: usize) -> LinkLimits {
        LinkLimits {
            preferred_message_len,
            max_message_len,
            max_peers: None,
            max_connections: None,
        }
    }

    /// Sets the number of peers that the transport can stay connected to.
    #[must_use]
    pub const fn with_max_peers(self, max_peers: Option<usize>) -> LinkLimits {
        LinkLimits { max_peers, ..self }
    }

    /// Sets the number of connections above which the transport closes some.
    #[must_use]
    pub const fn with_max_connections(self, max_connections: Option<usize>) -> LinkLimits {
        LinkLimits { max_connections, ..self }
    }

    /// Returns whether the transport has congestion control.
    ///
    /// This is assumed of every connection-oriented transport, which a limit on peers indicates.
    /// Support for large messages is no such evidence, because they may just overflow a queue.
    pub(crate) fn has_congestion_control(&self) -> bool {
        self.max_peers.is_some()
    }

    /// Returns whether the transport retransmits lost data.
    ///
    /// This is assumed if it has connections, or supports messages larger than any datagram.
    pub(crate) fn retransmits(&self) -> bool {
        self.has_congestion_control() || self.max_message_len > usize::from(u16::MAX)
    }
}

impl Default for LinkLimits {
    /// Returns the limits for UDP. Only a message with a single large entry needs IP fragmentation.
    fn default() -> Self {
        LinkLimits::new(1_400, 65_507)
    }
}
