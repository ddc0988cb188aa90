//! Chooses an address of a destination for each datagram.
//!
//! UDP gives no feedback on whether a peer is reachable. So the choice depends on which addresses
//! have sent something (were *heard* from), how long they have been silent, and which ones have no
//! route.
//!
//! The table is bounded. It holds only addresses to which this node has sent something, so that
//! unsolicited datagrams cannot evict peers.

mod arrivals;
mod failover;
mod family;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use arrivals::Arrivals;
use chitchat_transport::Destination;
use failover::Watch;
use family::Families;
use lru::LruCache;
use tokio::time::Instant;

/// Enough for the largest clusters with several addresses per node. About 2 MiB when full. With
/// less room, the table would forget which addresses work, and ignore ICMP errors about the evicted
/// ones.
const MAX_ADDRS: usize = 16_384;
/// Half of `MAX_ADDRS`, because an entry only matters with at least two addresses. An evicted
/// peer has its address chosen again, and its count of unanswered messages is lost.
const MAX_PEERS: usize = 8_192;

/// The fallback for peers that answer no probes: an address counts as silent after this many
/// unanswered messages, if the first of them is [`SILENT_AFTER`] old. One or two may be lost, or be
/// pushes, which get no reply. Each further one is another message sent down a broken path.
const SILENT_AFTER_SENDS: u32 = 3;
/// Gossip is answered within a round trip, but a restart of the peer takes about this long. With
/// less, a restart would move the peer off an address that works. With more, a broken address would
/// stay in use for longer.
const SILENT_AFTER: Duration = Duration::from_secs(3);
/// How long an address counts as working after a message has arrived from it. It spans many rounds,
/// because two nodes of a large cluster seldom talk. Much longer, and an address that has since
/// broken would still be preferred.
const HEARD_LATELY_FOR: Duration = Duration::from_mins(1);
/// How long to avoid an address for which the operating system has no route. Routes seldom change,
/// and each retry is a failed send. Much longer, and a route that appears after the start would
/// stay unused.
const RETRY_UNROUTABLE_AFTER: Duration = Duration::from_secs(30);
/// Minimum time between two reports about an address, unless it was heard from in between. Without
/// it, every datagram to a dead peer could cause a report. It equals the interval of the transports
/// with connections.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// A local socket, and an address to send to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Path {
    /// The index of the socket.
    pub(crate) socket: usize,
    pub(crate) addr: SocketAddr,
    /// The local address to send from; `None` lets the operating system choose.
    pub(crate) source: Option<IpAddr>,
}

/// What to do about an unreachable address.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Unreachable {
    /// The node that should be there.
    pub(crate) node_id: Option<Arc<str>>,
    /// Whether to report it to the node now.
    pub(crate) report: bool,
}

/// What has been observed about one remote address.
#[derive(Debug, Default)]
struct AddrState {
    /// The node that this address was last used for.
    node_id: Option<Arc<str>>,
    /// When a datagram last arrived from it.
    heard: Option<Instant>,
    /// It was unreachable, and has sent nothing since.
    failed: bool,
    unroutable_until: Option<Instant>,
    /// When it was last reported to the node as unreachable.
    reported: Option<Instant>,
    /// Messages with a [`Watch`] that were sent since it was last heard from.
    unanswered: u8,
    /// When the probe was sent whose echo is awaited.
    probed: Option<Instant>,
    /// The round trip of the last echoed probe.
    round_trip: Duration,
}

#[derive(Debug, PartialEq, Eq, Hash)]
enum PeerKey {
    Node(Arc<str>),
    Addrs(Arc<[SocketAddr]>),
}

/// The address in use for a peer, and the messages that it has not answered.
#[derive(Debug)]
struct PeerState {
    current: SocketAddr,
    unanswered: u32,
    waiting_since: Option<Instant>,
}

/// The reachability of remote addresses, and the address in use for each peer.
#[derive(Debug)]
pub(crate) struct PathTable {
    locals: Vec<SocketAddr>,
    addrs: LruCache<SocketAddr, AddrState>,
    peers: LruCache<PeerKey, PeerState>,
    families: Families,
    /// The addresses from which an answer is awaited.
    watches: BTreeMap<SocketAddr, Watch>,
    pub(crate) arrivals: Arrivals,
}

impl PathTable {
    /// Creates an empty table for sockets that are bound to `locals`.
    pub(crate) fn new(locals: Vec<SocketAddr>) -> Self {
        Self {
            locals,
            // Limited on insertion, because a capacity given here would be allocated up front.
            addrs: LruCache::unbounded(),
            peers: LruCache::unbounded(),
            families: Families::default(),
            watches: BTreeMap::new(),
            arrivals: Arrivals::default(),
        }
    }

