//! The events of one connection, if wanted without renewals.

use std::collections::HashMap;

use blake3::{Hash, hash};
use chitchat_admin::api::WatchEvent;

use crate::client::Lines;
use crate::exit::Failure;

pub(super) struct Events<'a> {
    lines: Lines<'a>,
    skips_renewals: bool,
    /// The hash of each value, by node and key.
    values: HashMap<String, HashMap<String, Hash>>,
}

impl<'a> Events<'a> {
    pub(super) fn new(lines: Lines<'a>, skips_renewals: bool) -> Self {
        Events { lines, skips_renewals, values: HashMap::new() }
    }

    /// The line of the next event. An error means that the node is gone. Cancel-safe.
    pub(super) async fn next(&mut self) -> Result<String, Failure> {
        loop {
            let line = self.lines.next().await?;
            // Blank lines keep the connection alive.
            if !line.is_empty() && (!self.skips_renewals || self.record(&line)) {
                return Ok(line);
            }
        }
    }

    /// False if the event gives a key the value that it has.
    fn record(&mut self, line: &str) -> bool {
        match serde_json::from_str(line) {
            Ok(WatchEvent::KeySet { node_id, key, value, .. }) => {
                let new = hash(value.as_bytes());
                return self.values.entry(node_id).or_default().insert(key, new) != Some(new);
            }
            Ok(WatchEvent::KeyDeleted { node_id, key }) => {
                self.values.entry(node_id).or_default().remove(&key);
            }
            Ok(WatchEvent::Node(node) | WatchEvent::Joined(node)) => {
                let hashes =
                    node.keys.into_iter().map(|(key, value)| (key, hash(value.as_bytes())));
                self.values.insert(node.node_id, hashes.collect());
            }
            Ok(WatchEvent::Removed { node_id, .. }) => {
                self.values.remove(&node_id);
            }
            _ => {}
        }
        true
    }
}
