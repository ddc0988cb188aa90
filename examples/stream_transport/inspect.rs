//! Wraps any transport, and counts its messages by kind.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use chitchat::protocol::message::Content;
use chitchat::protocol::wire::{DecodeLimits, Packet};
use chitchat::transport::{
    Destination, Inbound, Notary, OpenError, OpenOptions, SendError, Transport, TransportReceiver,
    TransportSender, TransportStats,
};

/// The kind of a message, and the number of key-values that begin in it.
fn classify(bytes: &[u8]) -> (&'static str, usize) {
    let Ok(packet) = Packet::decode(bytes, &DecodeLimits::default()) else {
        return ("not a message", 0);
    };
    let Some(message) = packet.message() else { return ("unsupported", 0) };
    let Content::Gossip(gossip) = &message.content else { return ("rejected", 0) };
    let kind = match (gossip.is_reply, gossip.wants) {
        (true, _) => "reply",
        (false, 0) if message.header.echo == 0 => "push",
        // The third message of an exchange, which echoes the token in the reply.
        (false, 0) => "follow-up",
        (false, _) => "request",
    };
    let entries: usize = gossip.give.iter().map(|delta| delta.entries.len()).sum();
    let continues_a_value = packet.piece().is_some_and(|(offset, _total)| offset > 0);
    (kind, entries.saturating_sub(usize::from(continues_a_value)))
}

#[derive(Debug, Default)]
pub(crate) struct Counts {
    /// Messages accepted for sending, by kind.
    pub(crate) sent: BTreeMap<&'static str, usize>,
    /// Messages delivered to a node, by kind.
    pub(crate) received: BTreeMap<&'static str, usize>,
    /// Key-values, including deletions, in received messages.
    pub(crate) entries: usize,
}

/// The counts of all transports that share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Tally(Arc<Mutex<Counts>>);

impl Tally {
    pub(crate) fn counts(&self) -> MutexGuard<'_, Counts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn count_received(&self, inbound: &Inbound) {
        let Inbound::Message(message) = inbound else { return };
        let (kind, entries) = classify(&message.bytes);
        let mut counts = self.counts();
        *counts.received.entry(kind).or_default() += 1;
        counts.entries += entries;
    }
}

/// A transport, or one of its halves, whose messages are counted.
#[derive(Debug)]
pub(crate) struct Inspected<T> {
    pub(crate) inner: T,
    tally: Tally,
}

impl<T> Inspected<T> {
    pub(crate) fn new(inner: T, tally: &Tally) -> Self {
        Self { inner, tally: tally.clone() }
    }
}

impl<T: Transport> Transport for Inspected<T> {
    type Sender = Inspected<T::Sender>;
    type Receiver = Inspected<T::Receiver>;

    async fn open(self, options: OpenOptions) -> Result<(Self::Sender, Self::Receiver), OpenError> {
        let (sender, receiver) = self.inner.open(options).await?;
        Ok((Inspected::new(sender, &self.tally), Inspected::new(receiver, &self.tally)))
    }
}

impl<R: TransportReceiver> TransportReceiver for Inspected<R> {
    // Cancel-safe, because it never waits while it holds a message.
    async fn recv(&mut self) -> Option<Inbound> {
        self.inner.recv().await.inspect(|inbound| self.tally.count_received(inbound))
    }

    fn try_recv(&mut self) -> Option<Inbound> {
        self.inner.try_recv().inspect(|inbound| self.tally.count_received(inbound))
    }
}

// Without `notary`, for example, the node would neither sign nor verify.
#[deny(clippy::missing_trait_methods)]
impl<S: TransportSender> TransportSender for Inspected<S> {
    fn send(&self, to: &Destination, message: Bytes) -> Result<(), SendError> {
        let (kind, _) = classify(&message);
        self.inner.send(to, message)?;
        *self.tally.counts().sent.entry(kind).or_default() += 1;
        Ok(())
    }

    fn preferred_message_len(&self) -> usize {
        self.inner.preferred_message_len()
    }

    fn max_message_len(&self) -> usize {
        self.inner.max_message_len()
    }

    fn peer_capacity(&self) -> Option<usize> {
        self.inner.peer_capacity()
    }

    fn max_connections(&self) -> Option<usize> {
        self.inner.max_connections()
    }

    fn local_addrs(&self) -> Vec<SocketAddr> {
        self.inner.local_addrs()
    }

    fn uses_host_network(&self) -> bool {
        self.inner.uses_host_network()
    }

    fn notary(&self) -> Option<Arc<dyn Notary>> {
        self.inner.notary()
    }

    fn stats(&self) -> TransportStats {
        self.inner.stats()
    }

    async fn close(&self) {
        self.inner.close().await;
    }
}