    /// Chooses the path for a message, and records the send. Returns `None` if no address is
    /// usable.
    pub(crate) fn choose(&mut self, to: &Destination, now: Instant) -> Option<Path> {
        if let Some(path) = self.reply_path(to) {
            // A destination without addresses is a plain reply, which may go to a forged source. Do
            // not remember that address.
            if !to.addrs().is_empty() {
                self.note_sent(path.addr, to);
            }
            return Some(path);
        }

        let usable = self.usable_addrs(to, now);
        let addr = match usable[..] {
            [] => return None,
            // There is nothing to choose or to remember. A node's only address is remembered, so
            // that it stays in use when the test of another family adds a second.
            [only] if to.addrs().len() == 1 && to.node_id().is_none() => only,
            _ => self.choose_among(&usable, to, now)?,
        };

        self.families.tried(addr, now);
        self.note_sent(addr, to);
        Some(Path { socket: self.local_for(addr)?, addr, source: None })
    }

    /// Returns the addresses of `to` that are worth trying, in their original order.
    fn usable_addrs(&self, to: &Destination, now: Instant) -> Vec<SocketAddr> {
        let mut usable: Vec<SocketAddr> = to
            .addrs()
            .iter()
            .copied()
            .filter(|addr| self.local_for(*addr).is_some() && self.family_may_try(*addr, now))
            .collect();

        // Use addresses that recently had no route only if there are no others.
        if usable.iter().any(|addr| !self.is_unroutable(*addr, now)) {
            usable.retain(|addr| !self.is_unroutable(*addr, now));
        }

        // Avoid a silent family: what broke the path to one peer has probably broken others too.
        if usable.iter().any(|addr| !self.families.is_silent(*addr) && !self.has_failed(*addr)) {
            usable.retain(|addr| !self.families.is_silent(*addr));
        }

        usable
    }

    /// Records that a message has arrived from `addr`, and returns whether one was awaited.
    pub(crate) fn heard(&mut self, addr: SocketAddr, now: Instant) -> bool {
        self.families.heard(addr, now);
        if let Some(state) = self.addrs.get_mut(&addr) {
            state.heard = Some(now);
            state.failed = false;
            state.unroutable_until = None;
            state.reported = None;
            state.unanswered = 0;
        }
        self.watches.remove(&addr).is_some()
    }

    /// Records that the operating system has accepted a datagram for `addr`.
    pub(crate) fn sent(&mut self, addr: SocketAddr) {
        self.families.works(addr);
    }

    /// Records that the operating system has no route to `addr`. With `whole_family`, it does not
    /// support the address family at all.
    pub(crate) fn rejected(
        &mut self,
        addr: SocketAddr,
        whole_family: bool,
        now: Instant,
    ) -> Unreachable {
        self.families.rejected(addr, whole_family, now);
        if let Some(state) = self.addrs.get_mut(&addr) {
            state.unroutable_until = Some(now + RETRY_UNROUTABLE_AFTER);
        }
        self.failed(addr, now)
    }

    /// Records that `addr` is unreachable, and decides whether to report that.
    pub(crate) fn failed(&mut self, addr: SocketAddr, now: Instant) -> Unreachable {
        let Some(state) = self.addrs.get_mut(&addr) else {
            // Either the address was evicted, or the error is forged: this node never sent there.
            return Unreachable { node_id: None, report: false };
        };
        state.failed = true;

        let report = state
            .reported
            .is_none_or(|reported| now.saturating_duration_since(reported) >= REPORT_INTERVAL);
        if report {
            state.reported = Some(now);
        }
        Unreachable { node_id: state.node_id.clone(), report }
    }

    /// Returns the path on which the request arrived, if `to` is a reply that should take it.
    fn reply_path(&self, to: &Destination) -> Option<Path> {
        let path = to.reply_path()?;
        let (socket, source) = self.arrivals.resolve(path.token());
        let local = self.locals.get(socket)?;
        let addr = path.remote();

        let prefers_advertised = self.has_failed(addr) && !to.addrs().is_empty();
        let is_same_family = local.is_ipv4() == addr.is_ipv4();
        (is_same_family && !prefers_advertised).then_some(Path { socket, addr, source })
    }

    /// Picks a socket of the same family as `addr`. Prefers one that is bound to a wildcard, or to
    /// loopback exactly if `addr` is loopback.
    fn local_for(&self, addr: SocketAddr) -> Option<usize> {
        let suits = |local: &SocketAddr| {
            local.ip().is_unspecified() || local.ip().is_loopback() == addr.ip().is_loopback()
        };
        let of_family = || {
            self.locals.iter().enumerate().filter(|(_, local)| local.is_ipv4() == addr.is_ipv4())
        };

        let best = of_family().find(|(_, local)| suits(local)).or_else(|| of_family().next());
        best.map(|(index, _)| index)
    }

    fn family_may_try(&self, addr: SocketAddr, now: Instant) -> bool {
        self.families.may_try(addr, now) || self.heard_lately(addr, now)
    }

    fn is_unroutable(&self, addr: SocketAddr, now: Instant) -> bool {
        let state = self.addrs.peek(&addr);
        state.and_then(|state| state.unroutable_until).is_some_and(|until| now < until)
    }

