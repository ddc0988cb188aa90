//! The JSON of broadcasts.

use serde::{Deserialize, Serialize};

use super::ProblemKind;

/// An event of `GET /v1/broadcasts/{topic}`, which sends the unexpired broadcasts of a topic, oldest
/// first, and then each new one. With `new=true`, it sends only those that are sent from now on.
///
/// Each is a line of JSON or, with `Accept: text/event-stream`, the data of a server-sent event.
/// Blank lines keep the connection alive: skip them. A connection has each broadcast once. After
/// you reconnect, skip those whose `node_id`, `id` and `text` you have seen.
///
/// Only a server that shows all keys serves this route, such as the agent's Unix socket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Broadcast {
    /// The topic.
    pub topic: String,
    /// The text.
    pub text: String,
    /// The member that sent it.
    pub node_id: String,
    /// That member's generation at the time.
    pub generation_id: u64,
    /// Distinguishes the broadcasts of that member, also across its restarts.
    pub id: String,
    /// The member that passed it on after the sender's run had ended, if any. Only that member
    /// vouches for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub relay: Option<String>,
    /// Milliseconds until it expires; 0 if it has expired while it waited for the client.
    pub time_left_ms: u64,
    /// Milliseconds since it was sent, without its time in transit.
    pub age_ms: u64,
    /// Whether the client has already had a newer broadcast.
    pub late: bool,
    /// How many broadcasts were dropped just before this one, because the client read too slowly.
    pub missed: u64,
}

/// The result of `POST /v1/broadcasts/{topic}`, whose body is the text.
///
/// The query parameter `ttl=5m` sets the time to live. Default: one minute.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct BroadcastSent {
    /// The id with which readers get it.
    pub id: String,
    /// The problem for which no other member gets the broadcast for now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_back: Option<ProblemKind>,
}
