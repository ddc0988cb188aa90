//! A stream returns each broadcast once, and what one node that stays has received reaches all.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chitchat::{Broadcast, BroadcastStream, ChitchatHandle, ChitchatId};

use super::agreement::{Agreement, Received};
use super::exemptions::Exemptions;
use super::harness::Harness;
use super::schedule::{Schedule, Ttl};

const TOPIC: &str = "topic";
/// A burst of this length puts the stamps 8 s ahead.
const BURST: usize = 800;
/// What a broadcast of a burst takes on the wire, roughly.
const BYTES_PER_BROADCAST: usize = 120;

struct Sent {
    sender: ChitchatId,
    ttl: Ttl,
}

pub(super) struct Broadcasts {
    sent: BTreeMap<Arc<str>, Sent>,
    /// The stream of each running node and what it has returned, by host.
    readers: BTreeMap<usize, (BroadcastStream, Received)>,
    agreement: Agreement,
    bursts: usize,
}

impl Broadcasts {
    pub(super) fn new(schedule: &Schedule) -> Broadcasts {
        let mut agreement = Agreement::new(schedule.links.expiry_lag());
        if schedule.clock_skews_ms.iter().any(|skew| *skew != 0) {
            agreement.record_wrong_stamps();
        }
        Broadcasts { sent: BTreeMap::new(), readers: BTreeMap::new(), agreement, bursts: 0 }
    }

    pub(super) fn follow(&mut self, host: usize, node: &ChitchatHandle) {
        let stream = node.broadcasts(TOPIC).expect("it is a valid topic");
        self.readers.insert(host, (stream, Received::default()));
    }

    pub(super) fn unfollow(&mut self, host: usize) {
        self.readers.remove(&host);
    }

    pub(super) fn send(&mut self, host: usize, node: &ChitchatHandle, ttl: Ttl, now: Duration) {
        let time_to_live = match ttl {
            Ttl::Longest => Broadcast::MAX_TTL,
            Ttl::Seconds(seconds) => Duration::from_secs(seconds),
        };
        let id = node.broadcast(TOPIC, "text", time_to_live).expect("there is room");
        let (_, received) = &self.readers[&host];
        self.agreement.record_send(Arc::clone(&id), received, now);
        self.sent.insert(id, Sent { sender: node.id(), ttl });
    }

    /// Does nothing if the burst would use up the node's quota.
    pub(super) fn send_burst(&mut self, node: &ChitchatHandle) {
        if node.stats().broadcasts.room_to_send < 2 * BURST as u64 {
            return;
        }
        for _ in 0..BURST {
            node.broadcast("burst", "", Duration::from_secs(10)).expect("there is room");
        }
        self.bursts += 1;
        self.agreement.record_wrong_stamps();
    }

    pub(super) fn bytes_of_bursts(&self) -> usize {
        self.bursts * BURST * BYTES_PER_BROADCAST
    }

    pub(super) fn record_wrong_clock(&mut self) {
        self.agreement.record_wrong_stamps();
    }

    /// The ids of the broadcasts that outlast the test.
    fn unexpired(&self) -> impl Iterator<Item = &Arc<str>> {
        self.sent.iter().filter(|(_, sent)| sent.ttl == Ttl::Longest).map(|(id, _)| id)
    }

    pub(super) fn read(&mut self, now: Duration, exemptions: &Exemptions) -> Result<(), String> {
        for (host, (stream, received)) in &mut self.readers {
            while let Some(Broadcast { id, sender, age, is_late, .. }) = stream.try_next() {
                let is_genuine = self.sent.get(&id).is_some_and(|sent| sent.sender == sender);
                if !is_genuine || received.contains(&id) {
                    return Err(format!(
                        "a broadcast is invented or repeated: {id} at node-{host}"
                    ));
                }
                received.add(id, now.saturating_sub(age), is_late);
                self.agreement
                    .check(received, exemptions)
                    .map_err(|complaint| format!("{complaint}, at node-{host}"))?;
            }
        }
        Ok(())
    }
}

impl Harness<'_> {
    /// Each running node has what any of them has received, except from nodes that were forgotten.
    pub(super) fn check_broadcasts(&self) -> Result<(), String> {
        for id in self.broadcasts.unexpired().filter(|id| self.is_promised(id)) {
            for (host, (_, received)) in &self.broadcasts.readers {
                if !received.contains(id) {
                    return Err(format!("a broadcast is missing: {id} at node-{host}"));
                }
            }
        }
        Ok(())
    }

    pub(super) fn count_exempt_broadcasts(&self) {
        for id in self.broadcasts.unexpired() {
            self.exemptions.count(
                "broadcast: its sender is forgotten, or no holder stays",
                !self.is_promised(id),
            );
        }
    }

    fn is_promised(&self, id: &str) -> bool {
        let Broadcasts { sent, readers, .. } = &self.broadcasts;
        let sender = self.run_of(&sent[id].sender);
        let has_holder = readers.values().any(|(_, received)| received.contains(id));
        sender.is_running() || !sender.is_forgotten && has_holder
    }
}
