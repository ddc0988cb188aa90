//! Helpers that the checks share, to open nodes and deliver messages.

use std::any::Any;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::{ConformanceFactory, ConformanceFailure};
use crate::addr::AddressFamily;
use crate::contract::{OpenOptions, Transport, TransportReceiver, TransportSender};
use crate::destination::Destination;
use crate::error::SendError;
use crate::inbound::{Inbound, InboundMessage};

/// Lost messages are sent again after this time.
pub(super) const RESEND_AFTER: Duration = Duration::from_millis(200);

type SenderOf<F> = <<F as ConformanceFactory>::Transport as Transport>::Sender;
type ReceiverOf<F> = <<F as ConformanceFactory>::Transport as Transport>::Receiver;

/// An open instance of the transport under test.
pub(super) struct Node<F: ConformanceFactory> {
    pub(super) id: Arc<str>,
    pub(super) sender: Arc<SenderOf<F>>,
    pub(super) receiver: ReceiverOf<F>,
    /// False if the port belongs to a server that the factory has started.
    pub(super) owns_port: bool,
}

impl<F: ConformanceFactory> Node<F> {
    pub(super) fn destination(&self) -> Destination {
        Destination::node(Arc::clone(&self.id), self.sender.local_addrs())
    }

    /// Returns the node's only listen address.
    pub(super) fn addr(&self) -> Result<SocketAddr, ConformanceFailure> {
        let addrs = self.sender.local_addrs();
        match addrs[..] {
            [addr] if addr.port() != 0 => Ok(addr),
            _ => Err(ConformanceFailure::new(format_args!(
                "local_addrs() returned {addrs:?}, expected exactly one address, with a port \
                 other than 0: return the socket's local address after binding it"
            ))),
        }
    }
}

/// The state of one run of a check. It records every message that was sent, so that receiving any
/// other message fails the check.
pub(super) struct Harness<'a, F> {
    pub(super) factory: &'a F,
    sent: Vec<Bytes>,
    /// Whether messages that were never sent may arrive, because the check injects raw bytes.
    pub(super) tolerates_garbage: bool,
    pub(super) deadline: Instant,
}

impl<'a, F: ConformanceFactory> Harness<'a, F> {
    pub(super) fn new(factory: &'a F) -> Self {
        let deadline = Instant::now() + factory.patience();
        Self { factory, sent: Vec::new(), tolerates_garbage: false, deadline }
    }

    pub(super) fn listen_addr(&self) -> Result<SocketAddr, ConformanceFailure> {
        let family = self.factory.family();
        self.factory.listen_addr(family).ok_or_else(|| {
            ConformanceFailure::new(format_args!(
                "the factory's listen_addr() returned None for {family}, expected an address to \
                 run the suite on: return one, or choose another family()"
            ))
        })
    }

    pub(super) async fn open(&self, id: &str) -> Result<Node<F>, ConformanceFailure> {
        self.open_at(id, self.listen_addr()?).await
    }

    pub(super) async fn open_at(
        &self,
        id: &str,
        addr: SocketAddr,
    ) -> Result<Node<F>, ConformanceFailure> {
        let id: Arc<str> = id.into();
        let transport = self.factory.transport(&id);
        let server = self.factory.start_server(&transport, addr);

        let options =
            OpenOptions::new("conformance", Arc::clone(&id), vec![server.unwrap_or(addr)]);
        let (sender, receiver) = transport.open(options).await.map_err(|error| {
            ConformanceFailure::new(format_args!(
                "cannot open {id} at {addr}: {error}; expected open to succeed: if an earlier \
                 transport used this port, check that closing or dropping it releases the port"
            ))
        })?;
        Ok(Node { id, sender: Arc::new(sender), receiver, owns_port: server.is_none() })
    }

    /// Returns an address where nothing listens, and the factory's guard that reserves it, if it
    /// has one.
    pub(super) async fn dead_addr(
        &self,
        id: &str,
    ) -> Result<(SocketAddr, Option<Box<dyn Any + Send>>), ConformanceFailure> {
        if let Some((addr, reservation)) = self.factory.dead_addr() {
            return Ok((addr, Some(reservation)));
        }

        let node = self.open(id).await?;
        let addr = node.addr()?;
        node.sender.close().await;
        Ok((addr, None))
    }

    /// Remembers that a message was sent and may arrive.
    pub(super) fn note(&mut self, message: &Bytes) {
        if !self.sent.contains(message) {
            self.sent.push(message.clone());
        }
    }

    /// Returns the next message, skipping reports; `None` if nothing arrives for `wait`.
    pub(super) async fn receive(
        &self,
        node: &mut Node<F>,
        wait: Duration,
    ) -> Result<Option<InboundMessage>, ConformanceFailure> {
        loop {
            match timeout(wait, node.receiver.recv()).await {
                Err(_) => return Ok(None),
                Ok(None) => {
                    return Err(ended_early());
                }
                Ok(Some(Inbound::Message(message))) => {
                    self.check_known(&message)?;
                    return Ok(Some(message));
                }
                Ok(Some(_)) => {}
            }
        }
    }

    /// Fails if `message` is not one of those that were sent.
    pub(super) fn check_known(&self, message: &InboundMessage) -> Result<(), ConformanceFailure> {
        if self.tolerates_garbage || self.sent.contains(&message.bytes) {
            return Ok(());
        }
        Err(ConformanceFailure::new(format_args!(
            "received a message of {} bytes that matches none that was sent: preserve message \
             boundaries and contents, so that each send arrives as one identical message",
            message.bytes.len()
        )))
    }

