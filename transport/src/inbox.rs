//! The bounded queue from a transport to its node.
//!
//! The entries live in a [`FairQueue`]. A channel holds one empty item for each of them, which
//! limits their number, wakes the receiver, and signals when all senders are gone.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::contract::TransportReceiver;
use crate::inbound::Inbound;
use crate::lag::{Lag, OVERLOAD};
use crate::sync::lock;

/// Bytes charged for each entry on top of its length, so that empty messages fill the queue too.
const ENTRY_OVERHEAD: usize = 64;

/// Limits of the queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "two limits, nothing to add")]
pub struct InboxLimits {
    /// Maximum number of messages and reports. At least 1.
    pub entries: usize,
    /// Maximum size in bytes, including 64 for each entry. A single entry may exceed it.
    pub bytes: usize,
}

impl Default for InboxLimits {
    /// 8,192 entries and 8 MiB: a few seconds of gossip in a cluster of thousands.
    fn default() -> Self {
        Self { entries: 8_192, bytes: 8 << 20 }
    }
}

/// Creates a bounded queue from the tasks of a transport to its node.
///
/// [`Inbox`] implements [`TransportReceiver`].
///
/// The entries of each peer stay in order. Among peers, the next entry comes from the one on which
/// the node has spent the least time, so a peer that sends too many or too expensive messages
/// delays only itself. This needs an `InboxShare` for each peer: all entries that are pushed
/// without one count as a single peer.
#[must_use]
pub fn inbox(limits: InboxLimits) -> (InboxSender, Inbox) {
    let (permits, queued) = mpsc::channel(limits.entries.max(1));
    let fair_queue = Arc::new(Mutex::new(FairQueue::default()));
    (
        InboxSender { permits, fair_queue: Arc::clone(&fair_queue), limits },
        Inbox { queued, fair_queue },
    )
}

/// The name of a peer; `None` for reports, and for peers that have no share.
type ShareName = Option<Arc<str>>;

/// A fair queue: one queue per peer, served in the order of the time spent on each.
#[derive(Debug, Default)]
struct FairQueue {
    queues: BTreeMap<ShareName, PeerQueue>,
    /// The sum of `bytes` over all queues.
    bytes: usize,
    /// The peer whose entry the node is handling, and since when.
    serving: Option<(ShareName, Instant)>,
    /// The `time_spent` of the peer that was picked last, which was the lowest of all waiting
    /// peers. A new or idle peer starts from here, so that it cannot save up time and then starve
    /// others.
    min_time_spent: Duration,
    /// Until when the node counts as overloaded, because a peer had to wait too long for its turn.
    /// A peer that floods the queue cannot cause this, because the others go first.
    overloaded_until: Option<Instant>,
}

#[derive(Debug, Default)]
struct PeerQueue {
    entries: VecDeque<Inbound>,
    /// The sum of the [`cost`] of all entries.
    bytes: usize,
    /// How long the node has been busy with this peer's entries.
    time_spent: Duration,
    /// How long the first entry has been at the front.
    lag: Lag,
}

/// The entry was dropped, because the queue is full or closed. The caller should count it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the receive queue is full or closed; the newest entry was dropped")]
#[non_exhaustive]
pub struct InboxFull;

/// The sending end of an [`inbox`]. The queue ends when the last clone is dropped.
#[derive(Debug, Clone)]
pub struct InboxSender {
    /// Holds one item per entry. It limits their number, and wakes the receiver.
    permits: mpsc::Sender<()>,
    fair_queue: Arc<Mutex<FairQueue>>,
    limits: InboxLimits,
}

/// The part of an [`inbox`] that one peer may fill, so that there is room for others.
///
/// Created by [`InboxSender::share`]. It keeps the queue open like any sender.
#[derive(Debug)]
pub struct InboxShare {
    sender: InboxSender,
    peer: Arc<str>,
}

