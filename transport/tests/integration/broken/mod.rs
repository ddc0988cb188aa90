//! A memory transport with a selected fault.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use chitchat_notary::{Notary, NotaryError, PublicKey, Signature};
use chitchat_transport::conformance::ConformanceFactory;
use chitchat_transport::memory::{MemoryNetwork, MemoryReceiver, MemorySender, MemoryTransport};
use chitchat_transport::{
    AddressFamily, Destination, Inbound, InboundMessage, InboxLimits, OpenError, OpenOptions,
    ReplyPath, Report, SendError, Transport, TransportReceiver, TransportSender, TransportStats,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    None,
    /// Allowed: a transport may count a message only when the peer has acknowledged it.
    CountsLate,
    MergesMessages,
    SplitsMessages,
    LosesEmptyMessages,
    IgnoresItsLimit,
    HidesItsLimit,
    PrefersMoreThanItsMaximum,
    CannotCarryItsMaximum,
    BlocksOnADeadPeer,
    DiesWithADeadPeer,
    PanicsOnADeadPeer,
    LosesMessagesWhenRecvIsCancelled,
    TryRecvReturnsNothing,
    RepliesToTheWrongAddress,
    NamesTheWrongPeer,
    SignsWithoutNamingPeers,
    FailsOnIpv6,
    QueuesWithoutBound,
    DropsWithoutCounting,
    RejectsWithoutCounting,
    CountsNothing,
    HidesItsPort,
    OpensTakenAddresses,
    LeavesHalfOpen,
    KeepsItsPort,
    KeepsItsPortWhenDropped,
    OutlivesItsSender,
    CloseDoesNothing,
    HangsInClose,
    RecvHangsAfterClose,
    DeliversGarbledBytes,
    NeverReports,
    BlamesTheWrongAddress,
    LimitsRefusals,
    TakesALivePeerForRefused,
    ReceivesNothingAfterGarbage,
    EndsAfterGarbage,
}

pub(crate) struct Factory {
    pub(crate) network: MemoryNetwork,
    pub(crate) fault: Fault,
    pub(crate) timeout: Duration,
}

impl ConformanceFactory for Factory {
    type Transport = Broken;

    fn transport(&self, _node_id: &str) -> Broken {
        let mut inner = self.network.transport().with_message_lens(1_400, 60_000);
        if self.fault == Fault::QueuesWithoutBound {
            let limits = InboxLimits { entries: usize::MAX, bytes: usize::MAX };
            inner = inner.with_receive_queue(limits);
        }
        Broken { inner, network: self.network.clone(), fault: self.fault }
    }

    fn listen_addr(&self, family: AddressFamily) -> Option<SocketAddr> {
        match family {
            AddressFamily::V4 => "127.0.0.1:0".parse().ok(),
            AddressFamily::V6 => "[::1]:0".parse().ok(),
        }
    }

    fn reports_unreachable(&self) -> bool {
        true
    }

    fn reports_refusals(&self) -> bool {
        true
    }

    fn dead_addr(&self) -> Option<(SocketAddr, Box<dyn std::any::Any + Send>)> {
        let addr = "127.0.0.1:7".parse().unwrap();
        self.network.refuse_at(addr);
        Some((addr, Box::new(())))
    }

    async fn inject_garbage(&self, to: SocketAddr, bytes: &[u8]) -> bool {
        let options = OpenOptions::new("c", "stranger", vec!["127.0.0.1:0".parse().unwrap()]);
        let (sender, _) = self.network.transport().open(options).await.unwrap();
        sender.send(&Destination::addr(to), Bytes::copy_from_slice(bytes)).is_ok()
    }

    fn patience(&self) -> Duration {
        self.timeout
    }
}

pub(crate) struct Broken {
    inner: MemoryTransport,
    network: MemoryNetwork,
    fault: Fault,
}

impl Transport for Broken {
    type Sender = BrokenSender;
    type Receiver = BrokenReceiver;

    async fn open(self, options: OpenOptions) -> Result<(Self::Sender, Self::Receiver), OpenError> {
        let Self { inner, network, fault } = self;
        let mut options = options;
        let first = options.listen[0];
        if fault == Fault::OpensTakenAddresses {
            // Opens only the first address instead of failing.
            options.listen.truncate(1);
        }
        let opened = inner.open(options).await;
        if opened.is_err() && fault == Fault::LeavesHalfOpen {
            hold(&network, vec![first]).await;
        }
        let (sender, receiver) = opened?;
        let sender = BrokenSender {
            inner: Some(sender),
            network,
            fault,
            held_back: Mutex::default(),
            is_dead: AtomicBool::new(false),
            stats_calls: AtomicUsize::new(0),
        };
        Ok((sender, BrokenReceiver { inner: receiver, fault, is_dead: false }))
    }
}

