//! A stream returns each broadcast once, and what one node that stays has received reaches all.

use std::collections::BTreeMap;
use std::sync::Arc;

use chitchat::{Broadcast, BroadcastStream, ChitchatHandle, ChitchatId};

use super::agreement::{Agreement, Received};
use super::stage::Stage;

const TOPIC: &str = "topic";

#[derive(Default)]
pub(super) struct Broadcasts {
    /// The sender of each broadcast, by its id.
    sent: BTreeMap<Arc<str>, ChitchatId>,
    /// The stream of each running node and what it has returned, by host.
    readers: BTreeMap<usize, (BroadcastStream, Received)>,
    agreement: Agreement,
}

impl Broadcasts {
    pub(super) fn follow(&mut self, host: usize, node: &ChitchatHandle) {
        let stream = node.broadcasts(TOPIC).expect("it is a valid topic");
        self.readers.insert(host, (stream, Received::default()));
    }

    pub(super) fn unfollow(&mut self, host: usize) {
        self.readers.remove(&host);
    }

    /// Sends a broadcast that outlasts the test.
    pub(super) fn send(&mut self, host: usize, node: &ChitchatHandle) {
        let id = node.broadcast(TOPIC, "text", Broadcast::MAX_TTL).expect("there is room");
        let (_, received) = &self.readers[&host];
        self.agreement.record_send(Arc::clone(&id), received);
        self.sent.insert(id, node.id());
    }

    pub(super) fn read(&mut self) -> Result<(), String> {
        for (host, (stream, received)) in &mut self.readers {
            while let Some(Broadcast { id, sender, is_late, .. }) = stream.try_next() {
                if self.sent.get(&id) != Some(&sender) || received.ids.contains(&id) {
                    return Err(format!(
                        "a broadcast is invented or repeated: {id} at node-{host}"
                    ));
                }
                self.agreement
                    .check(received, id, is_late)
                    .map_err(|complaint| format!("{complaint}, at node-{host}"))?;
            }
        }
        Ok(())
    }
}

impl Stage<'_> {
    /// Each running node has what any of them has received, except from nodes that were forgotten.
    pub(super) fn check_broadcasts(&self) -> Result<(), String> {
        for id in self.broadcasts.sent.keys().filter(|id| self.is_promised(id)) {
            for (host, (_, received)) in &self.broadcasts.readers {
                if !received.ids.contains(id) {
                    return Err(format!("a broadcast is missing: {id} at node-{host}"));
                }
            }
        }
        Ok(())
    }

    pub(super) fn count_excused_broadcasts(&self) {
        for id in self.broadcasts.sent.keys() {
            self.excuses.count(
                "broadcast: its sender is forgotten, or no holder stays",
                !self.is_promised(id),
            );
        }
    }

    fn is_promised(&self, id: &str) -> bool {
        let Broadcasts { sent, readers, .. } = &self.broadcasts;
        let sender = self.runs.iter().find(|run| run.node.id() == sent[id]).expect("it has run");
        let has_holder = readers.values().any(|(_, received)| received.ids.contains(id));
        sender.is_running() || !sender.is_forgotten && has_holder
    }
}
