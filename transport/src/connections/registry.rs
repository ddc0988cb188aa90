//! Knows all connections, and which one to send on for each peer.
//!
//! It only keeps records: the caller has to do what it returns.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;

use crate::connections::link::Link;
use crate::connections::protocol::Wire;

/// A node that dials itself has two ends of one connection, and processes with the same id may dial
/// too. More are an attack with a stolen key.
const MAX_UNDER_OWN_ID: usize = 8;

/// What to do with a surplus connection after a new one was established.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Surplus {
    /// Do not send on it any more. The side that dialled it closes it when it is quiet.
    Drain(u64),
    /// Close it now, because there are too many to this peer.
    Close(u64),
}

/// Whether a connection is used for sending.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Serves,
    /// Another connection is used instead. If that ends first, this one is used again.
    Superseded,
    /// It will end, whether or not there is another one.
    Retired,
}

#[derive(Debug)]
struct Entry<W> {
    link: Arc<Link<W>>,
    state: State,
}

impl<W> Entry<W> {
    fn drains(&self) -> bool {
        self.state != State::Serves
    }
}

/// One connection is used for each verified node id. A second one may be draining.
#[derive(Debug)]
pub(crate) struct Registry<W> {
    own_id: Arc<str>,
    links: HashMap<u64, Entry<W>>,
    /// Tokens in the order in which the connections were established.
    by_node: HashMap<Arc<str>, Vec<u64>>,
    by_addr: HashMap<SocketAddr, u64>,
}

impl<W: Wire> Registry<W> {
    pub(crate) fn new(own_id: Arc<str>) -> Self {
        Self { own_id, links: HashMap::new(), by_node: HashMap::new(), by_addr: HashMap::new() }
    }

    /// Adds a new connection. If the other one was dialled by the same side, the newer one is used,
    /// because the peer had a reason to dial again. Otherwise, the one dialled by the smaller node
    /// id is used. Both ends know this without negotiation.
    pub(crate) fn admit(&mut self, link: Arc<Link<W>>) -> Vec<Surplus> {
        let (token, node_id) = (link.token, Arc::clone(link.node_id()));
        let by_us = link.dialled.is_some();
        if let Some(addr) = link.dialled {
            self.by_addr.insert(addr, token);
        }
        self.links.insert(token, Entry { link, state: State::Serves });
        let tokens = self.by_node.entry(Arc::clone(&node_id)).or_default();
        let earlier = tokens.clone();
        tokens.push(token);
        if node_id == self.own_id {
            // Both ends of a connection to this node itself, or a peer with the same id.
            let too_many = (earlier.len() + 1).saturating_sub(MAX_UNDER_OWN_ID);
            return earlier.into_iter().take(too_many).map(Surplus::Close).collect();
        }
        let mut surplus = Vec::new();
        let ours_serves = self.own_id < node_id;
        for old in &earlier {
            let Some(entry) = self.links.get(old).filter(|entry| !entry.drains()) else { continue };
            let same_direction = entry.link.dialled.is_some() == by_us;
            let new_serves = same_direction || by_us == ours_serves;
            let loser = if new_serves { *old } else { token };
            surplus.push(Surplus::Drain(loser));
        }
        for connection in &surplus {
            if let Surplus::Drain(loser) = connection
                && let Some(entry) = self.links.get_mut(loser)
            {
                entry.state = State::Superseded;
            }
        }
        // The one in use, and one that drains.
        let too_many = (earlier.len() + 1).saturating_sub(2);
        let mut draining: Vec<u64> = earlier;
        draining.push(token);
        draining.retain(|token| self.links.get(token).is_some_and(Entry::drains));
        surplus.extend(draining.into_iter().take(too_many).map(Surplus::Close));
        surplus
    }

    /// Stops sending on a connection, unless the next one to its node ends before it.
    pub(crate) fn supersede(&mut self, token: u64) {
        if let Some(entry) = self.links.get_mut(&token).filter(|entry| !entry.drains()) {
            entry.state = State::Superseded;
        }
    }

    /// Stops sending on a connection, even if it is the only one.
    pub(crate) fn drain(&mut self, token: u64) {
        if let Some(entry) = self.links.get_mut(&token) {
            entry.state = State::Retired;
        }
    }

    /// Removes a connection that has ended. Returns the one that is used again instead, if there is
    /// one: the peer has closed the connection that we wanted to keep, so the older one is still
    /// good.
    pub(crate) fn remove(&mut self, token: u64) -> Option<Arc<Link<W>>> {
        let entry = self.links.remove(&token)?;
        let node_id = entry.link.node_id();
        if let Some(tokens) = self.by_node.get_mut(node_id) {
            tokens.retain(|known| *known != token);
            if tokens.is_empty() {
                self.by_node.remove(node_id);
            }
        }
        self.by_addr.retain(|_, known| *known != token);
        if entry.drains() || self.of_node(node_id).is_some() {
            return None;
        }
        let tokens = self.by_node.get(node_id)?.iter().rev();
        let state = |token: &u64| self.links.get(token).map(|entry| entry.state);
        let next = tokens.copied().find(|token| state(token) == Some(State::Superseded))?;
        let next = self.links.get_mut(&next)?;
        next.state = State::Serves;
        Some(Arc::clone(&next.link))
    }

    /// Exactly this connection.
    pub(crate) fn get(&self, token: u64) -> Option<&Arc<Link<W>>> {
        self.links.get(&token).map(|entry| &entry.link)
    }

    /// The connection in use for a node.
    pub(crate) fn of_node(&self, node_id: &str) -> Option<&Arc<Link<W>>> {
        let tokens = self.by_node.get(node_id)?;
        self.serving(tokens.iter().rev())
    }

    /// The connection in use for the node at an address that we dialled.
    pub(crate) fn of_addr(&self, addr: SocketAddr) -> Option<&Arc<Link<W>>> {
        let entry = self.links.get(self.by_addr.get(&addr)?)?;
        self.in_place_of(entry)
    }

    /// This connection, or the one that has replaced it.
    pub(crate) fn of_token(&self, token: u64) -> Option<&Arc<Link<W>>> {
        self.in_place_of(self.links.get(&token)?)
    }

    fn in_place_of<'a>(&'a self, entry: &'a Entry<W>) -> Option<&'a Arc<Link<W>>> {
        if !entry.drains() || *entry.link.node_id() == self.own_id {
            return Some(&entry.link);
        }
        self.of_node(entry.link.node_id())
    }

    fn serving<'a>(
        &'a self,
        mut tokens: impl Iterator<Item = &'a u64>,
    ) -> Option<&'a Arc<Link<W>>> {
        tokens
            .find_map(|token| self.links.get(token).filter(|entry| !entry.drains()))
            .map(|e| &e.link)
    }

    /// All connections, and whether each is draining.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Arc<Link<W>>, bool)> {
        self.links.values().map(|entry| (&entry.link, entry.drains()))
    }

    pub(crate) fn len(&self) -> usize {
        self.links.len()
    }
}

#[cfg(test)]
mod tests;
