//! The expiring keys of nodes that run `chitchat-compat`.
//!
//! In chitchat 0.13, such keys outlive a restart of their owner, whereas here a restart replaces
//! the whole state. To emulate 0.13, peers convert each expiring key of the replaced (*lost*) state
//! into a broadcast and relay it, and `chitchat-compat` reads it back from its topic. The owner
//! writes nothing extra.
//!
//! A *run* is one process of a node, from its start until it stops.

use std::sync::Arc;

use chitchat_protocol::{ClusterStateSnapshot, NodeState, NodeStatus, VersionedValue};

use super::record::Record;

/// The key in which `chitchat-compat` announces the id of a run.
pub const ID_KEY: &str = "chitchat-compat:id";

/// An expiring key of a previous run.
///
/// As the text of a broadcast, it is `RUN \n VERSION KEY_LEN \n KEYVALUE`, where the key is the
/// first `KEY_LEN` bytes of `KEYVALUE`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RelayedKey<'a> {
    /// The value of [`ID_KEY`] in that run.
    pub run: &'a str,
    /// The version of the write.
    pub version: u64,
    /// The key.
    pub key: &'a str,
    /// Its value.
    pub value: &'a str,
}

impl<'a> RelayedKey<'a> {
    /// The topic of these broadcasts.
    pub const TOPIC: &'static str = "chitchat-compat:key";

    /// Parses the text of a broadcast, or returns `None` if it is malformed.
    pub fn parse(text: &'a str) -> Option<RelayedKey<'a>> {
        let (run, rest) = text.split_once('\n')?;
        let (numbers, rest) = rest.split_once('\n')?;
        let (version, key_len) = numbers.split_once(' ')?;
        let (key, value) = rest.split_at_checked(key_len.parse().ok()?)?;
        Some(RelayedKey { run, version: version.parse().ok()?, key, value })
    }

    fn text(self) -> String {
        let RelayedKey { run, version, key, value } = self;
        format!("{run}\n{version} {}\n{key}{value}", key.len())
    }
}

/// Returns the announced id of a lost state, if its keys should be relayed.
///
/// They are not relayed if the node is about to be removed, because in 0.13 its keys disappear with
/// it. Nor are they if the current state has the same announced id, because that state has the keys
/// itself.
pub(crate) fn ended_run<'a>(
    lost: &'a NodeState,
    current: &ClusterStateSnapshot,
) -> Option<&'a str> {
    let successor = current.node(&lost.id().node_id).and_then(|state| state.get(ID_KEY));
    let is_removed = lost.status() == NodeStatus::ScheduledForDeletion;
    lost.get(ID_KEY).filter(|run| !is_removed && successor != Some(run))
}

/// Encodes a key of the lost state as a broadcast, or returns `None` if the key does not expire.
///
/// `run` is the result of [`ended_run`].
pub(crate) fn as_broadcast(
    lost: &NodeState,
    run: &str,
    key: &str,
    entry: &VersionedValue,
) -> Option<Arc<str>> {
    let value = entry.value()?;
    let _expires_at = entry.deadline()?;

    let version = entry.version();
    let text = RelayedKey { run, version, key, value }.text();
    let record = Record {
        sender: &lost.id().node_id,
        incarnation: lost.incarnation(),
        sequence: version,
        topic: RelayedKey::TOPIC,
        text: &text,
    };
    Some(record.to_string().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_is_fixed() {
        let text = "7 10.0.0.1:7280\n9 4\né\nkv\nw";
        let key = RelayedKey { run: "7 10.0.0.1:7280", version: 9, key: "é\nk", value: "v\nw" };
        assert_eq!((&*key.text(), RelayedKey::parse(text)), (text, Some(key)));
        for malformed in ["run", "run\n9\nkv", "run\n9 3\nkv", "run\n9 1\né", "run\nx 1\nkv"] {
            assert_eq!(RelayedKey::parse(malformed), None, "{malformed:?}");
        }
    }
}
