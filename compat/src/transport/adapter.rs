//! Runs a native node on a program's [`Socket`].
//!
//! The node's `send` must not wait, and a socket cannot send while it receives. So one task owns
//! the socket, and alternates between both:
//!
//! ```text
//! node ── queue ──► task ── Socket::send
//!      ◄── inbox ──      ◄── Socket::recv
//! ```
//!
//! A program's `send` may be slower than the node. Heartbeats must then wait neither in the socket
//! nor in the queue. So the task takes what has arrived before each send, and drops stale messages.
//! Peers take turns, or those at the end of each burst would get nothing.

use std::collections::{HashSet, VecDeque};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use chitchat::bytes::Bytes;
use chitchat::protocol::LinkLimits;
use chitchat::transport::{
    self as native, Destination, EventSink, InboundMessage, Inbox, InboxLimits, OpenError,
    OpenOptions, ReplyPath, SendError, TransportSender, TransportStats,
};
use tokio::sync::{Mutex, Notify, mpsc};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::{Instrument as _, error, warn};

use super::{RecvOutcome, Socket};
use crate::ChitchatEnvelope;

/// What a socket may add to the longest message: enough for a nonce, a tag and a signature.
const SOCKET_OVERHEAD: usize = 256;
/// Length of the send queue, and of the backlog. They hold the bursts of a large transfer, which the
/// node paces. Further messages are dropped, and later rounds repair the loss.
const QUEUED_MESSAGES: usize = 1_024;
/// The most messages that are received before a send, so that a flood cannot silence the node.
const RECEIVED_PER_SEND: usize = 64;
/// A socket that hangs in `send` delays a shutdown by no more than this.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// A socket as a native transport.
pub(super) struct Adapter {
    pub(super) socket: Box<dyn Socket>,
    /// A message that has waited this long is stale: the next round has replaced it.
    pub(super) gossip_interval: Duration,
}

struct Queued {
    to: SocketAddr,
    message: Bytes,
    queued_at: Instant,
}

/// The messages that the task has taken from the queue. Those for one peer keep their order.
#[derive(Default)]
struct Backlog {
    messages: VecDeque<Queued>,
    /// The peers that have had their turn.
    served: HashSet<SocketAddr>,
}

impl Backlog {
    /// Returns the number of dropped messages.
    fn drop_stale(&mut self, max_wait: Duration) -> usize {
        let stale = self.messages.partition_point(|queued| queued.queued_at.elapsed() > max_wait);
        self.messages.drain(..stale).count()
    }

    fn pop(&mut self) -> Option<Queued> {
        let index = self.messages.iter().position(|queued| !self.served.contains(&queued.to));
        if index.is_none() || self.served.len() >= QUEUED_MESSAGES {
            self.served.clear();
        }
        let next = self.messages.remove(index.unwrap_or(0))?;
        self.served.insert(next.to);
        Some(next)
    }
}

impl native::Transport for Adapter {
    type Sender = Sender;
    type Receiver = Inbox;

    async fn open(self, _options: OpenOptions) -> Result<(Sender, Inbox), OpenError> {
        let bound = self.socket.local_addr().map_err(|error| OpenError::Config(error.into()))?;
        let (inbox_sender, inbox) = native::inbox(InboxLimits::default());
        let (sink, closing) = (Arc::new(EventSink::new(inbox_sender)), Arc::new(Notify::new()));
        let (queue, queued) = mpsc::channel(QUEUED_MESSAGES);
        let socket_task = SocketTask {
            socket: self.socket,
            sink: Arc::clone(&sink),
            max_wait: self.gossip_interval,
        };
        let mut task = JoinSet::new();
        task.spawn(socket_task.run(queued, Arc::clone(&closing)).in_current_span());
        Ok((Sender { bound, sink, queue, closing, task: Mutex::new(task) }, inbox))
    }
}

pub(super) struct Sender {
    bound: SocketAddr,
    sink: Arc<EventSink>,
    queue: mpsc::Sender<Queued>,
    closing: Arc<Notify>,
    /// Aborts the task when the sender is dropped.
    task: Mutex<JoinSet<()>>,
}

impl Sender {
    fn serves_both_families(&self) -> bool {
        self.bound.ip() == Ipv6Addr::UNSPECIFIED
    }

    /// A socket sends to a single address: the source of the request for a reply, and otherwise the
    /// first address of a family that the socket serves.
    fn addr_of(&self, to: &Destination) -> Option<SocketAddr> {
        let is_usable = |addr: &SocketAddr| {
            self.serves_both_families() || addr.is_ipv4() == self.bound.is_ipv4()
        };
        to.reply_path().map(source_of).or_else(|| to.addrs().iter().copied().find(is_usable))
    }
}

/// A reply path turns an IPv4-mapped address into IPv4. Its token records whether the socket
/// reported IPv6, so that `source_of` can restore that form.
fn reply_path_to(source: SocketAddr) -> ReplyPath {
    ReplyPath::new(source, source.is_ipv6().into())
}

