//! Revocation over a transport that has certificates but does not use `connections`.
//! `docs/custom-transports.md` refers to `forward_credentials`.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chitchat::tls::{ClusterCa, CredentialsEvent, NodeTls, TlsConfig};
use chitchat::transport::memory::{MemoryNetwork, MemoryReceiver, MemorySender, MemoryTransport};
use chitchat::transport::{
    CredentialsReport, Destination, Inbound, Inbox, InboxLimits, InboxSender, Notary, OpenError,
    OpenOptions, Report, SendError, Transport, TransportReceiver, TransportSender, TransportStats,
    inbox,
};
use chitchat::{ChitchatConfig, ChitchatHandle};
use chitchat_test_support::text::incompressible;
use tokio::task::JoinSet;
use tokio::time::sleep;

/// Abort this task when the transport closes, because the receiver ends only after all senders have
/// been dropped.
async fn forward_credentials(tls: NodeTls, inbox: InboxSender) {
    let mut deliveries = JoinSet::new();
    let forward = |event| {
        let report = match event {
            CredentialsEvent::Reloaded { not_after } => CredentialsReport::Reloaded { not_after },
            CredentialsEvent::ReloadFailed { reason } => CredentialsReport::ReloadFailed { reason },
            CredentialsEvent::Expiring { not_after } => CredentialsReport::Expiring { not_after },
            CredentialsEvent::StaleRevocationList { issuer, next_update } => {
                CredentialsReport::StaleRevocationList { issuer, next_update }
            }
            _ => return,
        };
        let inbox = inbox.clone();
        while deliveries.try_join_next().is_some() {}
        // Unlike a message, this report is never repeated, so wait for room in the queue.
        deliveries.spawn(async move {
            while inbox.push(Inbound::Report(Report::Credentials(report.clone()))).is_err() {
                sleep(Duration::from_millis(100)).await;
            }
        });
    };
    tls.run(forward).await;
}

/// Each node is named after its IP address, which nobody can forge in this simulated network.
async fn forward_messages(mut receiver: MemoryReceiver, inbox: InboxSender) {
    while let Some(inbound) = receiver.recv().await {
        if let Inbound::Message(message) = inbound {
            let peer = message.from.remote().ip().to_string();
            let _ = inbox.push(Inbound::Message(message.with_peer(peer.into())));
        }
    }
}

struct Signed {
    inner: MemoryTransport,
    tls: NodeTls,
    forwards_credentials: bool,
}

impl Transport for Signed {
    type Sender = SignedSender;
    type Receiver = Inbox;

    async fn open(self, options: OpenOptions) -> Result<(SignedSender, Inbox), OpenError> {
        let (inner, receiver) = self.inner.open(options).await?;
        let notary = self.tls.notary().unwrap();
        let (queue, inbox) = inbox(InboxLimits::default());
        tokio::spawn(async move {
            tokio::select! {
                () = forward_messages(receiver, queue.clone()) => {}
                () = forward_credentials(self.tls, queue), if self.forwards_credentials => {}
            }
        });
        Ok((SignedSender { inner, notary }, inbox))
    }
}

struct SignedSender {
    inner: MemorySender,
    notary: Arc<dyn Notary>,
}

impl TransportSender for SignedSender {
    fn send(&self, to: &Destination, message: Bytes) -> Result<(), SendError> {
        self.inner.send(to, message)
    }

    fn preferred_message_len(&self) -> usize {
        self.inner.preferred_message_len()
    }

    fn max_message_len(&self) -> usize {
        self.inner.max_message_len()
    }

    fn local_addrs(&self) -> Vec<SocketAddr> {
        self.inner.local_addrs()
    }

    fn notary(&self) -> Option<Arc<dyn Notary>> {
        Some(Arc::clone(&self.notary))
    }

    fn stats(&self) -> TransportStats {
        self.inner.stats()
    }

    async fn close(&self) {
        self.inner.close().await;
    }
}

/// What a reader sees of a node that writes before and after it is revoked.
async fn value_after_revocation(forwards_credentials: bool) -> Option<String> {
    let network = MemoryNetwork::new(1);
    let start = async |ip: &str, tls: &TlsConfig| {
        let config = ChitchatConfig::builder("c", ip).listen([format!("{ip}:7280")]);
        let config = config.seeds(["10.0.0.1:7280"]).tokio_clock().build().unwrap();
        let inner = network.transport().with_message_lens(64 << 10, 1_088 << 10);
        let transport = Signed { inner, tls: tls.bind("c", ip).unwrap(), forwards_credentials };
        chitchat::spawn(config, transport).await.unwrap()
    };
    let read =
        |reader: &ChitchatHandle| reader.snapshot().node("10.0.0.2")?.get("key").map(str::to_owned);
    let ca = ClusterCa::generate("c").unwrap();
    let [kept, revoked] = ["10.0.0.1", "10.0.0.2"].map(|node_id| ca.issue(node_id).unwrap());
    let reader_tls = kept.tls_config().unwrap();
    let reader = start("10.0.0.1", &reader_tls).await;
    let writer = start("10.0.0.2", &revoked.tls_config().unwrap()).await;
    // The `max_message_len` that the manual recommends must carry the largest value.
    writer.set("key", incompressible(1 << 20)).unwrap();
    sleep(Duration::from_secs(10)).await;
    assert_eq!(read(&reader).map(|value| value.len()), Some(1 << 20));

    let list = ca.revoke(&[&revoked]).unwrap();
    reader_tls.update(kept.material().with_crls(vec![list.der().clone()])).unwrap();
    sleep(Duration::from_secs(1)).await;
    writer.set("key", "revoked").unwrap();
    sleep(Duration::from_secs(10)).await;
    read(&reader)
}

#[tokio::test(start_paused = true)]
async fn a_revoked_node_is_removed_only_if_the_transport_forwards_the_reload() {
    assert_eq!(value_after_revocation(false).await.as_deref(), Some("revoked"));
    assert_eq!(value_after_revocation(true).await, None);
}