/// A share is the queue's limit divided by this, so that even three flooding peers leave room for
/// others. A much larger divisor would drop parts of an honest transfer: with connections, a node
/// sends up to 3 MiB at once, and a share is 4 MiB by default.
const SHARE_DIVISOR: usize = 4;

impl InboxShare {
    /// Queues an entry, or drops it if this share or the whole queue is full.
    ///
    /// # Errors
    ///
    /// Returns [`InboxFull`] if the entry was dropped.
    pub fn push(&self, inbound: Inbound) -> Result<(), InboxFull> {
        self.sender.queue(inbound, Some(&self.peer))
    }
}

impl InboxSender {
    /// Queues an entry, or drops it if the queue is full.
    ///
    /// # Errors
    ///
    /// Returns [`InboxFull`] if the entry was dropped.
    pub fn push(&self, inbound: Inbound) -> Result<(), InboxFull> {
        self.queue(inbound, None)
    }

    /// Returns a share for one connection of a peer.
    ///
    /// All shares of a peer together may fill at most a quarter of the queue. If the peer's node id
    /// is unknown, use another name for it.
    #[must_use]
    pub fn share(&self, peer: &Arc<str>) -> InboxShare {
        InboxShare { sender: self.clone(), peer: Arc::clone(peer) }
    }

    fn queue(&self, inbound: Inbound, peer: Option<&Arc<str>>) -> Result<(), InboxFull> {
        let permit = self.permits.try_reserve().map_err(|_| InboxFull)?;
        lock(&self.fair_queue).add(inbound, peer, self.limits)?;
        permit.send(());
        Ok(())
    }
}

impl FairQueue {
    /// Appends an entry to its peer's queue, unless that would exceed a limit.
    fn add(
        &mut self,
        inbound: Inbound,
        peer: Option<&Arc<str>>,
        limits: InboxLimits,
    ) -> Result<(), InboxFull> {
        let cost = cost(&inbound);
        let queue = self.queues.entry(peer.cloned()).or_default();

        // A single entry always fits, however small the queue and its shares are.
        let is_share_full = peer.is_some()
            && !queue.entries.is_empty()
            && (queue.bytes + cost > limits.bytes / SHARE_DIVISOR
                || queue.entries.len() >= (limits.entries / SHARE_DIVISOR).max(1));
        let is_full = self.bytes > 0 && self.bytes + cost > limits.bytes;
        if is_share_full || is_full {
            return Err(InboxFull);
        }

        if queue.entries.is_empty() {
            queue.time_spent = queue.time_spent.max(self.min_time_spent);
            queue.lag = Lag::since(Instant::now());
        }
        queue.entries.push_back(inbound);
        queue.bytes += cost;
        self.bytes += cost;
        Ok(())
    }

    /// Charges the time since the last entry was taken to the peer that sent it.
    fn charge_last_entry(&mut self) {
        let Some((peer, since)) = self.serving.take() else { return };
        if let Some(queue) = self.queues.get_mut(&peer) {
            // Charge at least a microsecond, so that peers take turns even with a paused clock.
            queue.time_spent += since.elapsed().max(Duration::from_micros(1));
        }
    }

    /// Removes the next entry of the peer on which the node has spent the least time.
    fn next(&mut self) -> Option<Inbound> {
        let waiting = self.queues.iter_mut().filter(|(_, queue)| !queue.entries.is_empty());
        let (peer, queue) = waiting.min_by_key(|(_, queue)| queue.time_spent)?;
        let inbound = queue.entries.pop_front()?;

        let now = Instant::now();
        if queue.lag.is_overload(now) {
            self.overloaded_until = Some(now + OVERLOAD);
        }
        queue.lag = Lag::since(now);

        let cost = cost(&inbound);
        queue.bytes -= cost;
        self.bytes -= cost;
        debug_assert_eq!(queue.entries.is_empty(), queue.bytes == 0);

        // Forget idle peers at or below the minimum. They would restart from it anyway.
        let peer = peer.clone();
        let min_time_spent = queue.time_spent;
        self.queues.retain(|other, queue| {
            !queue.entries.is_empty() || queue.time_spent > min_time_spent || *other == peer
        });
        self.min_time_spent = min_time_spent;
        self.serving = Some((peer, now));
        Some(inbound)
    }
}

