//! The guide's index of the live nodes' keys, which `chitchat-benches index` also measures.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use chitchat::{ChitchatHandle, KeyEvent, NodeId};

/// The live nodes that have each shard.
pub(crate) type Owners = HashMap<Arc<str>, BTreeSet<NodeId>>;

pub(crate) async fn index_shards(node: ChitchatHandle, mut on_update: impl FnMut(&Owners)) {
    let mut changes = node.subscribe("shard/").live_only().with_existing();
    let mut owners = Owners::new();
    while let Some(first) = changes.next().await {
        apply(&mut owners, first);
        while let Some(change) = changes.try_next() {
            apply(&mut owners, change);
        }
        on_update(&owners); // matches a snapshot, so it contains only whole batches
    }
}

pub(crate) fn apply(owners: &mut Owners, change: KeyEvent) {
    match change {
        KeyEvent::Set { owner, key, .. } => {
            owners.entry(key).or_default().insert(owner.node_id);
        }
        KeyEvent::Deleted { owner, key } => {
            let Some(nodes) = owners.get_mut(&key) else { return };
            nodes.remove(&owner.node_id);
            if nodes.is_empty() {
                owners.remove(&key);
            }
        }
        _ => {}
    }
}
