//! Limits the number of concurrent handshakes with unauthenticated clients.
//!
//! Each handshake occupies a [`Place`]. A client is *proven* once it has shown that it receives
//! packets at its source address, and *known* if an authenticated node last connected from its IP
//! address.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lru::LruCache;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::connections::lock;

/// A handshake cannot be evicted before it is this old. An honest one takes one or two round trips,
/// so with much less, a flood would evict it and cause more handshakes per second. With much more,
/// a slow trickle of stalling clients could hold all places.
const EVICTABLE_AFTER: Duration = Duration::from_secs(1);

/// Maximum number of nodes whose last address is remembered: four times the default
/// `max_connections`. A forgotten node loses its priority during a flood. The table is scanned for
/// each new client, so a much larger one would make a flood more expensive for this node.
const MAX_KNOWN_NODES: NonZeroUsize = NonZeroUsize::new(1_024).expect("it is not zero");

/// The decision about a new client.
#[derive(Debug)]
#[allow(clippy::exhaustive_enums, reason = "a transport has to handle each")]
pub enum Verdict {
    /// Start the handshake. The place is taken until this is dropped.
    Accept(Place),
    /// Ask the client to prove its address first, as a QUIC Retry packet does. This stores nothing.
    Retry,
    /// Do not reply. A reply costs work, and may go to a forged address.
    Ignore,
}

/// Limits for concurrent handshakes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct AdmissionLimits {
    /// Above this number, clients must prove their address first.
    pub(crate) unproven: usize,
    /// Above this number, a new client replaces the oldest handshake.
    pub(crate) total: usize,
    /// The same limit for one IPv4 address or IPv6 /64.
    pub(crate) per_network: usize,
}

/// Admits new clients to a limited number of concurrent handshakes. Each holds a [`Place`].
///
/// An attacker with many addresses can start handshakes without finishing them. So when all places
/// are taken, a new client replaces the oldest handshake. Honest clients have finished theirs long
/// before that. A failed handshake still counts for a while, because it has cost CPU time.
///
/// With enough new handshakes per second, an attacker could still win every free place before an
/// honest client. So a node that has connected before, and comes from the same address, has its own
/// quota, and may evict an unknown client at once.
#[derive(Debug)]
pub(crate) struct Admission {
    limits: AdmissionLimits,
    places: Arc<Mutex<Places>>,
}

#[derive(Debug)]
struct Places {
    /// In the order in which they were taken.
    taken: BTreeMap<u64, Occupant>,
    /// The key of the next place in `taken`.
    next: u64,
    /// The address from which each node with a certificate has connected last.
    known: LruCache<Arc<str>, IpAddr>,
}

/// The unit to which the per-network limit applies.
#[derive(Debug, PartialEq, Eq)]
enum Client {
    /// A node with a certificate. It has one quota, however often it changes its address.
    Known(Arc<str>),
    /// An IPv4 address or an IPv6 /64, which is what a single party usually controls.
    Network(IpAddr),
}

impl Client {
    fn is_known(&self) -> bool {
        matches!(self, Client::Known(_))
    }
}

/// The client that holds a place.
#[derive(Debug)]
struct Occupant {
    client: Client,
    /// When the handshake began, or until then, when the client arrived.
    since: Instant,
    has_begun: bool,
    /// Dropping this tells the [`Place`] that it was evicted.
    _evict_on_drop: oneshot::Sender<()>,
}

/// A slot in the limit on concurrent handshakes, which is freed when this is dropped.
///
/// It is held during a handshake, and for a while after a failed one.
#[derive(Debug)]
pub struct Place {
    number: u64,
    evicted: oneshot::Receiver<()>,
    places: Arc<Mutex<Places>>,
}

impl Places {
    /// Returns whose quota a handshake from `ip` counts against.
    fn client(&self, ip: IpAddr) -> Client {
        let nodes_at_ip = self.known.iter().filter(|(_, known)| **known == ip);
        // If several nodes share the address, take the smallest id. The order of the cache would
        // change with each connection.
        match nodes_at_ip.map(|(node_id, _)| node_id).min() {
            Some(node_id) => Client::Known(Arc::clone(node_id)),
            None => Client::Network(match ip {
                IpAddr::V6(ip) => IpAddr::V6((u128::from(ip) & !u128::from(u64::MAX)).into()),
                ip => ip,
            }),
        }
    }
}