    /// Sends a message repeatedly until it arrives.
    pub(super) async fn deliver(
        &mut self,
        from: &Node<F>,
        to: &Destination,
        receiver: &mut Node<F>,
        message: Bytes,
    ) -> Result<InboundMessage, ConformanceFailure> {
        self.note(&message);
        while Instant::now() < self.deadline {
            self.send_off_thread(from, to, &message).await?;
            while let Some(arrived) = self.receive(receiver, RESEND_AFTER).await? {
                if arrived.bytes == message {
                    check_peer(&arrived, &from.id, receiver.sender.notary().is_some())?;
                    return Ok(arrived);
                }
            }
        }

        Err(ConformanceFailure::new(format_args!(
            "a message of {} bytes from {} to {} did not arrive within the factory's patience(), \
             despite repeated sends; expected delivery between open transports, even after \
             garbage or a dead peer",
            message.len(),
            from.id,
            receiver.id
        )))
    }

    /// Sends from another thread, so that a blocking `send` fails the check instead of hanging it.
    /// `QueueFull` counts as success.
    pub(super) async fn send_off_thread(
        &self,
        from: &Node<F>,
        to: &Destination,
        message: &Bytes,
    ) -> Result<(), ConformanceFailure> {
        let (done, returned) = oneshot::channel();
        let sender = Arc::clone(&from.sender);
        let to = to.clone();
        let message = message.clone();
        let runtime = tokio::runtime::Handle::current();

        std::thread::spawn(move || {
            let _context = runtime.enter();
            let result = sender.send(&to, message);
            // Release this reference first: the check may drop the sender next, and expects that to
            // close the transport.
            drop(sender);
            // After a timeout, the check no longer waits for the result.
            let _ = done.send(result);
        });

        match timeout(self.factory.patience(), returned).await {
            Ok(Ok(Ok(()) | Err(SendError::QueueFull))) => Ok(()),
            Ok(Ok(Err(error))) => Err(ConformanceFailure::new(format_args!(
                "send failed: {error}; expected Ok or QueueFull: queue the message, and drop it \
                 later if the peer is unreachable"
            ))),
            Ok(Err(_)) => Err(ConformanceFailure::new(
                "send panicked, expected Ok or QueueFull: it may be called from any thread that \
                 has entered the runtime",
            )),
            Err(_) => Err(ConformanceFailure::new(
                "send blocked for the factory's patience(), expected it to return at once: it \
                 must only enqueue, and return QueueFull if there is no room",
            )),
        }
    }

    /// Exchanges messages between two nodes, in both directions.
    pub(super) async fn exchange(
        &mut self,
        one: &mut Node<F>,
        other: &mut Node<F>,
    ) -> Result<(), ConformanceFailure> {
        let to_other = other.destination();
        let to_one = one.destination();
        self.deliver(one, &to_other, other, pattern(100, 1)).await?;
        self.deliver(other, &to_one, one, pattern(100, 2)).await?;
        Ok(())
    }

    /// Repeats a check of counters until it passes or times out. A transport may count a message
    /// after it has arrived, for example when it is acknowledged.
    pub(super) async fn until_counted(
        &self,
        check: impl Fn() -> Result<(), ConformanceFailure>,
    ) -> Result<(), ConformanceFailure> {
        let deadline = Instant::now() + self.factory.patience();
        while check().is_err() && Instant::now() < deadline {
            sleep(Duration::from_millis(10)).await;
        }
        check()
    }

    /// Returns where to listen for IPv4 and IPv6, if supported.
    pub(super) fn listen_addrs(&self) -> (Option<SocketAddr>, Option<SocketAddr>) {
        let of = |family| self.factory.listen_addr(family);
        (of(AddressFamily::V4), of(AddressFamily::V6))
    }
}

/// Returns the failure for a `recv` that returned `None` while the transport was open.
pub(super) fn ended_early() -> ConformanceFailure {
    ConformanceFailure::new(
        "recv returned None while the transport was open: return None only after close or after \
         the sender is dropped, never because of an error or a peer",
    )
}

/// Checks that a message's verified peer is its actual sender. With a notary, every message must
/// have one.
fn check_peer(
    message: &InboundMessage,
    sender: &str,
    has_notary: bool,
) -> Result<(), ConformanceFailure> {
    match message.peer.as_deref() {
        Some(peer) if peer != sender => Err(ConformanceFailure::new(format_args!(
            "a message from {sender} has the verified peer {peer}, expected {sender} or None: set \
             `peer` only to the node id that the sender's credentials prove"
        ))),
        None if has_notary => Err(ConformanceFailure::new(format_args!(
            "the transport has a notary, but a message from {sender} has no verified peer, so a \
             node would drop it: authenticate the sender and call InboundMessage::with_peer, or \
             return None from notary()"
        ))),
        _ => Ok(()),
    }
}

/// Returns `len` pseudo-random bytes that depend on `salt`.
pub(super) fn pattern(len: usize, salt: u64) -> Bytes {
    let mut state = (len as u64).wrapping_add(salt << 32) | 1;
    (0..len)
        .map(|_| {
            // The multiplier of Knuth's MMIX generator; any would do.
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            state.to_be_bytes()[0]
        })
        .collect()
}
