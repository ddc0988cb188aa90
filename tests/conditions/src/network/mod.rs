//! Carries datagrams between hosts.
//!
//! A datagram crosses its sender's uplink, the link that its site shares if there is one, the
//! distance between the two sites, and its receiver's downlink. Each link has its own random
//! numbers, so traffic on one does not change the losses on another.

mod ids;
mod socket;

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;
use std::time::Duration;

use chitchat::quic::__internal::{RawSocket, VirtualNetwork};
use quinn::ConnectionIdGenerator;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::host::Host;
use crate::link::{Lane, LinkProfile};
use crate::network::ids::SeededIds;

pub use socket::Socket;

/// The headers of IPv4 and UDP, in bytes.
const HEADERS: usize = 28;
/// An ICMP error quotes at most this much of a datagram's payload, in bytes.
const MAX_QUOTED: usize = 520;
/// The first port for sockets that ask for any.
const FIRST_FREE_PORT: u16 = 32_768;
/// tokio rounds a deadline up to a millisecond. With half of that as a head start, a datagram
/// arrives at the nearest one instead.
const ROUNDING: Duration = Duration::from_micros(500);

/// An in-memory network. It stops on drop.
#[derive(Debug)]
pub struct Network {
    shared: Arc<Shared>,
    uplink: LinkProfile,
    _delivery: JoinSet<()>,
}

/// What the network, its hosts and their sockets share.
#[derive(Debug)]
pub(crate) struct Shared {
    state: Mutex<State>,
    /// Wakes the delivery task when a packet is due earlier than all others.
    has_earlier_packet: Notify,
    pub(crate) started_at: Instant,
}

#[derive(Debug)]
pub(crate) struct State {
    rng: SmallRng,
    pub(crate) hosts: BTreeMap<IpAddr, HostState>,
    /// The one-way delays between sites, with the lower number first.
    distances: BTreeMap<[usize; 2], Duration>,
    /// The links through which all hosts of a site reach the other sites.
    site_links: BTreeMap<usize, (LinkProfile, Lane)>,
    /// By due time, and then in the order of sending.
    in_flight: BTreeMap<(Instant, u64), Packet>,
    /// Numbers packets, sockets and generators of connection ids.
    next_id: u64,
    bytes_sent: u64,
}

#[derive(Debug)]
pub(crate) struct HostState {
    pub(crate) uplink: LinkProfile,
    pub(crate) downlink: LinkProfile,
    pub(crate) site: usize,
    pub(crate) ports: BTreeMap<u16, Port>,
    outgoing: Lane,
    incoming: Lane,
}

/// What has arrived for a socket.
#[derive(Debug, Default)]
pub(crate) struct Port {
    socket_id: u64,
    datagrams: VecDeque<(SocketAddr, Vec<u8>)>,
    refusals: Vec<SocketAddr>,
    /// Whether the socket has read a datagram since it last found none.
    has_read: bool,
    reader: Option<Waker>,
}

#[derive(Debug)]
struct Packet {
    from: SocketAddr,
    to: SocketAddr,
    payload: Vec<u8>,
    /// Whether this is the ICMP error of a closed port.
    is_refusal: bool,
    next_hop: Hop,
}

/// What a packet reaches when it is due.
#[derive(Clone, Copy, Debug)]
enum Hop {
    SiteLink { site: usize, distance: Duration },
    Downlink,
    Socket,
}

impl Network {
    /// Creates a network on which each new host has this `uplink`, and an ideal downlink.
    #[must_use]
    pub fn new(uplink: LinkProfile, seed: u64) -> Self {
        let state = State {
            rng: SmallRng::seed_from_u64(crate::salted(seed)),
            hosts: BTreeMap::new(),
            distances: BTreeMap::new(),
            site_links: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            next_id: 0,
            bytes_sent: 0,
        };
        let shared = Arc::new(Shared {
            state: Mutex::new(state),
            has_earlier_packet: Notify::new(),
            started_at: Instant::now(),
        });

        let mut delivery = JoinSet::new();
        delivery.spawn(deliver(Arc::clone(&shared)));
        Self { shared, uplink, _delivery: delivery }
    }

    /// Adds a host at site 0, in a subnet of its own.
    ///
    /// # Panics
    ///
    /// If there are 256 hosts already.
    #[must_use]
    pub fn add_host(&self) -> Host {
        let mut state = self.shared.state();
        let subnet = u8::try_from(state.hosts.len()).expect("at most 256 hosts");
        // RFC 2544 reserves this range for benchmarks.
        let ip = IpAddr::V4(Ipv4Addr::new(198, 18, subnet, 1));

        let host = HostState {
            uplink: self.uplink,
            downlink: LinkProfile::default(),
            site: 0,
            ports: BTreeMap::new(),
            outgoing: Lane::new(state.rng.random()),
            incoming: Lane::new(state.rng.random()),
        };
        state.hosts.insert(ip, host);
        Host::new(Arc::clone(&self.shared), ip)
    }

    /// Changes the uplinks of all present hosts, for the datagrams that enter them from now on.
    pub fn set_uplinks(&self, uplink: LinkProfile) {
        self.shared.state().hosts.values_mut().for_each(|host| host.uplink = uplink);
    }

    /// Sets the one-way delay between two sites, which is zero at first.
    pub fn set_distance(&self, mut sites: [usize; 2], delay: Duration) {
        sites.sort_unstable();
        self.shared.state().distances.insert(sites, delay);
    }

