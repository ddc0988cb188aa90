//! Errors, one enum per operation.

use std::fmt;
use std::time::Duration;

use thiserror::Error;

use crate::exceeded::{NoRoom, SizeSetting};
use crate::id::NodeId;

/// Implements `Debug` as `Display`.
///
/// `main` and `unwrap` print errors with `Debug`, and should show the message with its remedy.
macro_rules! debug_is_message {
    ($($error:ty),+) => {$(
        impl fmt::Debug for $error {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }
    )+};
}

debug_is_message!(WriteError, ForgetError, ConfigError, DecodeError);

/// An error from a write. The state is unchanged.
#[derive(Clone, Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum WriteError {
    /// The key is empty.
    #[error("the key is empty; choose a key")]
    EmptyKey,
    /// The key starts with a NUL character, which is reserved for the protocol.
    #[error("keys that start with a NUL character are reserved; choose another key")]
    ReservedKey,
    /// The key is longer than the limit.
    #[error("the key is {len} bytes, but the limit is {limit} (max_key_len); use a shorter key")]
    KeyTooLong {
        /// The size of the key, in bytes.
        len: usize,
        /// The limit.
        limit: usize,
    },
    /// The value exceeds the node's limits or the transport's maximum message size.
    ///
    /// See [`Limits::max_value_len`](crate::Limits::max_value_len) for how to allow larger values.
    #[error("{}", setting.explain(*len, *limit, *next_setting))]
    ValueTooLong {
        /// The combined size of the key and the value, in bytes.
        len: usize,
        /// The limit for both together.
        limit: usize,
        /// The setting from which that limit follows.
        setting: SizeSetting,
        /// Another setting that would have to be raised too.
        next_setting: Option<SizeSetting>,
    },
    /// The node would have too many entries. Tombstones count until their grace period is over.
    #[error("{}", cause.explain("max_keys_per_node", *limit))]
    TooManyKeys {
        /// The limit.
        limit: usize,
        /// Whether the write can fit later.
        cause: NoRoom,
    },
    /// The node's state would exceed its size limit, which includes tombstones.
    #[error("{}", cause.explain("max_bytes_per_node", *limit))]
    StateTooLarge {
        /// The limit, in bytes.
        limit: usize,
        /// Whether the write can fit later.
        cause: NoRoom,
    },
    /// The time to live is zero.
    #[error("a time to live of zero expires immediately; delete the key instead")]
    ZeroTtl,
    /// The key is not set, so it cannot get a time to live.
    #[error("the key is not set; set it together with its time to live")]
    NoSuchKey,
    /// The key does not start with the prefix that is being replaced.
    #[error("the key {key:?} does not start with the replaced prefix; add the prefix")]
    OutsidePrefix {
        /// The key.
        key: String,
    },
    /// The node has left the cluster.
    #[error("the node has left; start a new one to write again")]
    Left,
}

/// An error from [`forget`](crate::Node::forget). The state is unchanged.
#[derive(Clone, Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum ForgetError {
    /// The node is alive.
    #[error(
        "the node {node_id:?} is alive; stop it, and forget it when it is listed as dead or left"
    )]
    Alive {
        /// The id of the node.
        node_id: NodeId,
    },
    /// No such node is known.
    #[error("there is no node {node_id:?}; check the name against the member list")]
    Unknown {
        /// The id of the node.
        node_id: NodeId,
    },
    /// The node was asked to forget itself.
    #[error("a node cannot forget itself; use `leave` instead")]
    Itself,
    /// This node is not gossiping.
    ///
    /// It has left, is a [duplicate](crate::NodeStatus::Duplicate), or has no valid certificate.
    #[error("this node is not gossiping, so it cannot propagate the removal; use another node")]
    NotGossiping,
    /// This node's state already holds the maximum number of requests to forget a node.
    #[error(
        "this node has reached its limit of {limit} recently forgotten nodes; use another node"
    )]
    TooMany {
        /// The limit.
        limit: usize,
    },
    /// The request would exceed a limit of the node's state.
    #[error("the request cannot be written: {error}")]
    NoRoom {
        /// The limit that was exceeded.
        error: WriteError,
    },
}

