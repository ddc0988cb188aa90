//! A stream returns each broadcast once, and what one node that stays has received reaches all.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chitchat::{Broadcast, BroadcastStream, ChitchatHandle, ChitchatId};

use super::stage::Stage;

const TOPIC: &str = "topic";

#[derive(Default)]
pub(super) struct Broadcasts {
    /// The sender of each broadcast, by its id.
    sent: BTreeMap<Arc<str>, ChitchatId>,
    /// The stream of each running node and the ids that it has returned, by host.
    readers: BTreeMap<usize, (BroadcastStream, BTreeSet<Arc<str>>)>,
}

impl Broadcasts {
    pub(super) fn follow(&mut self, host: usize, node: &ChitchatHandle) {
        let stream = node.broadcasts(TOPIC).expect("it is a valid topic");
        self.readers.insert(host, (stream, BTreeSet::new()));
    }

    pub(super) fn unfollow(&mut self, host: usize) {
        self.readers.remove(&host);
    }

    /// Sends a broadcast that outlasts the test.
    pub(super) fn send(&mut self, node: &ChitchatHandle) {
        let id = node.broadcast(TOPIC, "text", Broadcast::MAX_TTL).expect("there is room");
        self.sent.insert(id, node.id());
    }

    pub(super) fn read(&mut self) -> Result<(), String> {
        for (host, (stream, received)) in &mut self.readers {
            while let Some(Broadcast { id, sender, .. }) = stream.try_next() {
                if self.sent.get(&id) != Some(&sender) || !received.insert(Arc::clone(&id)) {
                    return Err(format!(
                        "a broadcast is invented or repeated: {id} at node-{host}"
                    ));
                }
            }
        }
        Ok(())
    }
}

impl Stage<'_> {
    /// Each running node has what any of them has received, except from nodes that were forgotten.
    pub(super) fn check_broadcasts(&self) -> Result<(), String> {
        let Broadcasts { sent, readers } = &self.broadcasts;
        for (id, sender) in sent {
            let has = |(_, received): &(_, BTreeSet<_>)| received.contains(id);
            let sender = self.runs.iter().find(|run| run.node.id() == *sender).expect("it has run");
            let is_promised =
                sender.is_running() || !sender.is_forgotten && readers.values().any(has);
            if let Some((host, _)) = readers.iter().find(|(_, reader)| is_promised && !has(reader))
            {
                return Err(format!("a broadcast is missing: {id} at node-{host}"));
            }
        }
        Ok(())
    }
}
