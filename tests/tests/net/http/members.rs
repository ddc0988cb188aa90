//! Nodes that run the service on real sockets.

use std::net::SocketAddr;

use chitchat::auto::AutoTransport;
use chitchat::http::Client;
use chitchat::quic::QuicTransport;
use chitchat::tcp::TlsTcpTransport;
use chitchat::tls::TlsConfig;
use chitchat::tunnel::{Acceptor, Target, TunnelTransport};
use chitchat::{ChitchatConfig, ChitchatHandle, NodeId};
use chitchat_test_support::wait::until;
use tokio::net::TcpListener;
use tokio::task::{JoinHandle, JoinSet};

use super::service::{API, serve};

pub(super) const CLUSTER: &str = "http";
pub(super) const IPV4: &str = "127.0.0.1:0";

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Kind {
    Quic,
    TcpTls,
    Auto,
    Tunnel,
}

pub(super) struct Member {
    pub(super) id: NodeId,
    pub(super) node: ChitchatHandle,
    pub(super) tls: TlsConfig,
    pub(super) client: Client,
    pub(super) server: JoinHandle<()>,
    tunnel_servers: JoinSet<()>,
}

impl Member {
    /// Stops the node, and frees its ports.
    pub(super) async fn crash(mut self) {
        self.node.abort().await;
        self.tunnel_servers.shutdown().await;
    }
}

/// Starts a node, and waits until it and all `members` know each other.
pub(super) async fn join(
    members: &mut Vec<Member>,
    kind: Kind,
    id: &str,
    listen: &[&str],
    tls: TlsConfig,
) {
    let seeds = members.first().map(|seed| seed.node.local_addrs()).unwrap_or_default();
    members.push(Box::pin(start(kind, id, listen, seeds, tls)).await);

    let sees_all = |member: &Member| {
        let snapshot = member.node.snapshot();
        let has_addrs = |other: &Member| {
            let addrs = snapshot.node(&other.id).map(|state| state.advertise_addrs().len());
            addrs == Some(other.node.local_addrs().len())
        };
        members.iter().all(has_addrs)
    };
    until("all know each other", || members.iter().all(sees_all)).await;
}

pub(super) async fn start(
    kind: Kind,
    id: &str,
    listen: &[&str],
    seeds: &[SocketAddr],
    tls: TlsConfig,
) -> Member {
    crate::provide_descriptors();
    let config = |listen: &[SocketAddr]| {
        let config = ChitchatConfig::builder(CLUSTER, id).listen(listen).seeds(seeds);
        config.tokio_clock().build().unwrap()
    };
    let mut addrs: Vec<SocketAddr> = listen.iter().map(|addr| addr.parse().unwrap()).collect();
    let mut tunnel_servers = JoinSet::new();

    let node = match kind {
        Kind::Quic => chitchat::spawn(config(&addrs), QuicTransport::new(tls.clone())).await,
        Kind::TcpTls => chitchat::spawn(config(&addrs), TlsTcpTransport::new(tls.clone())).await,
        Kind::Auto => chitchat::spawn(config(&addrs), AutoTransport::new(tls.clone())).await,
        Kind::Tunnel => {
            let tunnel =
                TunnelTransport::new(tls.clone(), async |to: Target| to.connect_tcp().await);
            for addr in &mut addrs {
                let listener = TcpListener::bind(*addr).await.unwrap();
                *addr = listener.local_addr().unwrap();
                tunnel_servers.spawn(accept_tunnels(listener, tunnel.acceptor()));
            }
            chitchat::spawn(config(&addrs), tunnel).await
        }
    };

    let node = node.unwrap();
    let (client, server) = (node.http_client(API), tokio::spawn(serve(&node)));
    Member { id: id.into(), node, tls, client, server, tunnel_servers }
}

async fn accept_tunnels(listener: TcpListener, acceptor: Acceptor) {
    loop {
        let Ok((socket, client)) = listener.accept().await else { continue };
        _ = socket.set_nodelay(true);
        _ = acceptor.accept(Some(client), async { Ok(socket) });
    }
}
