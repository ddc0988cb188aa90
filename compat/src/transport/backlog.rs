//! The messages that wait for a program's socket, which may be slower than the node.
//!
//! Each peer gets one turn per *round*, or those at the end of each burst would get nothing. Within a
//! round, the oldest message goes first. A fixed rotation would not do, because a quiet peer's
//! message would always go stale if a full rotation took too long.
//!
//! Stale messages are dropped, so that heartbeats do not wait behind them.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use chitchat::bytes::Bytes;
use chitchat::transport::{Counter, SendError};
use tokio::time::Instant;

/// The maximum number of messages, which is enough for the bursts of a paced transfer. Further
/// messages are rejected, and later rounds repair the loss.
const CAPACITY: usize = 2_048;

/// A bounded fair queue, in which the messages for one peer keep their order.
///
/// Each key of `by_peer` is in either `this_round` or `next_round`, under the sequence number of its
/// oldest message.
#[derive(Default)]
pub(super) struct Backlog {
    /// The messages of each peer, oldest first. None of these queues is empty.
    by_peer: HashMap<SocketAddr, VecDeque<Queued>>,
    this_round: BTreeMap<u64, SocketAddr>,
    next_round: BTreeMap<u64, SocketAddr>,
    /// The peers that have had their turn in this round.
    served: HashSet<SocketAddr>,
    /// The number of messages in `by_peer`.
    len: usize,
    next_sequence: u64,
    /// A message that has waited longer than this is stale.
    max_wait: Duration,
}

struct Queued {
    sequence: u64,
    message: Bytes,
    queued_at: Instant,
}

impl Backlog {
    pub(super) fn new(max_wait: Duration) -> Self {
        Self { max_wait, ..Self::default() }
    }

    pub(super) fn push(&mut self, to: SocketAddr, message: Bytes) -> Result<(), SendError> {
        if self.len == CAPACITY {
            return Err(SendError::QueueFull);
        }

        let queue = self.by_peer.entry(to).or_default();
        queue.push_back(Queued {
            sequence: self.next_sequence,
            message,
            queued_at: Instant::now(),
        });
        self.next_sequence += 1;
        self.len += 1;

        if queue.len() == 1 {
            self.schedule(to);
        }
        Ok(())
    }

    /// Removes the next message to send. Stale messages before it are counted in `dropped`.
    pub(super) fn pop(&mut self, dropped: &Counter) -> Option<(SocketAddr, Bytes)> {
        loop {
            // The second condition bounds `served`, because replies can go to any number of addresses.
            if self.this_round.is_empty() || self.served.len() >= CAPACITY {
                self.this_round.append(&mut self.next_round);
                self.served.clear();
            }

            let (_, to) = self.this_round.pop_first()?;
            let queued = self.by_peer.get_mut(&to)?.pop_front()?;
            self.len -= 1;

            if queued.queued_at.elapsed() <= self.max_wait {
                self.served.insert(to);
                self.schedule(to);
                return Some((to, queued.message));
            }

            // A stale message does not use up its peer's turn.
            dropped.add(1);
            self.schedule(to);
        }
    }

    /// Assigns a peer its next turn, or removes its queue if that is empty.
    fn schedule(&mut self, peer: SocketAddr) {
        let Some(oldest) = self.by_peer.get(&peer).and_then(VecDeque::front) else {
            self.by_peer.remove(&peer);
            return;
        };

        let round =
            if self.served.contains(&peer) { &mut self.next_round } else { &mut self.this_round };
        round.insert(oldest.sequence, peer);
        debug_assert_eq!(self.this_round.len() + self.next_round.len(), self.by_peer.len());
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use tokio::time::advance;

    use super::*;

    const MAX_WAIT: Duration = Duration::from_secs(1);

    fn peer(port: u16) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, port).into()
    }

    fn push_all(backlog: &mut Backlog, messages: &[(u16, &'static str)]) {
        for &(port, text) in messages {
            backlog.push(peer(port), text.into()).unwrap();
        }
    }

    fn pop_all(backlog: &mut Backlog, dropped: &Counter) -> Vec<Bytes> {
        std::iter::from_fn(|| backlog.pop(dropped)).map(|(_, message)| message).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn peers_take_turns_and_each_keeps_its_order() {
        let mut backlog = Backlog::new(MAX_WAIT);
        push_all(&mut backlog, &[(1, "a1"), (1, "a2"), (1, "a3"), (2, "b1"), (2, "b2"), (3, "c1")]);

        let sent = pop_all(&mut backlog, &Counter::default());
        assert_eq!(sent, ["a1", "b1", "c1", "a2", "b2", "a3"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_quiet_peer_overtakes_those_that_have_had_their_turn() {
        let mut backlog = Backlog::new(MAX_WAIT);
        let dropped = Counter::default();
        push_all(&mut backlog, &[(1, "a1"), (2, "b1"), (2, "b2")]);
        backlog.pop(&dropped).unwrap();
        backlog.pop(&dropped).unwrap();

        push_all(&mut backlog, &[(1, "a2"), (3, "c1")]);
        assert_eq!(pop_all(&mut backlog, &dropped), ["c1", "b2", "a2"]);
    }

    #[tokio::test(start_paused = true)]
    async fn stale_messages_are_counted_and_cost_no_turn() {
        let mut backlog = Backlog::new(MAX_WAIT);
        push_all(&mut backlog, &[(1, "a1"), (1, "a2"), (2, "b1")]);
        advance(MAX_WAIT * 2).await;
        push_all(&mut backlog, &[(1, "a3"), (3, "c1")]);

        let dropped = Counter::default();
        assert_eq!(pop_all(&mut backlog, &dropped), ["a3", "c1"]);
        assert_eq!(dropped.get(), 3);
        assert_eq!((backlog.len, backlog.by_peer.len()), (0, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_backlog_rejects_messages_until_one_is_sent() {
        let mut backlog = Backlog::new(MAX_WAIT);
        push_all(&mut backlog, &[(1, "a"); CAPACITY]);
        assert_eq!(backlog.push(peer(2), "b".into()), Err(SendError::QueueFull));

        assert_eq!(backlog.pop(&Counter::default()), Some((peer(1), "a".into())));
        assert_eq!(backlog.push(peer(2), "b".into()), Ok(()));
    }
}