/// Reads the length of an [`inbox`], even after both its ends are gone.
#[derive(Debug, Clone)]
pub struct InboxGauge {
    fair_queue: Arc<Mutex<FairQueue>>,
}

impl InboxGauge {
    /// Creates a gauge for the queue of `sender`, which does not keep it open.
    #[must_use]
    pub fn of(sender: &InboxSender) -> Self {
        Self { fair_queue: Arc::clone(&sender.fair_queue) }
    }

    /// Returns the size of the queue in bytes, including 64 for each entry.
    #[must_use]
    pub fn queued_bytes(&self) -> usize {
        lock(&self.fair_queue).bytes
    }

    /// Returns whether the node is failing to keep up with its current peers.
    #[cfg(feature = "connections")]
    pub(crate) fn is_overloaded(&self) -> bool {
        let fair_queue = lock(&self.fair_queue);
        fair_queue.bytes > 0 && fair_queue.overloaded_until > Some(Instant::now())
    }
}

/// The receiving end of an [`inbox`].
#[derive(Debug)]
pub struct Inbox {
    /// Has an item for each entry.
    queued: mpsc::Receiver<()>,
    fair_queue: Arc<Mutex<FairQueue>>,
}

impl TransportReceiver for Inbox {
    async fn recv(&mut self) -> Option<Inbound> {
        lock(&self.fair_queue).charge_last_entry();
        self.queued.recv().await?;
        lock(&self.fair_queue).next()
    }

    fn try_recv(&mut self) -> Option<Inbound> {
        let mut fair_queue = lock(&self.fair_queue);
        fair_queue.charge_last_entry();
        self.queued.try_recv().ok()?;
        fair_queue.next()
    }
}

impl Drop for Inbox {
    /// Frees the unread entries.
    fn drop(&mut self) {
        *lock(&self.fair_queue) = FairQueue::default();
    }
}

