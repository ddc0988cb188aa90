//! The values of the live nodes.

use serde::{Deserialize, Serialize};

/// The keys of the live nodes as one list, for example the servers of a service.
///
/// Query parameters of `GET /v1/values`, all optional:
///
/// - `prefix=service/`: only keys with this prefix. The status is 403 if the server hides all such
///   keys.
/// - `where=drain!=yes`: only nodes that meet this condition, as for [`Nodes`](super::Nodes).
/// - `watch=true`: streams the list whenever it changes, as lines of JSON or as server-sent events.
///   A slow client skips intermediate lists.
///
/// A stream starts once the responding member has caught up with its cluster. A single read waits
/// briefly for that, and then fails with status 503.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Values {
    /// Whether the responding member is cut off: all other nodes in the list, and at least two, have
    /// fallen silent together. A stream keeps their entries, whereas a single read may lack them.
    /// It is also true while a restarted agent has not rejoined its stored peers.
    pub stale: bool,
    /// The entries, sorted by key and then by node.
    pub values: Vec<ValueEntry>,
}

/// One key of one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct ValueEntry {
    /// The node that owns the key.
    pub node_id: String,
    /// The whole key, including the prefix.
    pub key: String,
    /// Its value.
    pub value: String,
}
