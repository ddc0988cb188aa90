//! A member with a valid certificate that says whatever a test wants, over a real transport.

use std::net::Ipv4Addr;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use chitchat::ChitchatHandle;
use chitchat::transport::{
    Destination, Inbound, OpenOptions, Transport, TransportReceiver, TransportSender,
};
use chitchat_protocol::LogDelta;
use chitchat_protocol::message::{Content, Message};
use chitchat_protocol::wire::DecodeLimits;
use chitchat_simulation::Puppet;
use tokio::time::timeout;

/// Requests are first repeated after this time, because messages can be lost.
const PATIENCE: Duration = Duration::from_millis(200);

/// The liar of the simulation, with a real transport.
pub struct MaliciousMember<T: Transport> {
    /// Creates its messages.
    pub puppet: Puppet,
    sender: T::Sender,
    receiver: T::Receiver,
}

impl<T: Transport> std::fmt::Debug for MaliciousMember<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MaliciousMember").field("puppet", &self.puppet).finish_non_exhaustive()
    }
}

impl<T: Transport> MaliciousMember<T> {
    /// Opens the transport on a free port of 127.0.0.1.
    ///
    /// # Panics
    ///
    /// If the transport cannot be opened.
    pub async fn open(transport: T, cluster_id: &str, node_id: &str) -> Self {
        let listen = vec![(Ipv4Addr::LOCALHOST, 0).into()];
        let opened = transport.open(OpenOptions::new(cluster_id, node_id, listen)).await;
        let (sender, receiver) = opened.expect("a free port");
        let mut puppet = Puppet::new(node_id, 0);
        cluster_id.clone_into(&mut puppet.cluster_id);
        puppet.addr = sender.local_addrs()[0];
        puppet.notary = sender.notary();
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        puppet.incarnation.generation_id = u64::try_from(now.as_millis()).unwrap_or_default();
        MaliciousMember { puppet, sender, receiver }
    }

    fn send(&self, node: &ChitchatHandle, message: Vec<u8>) {
        let to = Destination::node(&*node.id().node_id, node.local_addrs().iter().copied());
        // Errors are like lost messages.
        let _ = self.sender.send(&to, Bytes::from(message));
    }

    /// Requests everything that a node knows, until it replies, and returns the logs. After that,
    /// [`MaliciousMember::send_logs`] can complete the exchange.
    ///
    /// # Panics
    ///
    /// If the transport has ended.
    pub async fn request_logs(&mut self, node: &ChitchatHandle) -> Vec<LogDelta<'static>> {
        let mut patience = PATIENCE;
        loop {
            self.puppet.heartbeat += 1;
            let request = self.puppet.request(Vec::new());
            self.send(node, request);
            if let Ok(logs) = timeout(patience, self.reply()).await {
                return logs;
            }
            patience += PATIENCE;
        }
    }

    /// All parts of the reply to the last request.
    async fn reply(&mut self) -> Vec<LogDelta<'static>> {
        let mut logs = Vec::new();
        let mut received = 0;
        let mut count = None;
        while count != Some(received) {
            let inbound = self.receiver.recv().await.expect("the transport is open");
            let Inbound::Message(inbound) = inbound else { continue };
            let message = Message::decode(&inbound.bytes, &DecodeLimits::default());
            let Ok(Message { header, content: Content::Gossip(gossip) }) = message else {
                continue;
            };
            if header.echo == self.puppet.nonce {
                self.puppet.token = header.nonce;
                received += 1;
                count = gossip.part.last.then_some(gossip.part.index + 1).or(count);
                logs.extend(gossip.give.into_iter().map(LogDelta::into_owned));
            }
        }
        logs
    }

    /// Sends parts of logs as the end of an exchange, like a node that has what the other lacks.
    pub fn send_logs(&self, node: &ChitchatHandle, logs: Vec<LogDelta<'static>>) {
        self.send(node, self.puppet.follow_up(logs));
    }
}
