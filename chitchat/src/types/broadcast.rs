//! A broadcast, as its readers receive it.

use std::sync::Arc;
use std::time::Duration;

use chitchat_protocol::{ChitchatId, NodeId};
use serde::{Deserialize, Serialize};

/// A message that a node has [sent](crate::ChitchatHandle::broadcast) to all nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Broadcast {
    /// An id that is the same on all nodes, and unique per sender even across restarts.
    pub id: Arc<str>,
    /// The node that sent it, with its generation at that time.
    pub sender: ChitchatId,
    /// The node that relayed the broadcast, or `None` if it came from the sender's own state.
    ///
    /// Only the relay vouches for a relayed broadcast, including its `sender`.
    pub relay: Option<NodeId>,
    /// The topic.
    pub topic: Arc<str>,
    /// The text.
    pub text: Arc<str>,
    /// The remaining time to live when the stream returned the broadcast.
    ///
    /// Time in transit is not subtracted, so less may remain at the sender.
    ///
    /// This is zero if it expired while it was queued for the reader.
    pub time_left: Duration,
    /// The time between sending the broadcast and the stream returning it.
    ///
    /// This excludes the time in transit, and does not depend on wall clocks.
    pub age: Duration,
    /// Whether the stream has already returned a newer broadcast.
    ///
    /// If only the newest matters, skip the late ones. Readers that have received the same
    /// broadcasts then converge on the same one.
    ///
    /// Of two broadcasts whose [ages](Self::age) differ by more than 3 s, the younger is the newer.
    /// Within 3 s, a broadcast is newer than all that its sender had received, and otherwise the
    /// senders' wall clocks decide. Readers may disagree if the two measures contradict each other,
    /// after a wrong clock, a burst, or more than 3 s in transit.
    pub is_late: bool,
    /// The number of broadcasts dropped just before this one, because the reader's queue was full.
    pub missed: u64,
}

impl Broadcast {
    /// The maximum size of a topic, in bytes.
    pub const MAX_TOPIC_LEN: usize = 255;
    /// The maximum size of a text, in bytes, which fits into a message of every built-in transport.
    pub const MAX_TEXT_LEN: usize = 32 << 10;
    /// The maximum time to live.
    pub const MAX_TTL: Duration = Duration::from_hours(1);
}

/// The limit on a node's unexpired broadcasts, and how much of it is in use.
///
/// Returned by [`broadcast_quota`](crate::ChitchatHandle::broadcast_quota). Sizes include topics and
/// headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BroadcastQuota {
    /// The maximum number of unexpired broadcasts.
    pub max_count: usize,
    /// Their maximum total size, in bytes.
    pub max_bytes: usize,
    /// The number of unexpired broadcasts.
    pub used_count: usize,
    /// Their total size, in bytes.
    pub used_bytes: usize,
}
