//! Network links between the nodes of the demo, which can be cut.
//!
//! Every node advertises the address of a relay instead of its own, and others see its datagrams
//! come from there. So a relay stands for its node's host, and all traffic passes this process:
//!
//! ```text
//! node-1 ──► relay of node-2 ··· relay of node-1 ──► node-2
//! ```
//!
//! The relay of a node that is cut off drops everything. That of a killed node closes its port.
//! During a split, relays drop what comes from the other side. A relay has one socket for each
//! address family, and a datagram keeps its family.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use socket2::SockRef;
use tokio::net::UdpSocket;
use tokio::task::JoinSet;

use super::settings::MEMBERS;

/// The nodes on each side of a split. The stranger reaches both.
pub(super) const SIDES: [Range<usize>; 2] = [0..MEMBERS / 2, MEMBERS / 2..MEMBERS];
/// Larger than any datagram.
const BUFFER: usize = 65_536;
/// Holds the bursts of a large value, as a node's own socket does.
const SOCKET_BUFFER: usize = 2 << 20;

/// A node's listen addresses, its relay's sockets, and whether it is connected.
#[derive(Clone, Debug, Default)]
struct End {
    addrs: Vec<SocketAddr>,
    /// That for IPv4, and then that for IPv6, if any.
    sockets: Vec<Arc<UdpSocket>>,
    cut_off: bool,
    /// Its side during a split.
    side: Option<usize>,
}

impl End {
    fn reaches(&self, other: &End) -> bool {
        let is_same_side = self.side.zip(other.side).is_none_or(|(own, other)| own == other);
        is_same_side && !self.cut_off && !other.cut_off
    }
}

#[derive(Debug)]
struct Ends(Mutex<Vec<End>>);

impl Ends {
    fn lock(&self) -> MutexGuard<'_, Vec<End>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The relay of `sender` and the listen address of `node`, if datagrams between them may pass.
    fn route(&self, sender: SocketAddr, node: usize) -> Option<(Arc<UdpSocket>, SocketAddr)> {
        let ends = self.lock();
        let from = ends.iter().find(|end| end.addrs.contains(&sender))?;
        let to = ends.get(node).filter(|end| from.reaches(end))?;
        let socket = from.sockets.get(usize::from(sender.is_ipv6()))?;
        let addr = to.addrs.iter().find(|addr| addr.is_ipv6() == sender.is_ipv6())?;
        Some((Arc::clone(socket), *addr))
    }
}

/// The relays of all nodes. Dropping it stops them.
#[derive(Debug)]
pub(super) struct Links {
    ends: Arc<Ends>,
    addrs: Vec<Vec<SocketAddr>>,
    /// A task for each socket of a relay, and none while it is closed.
    relays: Vec<JoinSet<()>>,
}

impl Links {
    pub(super) fn new(nodes: usize) -> io::Result<Links> {
        let mut links = Links {
            ends: Arc::new(Ends(Mutex::new(vec![End::default(); nodes]))),
            addrs: vec![loopback_addrs(); nodes],
            relays: (0..nodes).map(|_| JoinSet::new()).collect(),
        };
        for node in 0..nodes {
            links.open(node)?;
        }
        Ok(links)
    }

    /// The advertised addresses, in the order of the nodes.
    pub(super) fn addrs(&self) -> &[Vec<SocketAddr>] {
        &self.addrs
    }

    /// Opens a node's relay, at the ports that it had before.
    pub(super) fn open(&mut self, node: usize) -> io::Result<()> {
        if !self.relays[node].is_empty() {
            return Ok(());
        }
        let sockets: Vec<_> = self.addrs[node].iter().map(bind).collect::<io::Result<_>>()?;
        for (addr, socket) in self.addrs[node].iter_mut().zip(&sockets) {
            *addr = socket.local_addr()?;
            self.relays[node].spawn(relay(Arc::clone(&self.ends), node, Arc::clone(socket)));
        }
        self.ends.lock()[node].sockets = sockets;
        Ok(())
    }

    /// Closes a node's relay, so that the system answers that nobody listens there.
    pub(super) async fn close(&mut self, node: usize) {
        self.ends.lock()[node].sockets.clear();
        self.relays[node].shutdown().await;
    }

    /// Sets a node's listen addresses, which change with every start.
    pub(super) fn lead_to(&self, node: usize, addrs: &[SocketAddr]) {
        let mut ends = self.ends.lock();
        // A node that has ended may have had the same port.
        for end in ends.iter_mut() {
            end.addrs.retain(|old| !addrs.contains(old));
        }
        ends[node].addrs = addrs.to_vec();
    }

    /// Disconnects a node from all others, or reconnects it.
    pub(super) fn cut_off(&self, node: usize, cut_off: bool) {
        self.ends.lock()[node].cut_off = cut_off;
    }

    pub(super) fn is_cut_off(&self, node: usize) -> bool {
        self.ends.lock()[node].cut_off
    }

    /// Separates the two [`SIDES`], or reconnects them.
    pub(super) fn set_split(&self, is_split: bool) {
        for (node, end) in self.ends.lock().iter_mut().enumerate() {
            end.side = SIDES.iter().position(|side| is_split && side.contains(&node));
        }
    }

    pub(super) fn is_split(&self) -> bool {
        self.ends.lock().iter().any(|end| end.side.is_some())
    }

    /// Whether datagrams pass between two nodes.
    pub(super) fn connects(&self, node: usize, peer: usize) -> bool {
        let ends = self.ends.lock();
        ends[node].reaches(&ends[peer])
    }
}

/// Port 0 of the loopback address of each family that the host has.
fn loopback_addrs() -> Vec<SocketAddr> {
    let ipv4 = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let ipv6 = SocketAddr::from((Ipv6Addr::LOCALHOST, 0));
    if std::net::UdpSocket::bind(ipv6).is_ok() { vec![ipv4, ipv6] } else { vec![ipv4] }
}

fn bind(addr: &SocketAddr) -> io::Result<Arc<UdpSocket>> {
    // On no system do child processes inherit a socket of std, and keep its port open.
    let socket = std::net::UdpSocket::bind(addr)?;
    socket.set_nonblocking(true)?;
    // With a smaller buffer, a large value only takes longer.
    let _ = SockRef::from(&socket).set_recv_buffer_size(SOCKET_BUFFER);
    UdpSocket::from_std(socket).map(Arc::new)
}

async fn relay(ends: Arc<Ends>, node: usize, socket: Arc<UdpSocket>) {
    let mut buffer = vec![0; BUFFER];
    loop {
        // Errors count as lost datagrams.
        let Ok((len, sender)) = socket.recv_from(&mut buffer).await else { continue };
        if let Some((from, to)) = ends.route(sender, node) {
            let _ = from.send_to(&buffer[..len], to).await;
        }
    }
}
