//! Network links between the nodes of the demo, which can be cut.
//!
//! Every node advertises the address of a relay instead of its own, and others see its traffic
//! come from there. So a relay stands for its node's host, and all traffic passes this process:
//!
//! ```text
//! node-1 ──► relay of node-2 ··· relay of node-1 ──► node-2
//! ```
//!
//! The relay of a node that is cut off forwards nothing. That of a killed node closes its ports.
//! During a split, nothing passes between the sides. A relay listens on UDP and TCP in each address
//! family, and traffic keeps its family.

mod tcp;
mod udp;

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use tokio::net::{TcpListener, TcpSocket, UdpSocket};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::settings::{MEMBERS, NAMES, relay_credentials};
use crate::exit::Failure;
use crate::runtime::RuntimeThread;

/// The nodes on each side of a split. The untrusted node reaches both.
pub(super) const SIDES: [Range<usize>; 2] = [0..MEMBERS / 2, MEMBERS / 2..MEMBERS];
/// A free UDP port may be taken for TCP. Windows even reserves hundreds of consecutive ports.
const PORT_ATTEMPTS: usize = 1_000;

/// A node's listen addresses, its relay's sockets, and whether it is connected.
#[derive(Default)]
struct End {
    addrs: Vec<SocketAddr>,
    /// That for IPv4, and then that for IPv6, if any.
    sockets: Vec<Arc<UdpSocket>>,
    cut_off: bool,
    /// Its side during a split.
    side: Option<usize>,
}

#[derive(Default)]
struct Network {
    ends: [End; NAMES.len()],
    is_udp_blocked: bool,
}

impl Network {
    fn connects(&self, node: usize, peer: usize) -> bool {
        let (node, peer) = (&self.ends[node], &self.ends[peer]);
        let is_same_side = node.side.zip(peer.side).is_none_or(|(own, other)| own == other);
        is_same_side && !node.cut_off && !peer.cut_off
    }

    /// The relay socket of `from` and the listen address of `to`, if the two are connected.
    fn route(&self, from: usize, to: usize, is_ipv6: bool) -> Option<(Arc<UdpSocket>, SocketAddr)> {
        let socket = self.ends[from].sockets.get(usize::from(is_ipv6))?;
        let addr = self.ends[to].addrs.iter().find(|addr| addr.is_ipv6() == is_ipv6)?;
        self.connects(from, to).then(|| (Arc::clone(socket), *addr))
    }
}

#[derive(Default)]
struct Relay {
    /// One for each listening socket, and none while the relay is closed.
    tasks: JoinSet<()>,
    /// Keeps outgoing connections from taking the ports while the relay is closed.
    reserved_ports: Vec<TcpSocket>,
}

/// The relays of all nodes. Dropping it stops them.
pub(super) struct Links {
    network: watch::Sender<Network>,
    credentials: tcp::AllCredentials,
    addrs: Vec<Vec<SocketAddr>>,
    relays: [Relay; NAMES.len()],
    /// If TLS handshakes delayed the datagrams, the nodes would respond with even more TCP dials.
    tcp_thread: RuntimeThread,
}

impl Links {
    pub(super) fn new(demo_folder: &Path) -> Result<Links, Failure> {
        let credentials = NAMES.iter().map(|name| relay_credentials(demo_folder, name));
        let mut links = Links {
            network: watch::Sender::new(Network::default()),
            credentials: credentials.collect::<Result<_, _>>().map_err(Failure::failed)?,
            addrs: vec![loopback_addrs(); NAMES.len()],
            relays: Default::default(),
            tcp_thread: RuntimeThread::start("tcp-relays")?,
        };
        for node in 0..NAMES.len() {
            links.open(node).map_err(Failure::failed)?;
        }
        Ok(links)
    }

    /// The advertised addresses, in the order of the nodes.
    pub(super) fn addrs(&self) -> &[Vec<SocketAddr>] {
        &self.addrs
    }

