use std::collections::BTreeMap;

use chitchat::{ChitchatHandle, NodeId};

/// The plain node, then the secure one, which wins if both know a member.
struct Gossip(Vec<ChitchatHandle>);

impl Gossip {
    fn set(&self, key: &str, value: &str) -> Result<(), chitchat::Error> {
        self.0.iter().try_for_each(|node| node.set(key, value).map(drop))
    }

    /// The value of a key on each live member.
    fn values(&self, key: &str) -> BTreeMap<NodeId, Option<String>> {
        let mut values = BTreeMap::new();
        for node in &self.0 {
            for state in node.snapshot().live_nodes() {
                values.insert(state.id().node_id.clone(), state.get(key).map(str::to_owned));
            }
        }
        values
    }
}
