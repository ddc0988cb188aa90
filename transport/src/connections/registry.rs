//! Records all connections, and decides which one to send on for each peer.
//!
//! Connections are identified by their *token*. A connection is *draining* if it is still open, but
//! no longer chosen for new messages. The registry closes nothing itself: the caller has to act on
//! the [`Surplus`] that it returns.

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;

use crate::connections::link::Link;
use crate::connections::protocol::Wire;

/// The maximum number of connections whose peer has our own node id.
///
/// A node that dials itself holds both ends of a connection, and processes with the same id may
/// dial too. Any more are an attack with a stolen key.
const MAX_UNDER_OWN_ID: usize = 8;
/// The maximum number of connections to any other node: one in use, and one that is draining.
const MAX_PER_PEER: usize = 2;

/// What to do with a surplus connection after a new one was established. The number is its token.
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
    Active,
    /// Another connection is used instead. If that ends first, this one is used again.
    Superseded,
    /// It will be closed, even if there is no replacement.
    Retired,
}

#[derive(Debug)]
struct Entry<W> {
    link: Arc<Link<W>>,
    state: State,
}

impl<W> Entry<W> {
    fn is_draining(&self) -> bool {
        self.state != State::Active
    }
}

/// All connections, indexed by token, node id and dialled address.
///
/// Each other node, verified or not, has at most one active connection. Every token in `by_node`
/// and `by_addr` is a key of `links`.
#[derive(Debug)]
pub(crate) struct Registry<W> {
    own_id: Arc<str>,
    /// Ordered, so that the same events always have the same effects.
    links: BTreeMap<u64, Entry<W>>,
    /// Tokens in the order in which the connections were established.
    by_node: HashMap<Arc<str>, Vec<u64>>,
    /// The token of the latest connection that this node has dialled at each address.
    by_addr: HashMap<SocketAddr, u64>,
}

impl<W: Wire> Registry<W> {
    pub(crate) fn new(own_id: Arc<str>) -> Self {
        Self { own_id, links: BTreeMap::new(), by_node: HashMap::new(), by_addr: HashMap::new() }
    }

    /// Adds a new connection, and resolves a conflict with an existing one to the same node.
    ///
    /// If the same side dialled both, the newer one wins, because that side had a reason to dial
    /// again. Otherwise, the one dialled by the smaller node id wins. Both ends agree without
    /// negotiation. A connection whose close is already planned replaces none.
    pub(crate) fn admit(&mut self, link: Arc<Link<W>>) -> Vec<Surplus> {
        let token = link.token;
        let node_id = Arc::clone(link.node_id());
        let by_us = link.dialled.is_some();
        let state = if link.is_ending() { State::Retired } else { State::Active };

        if let Some(addr) = link.dialled {
            self.by_addr.insert(addr, token);
        }
        self.links.insert(token, Entry { link, state });
        let tokens = self.by_node.entry(Arc::clone(&node_id)).or_default();
        let earlier = tokens.clone();
        tokens.push(token);

        if node_id == self.own_id {
            // Both ends of a connection to this node itself, or a peer with the same id.
            let too_many = (earlier.len() + 1).saturating_sub(MAX_UNDER_OWN_ID);
            return earlier.into_iter().take(too_many).map(Surplus::Close).collect();
        }

        let mut surplus = Vec::new();
        let ours_wins = self.own_id < node_id;
        let rivals = if state == State::Active { &earlier[..] } else { &[] };
        for old in rivals {
            let Some(entry) = self.links.get(old).filter(|entry| !entry.is_draining()) else {
                continue;
            };

            let same_direction = entry.link.dialled.is_some() == by_us;
            let new_wins = same_direction || by_us == ours_wins;
            let loser = if new_wins { *old } else { token };
            self.supersede(loser);
            surplus.push(Surplus::Drain(loser));
        }

        let too_many = (earlier.len() + 1).saturating_sub(MAX_PER_PEER);
        let is_draining = |token: &u64| self.links.get(token).is_some_and(Entry::is_draining);
        let draining = earlier.into_iter().chain([token]).filter(is_draining);
        surplus.extend(draining.take(too_many).map(Surplus::Close));
        surplus
    }

    /// Returns whether a connection leads to this node itself.
    pub(crate) fn is_own(&self, link: &Link<W>) -> bool {
        *link.node_id() == self.own_id
    }

    /// Stops sending on a connection. It is used again if its replacement ends first.
    pub(crate) fn supersede(&mut self, token: u64) {
        if let Some(entry) = self.links.get_mut(&token).filter(|entry| !entry.is_draining()) {
            entry.state = State::Superseded;
        }
    }

    /// Stops sending on a connection, even if it is the only one.
    pub(crate) fn retire(&mut self, token: u64) {
        if let Some(entry) = self.links.get_mut(&token) {
            entry.state = State::Retired;
        }
    }

    /// Removes a closed connection.
    ///
    /// If it was in use and had superseded another one, that one becomes active again, and is
    /// returned.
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

        if entry.is_draining() || self.of_node(node_id).is_some() {
            return None;
        }

        let next = self.newest(node_id, State::Superseded)?;
        let next = self.links.get_mut(&next)?;
        next.state = State::Active;
        Some(Arc::clone(&next.link))
    }

    /// Returns the connection with this token, even if it is draining.
    pub(crate) fn get(&self, token: u64) -> Option<&Arc<Link<W>>> {
        self.links.get(&token).map(|entry| &entry.link)
    }

    /// Returns the connection in use for a node.
    pub(crate) fn of_node(&self, node_id: &str) -> Option<&Arc<Link<W>>> {
        self.get(self.newest(node_id, State::Active)?)
    }

    /// Returns all connections to a node, oldest first.
    pub(crate) fn all_of_node(&self, node_id: &str) -> impl Iterator<Item = &Arc<Link<W>>> {
        self.by_node.get(node_id).into_iter().flatten().filter_map(|token| self.get(*token))
    }

    /// Returns the connection in use for the node at an address that we dialled.
    pub(crate) fn of_addr(&self, addr: SocketAddr) -> Option<&Arc<Link<W>>> {
        self.of_token(*self.by_addr.get(&addr)?)
    }

    /// Returns this connection, or the one that has replaced it.
    pub(crate) fn of_token(&self, token: u64) -> Option<&Arc<Link<W>>> {
        let entry = self.links.get(&token)?;
        if !entry.is_draining() || *entry.link.node_id() == self.own_id {
            return Some(&entry.link);
        }
        self.of_node(entry.link.node_id())
    }

    /// Returns the token of a node's newest connection in this state.
    fn newest(&self, node_id: &str, state: State) -> Option<u64> {
        let mut tokens = self.by_node.get(node_id)?.iter().copied();
        tokens.rfind(|token| self.links.get(token).is_some_and(|entry| entry.state == state))
    }

    /// Returns all connections, and whether each is draining.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Arc<Link<W>>, bool)> {
        self.links.values().map(|entry| (&entry.link, entry.is_draining()))
    }

    pub(crate) fn len(&self) -> usize {
        self.links.len()
    }
}

#[cfg(test)]
mod tests;
