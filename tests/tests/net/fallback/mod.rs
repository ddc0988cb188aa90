//! The `auto` transport behind firewalls. The sockets are real, and the time is virtual.

mod gateway;
mod nodes;
mod paths;
mod trust;

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use chitchat::auto::AutoTransport;
use chitchat::tls::ClusterCa;
use chitchat::transport::connections::ConnectionSender;
use chitchat::transport::{
    Destination, Inbound, Inbox, OpenOptions, Transport, TransportReceiver, TransportSender,
};
use chitchat_test_support::clock::pace;
use chitchat_test_support::wait::holds_within;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::secure::harness::{CLUSTER, GUARD, identity};

const QUIC: &str = "quic";
const TCP: &str = "tcp-tls";
const REQUEST: Bytes = Bytes::from_static(b"request");
const REPLY: Bytes = Bytes::from_static(b"reply");

/// An open transport that answers requests, and records all else that it receives.
struct End {
    sender: Arc<ConnectionSender>,
    received: Arc<Mutex<Vec<Inbound>>>,
    _task: JoinSet<()>,
}

impl End {
    async fn auto(ca: &ClusterCa, node_id: &str) -> Self {
        Self::open(AutoTransport::new(identity(ca, node_id)), node_id).await
    }

    async fn open(
        transport: impl Transport<Sender = ConnectionSender, Receiver = Inbox>,
        node_id: &str,
    ) -> Self {
        let options = OpenOptions::new(CLUSTER, node_id, vec!["127.0.0.1:0".parse().unwrap()]);
        let (sender, inbox) = transport.open(options).await.unwrap();
        let sender = Arc::new(sender);
        let received = Arc::default();
        let mut task = JoinSet::new();
        task.spawn(answer(Arc::clone(&sender), inbox, Arc::clone(&received)));
        Self { sender, received, _task: task }
    }

    fn addr(&self) -> SocketAddr {
        self.sender.local_addrs()[0]
    }

    fn count(&self, matches: impl Fn(&Inbound) -> bool) -> usize {
        self.received.lock().unwrap().iter().filter(|inbound| matches(inbound)).count()
    }

    fn replies(&self) -> usize {
        self.count(|inbound| matches!(inbound, Inbound::Message(_)))
    }

    fn refusals(&self) -> usize {
        self.count(|inbound| matches!(inbound, Inbound::Refused { .. }))
    }

    fn uses(&self, node_id: &str, transport: &str) -> bool {
        self.sender.stats().peer_transports.get(node_id).is_some_and(|name| name == transport)
    }

    /// Repeats a request, as gossip does, until the condition holds.
    async fn ask_until(&self, to: &Destination, what: &str, holds: impl Fn() -> bool) {
        let has_held = holds_within(GUARD, async || {
            self.sender.send(to, REQUEST).unwrap();
            sleep(Duration::from_millis(50)).await;
            holds()
        });
        assert!(has_held.await, "{what}: {:?}", self.sender.stats());
    }

    /// Waits until a node answers over this transport.
    async fn reach(&self, node_id: &str, addr: SocketAddr, transport: &str) {
        let to = Destination::node(node_id, [addr]);
        self.ask_until(&to, transport, || self.uses(node_id, transport)).await;
        let before = self.replies();
        self.ask_until(&to, "a reply", || self.replies() > before).await;
    }
}

async fn answer(
    sender: Arc<ConnectionSender>,
    mut inbox: Inbox,
    received: Arc<Mutex<Vec<Inbound>>>,
) {
    while let Some(inbound) = inbox.recv().await {
        match inbound {
            Inbound::Message(message) if message.bytes == REQUEST => {
                // The connection may have ended meanwhile.
                let _ = sender.send(&Destination::reply(message.from), REPLY);
            }
            other => received.lock().unwrap().push(other),
        }
    }
}

fn new_ca() -> ClusterCa {
    ClusterCa::generate(CLUSTER).unwrap()
}
