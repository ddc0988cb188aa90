//! Finds out whether dials fail because the path is too narrow for QUIC.
//!
//! A handshake needs datagrams of 1,200 bytes (RFC 9000, section 14), so on a narrower path it just
//! times out. But a node answers a packet of an unknown connection with a stateless reset, however
//! long that packet is. If short ones are answered and long ones never, the MTU is at fault.

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use chitchat_transport::SmallMtu;
use chitchat_transport::connections::Hub;
use quinn::udp::UdpSocketState;
use tokio::net::UdpSocket;
use tokio::time::{sleep, timeout};

use crate::protocol::Quic;

const SHORT: usize = 64;
const LONG: usize = 1_200;
/// Makes a short header (RFC 9000, section 17.3).
const FILLER: u8 = 0x40;
/// Random loss spares all short probes and hits all long ones less than once in 60,000 times.
const ROUNDS: usize = 8;
/// Between two probes. A node sends at most one reset in 20 ms.
const GAP: Duration = Duration::from_millis(100);
const SHORT_PATIENCE: Duration = Duration::from_secs(3);
/// A later answer is noticed with the next short probe.
const LONG_PATIENCE: Duration = Duration::from_millis(200);
/// After an address was examined, whatever the result.
const PAUSE: Duration = Duration::from_secs(2);

/// Examines the path to an address in the background, unless another one has just been examined.
pub(super) fn examine(hub: &Arc<Hub<Quic>>, local: SocketAddr, addr: SocketAddr) {
    if hub.protocol.examines_mtu.swap(true, Ordering::Relaxed) {
        return;
    }
    let shared = Arc::clone(hub);
    hub.spawn(async move {
        let found = SmallMtu::of_datagrams(addr, LONG, None);
        // After an error, the peer is unreachable for another reason, which the dial reports.
        if is_too_narrow(local, addr).await.unwrap_or(false)
            && shared.sink.counters.small_mtu(found)
        {
            tracing::warn!("quic: {found}");
        }
        // Nodes that stayed in step would compete for the resets of their seed each time.
        let jitter = RandomState::new().hash_one(addr) % 4_000;
        sleep(PAUSE + Duration::from_millis(jitter)).await;
        shared.protocol.examines_mtu.store(false, Ordering::Relaxed);
    });
}

async fn is_too_narrow(local: SocketAddr, addr: SocketAddr) -> io::Result<bool> {
    // One socket, so that a load balancer sends all probes the same way.
    let socket = open(local, addr).await?;
    for _ in 0..ROUNDS {
        // A reset is shorter than what it answers.
        let short = answer(&socket, SHORT, SHORT_PATIENCE).await;
        if short.is_none_or(|len| len >= SHORT)
            || answer(&socket, LONG, LONG_PATIENCE).await.is_some()
        {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Sends a probe, and returns the length of the next datagram that arrives.
async fn answer(socket: &UdpSocket, len: usize, patience: Duration) -> Option<usize> {
    sleep(GAP).await;
    // EMSGSIZE, from this host or a router, is a loss like any other. It must not hit this probe
    // if it concerns an earlier one.
    let _ = socket.take_error();
    let _ = socket.send(&[FILLER; LONG][..len]).await;
    timeout(patience, socket.recv(&mut [0; LONG])).await.ok()?.ok()
}

async fn open(mut local: SocketAddr, addr: SocketAddr) -> io::Result<UdpSocket> {
    local.set_port(0);
    let socket = UdpSocket::bind(local).await?;
    // Forbids fragmentation, as for the packets of connections.
    UdpSocketState::new((&socket).into())?;
    socket.connect(addr).await?;
    Ok(socket)
}
