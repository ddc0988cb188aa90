//! Detects whether dials fail because the path's MTU is too small for QUIC.
//!
//! A handshake needs datagrams of 1,200 bytes (RFC 9000, section 14), so with a smaller MTU it just
//! times out. But a node answers any packet of an unknown connection with a stateless reset. So we
//! send short and long probes in turn. If all short ones are answered and no long one, the MTU is
//! at fault.

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use chitchat_transport::__internal::{Includes, error_queue};
use chitchat_transport::SmallMtu;
use chitchat_transport::connections::Hub;
use quinn::udp::UdpSocketState;
use tokio::net::UdpSocket;
use tokio::time::{sleep, timeout};

use crate::protocol::Quic;

/// Short enough for any path, and long enough to be answered: a stateless reset has at least 21
/// bytes, and must be shorter than the packet that causes it (RFC 9000, section 10.3).
const SHORT_PROBE_LEN: usize = 64;
/// As long as the datagrams of a handshake.
const LONG_PROBE_LEN: usize = 1_200;
/// The byte that fills a probe. As the first byte, it marks a short header (RFC 9000, section
/// 17.3).
const FILLER: u8 = 0x40;
/// With this many pairs, random loss looks like a small MTU less than once in 60,000 times.
const PROBE_PAIRS: usize = 8;
/// Time between two probes. A node sends at most one reset in 20 ms, so a faster probe would look
/// lost. The margin allows for jitter, and a much larger one would only delay the diagnosis.
const PROBE_GAP: Duration = Duration::from_millis(100);
/// Allows for the longest supported round trip of 2 s, and a second to spare. With less, a slow
/// path would never be diagnosed. With more, a dead address would hold up the probing of others.
const SHORT_PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// This can be short, because a late answer is still detected while the next short probe waits.
const LONG_PROBE_TIMEOUT: Duration = Duration::from_millis(200);
/// Minimum time after probing one address before the next is probed, whatever the result. Without
/// it, every repeated dial to an unreachable peer would send probes. Much longer, and a narrow path
/// would wait long for its turn among dead addresses.
const COOLDOWN: Duration = Duration::from_secs(2);
/// Up to this much is added to `COOLDOWN` at random. Without it, nodes that started together would
/// compete for their seed's resets each time.
const COOLDOWN_JITTER_MS: u64 = 4_000;

/// Probes the path to `addr` in the background. Does nothing during another probe or its cooldown.
pub(super) fn examine(hub: &Arc<Hub<impl Includes<Quic>>>, local: SocketAddr, addr: SocketAddr) {
    let was_examining = hub.protocol.part().examines_mtu.swap(true, Ordering::Relaxed);
    if was_examining {
        return;
    }

    let shared = Arc::clone(hub);
    hub.spawn(async move {
        // After an error, the peer is unreachable for another reason, which the dial reports.
        if let Ok(true) = is_too_narrow(local, addr).await {
            let found = SmallMtu::of_datagrams(addr, LONG_PROBE_LEN, None);
            let should_log = shared.sink.counters.small_mtu(found);
            if should_log {
                tracing::warn!("quic: {found}");
            }
        }

        let jitter = RandomState::new().hash_one(addr) % COOLDOWN_JITTER_MS;
        sleep(COOLDOWN + Duration::from_millis(jitter)).await;
        shared.protocol.part().examines_mtu.store(false, Ordering::Relaxed);
    });
}

/// Returns whether `addr` answers every short probe, but no long one.
async fn is_too_narrow(local: SocketAddr, addr: SocketAddr) -> io::Result<bool> {
    // One socket, so that a load balancer sends all probes the same way.
    let socket = open(local).await?;
    for _ in 0..PROBE_PAIRS {
        // A reset is smaller than the packet that it answers.
        let answer_len = probe(&socket, addr, SHORT_PROBE_LEN, SHORT_PROBE_TIMEOUT).await;
        if answer_len.is_none_or(|len| len >= SHORT_PROBE_LEN) {
            return Ok(false);
        }

        let answer_len = probe(&socket, addr, LONG_PROBE_LEN, LONG_PROBE_TIMEOUT).await;
        if answer_len.is_some() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Sends a probe, and returns the length of the next datagram from `addr`.
async fn probe(
    socket: &UdpSocket,
    addr: SocketAddr,
    len: usize,
    max_wait: Duration,
) -> Option<usize> {
    sleep(PROBE_GAP).await;

    // EMSGSIZE, from this host or a router, counts as a lost probe. Clear the error of an earlier
    // probe, so that it does not fail this one.
    let _ = socket.take_error();
    let _ = socket.send_to(&[FILLER; LONG_PROBE_LEN][..len], addr).await;

    timeout(max_wait, receive_from(socket, addr)).await.ok()?.ok()
}

async fn receive_from(socket: &UdpSocket, addr: SocketAddr) -> io::Result<usize> {
    loop {
        let (len, from) = socket.recv_from(&mut [0; LONG_PROBE_LEN]).await?;
        if from.ip() == addr.ip() && from.port() == addr.port() {
            return Ok(len);
        }
    }
}

/// Opens a socket for probes, on a free port.
///
/// It stays unconnected. Wine reports an ICMP error of a connected one as a failed connect, after
/// which tokio's `recv` spins without yielding, so that no timeout can stop it.
async fn open(mut local: SocketAddr) -> io::Result<UdpSocket> {
    local.set_port(0);
    let socket = UdpSocket::bind(local).await?;
    // Forbids fragmentation, as for the packets of connections.
    UdpSocketState::new((&socket).into())?;
    // Lets a closed port fail the probe immediately. Without it, the probe times out.
    let _ = error_queue::enable(&socket);
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use super::*;

    const LOCAL: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

    #[tokio::test]
    async fn probing_a_closed_port_ends() {
        // A connected socket keeps its port, but that port is closed to all other senders.
        let closed = UdpSocket::bind(LOCAL).await.unwrap();
        let addr = closed.local_addr().unwrap();
        closed.connect(addr).await.unwrap();
        assert!(!is_too_narrow(LOCAL, addr).await.unwrap());
    }

    #[tokio::test]
    async fn only_the_probed_address_can_answer() {
        let peer = UdpSocket::bind(LOCAL).await.unwrap();
        let stranger = UdpSocket::bind(LOCAL).await.unwrap();
        let addr = peer.local_addr().unwrap();
        tokio::spawn(async move {
            loop {
                let (len, from) = peer.recv_from(&mut [0; LONG_PROBE_LEN]).await.unwrap();
                let responder = if len == SHORT_PROBE_LEN { &peer } else { &stranger };
                responder.send_to(b"reset", from).await.unwrap();
            }
        });
        assert!(is_too_narrow(LOCAL, addr).await.unwrap());
    }
}
