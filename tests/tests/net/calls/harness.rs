//! Nodes on each transport, and an echo service.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use chitchat::auto::AutoTransport;
use chitchat::quic::QuicTransport;
use chitchat::tcp::TlsTcpTransport;
use chitchat::tls::{ClusterCa, TlsConfig};
use chitchat::tunnel::TunnelTransport;
use chitchat::{ChitchatConfigBuilder, ChitchatHandle, PeerStream};
use chitchat_conditions::{Host, LinkProfile, Network};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use crate::secure::harness::{CLUSTER, config, identity, until};

/// A transport with streams.
#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    Quic,
    Tcp,
    Auto,
    Tunnel,
}

impl Kind {
    /// Starts a node on 127.0.0.1, and waits until it and `seed` know each other's current run.
    pub(super) async fn start(
        self,
        node_id: &str,
        identity: TlsConfig,
        seed: Option<&ChitchatHandle>,
    ) -> ChitchatHandle {
        let config = config(node_id).seeds(seed.map(|seed| seed.local_addrs()[0]));
        let node = self.spawn(config, identity, &[([127, 0, 0, 1], 0).into()]).await;
        if let Some(seed) = seed {
            meet(&node, seed).await;
        }
        node
    }

    /// Starts "alice" and "bob".
    pub(super) async fn pair(self) -> (ChitchatHandle, ChitchatHandle) {
        let ca = ClusterCa::generate(CLUSTER).unwrap();
        let alice = self.start("alice", identity(&ca, "alice"), None).await;
        let bob = self.start("bob", identity(&ca, "bob"), Some(&alice)).await;
        (alice, bob)
    }

    pub(super) async fn spawn(
        self,
        config: ChitchatConfigBuilder,
        identity: TlsConfig,
        listen: &[SocketAddr],
    ) -> ChitchatHandle {
        let build = |listen: &[SocketAddr]| config.listen(listen).build().unwrap();
        match self {
            Kind::Quic => chitchat::spawn(build(listen), QuicTransport::new(identity)).await,
            Kind::Tcp => chitchat::spawn(build(listen), TlsTcpTransport::new(identity)).await,
            Kind::Auto => chitchat::spawn(build(listen), AutoTransport::new(identity)).await,
            Kind::Tunnel => {
                let tunnel = TunnelTransport::new(identity, async |to| to.connect_tcp().await);
                let mut bound = Vec::new();
                for addr in listen {
                    bound.push(serve_tunnel(&tunnel, *addr).await);
                }
                chitchat::spawn(build(&bound), tunnel).await
            }
        }
        .unwrap()
    }
}

async fn serve_tunnel(tunnel: &TunnelTransport, addr: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind(addr).await.unwrap();
    let (bound, acceptor) = (listener.local_addr().unwrap(), tunnel.acceptor());
    tokio::spawn(async move {
        while let Ok((stream, client)) = listener.accept().await {
            let _ = stream.set_nodelay(true);
            let _ = acceptor.accept(Some(client), async { Ok(stream) });
        }
    });
    bound
}

/// Waits until two nodes know each other's current run and addresses.
pub(super) async fn meet(one: &ChitchatHandle, other: &ChitchatHandle) {
    let knows = |node: &ChitchatHandle, peer: &ChitchatHandle| {
        let (snapshot, peer) = (node.snapshot(), peer.snapshot());
        let own = peer.self_state().unwrap();
        snapshot.node(&own.id().node_id).is_some_and(|state| {
            state.incarnation() == own.incarnation() && !state.advertise_addrs().is_empty()
        })
    };
    until("both know each other", || knows(one, other) && knows(other, one)).await;
}

/// Returns an uplink that gives a round trip of 50 ms.
pub(super) fn link() -> LinkProfile {
    LinkProfile { delay: Duration::from_millis(25), ..LinkProfile::default() }
}

/// Returns the same uplink with 50 KB/s, and a short queue.
pub(super) fn slow_link() -> LinkProfile {
    LinkProfile { rate: Some(400_000), buffer: 10_000, ..link() }
}

/// "alice" and "bob" with QUIC, on an in-memory network.
pub(super) struct Simulated {
    pub(super) network: Network,
    pub(super) hosts: [Host; 2],
    pub(super) alice: ChitchatHandle,
    pub(super) bob: ChitchatHandle,
}

impl Simulated {
    pub(super) async fn new(link: LinkProfile, seed: u64) -> Self {
        Self::with_alice(link, seed, |host| host.spawn("alice", |config| config)).await
    }

    pub(super) async fn with_alice(
        link: LinkProfile,
        seed: u64,
        spawn: fn(&Host) -> ChitchatHandle,
    ) -> Self {
        let network = Network::new(link, seed);
        let hosts = [network.add_host(), network.add_host()];
        let alice = spawn(&hosts[0]);
        let bob = hosts[1].spawn("bob", |config| config.seeds([hosts[0].addr()]));
        meet(&alice, &bob).await;
        Self { network, hosts, alice, bob }
    }
}

/// Opens a stream, and returns the caller's end and the callee's.
pub(super) async fn open(from: &ChitchatHandle, to: &ChitchatHandle) -> (PeerStream, PeerStream) {
    let mut listener = to.listen("once").unwrap();
    let caller = from.connect(&to.id().node_id, "once").await.unwrap();
    (caller, listener.accept().await.unwrap())
}

/// Sends a byte in each direction.
pub(super) async fn exchange(one: &mut PeerStream, other: &mut PeerStream) {
    one.write_u8(1).await.unwrap();
    other.write_u8(2).await.unwrap();
    assert_eq!((other.read_u8().await.unwrap(), one.read_u8().await.unwrap()), (1, 2));
}

pub(super) async fn read_error(stream: &mut PeerStream) -> ErrorKind {
    stream.read_to_end(&mut Vec::new()).await.unwrap_err().kind()
}

/// Serves "echo", which reads a request to its end, and replies with it and the caller's id.
pub(crate) fn serve_echo(node: &ChitchatHandle) {
    let mut listener = node.listen("echo").unwrap();
    tokio::spawn(async move {
        while let Ok(mut stream) = listener.accept().await {
            tokio::spawn(async move {
                let mut text = String::new();
                stream.read_to_string(&mut text).await?;
                text.push_str(&stream.peer().node_id);
                stream.write_all(text.as_bytes()).await?;
                stream.shutdown().await
            });
        }
    });
}

/// Calls the echo service of a node, and checks the reply.
pub(crate) async fn call(from: &ChitchatHandle, node_id: &str) {
    let mut stream = from.connect(node_id, "echo").await.unwrap();
    assert_eq!(stream.peer().node_id, node_id);
    stream.write_all(b"from ").await.unwrap();
    stream.shutdown().await.unwrap();

    let mut reply = String::new();
    stream.read_to_string(&mut reply).await.unwrap();
    assert_eq!(reply, format!("from {}", from.id().node_id));
}