/// Reserves addresses forever.
async fn hold(network: &MemoryNetwork, addrs: Vec<SocketAddr>) {
    let options = OpenOptions::new("c", "leak", addrs);
    if let Ok(leaked) = network.transport().open(options).await {
        std::mem::forget(leaked);
    }
}

pub(crate) struct BrokenSender {
    /// `None` only during the drop.
    inner: Option<MemorySender>,
    network: MemoryNetwork,
    fault: Fault,
    held_back: Mutex<BytesMut>,
    is_dead: AtomicBool,
    stats_calls: AtomicUsize,
}

impl BrokenSender {
    fn inner(&self) -> &MemorySender {
        self.inner.as_ref().unwrap()
    }

    fn send_to_a_dead_peer(&self) -> Result<(), SendError> {
        match self.fault {
            Fault::BlocksOnADeadPeer => loop {
                std::thread::park();
            },
            Fault::PanicsOnADeadPeer => panic!("nobody listens there"),
            _ => self.is_dead.store(true, Ordering::SeqCst),
        }
        Ok(())
    }
}

impl TransportSender for BrokenSender {
    fn send(&self, to: &Destination, message: Bytes) -> Result<(), SendError> {
        let inner = self.inner();
        // The dead peer of `conformance/robustness.rs`.
        let goes_to_a_dead_peer = to.node_id().is_some_and(|id| &**id == "node-3");
        match self.fault {
            Fault::MergesMessages => {
                // Like a stream without framing: two writes, one read.
                let mut held_back = self.held_back.lock().unwrap();
                if held_back.is_empty() {
                    held_back.extend_from_slice(&message);
                    return Ok(());
                }
                held_back.extend_from_slice(&message);
                inner.send(to, held_back.split().freeze())
            }
            Fault::SplitsMessages => {
                let (first, second) = message.split_at(message.len() / 2);
                inner.send(to, Bytes::copy_from_slice(first))?;
                inner.send(to, Bytes::copy_from_slice(second))
            }
            Fault::LosesEmptyMessages if message.is_empty() => Ok(()),
            Fault::IgnoresItsLimit if message.len() > self.max_message_len() => Ok(()),
            Fault::HidesItsLimit => inner.send(to, message).map_err(|error| match error {
                SendError::TooLarge { len, .. } => SendError::TooLarge { len, limit: 0 },
                other => other,
            }),
            Fault::CannotCarryItsMaximum if message.len() == self.max_message_len() => Ok(()),
            Fault::BlocksOnADeadPeer | Fault::DiesWithADeadPeer | Fault::PanicsOnADeadPeer
                if goes_to_a_dead_peer =>
            {
                self.send_to_a_dead_peer()
            }
            Fault::DiesWithADeadPeer if self.is_dead.load(Ordering::SeqCst) => Ok(()),
            Fault::FailsOnIpv6 if to.addrs().iter().any(SocketAddr::is_ipv6) => Ok(()),
            Fault::RepliesToTheWrongAddress => match to.reply_path() {
                Some(path) => {
                    let wrong = SocketAddr::new(path.remote().ip(), 9);
                    inner.send(&Destination::reply(ReplyPath::new(wrong, 0)), message)
                }
                None => inner.send(to, message),
            },
            Fault::DeliversGarbledBytes => {
                inner.send(to, message.iter().map(|byte| byte ^ 1).collect())
            }
            _ => inner.send(to, message),
        }
    }

    fn preferred_message_len(&self) -> usize {
        match self.fault {
            Fault::PrefersMoreThanItsMaximum => self.max_message_len() + 1,
            _ => self.inner().preferred_message_len(),
        }
    }

    fn max_message_len(&self) -> usize {
        self.inner().max_message_len()
    }

    fn local_addrs(&self) -> Vec<SocketAddr> {
        let mut addrs = self.inner().local_addrs();
        if self.fault == Fault::HidesItsPort {
            addrs.iter_mut().for_each(|addr| addr.set_port(0));
        }
        addrs
    }

    fn notary(&self) -> Option<Arc<dyn Notary>> {
        (self.fault == Fault::SignsWithoutNamingPeers).then(|| Arc::new(KeylessNotary) as _)
    }

