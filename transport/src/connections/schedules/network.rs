//! The state that all nodes of a run share: their addresses, their ports and the trace.

use std::fmt;
use std::net::{Ipv6Addr, SocketAddr};
use std::sync::Mutex;
use std::time::Duration;

use tokio::sync::mpsc::UnboundedSender;
use tokio::time::Instant;

use super::checks::Defect;
use super::port::Port;
use super::schedule::{Carriers, Schedule};
use super::socket::Socket;
use super::trace::Trace;
use crate::connections::Carrier;

pub(super) const NODE_IDS: [&str; 3] = ["n0", "n1", "n2"];
/// Each node has an IPv4 and an IPv6 address.
pub(super) const FAMILIES: usize = 2;

/// One address of a node.
#[derive(Debug, Clone, Copy)]
pub(super) struct Endpoint {
    pub(super) node: usize,
    pub(super) family: usize,
}

impl Endpoint {
    pub(super) fn all_of(node: usize) -> [Self; FAMILIES] {
        std::array::from_fn(|family| Self { node, family })
    }

    pub(super) fn at(addr: SocketAddr) -> Self {
        Self { node: usize::from(addr.port() - 7_000), family: usize::from(addr.is_ipv6()) }
    }

    pub(super) fn addr(self) -> SocketAddr {
        let host = u8::try_from(self.node).unwrap();
        let port = 7_000 + u16::from(host);
        match self.family {
            0 => ([192, 0, 2, host], port).into(),
            _ => (Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, host.into()), port).into(),
        }
    }
}

/// The way from a node to one port of another.
#[derive(Debug, Clone, Copy)]
pub(super) struct Path {
    pub(super) from: usize,
    pub(super) to: Endpoint,
    pub(super) carrier: Carrier,
    /// Whether the dialler uses another port than the one on which it listens.
    pub(super) has_temporary_port: bool,
}

impl Path {
    pub(super) fn reversed(self) -> Self {
        Self { from: self.to.node, to: Endpoint { node: self.from, ..self.to }, ..self }
    }
}

impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { from, to, carrier, .. } = self;
        write!(f, "n{from} -> n{} ({}, {carrier:?})", to.node, ["IPv4", "IPv6"][to.family])
    }
}

#[derive(Debug)]
struct Host {
    /// By family and carrier.
    ports: [[Port; 2]; FAMILIES],
    /// When each port was last known not to answer.
    impaired_at: [[Option<Instant>; 2]; FAMILIES],
    /// `None` while the node is down.
    listener: Option<UnboundedSender<Socket>>,
    started_at: Instant,
    /// Whether datagrams between its listening port and those of its peers are dropped.
    has_stuck_flows: bool,
}

#[derive(Debug)]
pub(super) struct Network {
    pub(super) carriers: Carriers,
    pub(super) defect: Option<Defect>,
    pub(super) trace: Mutex<Trace>,
    /// The path of each message since this was last cleared.
    pub(super) used_paths: Mutex<Vec<Path>>,
    /// The only family that the nodes advertise, after a move to another network.
    pub(super) moved_to: Mutex<Option<usize>>,
    latencies: [Duration; FAMILIES],
    hosts: Vec<Mutex<Host>>,
    begun: Instant,
}

impl Network {
    pub(super) fn new(schedule: &Schedule, defect: Option<Defect>) -> Self {
        let begun = Instant::now();
        let host = |_| Host {
            ports: [[Port::Open; 2]; FAMILIES],
            impaired_at: Default::default(),
            listener: None,
            started_at: begun,
            has_stuck_flows: false,
        };
        Self {
            carriers: schedule.carriers,
            defect,
            trace: Mutex::default(),
            used_paths: Mutex::default(),
            moved_to: Mutex::default(),
            latencies: schedule.latencies,
            hosts: (0..schedule.nodes).map(host).map(Mutex::new).collect(),
            begun,
        }
    }

    pub(super) fn record(&self, event: String) {
        self.trace.lock().unwrap().add(self.begun.elapsed(), event);
    }

    pub(super) fn peers_of(&self, node: usize) -> impl Iterator<Item = usize> {
        (0..self.hosts.len()).filter(move |peer| *peer != node)
    }

    pub(super) fn latency(&self, path: Path) -> Duration {
        self.latencies[path.to.family]
    }

    pub(super) fn listener(&self, node: usize) -> Option<UnboundedSender<Socket>> {
        self.hosts[node].lock().unwrap().listener.clone()
    }

    pub(super) fn set_listener(&self, node: usize, listener: Option<UnboundedSender<Socket>>) {
        let mut host = self.hosts[node].lock().unwrap();
        host.listener = listener;
        host.started_at = Instant::now();
    }

    pub(super) fn set_port(&self, at: Endpoint, carrier: Carrier, port: Port) {
        let mut host = self.hosts[at.node].lock().unwrap();
        let previous = std::mem::replace(&mut host.ports[at.family][carrier as usize], port);
        if !previous.answers() {
            host.impaired_at[at.family][carrier as usize] = Some(Instant::now());
        }
    }

    pub(super) fn set_stuck_flows(&self, node: usize, are_stuck: bool) {
        let mut host = self.hosts[node].lock().unwrap();
        let were_stuck = std::mem::replace(&mut host.has_stuck_flows, are_stuck);
        if were_stuck {
            for impaired_at in &mut host.impaired_at {
                impaired_at[Carrier::Preferred as usize] = Some(Instant::now());
            }
        }
    }

    /// Returns the behaviour of the port at the end of `path`.
    pub(super) fn port(&self, path: Path) -> Port {
        let is_stuck = |node: usize| self.hosts[node].lock().unwrap().has_stuck_flows;
        let is_old_flow = path.carrier == Carrier::Preferred && !path.has_temporary_port;
        if is_old_flow && (is_stuck(path.from) || is_stuck(path.to.node)) {
            return Port::Silent;
        }

        let host = self.hosts[path.to.node].lock().unwrap();
        match host.ports[path.to.family][path.carrier as usize] {
            // Firewalls and proxies outlive the node.
            port @ (Port::Silent | Port::Proxy(_)) => port,
            _ if host.listener.is_none() => Port::Closed,
            port => port,
        }
    }

    /// Like [`port`](Self::port), but a response in a datagram must also pass the dialler's port.
    pub(super) fn port_for_dial(&self, path: Path) -> Port {
        let port = self.port(path);
        let is_datagram = path.carrier == Carrier::Preferred && port != Port::Closed;
        let is_blocked = matches!(self.port(path.reversed()), Port::Silent | Port::Closed);
        if is_datagram && is_blocked { Port::Silent } else { port }
    }

    /// Returns whether the peer would have answered over `path` throughout the last `period`.
    pub(super) fn has_answered_for(&self, path: Path, period: Duration) -> bool {
        let is_sound = |path: Path| {
            let answers = self.port(path).answers();
            let host = self.hosts[path.to.node].lock().unwrap();
            let impaired_at = host.impaired_at[path.to.family][path.carrier as usize];
            answers
                && impaired_at.into_iter().chain([host.started_at]).all(|at| at.elapsed() >= period)
        };

        // The peer may have dialled the connection, and a silent one's carrier is not dialled again.
        is_sound(path) && is_sound(path.reversed())
    }
}
