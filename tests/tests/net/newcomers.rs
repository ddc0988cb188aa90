//! An attacker with many addresses starts handshakes without completing them.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use chitchat::quic::{QuicConfig, QuicTransport};
use chitchat::tls::ClusterCa;
use chitchat::{ChitchatConfig, ChitchatHandle};
use chitchat_test_support::clock::in_virtual_time;
use chitchat_transport::__internal::host;
use quinn::crypto::rustls::QuicClientConfig;
use quinn::{ClientConfig, Connecting, Endpoint};
use tokio::net::UdpSocket;
use tokio::time::timeout;

use crate::secure::harness::{GUARD, identity, until};

const CLUSTER: &str = "newcomers";

async fn start(
    ca: &ClusterCa,
    name: &str,
    quic: QuicConfig,
    seeds: &[SocketAddr],
) -> ChitchatHandle {
    let config = ChitchatConfig::builder(CLUSTER, name).listen(["127.0.0.1:0"]).seeds(seeds);
    let transport = QuicTransport::with_config(identity(ca, name), quic).unwrap();
    chitchat::spawn(config.tokio_clock().build().unwrap(), transport).await.unwrap()
}

/// Forwards a client's datagrams from its own address, but only Retry packets back. So the client
/// can prove its address, but the handshake stalls.
async fn stalling_relay(source: Ipv4Addr, listener: SocketAddr) -> SocketAddr {
    let socket = UdpSocket::bind((source, 0)).await.unwrap();
    let addr = socket.local_addr().unwrap();
    tokio::spawn(async move {
        let mut client = None;
        let mut datagram = [0; 2_048];
        loop {
            let Ok((len, from)) = socket.recv_from(&mut datagram).await else { continue };
            // RFC 9000, section 17.2: long header and packet type.
            let is_retry = datagram[0] & 0xb0 == 0xb0;
            let to = if from != listener {
                client = Some(from);
                Some(listener)
            } else {
                client.filter(|_| is_retry)
            };
            if let Some(to) = to {
                let _ = socket.send_to(&datagram[..len], to).await;
            }
        }
    });
    addr
}

/// Starts `count` handshakes, each from its own address. Dropping the returned value ends them.
async fn stall(ca: &ClusterCa, count: u8, listener: SocketAddr) -> Vec<Connecting> {
    let tls = identity(ca, "staller").bind(CLUSTER, "staller").unwrap();
    let crypto = QuicClientConfig::try_from(tls.current().client_config(b"chitchat/1")).unwrap();
    let config = ClientConfig::new(Arc::new(crypto));
    let endpoint = Endpoint::client((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
    let mut stalled = Vec::new();
    for host in 1..=count {
        let relay = stalling_relay(Ipv4Addr::new(127, 1, 0, host), listener).await;
        stalled.push(endpoint.connect_with(config.clone(), relay, "chitchat.invalid").unwrap());
    }
    stalled
}

#[test]
fn a_new_node_connects_at_once_although_stalled_handshakes_take_every_place() {
    in_virtual_time(async {
        if !host::has_many_loopback_addresses() {
            return;
        }
        let ca = ClusterCa::generate(CLUSTER).unwrap();
        let mut narrow = QuicConfig::default();
        narrow.max_unproven_handshakes = 1;
        narrow.connections.max_handshakes = 8;
        narrow.connections.max_handshakes_per_network = 1;
        let seed = start(&ca, "seed", narrow, &[]).await;
        let addr = seed.local_addrs()[0];
        let _stalled = stall(&ca, 12, addr).await;
        until("all places are taken", || {
            seed.stats().transport.failures.contains_key("too many handshakes")
        })
        .await;
        let newcomer = start(&ca, "newcomer", QuicConfig::default(), &[addr]).await;
        timeout(GUARD, newcomer.joined()).await.expect("it does not get in").unwrap();
        assert_eq!(newcomer.stats().reports.unreachable, 0, "it had to dial again");
    });
}
