//! Opens outgoing connections.
//!
//! [`connect`] races the addresses of a peer against each other. The dial of one address over one
//! protocol is an [`attempt`]. If an address fails, it is backed off and reported to the node.
//!
//! The [`Hub`], which holds a transport's connections, spawns [`reach`] or [`explore`] when a
//! message needs a new one. Their dials go through [`fallback::dial`], which also tries the
//! transport's second protocol if it has one, such as TCP in `auto`. A dial's [`Owner`] determines
//! who is notified if the port is closed.

mod attempts;
#[cfg(test)]
mod tests;

use std::fmt::Display;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;

use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use crate::connections::answer::Lane;
use crate::connections::carrier::Carrier;
use crate::connections::hub::Hub;
use crate::connections::link::Link;
use crate::connections::protocol::{ConnectError, Established, Protocol};
use crate::connections::race::race;
use crate::connections::table::NextDial;
use crate::connections::tasks::log_panic;
use crate::connections::waiting::Recipient;
use crate::connections::{fallback, temporary};
use crate::{Report, UnreachableReason};

pub(crate) use attempts::{Attempts, Owner};
use attempts::{NodeDial, Prospect};

/// Dials a peer for which messages are waiting, until it is reached or all its addresses have
/// failed.
pub(crate) async fn reach<P: Protocol>(hub: Arc<Hub<P>>, peer: Recipient) {
    let Some(addrs) = addrs_to_dial(&hub, &peer).await else { return };

    let begun = Instant::now();
    let Some(established) = connect(&hub, addrs, peer.node_id()).await else {
        return give_up(&hub, &peer);
    };
    hub.add_link(established, Some(&peer), begun.elapsed());
}

/// Dials an address again, in case a load balancer picks another node this time.
pub(crate) async fn explore<P: Protocol>(hub: Arc<Hub<P>>, addr: SocketAddr) {
    let peer = Recipient::Addr(addr);
    if addrs_to_dial(&hub, &peer).await.is_none() {
        return;
    }

    let begun = Instant::now();
    let dial = P::dial_afresh(Arc::clone(&hub), addr);
    let established = match fallback::dial(Arc::clone(&hub), addr, Owner::Seed, None, dial).await {
        Ok(established) => established,
        Err(error) => {
            record_failure(&hub, addr, None, error);
            return give_up(&hub, &peer);
        }
    };

    let redirected = hub.connections().redirect(&peer, established.node.node_id());
    if let Some(dropped) = redirected {
        // The new connection is dropped, so that it does not replace one that works.
        hub.sink.counters.dropped_sending.add(dropped as u64);
    } else {
        hub.add_marked_link(established, Some(&peer), begun.elapsed(), temporary::mark);
    }
}

/// Waits for a peer's backoff to expire, and returns the addresses to dial.
///
/// Returns `None` if no messages are waiting for the peer any more.
async fn addrs_to_dial<P: Protocol>(hub: &Hub<P>, peer: &Recipient) -> Option<Vec<SocketAddr>> {
    loop {
        // Do not hold the lock while waiting.
        let next = hub.connections().next_dial(peer, Instant::now());
        match next? {
            NextDial::At(at) => sleep_until(at).await,
            NextDial::Now(addrs) => return Some(addrs),
            NextDial::GiveUp => {
                give_up(hub, peer);
                return None;
            }
        }
    }
}

/// Drops the messages for a peer that could not be reached. Gossip will send newer ones.
fn give_up<P: Protocol>(hub: &Hub<P>, peer: &Recipient) {
    let dropped = hub.connections().give_up(peer);
    hub.sink.counters.dropped_sending.add(dropped as u64);
}

/// Connects to the peer at the first of its addresses that works.
///
/// If `expected` is given, only the node with that id is accepted. Returns `None` if all addresses
/// fail.
pub(crate) async fn connect<P: Protocol>(
    hub: &Arc<Hub<P>>,
    addrs: Vec<SocketAddr>,
    expected: Option<&Arc<str>>,
) -> Option<Established<P>> {
    connect_avoiding(hub, addrs, expected, None).await
}

/// Like [`connect`], but skips the address and protocol of `silent`, an unresponsive connection.
pub(crate) async fn connect_avoiding<P: Protocol>(
    hub: &Arc<Hub<P>>,
    addrs: Vec<SocketAddr>,
    expected: Option<&Arc<str>>,
    silent: Option<&Arc<Link<P::Wire>>>,
) -> Option<Established<P>> {
    let addrs = hub.connections().order.sort(addrs, expected);
    let addr_count = addrs.len();
    let node_dial =
        expected.cloned().map(|node_id| Arc::new(NodeDial { node_id, hurry: Notify::new() }));
    // Notifying `hurry` starts the dial of the next address without the usual delay.
    let hurry = node_dial.as_ref().map(|dial| &dial.hurry);

    let dial_at = |addr| {
        let silent = silent.filter(|link| link.remote() == addr).cloned();
        if silent.is_some()
            && let Some(hurry) = hurry
        {
            // This address has already had its head start over the next one.
            hurry.notify_one();
        }

        let owner = node_dial.clone().map_or(Owner::Seed, Owner::Node);
        let dial = P::dial(Arc::clone(hub), addr, expected.cloned());
        fallback::dial(Arc::clone(hub), addr, owner, silent, dial)
    };
    let on_failure = |addr, error| record_failure(hub, addr, expected, error);
    let established = race(addrs, hurry, dial_at, on_failure).await?;

    if let Some(addr) = established.dialled {
        hub.connections().order.reached(addr, expected, addr_count);
    }
    Some(established)
}