fn source_of(path: ReplyPath) -> SocketAddr {
    match path.remote() {
        SocketAddr::V4(addr) if path.token() != 0 => {
            (addr.ip().to_ipv6_mapped(), addr.port()).into()
        }
        addr => addr,
    }
}

impl TransportSender for Sender {
    fn send(&self, to: &Destination, message: Bytes) -> Result<(), SendError> {
        self.sink.may_send(message.len(), self.max_message_len())?;
        let queued = match self.addr_of(to) {
            Some(to) => {
                let queued = Queued { to, message, queued_at: Instant::now() };
                self.queue.try_send(queued).map_err(|_| SendError::QueueFull)
            }
            None => Err(SendError::NoUsableAddress),
        };
        queued.inspect_err(|error| self.sink.counters.rejected(error))
    }

    fn preferred_message_len(&self) -> usize {
        LinkLimits::default().preferred_message_len
    }

    fn max_message_len(&self) -> usize {
        LinkLimits::default().max_message_len - SOCKET_OVERHEAD
    }

    fn local_addrs(&self) -> Vec<SocketAddr> {
        let ipv4 = SocketAddr::from((Ipv4Addr::UNSPECIFIED, self.bound.port()));
        [self.bound].into_iter().chain(self.serves_both_families().then_some(ipv4)).collect()
    }

    fn stats(&self) -> TransportStats {
        self.sink.stats()
    }

    async fn close(&self) {
        self.sink.close();
        self.closing.notify_one();
        let mut task = self.task.lock().await;
        tokio::time::timeout(CLOSE_TIMEOUT, task.join_next()).await.ok();
        task.shutdown().await;
    }
}

/// The task that owns the socket.
struct SocketTask {
    socket: Box<dyn Socket>,
    sink: Arc<EventSink>,
    max_wait: Duration,
}

impl SocketTask {
    async fn run(mut self, queue: mpsc::Receiver<Queued>, closing: Arc<Notify>) {
        if let Err(error) = self.serve(queue, &closing).await {
            error!(error = format!("{error:#}"), "the socket cannot receive; the node stops");
        }
    }

    async fn serve(
        &mut self,
        mut queue: mpsc::Receiver<Queued>,
        closing: &Notify,
    ) -> anyhow::Result<()> {
        let mut backlog = Backlog::default();
        loop {
            let room = QUEUED_MESSAGES - backlog.messages.len();
            backlog.messages.extend(std::iter::from_fn(|| queue.try_recv().ok()).take(room));
            self.sink.counters.dropped_sending.add(backlog.drop_stale(self.max_wait) as u64);
            if let Some(next) = backlog.pop() {
                self.receive_what_has_arrived().await?;
                self.send(next).await;
                tokio::task::coop::consume_budget().await;
                continue;
            }
            tokio::select! {
                () = closing.notified() => queue.close(),
                next = queue.recv() => {
                    let Some(next) = next else { return Ok(()) };
                    backlog.messages.push_back(next);
                }
                received = self.socket.recv() => self.deliver(received?),
            }
        }
    }

    async fn receive_what_has_arrived(&mut self) -> anyhow::Result<()> {
        for _ in 0..RECEIVED_PER_SEND {
            tokio::select! {
                biased;
                received = self.socket.recv() => self.deliver(received?),
                () = std::future::ready(()) => break,
            }
        }
        Ok(())
    }

    fn deliver(&self, RecvOutcome { from_addr, envelope, .. }: RecvOutcome) {
        let path = reply_path_to(from_addr);
        self.sink.deliver(InboundMessage::new(envelope.message.into_bytes(), path));
    }

    async fn send(&mut self, Queued { to, message, .. }: Queued) {
        let len = message.len();
        let Err(error) = self.socket.send(to, ChitchatEnvelope::new(message)).await else {
            return self.sink.counters.sent(len);
        };
        self.sink.counters.dropped_sending.add(1);
        self.sink.failure("Socket::send failed");
        if let Some(summary) = self.sink.summary() {
            warn!(%to, error = format!("{error:#}"), "{summary}");
        }
    }
}

impl Drop for SocketTask {
    /// Stops the node, even if the socket has panicked.
    fn drop(&mut self) {
        self.sink.close();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peers_take_turns_and_each_keeps_its_order() {
        let mut backlog = Backlog::default();
        for (port, text) in [(1, "a1"), (1, "a2"), (1, "a3"), (2, "b1"), (2, "b2"), (3, "c1")] {
            backlog.messages.push_back(Queued {
                to: (Ipv4Addr::LOCALHOST, port).into(),
                message: text.into(),
                queued_at: Instant::now(),
            });
        }
        let sent: Vec<Bytes> = std::iter::from_fn(|| Some(backlog.pop()?.message)).collect();
        assert_eq!(sent, ["a1", "b1", "c1", "a2", "b2", "a3"]);
    }
}