    /// Makes all datagrams from a site to the other sites share one link.
    pub fn set_site_link(&self, site: usize, link: LinkProfile) {
        let mut state = self.shared.state();
        let lane = Lane::new(state.next_seed());
        state.site_links.insert(site, (link, lane));
    }

    /// Returns the bytes that all hosts have sent, including headers and lost datagrams.
    #[must_use]
    pub fn bytes_sent(&self) -> u64 {
        self.shared.state().bytes_sent
    }
}

impl Shared {
    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Opens a socket. Port 0 picks a free port.
    pub(crate) fn bind(self: &Arc<Self>, mut addr: SocketAddr) -> io::Result<Socket> {
        let mut state = self.state();
        let socket_id = state.take_id();
        let host = state.hosts.get_mut(&addr.ip()).ok_or(io::ErrorKind::AddrNotAvailable)?;

        if addr.port() == 0 {
            let free = (FIRST_FREE_PORT..=u16::MAX).find(|port| !host.ports.contains_key(port));
            addr.set_port(free.ok_or(io::ErrorKind::AddrInUse)?);
        }
        if host.ports.contains_key(&addr.port()) {
            return Err(io::ErrorKind::AddrInUse.into());
        }

        host.ports.insert(addr.port(), Port { socket_id, ..Port::default() });
        Ok(Socket::new(Arc::clone(self), addr, socket_id))
    }
}

/// The network as a transport sees it.
#[derive(Debug)]
pub(crate) struct Access(pub(crate) Arc<Shared>);

impl VirtualNetwork for Access {
    fn bind(&self, addr: SocketAddr) -> io::Result<Box<dyn RawSocket>> {
        Ok(Box::new(self.0.bind(addr)?))
    }

    fn next_seed(&self) -> u64 {
        self.0.state().next_seed()
    }

    fn connection_ids(&self, len: usize) -> Box<dyn ConnectionIdGenerator> {
        Box::new(SeededIds::new(self.0.state().take_id(), len))
    }
}

impl State {
    pub(crate) fn next_seed(&mut self) -> u64 {
        self.rng.random()
    }

    fn take_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }

    fn next_due(&self) -> Option<Instant> {
        self.in_flight.first_key_value().map(|((due, _), _)| *due)
    }

    /// Puts a packet on its sender's uplink.
    fn send(&mut self, packet: Packet) {
        let len = packet.payload.len() + HEADERS;
        self.bytes_sent += len as u64;

        let Some(their_site) = self.hosts.get(&packet.to.ip()).map(|host| host.site) else {
            return;
        };
        let Some(sender) = self.hosts.get_mut(&packet.from.ip()) else { return };
        let Some(left_at) = sender.outgoing.pass(&sender.uplink, len) else { return };

        let site = sender.site;
        let sites = [site.min(their_site), site.max(their_site)];
        let distance = self.distances.get(&sites).copied().unwrap_or_default();
        if site != their_site && self.site_links.contains_key(&site) {
            self.schedule(left_at, Packet { next_hop: Hop::SiteLink { site, distance }, ..packet });
        } else {
            self.schedule(left_at + distance, packet);
        }
    }

    fn schedule(&mut self, at: Instant, packet: Packet) {
        let id = self.take_id();
        self.in_flight.insert((at - ROUNDING, id), packet);
    }

    /// Moves a packet that is due across its next hop.
    fn advance(&mut self, packet: Packet) {
        let Some(receiver) = self.hosts.get_mut(&packet.to.ip()) else { return };
        let len = packet.payload.len() + HEADERS;

        match packet.next_hop {
            Hop::SiteLink { site, distance } => {
                let (link, lane) = self.site_links.get_mut(&site).expect("links are never removed");
                if let Some(left_at) = lane.pass(link, len) {
                    self.schedule(left_at + distance, Packet { next_hop: Hop::Downlink, ..packet });
                }
            }
            Hop::Downlink => {
                if let Some(arrives_at) = receiver.incoming.pass(&receiver.downlink, len) {
                    self.schedule(arrives_at, Packet { next_hop: Hop::Socket, ..packet });
                }
            }
            Hop::Socket => match receiver.ports.get_mut(&packet.to.port()) {
                Some(port) => port.receive(packet),
                None if packet.is_refusal => {}
                None => self.send(packet.into_refusal()),
            },
        }
    }
}

impl Port {
    fn receive(&mut self, packet: Packet) {
        if packet.is_refusal {
            self.refusals.push(packet.from);
        } else {
            self.datagrams.push_back((packet.from, packet.payload));
        }

        if let Some(reader) = self.reader.take() {
            reader.wake();
        }
    }
}

impl Packet {
    fn datagram(from: SocketAddr, to: SocketAddr, payload: &[u8]) -> Self {
        Self { from, to, payload: payload.to_vec(), is_refusal: false, next_hop: Hop::Downlink }
    }

    fn into_refusal(self) -> Self {
        let quoted = &self.payload[..self.payload.len().min(MAX_QUOTED)];
        Self { is_refusal: true, ..Self::datagram(self.to, self.from, quoted) }
    }
}

/// Advances each packet when it is due.
async fn deliver(shared: Arc<Shared>) {
    loop {
        let next_due = {
            let now = Instant::now();
            let mut state = shared.state();
            while let Some(first) =
                state.in_flight.first_entry().filter(|first| first.key().0 <= now)
            {
                let packet = first.remove();
                state.advance(packet);
            }
            state.next_due()
        };

        tokio::select! {
            biased;
            () = shared.has_earlier_packet.notified() => {}
            () = sleep_until(next_due.unwrap_or_else(Instant::now)), if next_due.is_some() => {}
        }
    }
}
