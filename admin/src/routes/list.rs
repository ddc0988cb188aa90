//! Writes lists of nodes in parts, so that a client that does not read takes little memory, however
//! large the cluster is.

use std::iter;
use std::sync::Arc;

use axum::response::Response;
use chitchat::{NodeId, NodeState};

use crate::routes::json_parts::{Parts, concat, respond, text};
use crate::routes::query::NodeFilter;
use crate::routes::view::View;

/// Maximum number of nodes in a batch.
const BATCH_LEN: usize = 100;

/// The starting point of a batch of nodes.
struct Batch {
    /// The output that precedes its first node.
    texts: Vec<Parts>,
    /// The last node of the previous batch.
    last: Option<NodeId>,
}

/// Responds with `before`, a JSON array with what `describe` returns for each selected node, and
/// `after`.
///
/// Each batch is about the nodes as they are when it begins. Otherwise, a client could keep an
/// old snapshot in memory by reading slowly.
pub(crate) fn list(
    view: Arc<View>,
    filter: NodeFilter,
    (before, after): (String, &'static str),
    describe: impl Fn(&View, &Arc<NodeState>) -> Option<Parts> + Send + 'static,
) -> Response {
    let mut next_batch = Some(Batch { texts: vec![text(before + "[")], last: None });
    let mut separator = "";

    let batches = iter::from_fn(move || {
        let Batch { mut texts, last } = next_batch.take()?;
        let snapshot = view.node.snapshot();
        let is_next = |state: &&Arc<NodeState>| {
            last.as_ref().is_none_or(|last| state.id().node_id > *last) && filter.admits(state)
        };
        let nodes: Vec<_> = snapshot.nodes().filter(is_next).take(BATCH_LEN).collect();

        for item in nodes.iter().filter_map(|state| describe(&view, state)) {
            texts.extend([text(separator), item]);
            separator = ",";
        }

        match nodes.last() {
            Some(last) if nodes.len() == BATCH_LEN => {
                next_batch =
                    Some(Batch { texts: Vec::new(), last: Some(last.id().node_id.clone()) });
            }
            _ => texts.extend([text("]"), text(after)]),
        }
        Some(concat(texts))
    });

    respond(batches.flatten())
}
