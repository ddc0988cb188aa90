//! What sockets can do here beyond 0.13, and sockets that fail.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use chitchat_compat::native::transport::memory::MemoryNetwork;
use chitchat_compat::transport::{
    Bridge, ChannelTransport, RecvOutcome, SendOutcome, Socket, Transport, TransportExt,
};
use chitchat_compat::{
    ChitchatEnvelope, ChitchatMessage, Deserializable, Serializable, spawn_chitchat,
};
use chitchat_transport::__internal::host::has_many_loopback_addresses;
use rand::distr::Uniform;
use tokio::time::{Instant, sleep};

use crate::bridge::free_addr;
use crate::common::{INTERVAL, addr, config, config_of, pair, start, until, value};

#[derive(Clone, Copy, Debug)]
enum Defect {
    SendFails,
    SendHangs,
    SendPanics,
    RecvFails,
}

/// Passes each message through its bytes, and has its defect while it is broken.
#[derive(Clone)]
struct Wrapper<T> {
    inner: T,
    defect: Defect,
    is_broken: Arc<AtomicBool>,
}

fn wrap(inner: Arc<dyn Transport>, defect: Defect) -> Wrapper<Arc<dyn Transport>> {
    Wrapper { inner, defect, is_broken: Arc::default() }
}

#[async_trait]
impl Transport for Wrapper<Arc<dyn Transport>> {
    async fn open(&self, listen_addr: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        let Wrapper { inner, defect, is_broken } = self.clone();
        Ok(Box::new(Wrapper { inner: inner.open(listen_addr).await?, defect, is_broken }))
    }
}

#[async_trait]
impl Socket for Wrapper<Box<dyn Socket>> {
    fn local_addr(&self) -> anyhow::Result<SocketAddr> {
        self.inner.local_addr()
    }

    async fn send(
        &mut self,
        to: SocketAddr,
        sent: ChitchatEnvelope,
    ) -> anyhow::Result<SendOutcome> {
        match (self.is_broken.load(Ordering::Relaxed), self.defect) {
            (true, Defect::SendFails) => anyhow::bail!("no route"),
            (true, Defect::SendHangs) => std::future::pending::<()>().await,
            (true, Defect::SendPanics) => panic!("a bug in the socket"),
            _ => {}
        }
        let bytes = sent.serialize_to_vec();
        assert_eq!(bytes.len(), sent.serialized_len());
        assert!(bytes.len() + 256 <= 65_507, "the socket has room for its own bytes");
        let mut rest = &bytes[..];
        let copy = ChitchatEnvelope::deserialize(&mut rest).unwrap();
        assert!(copy == sent && rest.is_empty());
        self.inner.send(to, copy).await
    }

    async fn recv(&mut self) -> anyhow::Result<RecvOutcome> {
        let is_broken = self.is_broken.load(Ordering::Relaxed);
        anyhow::ensure!(!(is_broken && matches!(self.defect, Defect::RecvFails)), "unplugged");
        self.inner.recv().await
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_state_passes_through_a_socket_with_delay_and_loss() {
    let delayed = ChannelTransport::default().delay(Uniform::new(0.1, 0.11).unwrap());
    let lossy = wrap(delayed.into(), Defect::SendFails).drop_message(0.02);
    let (writer, reader) = pair(&wrap(lossy.into(), Defect::SendFails)).await;
    // Random text, because messages are compressed.
    let text = |len| (0..len).map(|_| rand::random_range('!'..='~')).collect::<String>();
    let (written, longest) = (Instant::now(), text(64_000));
    writer.native().set_many((0..500).map(|key| (key.to_string(), text(100)))).unwrap();
    writer.with_chitchat(|view| view.self_node_state().set("long", &longest)).await;
    until(&reader, "all arrives", |view| value(view, &writer, "long") == Some(&longest)).await;
    assert!(written.elapsed() >= Duration::from_millis(100), "in virtual time");
    assert_eq!(reader.native().snapshot().node("node-1").unwrap().iter_prefix("4").count(), 111);
}

#[tokio::test(start_paused = true)]
async fn a_node_survives_errors_of_send_and_reports_the_end_of_its_socket() {
    let network = ChannelTransport::default();
    let seed = start(config(1), &network).await;
    for defect in [Defect::SendHangs, Defect::SendPanics, Defect::RecvFails, Defect::SendFails] {
        // Each start needs the address of the last one.
        let transport = wrap(Arc::new(network.clone()), defect);
        let node = start(config(2), &transport).await;
        transport.is_broken.store(true, Ordering::Relaxed);
        sleep(INTERVAL * 10).await;
        transport.is_broken.store(false, Ordering::Relaxed);
        if matches!(defect, Defect::SendFails) {
            assert!(node.native().stats().transport.dropped_sending > 0);
            node.with_chitchat(|view| view.self_node_state().set("key", "v")).await;
            until(&seed, "it recovers", |view| value(view, &node, "key").is_some()).await;
        }
        let has_failed = matches!(defect, Defect::SendPanics | Defect::RecvFails);
        assert_eq!(node.shutdown().await.is_err(), has_failed, "{defect:?}");
    }
}

#[tokio::test]
async fn the_new_cluster_of_a_bridge_can_run_on_a_socket() {
    if !has_many_loopback_addresses() {
        return;
    }
    let transport = wrap(Arc::new(ChannelTransport::default()), Defect::SendFails);
    let bridge = Bridge::new(transport, 7282);
    let addrs = [121, 122].map(free_addr);
    let a = start(config_of!(chitchat_compat, "a", 1, addrs[0], addrs[..1]), &bridge).await;
    let _b = start(config_of!(chitchat_compat, "b", 1, addrs[1], addrs[..1]), &bridge).await;
    until(&a, "both are in the new cluster", |view| {
        view.live_nodes().count() == 2 && view.nodes_only_in_old_cluster().count() == 0
    })
    .await;
}

#[tokio::test]
async fn a_transport_of_the_library_cannot_be_wrapped_in_a_socket() {
    let transport = wrap(Arc::new(MemoryNetwork::new(1).transport()), Defect::SendFails);
    let error = spawn_chitchat(config(1), Vec::new(), &transport).await.err().unwrap();
    assert!(error.to_string().contains("has no socket"), "{error}");
    let network = ChannelTransport::default();
    let _open = network.open(addr(1)).await.unwrap();
    assert!(network.open(addr(1)).await.is_err(), "the address is in use");
}

#[test]
fn foreign_bytes_are_no_message() {
    for bytes in [&[][..], &[0xc8], &[0; 100]] {
        assert!(ChitchatMessage::deserialize(&mut &*bytes).is_err());
    }
}

#[test]
fn the_sample_message_is_valid() {
    use chitchat_compat::native::protocol::wire::{DecodeLimits, Packet};
    let bytes = ChitchatMessage::BadCluster.serialize_to_vec();
    let packet = Packet::decode(&bytes, &DecodeLimits::default()).unwrap();
    assert_eq!(packet.encode(), bytes);
}