/// Returns how many bytes an entry counts towards the limits.
fn cost(inbound: &Inbound) -> usize {
    match inbound {
        Inbound::Message(message) => ENTRY_OVERHEAD + message.bytes.len(),
        _ => ENTRY_OVERHEAD,
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use chitchat_test_support::wait::soon;

    use super::*;
    use crate::{InboundMessage, ReplyPath};

    fn message(len: usize) -> Inbound {
        let from = ReplyPath::new("127.0.0.1:1".parse().unwrap(), 0);
        Inbound::Message(InboundMessage::new(Bytes::from(vec![0; len]), from))
    }

    #[tokio::test]
    async fn a_full_inbox_drops_the_newest_and_has_room_again_after_reading() {
        let (sender, mut inbox) = inbox(InboxLimits { entries: 2, bytes: 1_000 });
        assert_eq!(sender.push(message(900)), Ok(()));
        assert_eq!(sender.push(message(100)), Err(InboxFull), "too many bytes");
        assert_eq!(sender.push(message(0)), Err(InboxFull), "the overhead counts");
        assert!(soon("a message", inbox.recv()).await.is_some());
        while inbox.try_recv().is_some() {}
        assert_eq!(InboxGauge::of(&sender).queued_bytes(), 0);
        assert_eq!(sender.push(message(0)), Ok(()));
        assert_eq!(sender.push(message(0)), Ok(()));
        assert_eq!(sender.push(message(0)), Err(InboxFull), "too many entries");
    }

    #[tokio::test]
    async fn one_peer_fills_its_share_and_leaves_room_for_others() {
        let (sender, mut inbox) = inbox(InboxLimits { entries: 40, bytes: 40_000 });
        let (one, other) = (sender.share(&"one".into()), sender.share(&"other".into()));
        assert_eq!(one.push(message(20_000)), Ok(()), "a single one always has room");
        assert_eq!(one.push(message(0)), Err(InboxFull));
        assert_eq!(sender.share(&"one".into()).push(message(0)), Err(InboxFull), "the same peer");
        assert_eq!(other.push(message(9_000)), Ok(()));
        assert!(soon("a message", inbox.recv()).await.is_some());
        assert_eq!(one.push(message(0)), Ok(()), "what was read counts no more");
        while inbox.try_recv().is_some() {}
        let taken = (0..40).filter(|_| one.push(message(0)).is_ok()).count();
        assert_eq!(taken, 10, "a quarter of the entries");
        assert_eq!(other.push(message(0)), Ok(()));
        while inbox.try_recv().is_some() {}
        assert_eq!(InboxGauge::of(&sender).queued_bytes(), 0);
    }

    #[tokio::test]
    async fn a_single_message_has_room_in_the_smallest_queue() {
        // The smallest queue that transports allow, and the longest datagram.
        let (sender, mut inbox) = inbox(InboxLimits { entries: 16, bytes: 64 << 10 });
        let share = sender.share(&"peer".into());
        assert_eq!(share.push(message(65_507)), Ok(()));
        assert_eq!(sender.push(message(0)), Err(InboxFull), "no more than one");
        assert!(soon("a message", inbox.recv()).await.is_some());
        assert_eq!(sender.push(message(65_507)), Ok(()));
    }

    #[tokio::test]
    async fn an_inbox_ends_after_the_last_entry_when_its_senders_are_gone() {
        let (sender, mut inbox) = inbox(InboxLimits::default());
        sender.push(message(1)).unwrap();
        drop(sender);
        assert!(soon("a message", inbox.recv()).await.is_some());
        assert!(soon("a message", inbox.recv()).await.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn a_peer_whose_messages_take_long_delays_no_other() {
        let (sender, mut inbox) = inbox(InboxLimits::default());
        let [busy, calm, other] = ["busy", "calm", "other"].map(|peer| sender.share(&peer.into()));
        for _ in 0..20 {
            busy.push(message(1)).unwrap();
        }
        for len in [2, 2, 3] {
            calm.push(message(len)).unwrap();
        }
        let mut order = Vec::new();
        while let Some(Inbound::Message(message)) = inbox.try_recv() {
            let len = message.bytes.len();
            order.push(len);
            tokio::time::advance(Duration::from_millis(if len == 1 { 100 } else { 1 })).await;
            if order.len() == 6 {
                other.push(super::tests::message(4)).unwrap();
            }
        }
        assert_eq!(order[..8], [1, 2, 2, 3, 1, 1, 4, 1], "{order:?}");
        // A time without messages changes nothing.
        busy.push(message(1)).unwrap();
        calm.push(message(2)).unwrap();
        let Some(Inbound::Message(first)) = soon("a message", inbox.recv()).await else {
            panic!("no message")
        };
        assert_eq!(first.bytes.len(), 2);
    }

    #[cfg(feature = "connections")]
    #[tokio::test(start_paused = true)]
    async fn a_node_is_overloaded_while_many_peers_wait_and_not_because_one_floods_it() {
        for (peers, each, is_overloaded) in [(1, 100, false), (100, 1, true)] {
            let (sender, mut inbox) = inbox(InboxLimits::default());
            for share in (0..peers).map(|peer| sender.share(&peer.to_string().into())) {
                (0..each).for_each(|_| share.push(message(1)).unwrap());
            }
            for _ in 0..50 {
                assert!(inbox.try_recv().is_some());
                tokio::time::advance(OVERLOAD / 10).await;
            }
            assert_eq!(InboxGauge::of(&sender).is_overloaded(), is_overloaded, "{peers} peers");
            while inbox.try_recv().is_some() {}
            assert!(!InboxGauge::of(&sender).is_overloaded());
        }
    }
}
