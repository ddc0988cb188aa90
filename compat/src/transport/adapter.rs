//! Runs a native node on a program's [`Socket`].
//!
//! The node's `send` must not wait, and a socket cannot send while it receives. So one task owns
//! the socket, and alternates between both:
//!
//! ```text
//! node ── backlog ──► task ── Socket::send
//!      ◄── inbox ────      ◄── Socket::recv
//! ```
//!
//! A program's `send` may be slower than the node, but heartbeats must not pile up in either
//! direction. So the task receives what has arrived before each send, and the [`Backlog`] drops
//! stale messages.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use chitchat::bytes::Bytes;
use chitchat::protocol::LinkLimits;
use chitchat::transport::{
    self as native, Destination, EventSink, InboundMessage, Inbox, InboxLimits, OpenError,
    OpenOptions, ReplyPath, SendError, TransportSender, TransportStats,
};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tracing::{Instrument as _, error, warn};

use super::backlog::Backlog;
use super::{RecvOutcome, Socket};
use crate::ChitchatEnvelope;

/// What a socket may add to the longest message: enough for a nonce, a tag and a signature.
const SOCKET_OVERHEAD: usize = 256;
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

/// The state that the sender shares with the socket's task.
struct Shared {
    sink: EventSink,
    backlog: Mutex<Backlog>,
    /// Notified when a message is queued, or the sink is closed.
    wake_task: Notify,
}

impl Shared {
    fn backlog(&self) -> MutexGuard<'_, Backlog> {
        self.backlog.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl native::Transport for Adapter {
    type Sender = Sender;
    type Receiver = Inbox;

    async fn open(self, _options: OpenOptions) -> Result<(Sender, Inbox), OpenError> {
        let bound = self.socket.local_addr().map_err(|error| OpenError::Config(error.into()))?;
        let (inbox_sender, inbox) = native::inbox(InboxLimits::default());
        let shared = Arc::new(Shared {
            sink: EventSink::new(inbox_sender),
            backlog: Mutex::new(Backlog::new(self.gossip_interval)),
            wake_task: Notify::new(),
        });

        let socket_task = SocketTask { socket: self.socket, shared: Arc::clone(&shared) };
        let mut task = JoinSet::new();
        task.spawn(socket_task.run().in_current_span());
        Ok((Sender { bound, shared, task: task.into() }, inbox))
    }
}

pub(super) struct Sender {
    bound: SocketAddr,
    shared: Arc<Shared>,
    /// Aborts the task when the sender is dropped.
    task: tokio::sync::Mutex<JoinSet<()>>,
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
        self.shared.sink.may_send(message.len(), self.max_message_len())?;

        let queued = match self.addr_of(to) {
            Some(to) => self.shared.backlog().push(to, message),
            None => Err(SendError::NoUsableAddress),
        };
        match &queued {
            Ok(()) => self.shared.wake_task.notify_one(),
            Err(error) => self.shared.sink.counters.rejected(error),
        }
        queued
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
        self.shared.sink.stats()
    }

    async fn close(&self) {
        self.shared.sink.close();
        self.shared.wake_task.notify_one();

        let mut task = self.task.lock().await;
        tokio::time::timeout(CLOSE_TIMEOUT, task.join_next()).await.ok();
        task.shutdown().await;
    }
}

/// The task that owns the socket.
struct SocketTask {
    socket: Box<dyn Socket>,
    shared: Arc<Shared>,
}

impl SocketTask {
    /// Serves the socket, and then flushes the backlog.
    async fn run(mut self) {
        if let Err(error) = self.serve().await {
            error!(error = format!("{error:#}"), "the socket cannot receive; the node stops");
            self.shared.sink.close();
        }

        // A program that shuts down may drop its receiving half first, and can then still send.
        while let Some((to, message)) = self.next_message() {
            self.send(to, message).await;
        }
    }

    /// Sends and receives until the transport closes, or the socket fails to receive.
    async fn serve(&mut self) -> anyhow::Result<()> {
        while !self.shared.sink.is_closed() {
            if let Some((to, message)) = self.next_message() {
                // The message has left the backlog, so send it even if receiving fails.
                let received = self.receive_what_has_arrived().await;
                self.send(to, message).await;
                received?;
                continue;
            }

            tokio::select! {
                () = self.shared.wake_task.notified() => {}
                received = self.socket.recv() => self.deliver(received?),
            }
        }
        Ok(())
    }

    fn next_message(&self) -> Option<(SocketAddr, Bytes)> {
        self.shared.backlog().pop(&self.shared.sink.counters.dropped_sending)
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
        self.shared.sink.deliver(InboundMessage::new(envelope.message.into_bytes(), path));
    }

    async fn send(&mut self, to: SocketAddr, message: Bytes) {
        // A program's `send` may never yield.
        tokio::task::coop::consume_budget().await;

        let len = message.len();
        let Err(error) = self.socket.send(to, ChitchatEnvelope::new(message)).await else {
            return self.shared.sink.counters.sent(len);
        };

        self.shared.sink.counters.dropped_sending.add(1);
        self.shared.sink.failure("Socket::send failed");
        if let Some(summary) = self.shared.sink.summary() {
            warn!(%to, error = format!("{error:#}"), "{summary}");
        }
    }
}

impl Drop for SocketTask {
    /// Stops the node, even if the socket has panicked.
    fn drop(&mut self) {
        self.shared.sink.close();
    }
}

#[cfg(test)]
mod tests;