    fn stats(&self) -> TransportStats {
        let mut stats = self.inner().stats();
        match self.fault {
            Fault::CountsLate if self.stats_calls.fetch_add(1, Ordering::SeqCst) < 3 => {
                stats = TransportStats::default();
            }
            Fault::CountsNothing => stats = TransportStats::default(),
            Fault::DropsWithoutCounting => stats.dropped_receive_queue_full = 0,
            Fault::RejectsWithoutCounting => stats.rejected_too_large = 0,
            _ => {}
        }
        stats
    }

    async fn close(&self) {
        let addrs = self.inner().local_addrs();
        if self.fault == Fault::HangsInClose {
            // Waits forever for a confirmation by the peer.
            std::future::pending::<()>().await;
        }
        if self.fault != Fault::CloseDoesNothing {
            self.inner().close().await;
        }
        if self.fault == Fault::KeepsItsPort {
            hold(&self.network, addrs).await;
        }
    }
}

impl Drop for BrokenSender {
    fn drop(&mut self) {
        let outlives = [Fault::OutlivesItsSender, Fault::KeepsItsPortWhenDropped];
        if outlives.contains(&self.fault) {
            // Leaks the socket, like a task that is never stopped.
            std::mem::forget(self.inner.take());
        }
    }
}

pub(crate) struct BrokenReceiver {
    inner: MemoryReceiver,
    fault: Fault,
    is_dead: bool,
}

impl BrokenReceiver {
    fn spoil(&mut self, inbound: Inbound) -> Option<Inbound> {
        match (self.fault, inbound) {
            (Fault::NeverReports, Inbound::Report(_)) => None,
            (
                Fault::BlamesTheWrongAddress,
                Inbound::Report(Report::Unreachable { node_id, mut addr, reason }),
            ) => {
                addr.set_port(9);
                Some(Inbound::Report(Report::Unreachable { node_id, addr, reason }))
            }
            (Fault::LimitsRefusals, refusal @ Inbound::Refused { .. }) => {
                (!std::mem::replace(&mut self.is_dead, true)).then_some(refusal)
            }
            (Fault::TakesALivePeerForRefused, Inbound::Refused { addr, .. }) => {
                Some(Inbound::Refused { node_id: "node-2".into(), addr })
            }
            (Fault::NamesTheWrongPeer, Inbound::Message(message)) => {
                Some(Inbound::Message(message.with_peer("somebody".into())))
            }
            (
                Fault::ReceivesNothingAfterGarbage | Fault::EndsAfterGarbage,
                Inbound::Message(InboundMessage { bytes, .. }),
            ) if bytes.starts_with(b"GET") => {
                self.is_dead = true;
                None
            }
            (Fault::ReceivesNothingAfterGarbage, _) if self.is_dead => None,
            (_, inbound) => Some(inbound),
        }
    }
}

impl TransportReceiver for BrokenReceiver {
    async fn recv(&mut self) -> Option<Inbound> {
        loop {
            if self.is_dead && self.fault == Fault::EndsAfterGarbage {
                return None;
            }
            let inbound = match self.inner.recv().await {
                // Like a task that still holds the other end of the queue.
                None if self.fault == Fault::RecvHangsAfterClose => std::future::pending().await,
                inbound => inbound?,
            };
            if self.fault == Fault::LosesMessagesWhenRecvIsCancelled {
                tokio::task::yield_now().await;
            }
            if let Some(inbound) = self.spoil(inbound) {
                return Some(inbound);
            }
        }
    }

    fn try_recv(&mut self) -> Option<Inbound> {
        if self.fault == Fault::TryRecvReturnsNothing {
            return None;
        }
        self.inner.try_recv()
    }
}

#[derive(Debug)]
struct KeylessNotary;

impl Notary for KeylessNotary {
    fn issue(&self, _: &[u8]) -> Result<Vec<u8>, NotaryError> {
        Err(NotaryError::Unavailable { reason: "no key".into() })
    }

    fn sign(&self, _: &[u8]) -> Option<Signature> {
        None
    }

    fn admit(&self, _: &str, _: &[u8], _: &[u8], _: Duration) -> Result<PublicKey, NotaryError> {
        Err(NotaryError::Unavailable { reason: "no key".into() })
    }

    fn verify(&self, _: &PublicKey, _: &[u8], _: &Signature) -> bool {
        false
    }
}