    /// Chooses among a peer's addresses. Keeps the current one unless there is a reason to switch.
    fn choose_among(
        &mut self,
        usable: &[SocketAddr],
        to: &Destination,
        now: Instant,
    ) -> Option<SocketAddr> {
        let key = match to.node_id() {
            Some(id) => PeerKey::Node(Arc::clone(id)),
            None => PeerKey::Addrs(Arc::clone(to.addrs())),
        };
        let mut peer = match self.peers.pop(&key) {
            Some(peer) => peer,
            None => PeerState {
                current: self.first_choice(usable, now)?,
                unanswered: 0,
                waiting_since: None,
            },
        };

        let heard = self.heard_at(peer.current);
        let has_answered = peer.waiting_since.is_some_and(|since| heard >= Some(since));
        if has_answered {
            peer.unanswered = 0;
            peer.waiting_since = None;
        }

        let is_silent = peer.unanswered >= SILENT_AFTER_SENDS
            && peer
                .waiting_since
                .is_some_and(|since| now.saturating_duration_since(since) >= SILENT_AFTER);
        let heard_from_another =
            heard.is_none() && usable.iter().any(|addr| self.heard_lately(*addr, now));
        let should_switch = is_silent
            || heard_from_another
            || self.has_failed(peer.current)
            || !usable.contains(&peer.current);
        if should_switch
            && let Some(next) = self.next_choice(usable, &peer, to, now)
            && next != peer.current
        {
            tracing::debug!(from = %peer.current, to = %next, "udp: another path to a peer");
            peer = PeerState { current: next, unanswered: 0, waiting_since: None };
        }

        peer.unanswered = peer.unanswered.saturating_add(1);
        peer.waiting_since.get_or_insert(now);
        let current = peer.current;
        self.peers.put(key, peer);
        if self.peers.len() > MAX_PEERS {
            self.peers.pop_lru();
        }
        usable.contains(&current).then_some(current)
    }

    /// Chooses the initial address for a peer.
    ///
    /// Prefers the address last heard from, and then the first that has not failed, if possible of
    /// the family last heard from. If all have failed, returns the first.
    fn first_choice(&self, usable: &[SocketAddr], now: Instant) -> Option<SocketAddr> {
        let heard = usable
            .iter()
            .filter(|addr| self.heard_lately(**addr, now) && !self.has_failed(**addr))
            .max_by_key(|addr| self.heard_at(**addr));
        let intact = || {
            // Reversed, because `max_by_key` returns the last of equal elements.
            let intact = usable.iter().rev().filter(|addr| !self.has_failed(**addr));
            intact.max_by_key(|addr| self.families.heard_at(**addr))
        };

        heard.or_else(intact).or(usable.first()).copied()
    }

    /// Chooses a replacement for a peer's current address.
    ///
    /// Prefers one that has sent something while the current one was silent. Otherwise the
    /// addresses take turns, with failed ones last.
    fn next_choice(
        &self,
        usable: &[SocketAddr],
        peer: &PeerState,
        to: &Destination,
        now: Instant,
    ) -> Option<SocketAddr> {
        let alive = usable
            .iter()
            .filter(|addr| **addr != peer.current && !self.has_failed(**addr))
            .filter(|addr| self.heard_lately(**addr, now))
            .filter(|addr| {
                self.heard_at(peer.current).is_none() || self.heard_at(**addr) >= peer.waiting_since
            })
            .max_by_key(|addr| self.heard_at(**addr));
        if let Some(alive) = alive {
            return Some(*alive);
        }

        let all = to.addrs();
        let position = all.iter().position(|addr| *addr == peer.current);
        let start = position.map_or(0, |position| position + 1);
        let in_turn = || {
            let turn = all.iter().cycle().skip(start).take(all.len());
            turn.filter(|addr| **addr != peer.current && usable.contains(addr))
        };
        in_turn().find(|addr| !self.has_failed(**addr)).or_else(|| in_turn().next()).copied()
    }

    fn heard_at(&self, addr: SocketAddr) -> Option<Instant> {
        self.addrs.peek(&addr).and_then(|state| state.heard)
    }

    fn heard_lately(&self, addr: SocketAddr, now: Instant) -> bool {
        self.heard_at(addr)
            .is_some_and(|heard| now.saturating_duration_since(heard) < HEARD_LATELY_FOR)
    }

    fn has_failed(&self, addr: SocketAddr) -> bool {
        self.addrs.peek(&addr).is_some_and(|state| state.failed)
    }

    /// Adds `addr` to the table or refreshes it, and records which node it belongs to.
    fn note_sent(&mut self, addr: SocketAddr, to: &Destination) {
        let state = self.addrs.get_or_insert_mut(addr, AddrState::default);
        if let Some(node_id) = to.node_id()
            && state.node_id.as_ref() != Some(node_id)
        {
            state.node_id = Some(Arc::clone(node_id));
        }

        if self.addrs.len() > MAX_ADDRS {
            self.addrs.pop_lru();
        }
    }
}
