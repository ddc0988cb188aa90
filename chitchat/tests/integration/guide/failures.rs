//! The guide's handler for failures.

use chitchat::{ChitchatHandle, Event, NodeId, protocol::diff_members};

pub(crate) async fn handle_failures(node: ChitchatHandle, take_over: impl AsyncFn(NodeId)) {
    let mut members = node.live_nodes_watcher();
    let mut before = members.current();
    while let Ok(after) = members.changed().await {
        for event in diff_members(&before, &after) {
            // The others include `Joined`, `Recovered`, `Left` and `Removed`.
            if let Event::Failed { id } = event {
                take_over(id.node_id).await;
            }
        }
        before = after;
    }
}