impl From<WriteError> for ForgetError {
    fn from(error: WriteError) -> ForgetError {
        ForgetError::NoRoom { error }
    }
}

/// An invalid protocol configuration.
#[derive(Clone, Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConfigError {
    /// The cluster id is empty.
    #[error("the cluster id is empty; choose one for all nodes of the cluster")]
    EmptyClusterId,
    /// The cluster id is too long.
    #[error("the cluster id is {len} bytes, but the limit is {limit}; shorten it")]
    ClusterIdTooLong {
        /// The length of the id, in bytes.
        len: usize,
        /// The limit.
        limit: usize,
    },
    /// The node id is empty.
    #[error("the node id is empty; give every node a unique id")]
    EmptyNodeId,
    /// The node id is too long.
    #[error("the node id is {len} bytes, but the limit is {limit}; shorten it")]
    NodeIdTooLong {
        /// The length of the id, in bytes.
        len: usize,
        /// The limit.
        limit: usize,
    },
    /// The node id contains control characters.
    #[error(
        "the node id {node_id:?} contains a control character, such as a line break; remove it"
    )]
    NodeIdNotPrintable {
        /// The id.
        node_id: NodeId,
    },
    /// A value is out of range.
    #[error("{field} is {value}; set it to {expected}")]
    OutOfRange {
        /// Name of the field.
        field: &'static str,
        /// Its value.
        value: String,
        /// The allowed values.
        expected: &'static str,
    },
    /// A duration is too short in combination with other settings.
    #[error("{field} is {value:?}, but with {beside} it must be at least {needed:?}; increase it")]
    TooShort {
        /// Name of the field.
        field: &'static str,
        /// Its value.
        value: Duration,
        /// The minimum.
        needed: Duration,
        /// The settings that the minimum follows from.
        beside: String,
    },
    /// The transport's limits are too small.
    #[error(
        "the transport's preferred_message_len is {preferred}, and its max_message_len is {max}; \
         use a preferred size of at least {needed}, and a maximum that is no smaller"
    )]
    LinkTooSmall {
        /// Preferred length.
        preferred: usize,
        /// Maximum length.
        max: usize,
        /// The minimum for the preferred length.
        needed: usize,
    },
    /// An address that no peer could reach.
    #[error("{addr} cannot be advertised: {reason}; advertise an address that peers can dial")]
    BadAdvertiseAddr {
        /// The address.
        addr: std::net::SocketAddr,
        /// What is wrong with it.
        reason: &'static str,
    },
    /// More addresses than a node may advertise.
    #[error("{count} advertised addresses exceed the limit of 8; remove some")]
    TooManyAdvertiseAddrs {
        /// Number of addresses.
        count: usize,
    },
    /// An initial key-value that a write would reject.
    #[error("initial key {key:?}: {error}")]
    InitialKeyValue {
        /// The key.
        key: String,
        /// Why it is rejected.
        error: WriteError,
    },
    /// The initial key-values exceed a limit together.
    #[error("the initial key-values do not fit: {error}")]
    InitialKeyValues {
        /// The limit that was exceeded.
        error: WriteError,
    },
}

/// An error from decoding a message.
#[derive(Clone, Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum DecodeError {
    /// Not a message of this protocol.
    #[error("not a message of this protocol")]
    NotOurs,
    /// The message ends too early.
    #[error("the message is truncated")]
    Truncated,
    /// This node does not read the message's wire version.
    #[error("unsupported wire version {version}; this node reads {min} to {max}")]
    UnsupportedVersion {
        /// Wire version of the message.
        version: u8,
        /// Oldest version read here.
        min: u8,
        /// Newest version read here.
        max: u8,
    },
    /// A message kind that does not exist.
    #[error("unknown message kind {0}")]
    UnknownKind(u8),
    /// The message belongs to another cluster.
    #[error("the message belongs to another cluster")]
    OtherCluster,
    /// The body exceeds the limit.
    #[error("the decompressed body has {len} bytes, which exceeds the limit of {limit}")]
    TooLarge {
        /// Declared length.
        len: usize,
        /// The limit.
        limit: usize,
    },
    /// The body does not have the documented format.
    #[error("malformed body: {0}")]
    Malformed(&'static str),
}