/// Runs one dial, within the limits of [`Attempts`].
pub(crate) async fn attempt<P: Protocol>(
    hub: &Hub<P>,
    addr: SocketAddr,
    owner: Owner,
    dial: impl Future<Output = Result<Established<P>, ConnectError>> + Unpin,
) -> Result<Established<P>, ConnectError> {
    let failures = hub.connections().backoffs.in_a_row(addr);
    let prospect = if failures == 0 { Prospect::Unknown } else { Prospect::FailedBefore };
    let mut attempt = hub.attempts.begin(addr, prospect, owner);

    let panicked = || ConnectError::Unreachable(UnreachableReason::Other("panicked".into()));
    let ended = tokio::select! {
        biased;
        ended = log_panic(dial) => ended.unwrap_or_else(|| Err(panicked())),
        () = attempt.expired() => Err(ConnectError::Unreachable(UnreachableReason::TimedOut)),
    };

    match ended {
        // A peer whose own timeout expires first closes the connection.
        Err(ConnectError::Gone | ConnectError::Unreachable(UnreachableReason::TimedOut))
            if attempt.has_stalled() =>
        {
            Err(ConnectError::Unreachable(UnreachableReason::HandshakeStalled))
        }
        ended => ended,
    }
}

/// Dials a node that is already connected, over the preferred carrier.
///
/// A failure is not reported and causes no backoff, because the node is reachable.
pub(crate) async fn attempt_in_background<P: Protocol>(
    hub: Arc<Hub<P>>,
    addr: SocketAddr,
    node_id: Arc<str>,
) -> Result<Established<P>, ConnectError> {
    let dial = P::dial(Arc::clone(&hub), addr, Some(node_id));
    let owner = Owner::Lane(Arc::new(Lane::new(Carrier::Preferred)));
    attempt(&hub, addr, owner, pin!(dial)).await
}

/// Backs off from `addr` after a failed dial, counts the failure, and reports it to the node.
fn record_failure<P: Protocol>(
    hub: &Hub<P>,
    addr: SocketAddr,
    expected: Option<&Arc<str>>,
    error: ConnectError,
) {
    tracing::debug!(%addr, ?expected, ?error, "{}: not reached", P::NAME);

    let sink = &hub.sink;
    let back_off = || hub.connections().backoffs.unreachable(addr, Instant::now());
    let back_off_as_rejected = || hub.connections().backoffs.rejected(addr, Instant::now());
    let unreachable = |reason| {
        sink.counters.failure("unreachable");
        sink.unreachable(addr, expected.cloned(), reason);
    };
    let another_node = |presented, detail: &dyn Display| {
        hub.connections().backoffs.taken(addr, expected, Instant::now());
        sink.counters.identity_rejected("wrong_node");

        let reason = format!("another node is there; {detail}").into();
        sink.tell(match expected.cloned() {
            Some(expected) => Report::AnotherNode { addr, expected, presented, reason },
            None => Report::IdentityRejected { addr, expected: None, presented, reason },
        });
    };

    match error {
        ConnectError::Unreachable(UnreachableReason::Busy) => {
            hub.connections().backoffs.busy(addr, Instant::now());
            sink.counters.failure("peer is busy");
            sink.unreachable(addr, expected.cloned(), UnreachableReason::Busy);
        }
        ConnectError::Unreachable(reason) => {
            back_off();
            unreachable(reason);
        }
        ConnectError::Gone => {
            back_off();
            unreachable(UnreachableReason::ConnectionLost);
        }
        ConnectError::Malformed => {
            back_off_as_rejected();
            unreachable(UnreachableReason::Other("what answers is not a node".into()));
        }
        ConnectError::RejectedByPeer(reason) => {
            back_off_as_rejected();
            sink.rejected(addr, expected.cloned(), reason);
        }
        #[cfg(feature = "tls")]
        ConnectError::Identity(error @ chitchat_tls::IdentityError::WrongNode { .. }) => {
            another_node(error.presented().map(Arc::from), &error);
        }
        #[cfg(feature = "tls")]
        ConnectError::Identity(error) => {
            back_off_as_rejected();
            let report = super::trust::count_rejected(sink, addr, expected.cloned(), &error);
            sink.tell_of_dial(addr, report);
        }
        ConnectError::AnotherNode(node_id) => {
            another_node(Some(node_id), &"nothing proves that it is, without TLS");
        }
    }
}
