//! A transport that falsifies what its node says about another one.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use chitchat::protocol::message::{Content, Message};
use chitchat::protocol::wire::DecodeLimits;
use chitchat::protocol::{DeltaEntry, DeltaOp, Head, LogDelta, Notary};
use chitchat::quic::QuicTransport;
use chitchat::transport::{
    Destination, OpenError, OpenOptions, SendError, Transport, TransportSender, TransportStats,
};
use tokio::sync::watch;

/// A false claim about bob.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lie {
    None,
    Price,
    Silence,
    Left,
    Invented,
}

impl Lie {
    pub(crate) const ALL: [Lie; 4] = [Lie::Price, Lie::Silence, Lie::Left, Lie::Invented];
}

impl fmt::Display for Lie {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Lie::None => "nothing wrong",
            Lie::Price => "that bob's price is 1",
            Lie::Silence => "that bob has no price",
            Lie::Left => "that bob has left",
            Lie::Invented => "that there are thirty other nodes",
        })
    }
}

/// QUIC, with the current lie in all messages.
pub(crate) struct Forger {
    pub(crate) inner: QuicTransport,
    pub(crate) lie: watch::Receiver<Lie>,
}

impl Transport for Forger {
    type Sender = ForgingSender;
    type Receiver = <QuicTransport as Transport>::Receiver;

    async fn open(self, options: OpenOptions) -> Result<(Self::Sender, Self::Receiver), OpenError> {
        let cluster_id = options.cluster_id.clone();
        let (inner, receiver) = self.inner.open(options).await?;
        Ok((ForgingSender { inner, lie: self.lie, cluster_id }, receiver))
    }
}

pub(crate) struct ForgingSender {
    inner: <QuicTransport as Transport>::Sender,
    lie: watch::Receiver<Lie>,
    cluster_id: Arc<str>,
}

impl ForgingSender {
    fn forge(&self, message: &[u8]) -> Option<Vec<u8>> {
        let mut message = Message::decode(message, &DecodeLimits::default()).ok()?;
        let Content::Gossip(gossip) = &mut message.content else { return None };
        let at = gossip.give.iter().position(|log| log.node_id == "bob")?;
        match *self.lie.borrow() {
            Lie::None => return None,
            Lie::Price => {
                for entry in gossip.give[at].entries.iter_mut().filter(|it| it.key == "price") {
                    entry.op = DeltaOp::Set { value: "1".into(), lease: None };
                }
            }
            Lie::Silence => gossip.give[at].entries.retain(|it| it.key != "price"),
            Lie::Left => {
                let log = self.invent(&gossip.give[at], "bob", ("\0status", "left"));
                gossip.give[at] = log;
            }
            Lie::Invented => {
                let bob = gossip.give.remove(at);
                let invent = |number| self.invent(&bob, &format!("node-{number}"), ("price", "1"));
                gossip.give.extend((0..30).map(invent));
            }
        }
        Some(message.encode())
    }

    /// A log with one key, signed with mallory's own key.
    fn invent(
        &self,
        like: &LogDelta<'_>,
        node_id: &str,
        (key, value): (&str, &str),
    ) -> LogDelta<'static> {
        let op = DeltaOp::Set { value: value.to_owned().into(), lease: None };
        let entries = vec![DeltaEntry { key: key.to_owned().into(), version: 1, op }];
        let mut log = LogDelta {
            node_id: node_id.to_owned().into(),
            incarnation: like.incarnation,
            heartbeat: like.heartbeat,
            age: like.age,
            credential: None,
            head: Head::of_state(1, &entries),
            from: 0,
            to: 1,
            kept: Vec::new(),
            entries,
        };
        if let Some(notary) = self.inner.notary() {
            // Without a credential, nodes would only ignore it.
            let _ = log.sign(&self.cluster_id, &*notary);
        }
        log
    }
}

impl TransportSender for ForgingSender {
    fn send(&self, to: &Destination, message: Bytes) -> Result<(), SendError> {
        let forged = self.forge(&message).map(Bytes::from);
        self.inner.send(to, forged.unwrap_or(message))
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