impl Admission {
    /// Starts without any handshake.
    pub(crate) fn new(limits: AdmissionLimits) -> Self {
        // `LruCache::new` would allocate the whole capacity up front.
        let mut known = LruCache::unbounded();
        known.resize(MAX_KNOWN_NODES);
        let places = Places { taken: BTreeMap::new(), next: 0, known };
        Self { limits, places: Arc::new(Mutex::new(places)) }
    }

    /// Records that an authenticated node has connected from `addr`.
    pub(crate) fn remember(&self, node_id: &Arc<str>, addr: SocketAddr) {
        lock(&self.places).known.put(Arc::clone(node_id), addr.ip().to_canonical());
    }

    /// Returns whether an authenticated node last connected from the IP address of `addr`.
    pub(crate) fn is_known(&self, addr: SocketAddr) -> bool {
        lock(&self.places).client(addr.ip().to_canonical()).is_known()
    }

    /// Decides whether a new client gets a place, and evicts another client if necessary.
    pub(crate) fn judge(&self, addr: SocketAddr, proven: bool) -> Verdict {
        let ip = addr.ip().to_canonical();
        let now = Instant::now();
        let mut places = lock(&self.places);

        // Check this first. Counting per network scans all places, which a flood of forged
        // addresses would make expensive.
        if !proven && places.taken.len() >= self.limits.unproven {
            return Verdict::Retry;
        }

        let client = places.client(ip);
        let same_client = places.taken.values().filter(|taken| taken.client == client);
        let client_is_full = same_client.count() >= self.limits.per_network;
        // A forged source address must not evict the handshakes of its real owner.
        if !proven && client_is_full {
            return Verdict::Retry;
        }

        if client_is_full || places.taken.len() >= self.limits.total {
            let is_evictable = |taken: &Occupant| {
                let is_old = now - taken.since >= EVICTABLE_AFTER;
                if client_is_full {
                    is_old && taken.client == client
                } else {
                    is_old || (client.is_known() && !taken.client.is_known())
                }
            };

            // Evict the oldest that qualifies, and if possible one that has cost nothing yet.
            let evictable = places.taken.iter().filter(|(_, taken)| is_evictable(taken));
            let victim = evictable.min_by_key(|(_, taken)| taken.has_begun);
            let Some((&number, _)) = victim else { return Verdict::Ignore };
            places.taken.remove(&number);
        }

        let number = places.next;
        places.next += 1;
        let (evict_on_drop, evicted) = oneshot::channel();
        let occupant =
            Occupant { client, since: now, has_begun: false, _evict_on_drop: evict_on_drop };
        places.taken.insert(number, occupant);
        drop(places);

        Verdict::Accept(Place { number, evicted, places: Arc::clone(&self.places) })
    }
}

impl Place {
    /// Marks the start of the handshake, so that time spent waiting does not count towards
    /// eviction.
    pub(crate) fn begin(&self) {
        if let Some(taken) = lock(&self.places).taken.get_mut(&self.number) {
            taken.since = Instant::now();
            taken.has_begun = true;
        }
    }

