//! Ends the connections that [`explore`](super::dial::explore) has opened from a temporary port.
//!
//! The peer sees a port on which this node does not listen, so such a connection should be brief.
//! But a gateway or a broken path can drop the flow of the listening port indefinitely, while any
//! new flow works. If ordinary dials have failed, the connection therefore stays until one succeeds.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::connections::answer::Progress;
use crate::connections::dial::attempt_in_background;
use crate::connections::fallback::is_fallback;
use crate::connections::{CloseCode, Hub, Link, Links, Protocol, lock};

/// The time until the first review: long enough for both ends to learn each other's addresses.
pub(super) const EXPLORE_FOR: Duration = Duration::from_secs(10);
/// The time between reviews doubles up to this. Each dial refreshes a gateway's stale mapping, which
/// commonly expires after two or three idle minutes.
const MAX_PAUSE: Duration = Duration::from_secs(320);
/// The maximum number of connections that outlast their first review. Each needs a socket, and a
/// few are enough to stay in the cluster.
pub(super) const MAX_KEPT: usize = 8;

/// When to decide whether a connection from a temporary port is still needed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Review {
    due: Instant,
    was_kept: bool,
}

/// Marks a new connection as coming from a temporary port.
pub(super) fn mark<W>(link: &Link<W>) {
    *lock(&link.review) = Some(Review { due: Instant::now() + EXPLORE_FOR, was_kept: false });
}

pub(super) fn is_marked<W>(link: &Link<W>) -> bool {
    review_of(link).is_some()
}

fn review_of<W>(link: &Link<W>) -> Option<Review> {
    *lock(&link.review)
}

/// Closes the connections whose review is due, or starts to dial their replacements.
pub(super) fn look_after<P: Protocol>(hub: &Arc<Hub<P>>, links: &Links<P::Wire>, now: Instant) {
    for (link, is_draining) in links {
        let Some(review) = review_of(link).filter(|review| review.due <= now) else { continue };
        let Some(addr) = link.dialled else { continue };

        let has_failed = hub.connections().backoffs.in_a_row(addr) > 0;
        let may_be_stuck = has_failed && !is_fallback(link) && *link.node_id() != hub.own_id;
        let is_needed = review.was_kept || (may_be_stuck && count_kept(links) < MAX_KEPT);
        if *is_draining || !is_needed {
            link.close(CloseCode::Normal, "");
            continue;
        }

        let due = now + link.age(now).min(MAX_PAUSE);
        *lock(&link.review) = Some(Review { due, was_kept: true });
        hub.spawn(replace(Arc::clone(hub), Arc::clone(link), addr));
    }
}

fn count_kept<W>(links: &Links<W>) -> usize {
    links.iter().filter_map(|(link, _)| review_of(link)).filter(|review| review.was_kept).count()
}

/// Dials `addr` from the listening port, and ends `link` if that flow works.
async fn replace<P: Protocol>(hub: Arc<Hub<P>>, link: Arc<Link<P::Wire>>, addr: SocketAddr) {
    let begun = Instant::now();
    match attempt_in_background(Arc::clone(&hub), addr, Arc::clone(link.node_id())).await {
        // Both ends prefer the newer of two connections in the same direction.
        Ok(established) => drop(hub.add_link(established, None, begun.elapsed())),
        Err(error) if Progress::after(&error).is_silent() => {}
        // A node has answered. Behind a load balancer, it may be another one.
        Err(_) => hub.connections().retire(&link, Instant::now()),
    }
}
