//! Keeps a client for each node, until the credentials change.

use std::collections::HashMap;
use std::net::SocketAddr;

use chitchat::{NodeId, tls::NodeTls};

/// More than the cluster has nodes. It keeps the clients of former members from piling up.
const MAX_CLIENTS: usize = 4_096;

pub(crate) struct ClientCache<C> {
    identity: NodeTls,
    epoch: u64,
    clients: HashMap<(NodeId, SocketAddr), C>,
}

impl<C: Clone> ClientCache<C> {
    pub(crate) fn new(identity: NodeTls) -> Self {
        Self { identity, epoch: 0, clients: HashMap::new() }
    }

    /// Call this for each request, and do not keep the client.
    pub(crate) fn get<E>(
        &mut self,
        node_id: &NodeId,
        endpoint: SocketAddr,
        create: impl FnOnce(&NodeTls) -> Result<C, E>,
    ) -> Result<C, E> {
        let epoch = self.identity.current().epoch(); // grows with each reload
        if epoch != self.epoch || self.clients.len() >= MAX_CLIENTS {
            self.clients.clear(); // running requests finish on their connections
            self.epoch = epoch;
        }
        let key = (node_id.clone(), endpoint);
        if !self.clients.contains_key(&key) {
            self.clients.insert(key.clone(), create(&self.identity)?);
        }
        Ok(self.clients[&key].clone())
    }
}
