//! Connections between hosts: who can open one, and how many a host holds.
//!
//! For datagrams, a connection is the state of a NAT or firewall that lets replies pass.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chitchat_protocol::Timestamp;

use crate::HostId;

/// An unused connection ends after this time, as in the transports.
const IDLE: Duration = Duration::from_mins(1);

/// All connections, and the limits for new ones.
#[derive(Clone, Debug, Default)]
pub struct Connections {
    /// Beyond this number, a host closes its least recently used connection.
    pub limit: Option<usize>,
    /// Whether a NAT answers an unsolicited message with "nobody listens". Otherwise it drops it.
    pub nat_refuses: bool,
    behind_nat: BTreeSet<HostId>,
    /// Pairs of a host and another that it cannot dial.
    forbidden: BTreeSet<(HostId, HostId)>,
    /// The last use of each connection, under both orders of its hosts.
    used_at: BTreeMap<(HostId, HostId), Timestamp>,
}

impl Connections {
    /// These hosts can dial, but not be dialled.
    pub fn put_behind_nat(&mut self, hosts: impl IntoIterator<Item = HostId>) {
        self.behind_nat.extend(hosts);
    }

    /// `from` cannot dial `to`. It can use a connection that `to` has dialled.
    pub fn forbid_dial(&mut self, from: HostId, to: HostId) {
        self.forbidden.insert((from, to));
    }

    /// Every host can dial every other again.
    pub(crate) fn allow_all(&mut self) {
        self.behind_nat.clear();
        self.forbidden.clear();
    }

    /// Whether any dial is impossible.
    pub(crate) fn is_restricted(&self) -> bool {
        !self.behind_nat.is_empty() || !self.forbidden.is_empty()
    }

    /// The number of a host's connections.
    pub fn count(&self, host: HostId, now: Timestamp) -> usize {
        self.of(host).filter(|(used_at, _)| now.since(*used_at) < IDLE).count()
    }

    fn of(&self, host: HostId) -> impl Iterator<Item = (Timestamp, HostId)> {
        let all = self.used_at.range((host, 0)..=(host, HostId::MAX));
        all.map(|((_, peer), used_at)| (*used_at, *peer))
    }

    pub(crate) fn exists(&self, from: HostId, to: HostId, now: Timestamp) -> bool {
        self.used_at.get(&(from, to)).is_some_and(|used_at| now.since(*used_at) < IDLE)
    }

    /// Whether a NAT refuses a message.
    pub(crate) fn refuses(&self, from: HostId, to: HostId, now: Timestamp) -> bool {
        self.nat_refuses && self.behind_nat.contains(&to) && !self.exists(from, to, now)
    }

    /// Uses the connection between two hosts, or dials it. False if that is impossible.
    pub(crate) fn connect(&mut self, from: HostId, to: HostId, now: Timestamp) -> bool {
        if !self.exists(from, to, now) {
            if self.behind_nat.contains(&to) || self.forbidden.contains(&(from, to)) {
                return false;
            }
            self.make_room(from);
            self.make_room(to);
        }
        self.used_at.extend([((from, to), now), ((to, from), now)]);
        true
    }

    fn make_room(&mut self, host: HostId) {
        if self.limit.is_some_and(|limit| self.of(host).count() >= limit)
            && let Some((_, peer)) = self.of(host).min()
        {
            self.used_at.remove(&(host, peer));
            self.used_at.remove(&(peer, host));
        }
    }

    /// Ends all connections of a host.
    pub(crate) fn close_all(&mut self, host: HostId) {
        self.used_at.retain(|(from, to), _| *from != host && *to != host);
    }
}
