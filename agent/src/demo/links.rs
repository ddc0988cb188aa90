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
//! During a split, relays drop what comes from the other side.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::net::UdpSocket;
use tokio::task::JoinHandle;

use super::settings::MEMBERS;

/// The nodes on each side of a split. The stranger reaches both.
pub(super) const SIDES: [Range<usize>; 2] = [0..MEMBERS / 2, MEMBERS / 2..MEMBERS];
/// Larger than any datagram.
const BUFFER: usize = 65_536;

/// A node's listen address, its relay's socket, and whether it is connected.
#[derive(Clone, Debug, Default)]
struct End {
    addr: Option<SocketAddr>,
    socket: Option<Arc<UdpSocket>>,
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
        let from = ends.iter().find(|end| end.addr == Some(sender))?;
        let to = ends.get(node).filter(|end| from.reaches(end))?;
        from.socket.clone().zip(to.addr)
    }
}

/// The relays of all nodes. Dropping it stops them.
#[derive(Debug)]
pub(super) struct Links {
    ends: Arc<Ends>,
    addrs: Vec<SocketAddr>,
    /// `None` while a relay is closed.
    relays: Vec<Option<JoinHandle<()>>>,
}

impl Links {
    pub(super) fn new(nodes: usize) -> io::Result<Links> {
        let mut links = Links {
            ends: Arc::new(Ends(Mutex::new(vec![End::default(); nodes]))),
            addrs: vec![(Ipv4Addr::LOCALHOST, 0).into(); nodes],
            relays: (0..nodes).map(|_| None).collect(),
        };
        for node in 0..nodes {
            links.open(node)?;
        }
        Ok(links)
    }

    /// The advertised addresses, in the order of the nodes.
    pub(super) fn addrs(&self) -> &[SocketAddr] {
        &self.addrs
    }

    /// Opens a node's relay, at the port that it had before.
    pub(super) fn open(&mut self, node: usize) -> io::Result<()> {
        if self.relays[node].is_none() {
            // On no system do child processes inherit a socket of std, and keep its port open.
            let socket = std::net::UdpSocket::bind(self.addrs[node])?;
            socket.set_nonblocking(true)?;
            let socket = Arc::new(UdpSocket::from_std(socket)?);
            self.addrs[node] = socket.local_addr()?;
            self.ends.lock()[node].socket = Some(Arc::clone(&socket));
            self.relays[node] = Some(tokio::spawn(relay(Arc::clone(&self.ends), node, socket)));
        }
        Ok(())
    }

    /// Closes a node's relay, so that the system answers that nobody listens there.
    pub(super) async fn close(&mut self, node: usize) {
        self.ends.lock()[node].socket = None;
        if let Some(relay) = self.relays[node].take() {
            relay.abort();
            // Always an error: it was aborted.
            let _ = relay.await;
        }
    }

    /// Sets a node's listen address, which changes with every start.
    pub(super) fn lead_to(&self, node: usize, addr: SocketAddr) {
        let mut ends = self.ends.lock();
        // A node that has ended may have had the same port.
        for end in ends.iter_mut() {
            end.addr.take_if(|old| *old == addr);
        }
        ends[node].addr = Some(addr);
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

impl Drop for Links {
    fn drop(&mut self) {
        self.relays.iter().flatten().for_each(JoinHandle::abort);
    }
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
