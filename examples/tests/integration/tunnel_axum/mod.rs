//! Tests of the tunnel over HTTP upgrades.

mod conformance;
#[path = "../../../tunnel_axum/gossip.rs"]
mod gossip;
mod silent_clients;
mod unauthenticated;

use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use axum::routing::get;
use chitchat::tls::TlsConfig;
use chitchat::tunnel::TunnelTransport;
use chitchat::{ChitchatConfig, ChitchatHandle};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::server::{ANY_PORT, serve};

fn routes(transport: &TunnelTransport) -> Router {
    Router::new().route("/gossip", get(gossip::accept).with_state(transport.acceptor()))
}

/// Starts a node of the cluster `c` and its server, whose routes are also returned.
async fn start(node_id: &str, tls: TlsConfig, seeds: &[SocketAddr]) -> (ChitchatHandle, Router) {
    let transport = TunnelTransport::new(tls, gossip::connect);
    let routes = routes(&transport);
    let config = ChitchatConfig::builder("c", node_id)
        .listen([serve(routes.clone(), ANY_PORT)])
        .seeds(seeds)
        .gossip_interval(Duration::from_millis(200))
        .tokio_clock();
    (chitchat::spawn(config.build().unwrap(), transport).await.unwrap(), routes)
}

/// Requests an upgrade, and returns the status of the response.
async fn upgrade(stream: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> u16 {
    upgrade_to(stream, "HTTP/1.1", "chitchat").await
}

async fn upgrade_to(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    version: &str,
    protocol: &str,
) -> u16 {
    let request = format!(
        "GET /gossip {version}\r\nHost: x\r\nConnection: upgrade\r\nUpgrade: {protocol}\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).await.unwrap();

    let mut response = Vec::new();
    while !response.ends_with(b"\r\n\r\n") {
        assert_ne!(stream.read_buf(&mut response).await.unwrap(), 0);
    }
    String::from_utf8(response).unwrap().split(' ').nth(1).unwrap().parse().unwrap()
}

async fn upgraded(addr: SocketAddr) -> TcpStream {
    let mut stream = TcpStream::connect(addr).await.unwrap();
    stream.set_nodelay(true).unwrap();
    assert_eq!(upgrade(&mut stream).await, 101);
    stream
}

#[test]
fn the_transport_takes_under_50_lines() {
    assert!(include_str!("../../../tunnel_axum/gossip.rs").lines().count() < 50);
}

#[tokio::test]
async fn only_an_upgrade_from_http_1_1_to_gossip_is_accepted() {
    let tls = TlsConfig::from_secret(chitchat::tls::generate_secret().unwrap()).unwrap();
    let (node, _) = start("web-0.prod", tls, &[]).await;

    for (version, protocol, status) in
        [("HTTP/1.1", "h2c", 426), ("HTTP/1.0", "chitchat", 426), ("HTTP/1.1", "Chitchat", 101)]
    {
        let mut stream = TcpStream::connect(node.local_addrs()[0]).await.unwrap();
        assert_eq!(upgrade_to(&mut stream, version, protocol).await, status, "{protocol}");
    }
}
