//! Load balancers: addresses that lead to a different host with each new connection.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use chitchat_protocol::Target;
use rand::seq::IndexedRandom;

use crate::{HostId, Sim};

/// How a load balancer chooses among its running backends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Balancing {
    /// In turn, starting with the first, as nginx does by default.
    RoundRobin,
    /// At random, as kube-proxy does by default.
    Random,
}

#[derive(Debug)]
pub(super) struct Balancer {
    balancing: Balancing,
    /// The backend that was chosen last is at the end.
    backends: Vec<HostId>,
    /// The backend of each client's latest connection, by the client's host and run.
    flows: BTreeMap<(HostId, usize), HostId>,
}

impl Sim {
    /// Puts a load balancer at `addr`, or replaces it. Backends reply from their own addresses.
    pub fn balance(&mut self, addr: SocketAddr, balancing: Balancing, backends: &[HostId]) {
        let balancer = Balancer { balancing, backends: backends.to_vec(), flows: BTreeMap::new() };
        self.balancers.insert(addr, balancer);
    }

    /// The host that receives a message from `client`, if `addr` belongs to a load balancer.
    pub(super) fn backend(
        &mut self,
        client: HostId,
        addr: SocketAddr,
        target: &Target,
    ) -> Option<HostId> {
        let Balancer { balancing, backends, flows } = self.balancers.get_mut(&addr)?;
        let is_running = |host: &HostId| self.hosts[*host].node.is_some();
        let flow = (client, self.hosts[client].runs);
        // Datagrams always leave from the same port, so they stay with their backend.
        let is_fresh =
            self.links.is_reliable && self.hosts[client].running().wants_fresh_dial(target);
        if let Some(backend) = flows.get(&flow).filter(|backend| !is_fresh && is_running(backend)) {
            return Some(*backend);
        }
        let running: Vec<HostId> = backends.iter().copied().filter(is_running).collect();
        let chosen = *match balancing {
            Balancing::RoundRobin => running.first(),
            Balancing::Random => running.choose(&mut self.rng),
        }?;
        let position = backends.iter().position(|backend| *backend == chosen)?;
        backends.rotate_left(position + 1);
        flows.insert(flow, chosen);
        Some(chosen)
    }
}
