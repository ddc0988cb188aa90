//! Node ids and incarnations.

use std::borrow::Borrow;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};

/// How far ahead of the wall clock a generation may be: a day, in milliseconds.
///
/// Without a limit, a node could take a generation that no later start exceeds (rule L3).
const MAX_CLOCK_LEAD_MS: u64 = 24 * 3600 * 1000;

/// The name of a node, which is unique in its cluster and stable across restarts.
///
/// A valid id is 1 to [`NodeId::MAX_LEN`] bytes of UTF-8 without control characters, so it is safe
/// to log. Cloning is cheap.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(transparent)]
pub struct NodeId(Arc<str>);

impl NodeId {
    /// The maximum length of a node id, in bytes.
    pub const MAX_LEN: usize = 255;

    /// Creates a node id without validating it.
    ///
    /// Ids are validated when they are configured, decoded or deserialized.
    pub fn new(name: impl Into<Arc<str>>) -> NodeId {
        NodeId(name.into())
    }

    /// Returns whether this text can be a node id.
    pub(crate) fn is_valid(text: &str) -> bool {
        (1..=NodeId::MAX_LEN).contains(&text.len()) && !text.contains(char::is_control)
    }

    /// Returns the id as a string slice.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the underlying shared string.
    pub fn as_arc(&self) -> &Arc<str> {
        &self.0
    }
}

impl Deref for NodeId {
    type Target = str;
    fn deref(&self) -> &str {
        &self.0
    }
}

impl Borrow<str> for NodeId {
    fn borrow(&self) -> &str {
        &self.0
    }
}

/// Implements `==` between node ids and text, in both directions.
macro_rules! compare_with {
    ($($text:ty),+) => {$(
        impl PartialEq<$text> for NodeId {
            fn eq(&self, other: &$text) -> bool {
                self.as_bytes() == other.as_bytes()
            }
        }

        impl PartialEq<NodeId> for $text {
            fn eq(&self, other: &NodeId) -> bool {
                other == self
            }
        }
    )+};
}

compare_with!(str, &str, String);

impl From<&str> for NodeId {
    fn from(name: &str) -> NodeId {
        NodeId(name.into())
    }
}

impl From<String> for NodeId {
    fn from(name: String) -> NodeId {
        NodeId(name.into())
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

impl<'de> Deserialize<'de> for NodeId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<NodeId, D::Error> {
        let name = Arc::<str>::deserialize(deserializer)?;
        if NodeId::is_valid(&name) {
            Ok(NodeId(name))
        } else {
            Err(D::Error::custom("a node id has 1 to 255 bytes, and no control characters"))
        }
    }
}

/// One run of a node, as opposed to earlier runs of the same node.
///
/// Incarnations are ordered by `generation_id`, and then by `boot`. The highest one supersedes all
/// others (docs/internals/algorithm.md, rule L2).
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Incarnation {
    /// The generation, which by default is the Unix time at startup in milliseconds.
    pub generation_id: u64,
    /// A random number that distinguishes two processes with the same generation.
    pub boot: u64,
}

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{:016x}", self.generation_id, self.boot)
    }
}

/// A node id and a generation, which together identify one run of a node.
///
/// A running node raises its generation if the cluster has seen a later run of it, for example
/// after a restart with a clock that was set back. To recognise a node's own id, therefore use
/// [`ClusterStateSnapshot::is_self`](crate::ClusterStateSnapshot::is_self), or compare node ids.
/// [`Notice::GenerationBumped`](crate::Notice::GenerationBumped) reports the change. In the events,
/// the old generation is removed and the new one joins.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ChitchatId {
    /// The name of the node.
    pub node_id: NodeId,
    /// The generation of this run.
    pub generation_id: u64,
}

impl ChitchatId {
    /// Creates an id from its parts.
    pub fn new(node_id: impl Into<NodeId>, generation_id: u64) -> ChitchatId {
        ChitchatId { node_id: node_id.into(), generation_id }
    }
}

impl fmt::Display for ChitchatId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.node_id, self.generation_id)
    }
}

/// Returns whether a generation is so far ahead that no later start could supersede it.
///
/// This is always false if the wall clock is unknown (0).
pub(crate) fn is_from_the_future(generation_id: u64, wall_clock_ms: u64) -> bool {
    wall_clock_ms > 0 && unix_ms(generation_id) > wall_clock_ms.saturating_add(MAX_CLOCK_LEAD_MS)
}

/// Converts a generation to milliseconds since 1970, inferring its unit from its magnitude.
fn unix_ms(generation_id: u64) -> u64 {
    // Each limit is the year 5138 in its own unit, and 1973 in the next finer one.
    const SECONDS_LIMIT: u64 = 100_000_000_000;
    const MILLISECONDS_LIMIT: u64 = SECONDS_LIMIT * 1_000;
    const MICROSECONDS_LIMIT: u64 = MILLISECONDS_LIMIT * 1_000;

    match generation_id {
        ..SECONDS_LIMIT => generation_id * 1_000,
        SECONDS_LIMIT..MILLISECONDS_LIMIT => generation_id,
        MILLISECONDS_LIMIT..MICROSECONDS_LIMIT => generation_id / 1_000,
        MICROSECONDS_LIMIT.. => generation_id / 1_000_000,
    }
}
