//! Keeps the connections of a dual-stack node on the faster address family.
//!
//! The node *tests* a family by dialling a bare address. If that peer is already connected over the
//! other family, the two handshakes have measured both paths. The test's connection stays only if
//! it is clearly faster. Otherwise it carries the test, and is closed.
//!
//! Only the dialler decides, because the peer cannot tell a test from a failover. A peer that has
//! switched to the new connection switches back when that closes.
//!
//! The slower family can still win a later dial, for example while the peer restarts. Such a
//! connection gets one test of the faster family.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::AddressFamily;
use crate::connections::dial::attempt_in_background;
use crate::connections::fallback::is_fallback;
use crate::connections::waiting::Recipient;
use crate::connections::{Connections, Hub, Link, Protocol, Wire};

/// A path is clearly slower if its round trip exceeds 1.25 times that of the other by this much. A
/// handshake provides few samples, and they include the scheduling delays of both hosts.
const MARGIN: Duration = Duration::from_millis(10);
/// A younger connection may be the peer's own test, which closes after about 5 s.
const SETTLED_AFTER: Duration = Duration::from_secs(7);
/// The minimum time between two attempts to move a peer to the faster family. A path may pass
/// handshakes and nothing else, and each attempt then causes a failover.
const RETRY_INTERVAL: Duration = Duration::from_mins(10);

/// The results of the comparisons.
#[derive(Debug, Default)]
pub(crate) struct Families {
    /// The last clear winner. A retry clears it, and sets it again if it confirms the result, so a
    /// broken family or an outlier costs only one dial.
    faster: Option<AddressFamily>,
    /// The peers that were retried within [`RETRY_INTERVAL`].
    retried_at: HashMap<Arc<str>, Instant>,
}

fn family(link: &Link<impl Wire>) -> AddressFamily {
    AddressFamily::of(link.remote())
}

/// Returns the peer's first usable address in a family.
fn addr_in(family: AddressFamily, link: &Link<impl Wire>) -> Option<SocketAddr> {
    link.peer_addrs()?.iter().copied().find(|addr| AddressFamily::of(*addr) == family)
}

fn is_clearly_faster<W: Wire>(link: &Link<W>, other: &Link<W>) -> bool {
    let round_trips = link.first_round_trip().zip(other.first_round_trip());
    round_trips.is_some_and(|(own, other)| own * 5 / 4 + MARGIN < other)
}

/// Compares `new` with its peer's connection over the other family, and retires a test that loses.
///
/// Call it before `new` is admitted. `reached` is the peer that was dialled.
pub(crate) fn compare<W: Wire>(
    connections: &mut Connections<W>,
    new: &Link<W>,
    reached: Option<&Recipient>,
) {
    let Some(old) = rival(connections, new) else { return };
    let new_wins = is_clearly_faster(new, &old);
    let winner = if new_wins { new } else { &old };
    if new_wins || is_clearly_faster(&old, new) {
        connections.families.faster = Some(family(winner));
    }

    // The peer may close the old connection before the new one ends, and then needs a dial.
    let is_test = matches!(reached, Some(Recipient::Addr(_)));
    if is_test {
        connections.order.prefer(winner.remote(), new.node_id());
    }
    if is_test && !new_wins {
        connections.retire(new, Instant::now());
    }
}

/// Returns the connection over the other family that could serve instead of `new`.
///
/// It may be draining, because the peer's own test may just have superseded it.
fn rival<W: Wire>(connections: &Connections<W>, new: &Link<W>) -> Option<Arc<Link<W>>> {
    connections.of_node(new.node_id())?;

    let is_rival = |old: &&Arc<Link<W>>| {
        // After a move to another network, the old path must go even if it is faster.
        let has_moved = old.peer_addrs().is_some() && addr_in(family(old), old).is_none();
        let has_worse_carrier = is_fallback(old) && !is_fallback(new);
        family(old) != family(new) && !old.is_closing() && !has_moved && !has_worse_carrier
    };
    connections.all_of_peer(new.node_id()).find(is_rival).cloned()
}

/// Starts a test of the faster family for one peer that is connected over the slower one.
pub(crate) fn look_after<P: Protocol>(hub: &Arc<Hub<P>>, now: Instant) {
    let mut connections = hub.connections();
    connections.families.retried_at.retain(|_, at| now < *at + RETRY_INTERVAL);
    let Some((node_id, addr)) = next_retry(&connections, now) else { return };

    connections.families.faster = None;
    connections.families.retried_at.insert(Arc::clone(&node_id), now);
    drop(connections);
    hub.spawn(retry(Arc::clone(hub), node_id, addr));
}

fn next_retry<W: Wire>(
    connections: &Connections<W>,
    now: Instant,
) -> Option<(Arc<str>, SocketAddr)> {
    let faster = connections.families.faster?;
    let is_due = |link: &&Arc<Link<W>>| {
        let may_gain = family(link) != faster && link.first_round_trip() > Some(MARGIN);
        // A test or a failover may still be undone, and the fallback has its own retries.
        let is_settled = connections.all_of_peer(link.node_id()).count() == 1
            && link.age(now) >= SETTLED_AFTER
            && !is_fallback(link);
        may_gain && is_settled && !connections.families.retried_at.contains_key(link.node_id())
    };

    let mut due = connections.in_use().filter(is_due);
    due.find_map(|link| Some((Arc::clone(link.node_id()), addr_in(faster, link)?)))
}

async fn retry<P: Protocol>(hub: Arc<Hub<P>>, node_id: Arc<str>, addr: SocketAddr) {
    let begun = Instant::now();
    if let Ok(established) = attempt_in_background(Arc::clone(&hub), addr, node_id).await {
        hub.add_link(established, Some(&Recipient::Addr(addr)), begun.elapsed());
    }
}
