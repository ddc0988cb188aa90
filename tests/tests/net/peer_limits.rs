//! The limits and priorities that QUIC and TCP share.
//!
//! A [`Hub`] manages the connections of a transport. These tests give it a protocol without sockets,
//! so that clients can have any address.

use std::future::pending;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chitchat::tls::{ClusterCa, PeerRole};
use chitchat::transport::connections::{
    CloseCode, ConnectError, ConnectionConfig, ConnectionSender, End, Established, Hub, Link,
    OpenSockets, Proof, Protocol, RemoteNode, Verdict, Wire,
};
use chitchat::transport::{
    Destination, Inbox, ReplyPath, TransportReceiver as _, TransportSender as _,
};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use crate::secure::harness::{CLUSTER, identity};

/// A protocol whose connections stay open, and never send what is queued.
#[derive(Debug)]
struct Idle;

#[derive(Debug)]
struct IdleWire(SocketAddr);

impl Wire for IdleWire {
    fn remote(&self) -> SocketAddr {
        self.0
    }

    fn close(&self, _: CloseCode, _: &str) {}
}

impl Protocol for Idle {
    const NAME: &'static str = "idle";
    type Wire = IdleWire;
    type Stream = ();

    async fn dial(
        _: Arc<Hub<Self>>,
        _: SocketAddr,
        _: Option<Arc<str>>,
    ) -> Result<Established<Self>, ConnectError> {
        pending().await
    }

    async fn carry(_: Arc<Hub<Self>>, _: Arc<Link<IdleWire>>, (): ()) -> (End, Vec<Bytes>) {
        pending().await
    }
}

/// Returns a hub with the default limits, and its receive queue.
fn hub() -> (Arc<Hub<Idle>>, Inbox) {
    let config = ConnectionConfig::default();
    Hub::new(Idle, config, "alice".into(), vec![addr(0)], OpenSockets::default(), 64)
}

fn addr(host: u8) -> SocketAddr {
    SocketAddr::from(([192, 0, 2, host], 7280))
}

fn authenticated(node_id: &str) -> RemoteNode {
    let ca = ClusterCa::generate(CLUSTER).unwrap();
    let credentials = identity(&ca, node_id).bind(CLUSTER, node_id).unwrap().current();
    let proof = Proof::of(&credentials, credentials.chain().to_vec(), PeerRole::Dialler, None, 0);
    RemoteNode::Verified(Box::new(proof.unwrap()))
}

/// Adds an incoming connection whose handshake has succeeded.
fn accept(hub: &Arc<Hub<Idle>>, node: RemoteNode, from: SocketAddr) -> Arc<Link<IdleWire>> {
    let node_id = Arc::clone(node.node_id());
    assert!(hub.admit(Established { node, dialled: None, wire: IdleWire(from), stream: () }));
    Arc::clone(hub.connections().of_node(&node_id).unwrap())
}

/// Starts a handshake that never finishes. The future returns how long the hub kept it.
fn stall(hub: &Arc<Hub<Idle>>, from: SocketAddr) -> impl Future<Output = Duration> + use<> {
    let Verdict::Accept(place) = hub.judge(from, true) else { panic!("{from} is not admitted") };
    let (guard, dropped) = oneshot::channel::<()>();
    hub.welcome(from, place, async move {
        let _guard = guard;
        pending().await
    });

    let began_at = Instant::now();
    async move {
        dropped.await.unwrap_err();
        began_at.elapsed()
    }
}

#[tokio::test(start_paused = true)]
async fn a_stalled_handshake_ends_when_it_is_evicted_or_after_five_seconds() {
    let (hub, _inbox) = hub();
    let mut stalled: Vec<_> = (0..32).map(|_| stall(&hub, addr(1))).collect();
    sleep(Duration::from_secs(2)).await;

    let newest = stall(&hub, addr(1));

    assert_eq!(stalled.remove(0).await.as_secs(), 2);
    assert_eq!(newest.await.as_secs(), 5);
}

#[tokio::test(start_paused = true)]
async fn handshakes_are_limited_to_32_per_address_and_1024_in_total() {
    let (hub, _inbox) = hub();
    let mut places = Vec::new();

    for host in 1..=33 {
        for _ in 0..33 {
            if let Verdict::Accept(place) = hub.judge(addr(host), true) {
                places.push(place);
            }
        }
        assert_eq!(places.len(), (usize::from(host) * 32).min(1_024));
    }
}

#[tokio::test(start_paused = true)]
async fn an_overloaded_node_gives_priority_only_to_authenticated_addresses() {
    let (hub, mut inbox) = hub();
    let [member, plaintext_peer, unknown] = [1, 2, 3].map(addr);
    let link = accept(&hub, authenticated("bob"), member);
    accept(&hub, RemoteNode::Claimed("carol".into()), plaintext_peer);

    // A node is overloaded while it lags behind its receive queue.
    hub.deliver(&link, Bytes::new());
    hub.deliver(&link, Bytes::new());
    sleep(Duration::from_secs(1)).await;
    inbox.try_recv().unwrap();

    for client in [unknown, plaintext_peer] {
        assert!(hub.turns_away(client, false), "{client}");
        assert_eq!(stall(&hub, client).await, Duration::ZERO, "{client}");
    }
    assert!(!hub.turns_away(member, false));
    assert_ne!(stall(&hub, member).await, Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn each_member_can_fill_only_a_quarter_of_the_receive_queue() {
    // The queue holds 16 MiB, and 8,192 messages.
    for (len, quarter) in [(1_000_000, 4), (1, 2_048)] {
        let (hub, _inbox) = hub();
        let message = Bytes::from(vec![0; len]);

        for host in 1..=5 {
            let link = accept(&hub, authenticated(&format!("node-{host}")), addr(host));
            for _ in 0..=quarter {
                hub.deliver(&link, message.clone());
            }
            assert_eq!(hub.stats().messages_received, quarter * u64::from(host.min(4)));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_message_never_takes_the_reply_path_of_another_node() {
    let (hub, _inbox) = hub();
    let bob = accept(&hub, authenticated("bob"), addr(1));
    let mallory = accept(&hub, authenticated("mallory"), addr(2));
    let sender = ConnectionSender::start(hub).unwrap();

    let wrong_path = ReplyPath::new(mallory.remote(), mallory.token);
    let destination = Destination::node("bob", [bob.remote()]).with_reply(wrong_path);
    sender.send(&destination, Bytes::from_static(b"for bob")).unwrap();

    assert!(mallory.queue.is_empty());
    assert!(!bob.queue.is_empty());
}

#[cfg(unix)]
#[test]
fn tcp_handshakes_are_limited_to_an_eighth_of_the_open_file_limit() {
    crate::provide_descriptors();
    let (open_files, _) = rlimit::Resource::NOFILE.get().unwrap();
    let mut config = ConnectionConfig::default();
    config.max_handshakes = usize::MAX;

    chitchat::tcp::__internal::Tcp::apply_limits("alice", &mut config).unwrap();

    let expected = if open_files == rlimit::INFINITY { u64::MAX } else { open_files / 8 };
    assert_eq!(config.max_handshakes as u64, expected);
}
