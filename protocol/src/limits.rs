//! Limits for everything that peers could make grow.

use serde::{Deserialize, Serialize};

/// The limit that another node's state exceeds.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Exceeded {
    Keys,
    Bytes,
    EntryLen,
}

impl Exceeded {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Keys => "max_keys_per_node",
            Self::Bytes => "max_bytes_per_node",
            Self::EntryLen => "max_value_len or max_key_len",
        }
    }
}

/// Limits of a node. What exceeds them is rejected and counted, and affects nothing else.
///
/// They also apply to the node's own writes: a write that peers would have to reject returns an
/// error. So use the same limits on all nodes. If another node's state exceeds them, readers keep
/// the last copy that did not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Limits {
    /// Number of nodes in the state, including this one. Default: 16,384.
    pub max_nodes: usize,
    /// Length of a key, in bytes. Default: 1,024; at most 32,768.
    pub max_key_len: usize,
    /// Length of a value, in bytes. Default: 1 MiB. The transport and `max_decompressed_len` may
    /// allow less.
    pub max_value_len: usize,
    /// Number of entries per node, including tombstones. Default: 2,097,152.
    pub max_keys_per_node: usize,
    /// Size of a node's entries, in bytes: keys, values and 64 bytes for each. Default: 1 GiB.
    pub max_bytes_per_node: usize,
    /// Number of requests that are remembered: open ones, and ended ones whose late replies are
    /// still accepted. Default: 4,096.
    pub max_pending_exchanges: usize,
    /// Bytes kept of log parts that arrived before their predecessors, for all nodes together.
    /// Default: 16 MiB.
    pub max_early_bytes: usize,
    /// Bytes requested from one peer in one exchange. The window starts at 8 KiB and adapts up to
    /// this limit. Over a transport with connections, three times as many may be on their way to
    /// one reader. Default: 1 MiB.
    pub max_train_bytes: usize,
    /// Size of a message after decompression, in bytes. Default: 16 MiB. The node sends no longer
    /// ones either.
    pub max_decompressed_len: usize,
    /// Number of removed nodes that are remembered, so that old gossip does not bring them back. A
    /// record outlives the grace period only while at most half of this room is used. Default:
    /// 65,536.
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
    /// The link's limits, capped by this node's own. Peers have the same limits, and would reject
    /// longer messages.
    pub(crate) fn usable(&self, link: LinkLimits) -> LinkLimits {
        LinkLimits {
            preferred_message_len: link.preferred_message_len.min(MAX_PACKED_LEN),
            max_message_len: link.max_message_len.min(self.max_decompressed_len),
            ..link
        }
    }
}

/// Nodes pack messages up to this length, in bytes, even if the transport prefers longer ones. This
/// limits how long a recipient is busy with one message.
pub(crate) const MAX_PACKED_LEN: usize = 64 << 10;

/// The highest `max_key_len`. A message without its values has at most [`MAX_PACKED_LEN`] bytes.
pub(crate) const MAX_KEY_LEN: usize = 32 << 10;

/// What the transport can carry, without its own overhead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkLimits {
    /// Messages are packed up to this length, in bytes, and at most 64 KiB. Only a message with a
    /// single entry may be longer.
    pub preferred_message_len: usize,
    /// The maximum length of a message, in bytes.
    pub max_message_len: usize,
    /// How many peers the transport can hold connections with; `None` for no limit. With more live
    /// peers, a node gossips with a slowly changing set of half as many, because other nodes
    /// connect to it too (docs/algorithm.md, rule P8).
    pub max_peers: Option<usize>,
}

impl LinkLimits {
    /// The smallest valid `preferred_message_len`: room for two node ids of maximum length and all
    /// other fields.
    pub const MIN_PREFERRED: usize = 1_024;

    /// Limits for these message lengths, and any number of peers.
    pub const fn new(preferred_message_len: usize, max_message_len: usize) -> LinkLimits {
        LinkLimits { preferred_message_len, max_message_len, max_peers: None }
    }

    /// These limits, for a transport that can hold connections with at most `max_peers` peers.
    #[must_use]
    pub const fn with_max_peers(self, max_peers: Option<usize>) -> LinkLimits {
        LinkLimits { max_peers, ..self }
    }

    /// Whether the transport has congestion control, which is assumed of every transport with
    /// connections. Support for long messages does not show it: they may fill a queue that drops
    /// them.
    pub(crate) fn paces(&self) -> bool {
        self.max_peers.is_some()
    }

    /// Whether the transport repairs loss itself: it has connections, or carries more than any
    /// datagram.
    pub(crate) fn retransmits(&self) -> bool {
        self.paces() || self.max_message_len > usize::from(u16::MAX)
    }
}

impl Default for LinkLimits {
    /// UDP without fragmentation, and the longest datagram for large single entries.
    fn default() -> Self {
        LinkLimits::new(1_400, 65_507)
    }
}