    /// Opens a node's relay, at the ports that it had before.
    pub(super) fn open(&mut self, node: usize) -> io::Result<()> {
        let Relay { tasks, reserved_ports } = &mut self.relays[node];
        if !tasks.is_empty() {
            return Ok(());
        }
        reserved_ports.clear();
        let bound: Vec<_> = self.addrs[node].iter().map(bind).collect::<io::Result<_>>()?;
        for (addr, (socket, listener)) in self.addrs[node].iter_mut().zip(bound) {
            *addr = socket.local_addr()?;
            let credentials = Arc::clone(&self.credentials);
            let tcp_relay = tcp::relay(self.network.subscribe(), credentials, node, listener);
            tasks.spawn_on(tcp_relay, &self.tcp_thread.handle);
            tasks.spawn(udp::relay(self.network.subscribe(), node, Arc::clone(&socket)));
            self.network.send_modify(|network| network.ends[node].sockets.push(socket));
        }
        Ok(())
    }

    /// Closes a node's relay, so that the system reports its ports as closed.
    pub(super) async fn close(&mut self, node: usize) {
        self.network.send_modify(|network| network.ends[node].sockets.clear());
        let Relay { tasks, reserved_ports } = &mut self.relays[node];
        tasks.shutdown().await;
        *reserved_ports = self.addrs[node].iter().flat_map(|addr| tcp::bind(*addr)).collect();
    }

    /// Sets a node's listen addresses, which change with every start.
    pub(super) fn lead_to(&self, node: usize, addrs: &[SocketAddr]) {
        self.network.send_modify(|network| {
            // A node that has exited may have had the same port.
            for end in &mut network.ends {
                end.addrs.retain(|old| !addrs.contains(old));
            }
            network.ends[node].addrs = addrs.to_vec();
        });
    }

    /// Disconnects a node from all others, or reconnects it.
    pub(super) fn cut_off(&self, node: usize, cut_off: bool) {
        self.network.send_modify(|network| network.ends[node].cut_off = cut_off);
    }

    pub(super) fn is_cut_off(&self, node: usize) -> bool {
        self.network.borrow().ends[node].cut_off
    }

    /// Separates the two [`SIDES`], or reconnects them.
    pub(super) fn set_split(&self, is_split: bool) {
        self.network.send_modify(|network| {
            for (node, end) in network.ends.iter_mut().enumerate() {
                end.side = SIDES.iter().position(|side| is_split && side.contains(&node));
            }
        });
    }

    pub(super) fn is_split(&self) -> bool {
        self.network.borrow().ends.iter().any(|end| end.side.is_some())
    }

    /// Drops all datagrams, as a firewall would, or forwards them again.
    pub(super) fn set_udp_blocked(&self, is_blocked: bool) {
        self.network.send_modify(|network| network.is_udp_blocked = is_blocked);
    }

    pub(super) fn is_udp_blocked(&self) -> bool {
        self.network.borrow().is_udp_blocked
    }

    /// Whether any traffic passes between two nodes.
    pub(super) fn connects(&self, node: usize, peer: usize) -> bool {
        self.network.borrow().connects(node, peer)
    }
}

/// Port 0 of the loopback address of each family that the host has.
fn loopback_addrs() -> Vec<SocketAddr> {
    let ipv4 = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let ipv6 = SocketAddr::from((Ipv6Addr::LOCALHOST, 0));
    if std::net::UdpSocket::bind(ipv6).is_ok() { vec![ipv4, ipv6] } else { vec![ipv4] }
}

/// Binds the same port number for both protocols.
fn bind(addr: &SocketAddr) -> io::Result<(Arc<UdpSocket>, TcpListener)> {
    let mut attempts = 1;
    loop {
        let socket = udp::bind(*addr)?;
        match tcp::listen(socket.local_addr()?) {
            Err(_) if addr.port() == 0 && attempts < PORT_ATTEMPTS => attempts += 1,
            listener => return Ok((Arc::new(socket), listener?)),
        }
    }
}