    /// Waits until another client takes the place. The caller must then abandon its handshake.
    pub(crate) async fn lost(&mut self) {
        // Nothing is sent. This returns when the other end is dropped.
        let _ = (&mut self.evicted).await;
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        lock(&self.places).taken.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use tokio::time::{advance, timeout};

    use super::*;

    fn addr(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    fn admission() -> Admission {
        Admission::new(AdmissionLimits { unproven: 3, total: 5, per_network: 2 })
    }

    #[track_caller]
    fn accept(admission: &Admission, text: &str, proven: bool) -> Place {
        match admission.judge(addr(text), proven) {
            Verdict::Accept(place) => place,
            other => panic!("{text}: {other:?}"),
        }
    }

    async fn is_lost(place: &mut Place) -> bool {
        timeout(Duration::ZERO, place.lost()).await.is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn bounds_hold_in_total_and_by_network_and_places_come_back() {
        let admission = admission();
        let unproven = ["192.0.2.1:1", "192.0.2.1:2", "192.0.2.2:1"];
        let mut places = Vec::from(unproven.map(|host| accept(&admission, host, false)));
        assert_matches!(admission.judge(addr("192.0.2.3:1"), false), Verdict::Retry);
        places.extend(["192.0.2.3:1", "192.0.2.3:2"].map(|host| accept(&admission, host, true)));
        assert_matches!(admission.judge(addr("192.0.2.4:1"), true), Verdict::Ignore);
        places.clear();
        accept(&admission, "192.0.2.3:1", false);
        assert!(lock(&admission.places).taken.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn one_network_cannot_take_all_places_and_a_forger_cannot_shut_it_out() {
        let admission = admission();
        let _first = accept(&admission, "[2001:db8::1]:1", false);
        let _second = accept(&admission, "[2001:db8::2]:1", false);
        assert_matches!(admission.judge(addr("[2001:db8::3]:1"), false), Verdict::Retry);
        assert_matches!(admission.judge(addr("[2001:db8::3]:1"), true), Verdict::Ignore);
        accept(&admission, "[2001:db8:1::3]:1", false);
    }

    #[tokio::test(start_paused = true)]
    async fn a_newcomer_gets_the_place_of_the_handshake_that_began_first() {
        let admission = admission();
        let mut stalled = Vec::new();
        for host in 1..=5 {
            stalled.push(accept(&admission, &format!("192.0.2.{host}:1"), true));
            advance(Duration::from_millis(100)).await;
        }
        assert_matches!(admission.judge(addr("198.51.100.1:1"), true), Verdict::Ignore);
        advance(EVICTABLE_AFTER / 2).await;
        let mut newcomer = accept(&admission, "198.51.100.1:1", true);
        assert!(is_lost(&mut stalled[0]).await && !is_lost(&mut stalled[1]).await);
        // A client that has not proved its address replaces no other.
        assert_matches!(admission.judge(addr("198.51.100.2:1"), false), Verdict::Retry);
        advance(EVICTABLE_AFTER).await;
        let next = |host| accept(&admission, &format!("198.51.100.{host}:1"), true);
        let _next: Vec<Place> = (2..=5).map(next).collect();
        assert!(!is_lost(&mut newcomer).await, "those before it gave way");
    }

    #[tokio::test(start_paused = true)]
    async fn in_a_crowded_network_a_newcomer_takes_a_place_of_its_own_network() {
        let admission = admission();
        let mut other = accept(&admission, "192.0.2.1:1", true);
        let mut stalled = accept(&admission, "192.0.2.9:1", true);
        let _later = accept(&admission, "192.0.2.9:2", true);
        advance(EVICTABLE_AFTER).await;
        accept(&admission, "192.0.2.9:3", true);
        assert!(is_lost(&mut stalled).await && !is_lost(&mut other).await);
    }

    #[tokio::test(start_paused = true)]
    async fn an_address_of_a_node_cannot_be_shut_out_by_its_neighbours_or_by_a_flood() {
        let admission = admission();
        admission.remember(&"node".into(), addr("[2001:db8::1]:1"));
        let neighbours = ["[2001:db8::2]:1", "[2001:db8::3]:1"];
        let mut neighbours = neighbours.map(|addr| accept(&admission, addr, true));
        let mut node = accept(&admission, "[2001:db8::1]:2", true);
        let mut flood = ["192.0.2.1:1", "192.0.2.2:1"].map(|addr| accept(&admission, addr, true));
        assert_matches!(admission.judge(addr("192.0.2.3:1"), true), Verdict::Ignore);
        let _again = accept(&admission, "[2001:db8::1]:3", true);
        assert!(is_lost(&mut neighbours[0]).await && !is_lost(&mut flood[0]).await);
        // It has as many places as a network.
        assert_matches!(admission.judge(addr("[2001:db8::1]:4"), true), Verdict::Ignore);
        assert!(!is_lost(&mut node).await);
    }

    #[tokio::test(start_paused = true)]
    async fn one_node_cannot_shut_out_another_by_connecting_from_many_addresses() {
        let admission = admission();
        admission.remember(&"honest".into(), addr("192.0.2.1:1"));
        let mut held = Vec::new();
        for host in 1..=3 {
            let own = addr(&format!("[2001:db8::{host}]:1"));
            admission.remember(&"mallory".into(), own);
            held.extend([admission.judge(own, true), admission.judge(own, true)]);
        }
        accept(&admission, "192.0.2.1:2", true);
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_only_waits_gives_way_before_a_handshake_that_has_begun() {
        let admission = admission();
        let mut begun = accept(&admission, "192.0.2.9:1", true);
        let mut waiting = accept(&admission, "192.0.2.9:2", true);
        begun.begin();
        advance(EVICTABLE_AFTER).await;
        accept(&admission, "192.0.2.9:3", true);
        assert!(is_lost(&mut waiting).await && !is_lost(&mut begun).await);
    }
}
