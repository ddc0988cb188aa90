//! Checks that the `auto` transport could fall back to TCP, while it still uses QUIC.
//!
//! The agent makes the connections, because the command may run in another network namespace. It
//! sends nothing on them, so the peers log no failed handshake.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use chitchat::ChitchatHandle;
use chitchat_admin::api::Nodes;
use tokio::net::TcpSocket;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::{Finding, Findings, Level};
use crate::client::Client;

pub(super) const PATH: &str = "/v1/doctor/fallback";

const MAX_PEERS: usize = 5;
/// Leaves time for two lost packets.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
/// A proxy accepts any connection, and closes it if its backend refuses. A node keeps it open.
const PROXY_TIME: Duration = Duration::from_millis(250);

/// Asks the agent to [`probe`], if it uses `auto` and reaches any peer over QUIC.
pub(super) async fn examine(client: &Client, nodes: &Nodes, findings: &mut Findings) {
    if nodes.nodes.iter().all(|node| node.transport.as_deref() != Some("quic")) {
        return;
    }
    match client.get::<Vec<Finding>>(PATH).await {
        Ok(found) => findings.0.extend(found),
        Err(_) => {
            let text = "testing TCP ports requires the socket of an agent";
            findings.add(Level::Skipped, "fallback", text);
        }
    }
}

/// Connects to the TCP ports of a few peers.
pub(super) async fn probe(node: &ChitchatHandle) -> Findings {
    let snapshot = node.snapshot();
    let transports = node.stats().transport.peer_transports;
    let mut peers: Vec<_> = snapshot.live_nodes().collect();
    peers.retain(|peer| transports.get(&*peer.id().node_id).is_some_and(|name| name == "quic"));
    // Each node starts after its own name, so that different nodes test different peers.
    peers.sort_by_key(|peer| peer.id().node_id < snapshot.self_id().node_id);

    let mut probes = Vec::new();
    for peer in peers.into_iter().take(MAX_PEERS) {
        let attempts =
            peer.advertise_addrs().iter().filter_map(|&addr| {
                let source = source_for(addr, node.local_addrs())?;
                Some(async move {
                    connect(source, addr).await.map_err(|error| format!("{addr}: {error}"))
                })
            });
        probes.push((&*peer.id().node_id, attempts.collect::<JoinSet<_>>()));
    }

    let mut findings = Findings::default();
    let mut reached = Vec::new();
    for (name, attempts) in probes {
        let results = attempts.join_all().await;
        if results.iter().any(Result::is_ok) {
            reached.push(format!("{name:?}"));
        } else if let Some(Err(error)) = results.first() {
            let text = format!(
                "cannot fall back to TCP for node {name:?} ({error}); if that address is right \
                 and the node runs the `auto` transport, allow that TCP port in the firewall"
            );
            findings.add(Level::Warning, "fallback", text);
        }
    }

    if !reached.is_empty() {
        findings.add(Level::Good, "fallback", format!("TCP reaches {}", reached.join(", ")));
    }
    findings
}

/// The address from which the transport would dial, which matters to firewalls.
fn source_for(peer: SocketAddr, listen: &[SocketAddr]) -> Option<SocketAddr> {
    let of_family = listen.iter().filter(|local| local.is_ipv4() == peer.is_ipv4());
    let mut source = *of_family.max_by_key(|local| {
        local.ip().is_unspecified() || local.ip().is_loopback() == peer.ip().is_loopback()
    })?;
    source.set_port(0);
    Some(source)
}

async fn connect(source: SocketAddr, peer: SocketAddr) -> io::Result<()> {
    let socket = if peer.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.bind(source)?;
    let stream = timeout(CONNECT_TIMEOUT, socket.connect(peer)).await??;
    match timeout(PROXY_TIME, stream.peek(&mut [0])).await {
        Ok(Ok(0) | Err(_)) => Err(io::Error::other("the connection was closed immediately")),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_proxy_without_a_backend_does_not_count_as_an_open_port() {
        // A blocking task keeps the paused clock from advancing.
        let (_release_on_drop, released) = std::sync::mpsc::channel::<()>();
        tokio::task::spawn_blocking(move || released.recv_timeout(Duration::from_mins(1)));
        let any_port: SocketAddr = "127.0.0.1:0".parse().unwrap();
        let proxy = TcpListener::bind(any_port).await.unwrap();
        let close = async { drop(proxy.accept().await) };
        let (result, ()) = tokio::join!(connect(any_port, proxy.local_addr().unwrap()), close);
        assert!(result.unwrap_err().to_string().contains("closed"));
    }
}
