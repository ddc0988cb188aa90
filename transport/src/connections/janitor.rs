//! The periodic task that closes broken, idle, redundant and excess connections.
//!
//! It also frees the state of departed peers, and logs a summary of recent failures.
//!
//! The [`Hub`] holds a transport's connections, each as a [`Link`]. A connection that is no longer
//! needed has a *planned close*, which waits for messages in flight. It is *flushed* once all its
//! queued messages have been sent.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::connections::code::CloseCode;
use crate::connections::hub::Hub;
use crate::connections::link::Link;
use crate::connections::protocol::{Links, Protocol, Wire};
use crate::connections::{fallback, families, temporary};
use crate::lag::Lag;

/// The longest time between two checks. It is short compared with the timeouts that they enforce,
/// and longer than the default gossip interval, so that a round usually triggers the check.
const MAX_CHECK_INTERVAL: Duration = Duration::from_millis(700);
/// A connection without a message for this long is assumed to have none in flight. Much shorter,
/// and closing it could lose a reply that the peer is still preparing. Much longer, and surplus
/// connections would seldom be quiet enough to close.
const QUIET_AFTER: Duration = Duration::from_secs(1);

/// Checks the connections until the transport closes.
pub(crate) async fn run<P: Protocol>(hub: Arc<Hub<P>>) {
    let mut due = Instant::now() + MAX_CHECK_INTERVAL;
    loop {
        hub.pulse.next(MAX_CHECK_INTERVAL).await;
        let now = Instant::now();
        let links = hub.connections().open();

        // If this check is very late, replies may be waiting unread, so restart their timeouts.
        if Lag::since(due).is_overload(now) {
            for (link, _) in &links {
                link.restart_waits(now);
            }
        }
        due = now + MAX_CHECK_INTERVAL;

        // Let the protocol record acknowledgements and send pings before the timeouts are checked.
        P::look_after(&hub, &links, now);
        for (link, _) in &links {
            if link.is_lost(now) {
                hub.count_failure_of(link.node_id(), "unanswered");
                link.close(CloseCode::Unanswered, "");
            } else if link.idle_time(now) >= hub.config.idle_timeout && link.is_flushed() {
                link.close(CloseCode::Idle, "");
            } else {
                close_if_due(link, now);
            }
        }
        temporary::look_after(&hub, &links, now);
        evict(&links, hub.config.max_connections, now);

        // In a transport with two protocols, try to move peers back to the preferred one.
        fallback::look_after(&hub, now);

        families::look_after(&hub, now);
        hub.forget_unused(now);

        if let Some(failures) = hub.sink.summary() {
            tracing::warn!(
                listening = ?hub.locals,
                %failures,
                "{}: socket errors, or limits reached", P::NAME
            );
        }
    }
}

/// Carries out a planned close once the connection is quiet, or its deadline has passed.
fn close_if_due<W: Wire>(link: &Link<W>, now: Instant) {
    let Some(planned_close) = link.planned_close() else { return };
    let is_quiet = link.idle_time(now) >= QUIET_AFTER + link.round_trip.get() && link.is_flushed();
    if now >= planned_close.deadline || (planned_close.by_us && is_quiet) {
        link.close(planned_close.code, "");
    }
}

/// Closes the least recently used connections above `limit`.
///
/// A busy connection is closed only above twice the limit. Connections with a planned close do not
/// count, because they close soon anyway.
fn evict<W: Wire>(links: &Links<W>, limit: usize, now: Instant) {
    let links: Vec<_> = links.iter().filter(|(link, _)| !link.is_ending()).collect();
    let surplus = links.len().saturating_sub(limit);
    if surplus == 0 {
        return;
    }

    let mut by_idle_time: Vec<_> =
        links.iter().map(|(link, _)| (link.idle_time(now), link)).collect();
    by_idle_time.sort_by_key(|(idle_time, _)| std::cmp::Reverse(*idle_time));

    for (index, (idle_time, link)) in by_idle_time.into_iter().take(surplus).enumerate() {
        let is_far_above_limit = links.len() - index > limit * 2;
        if is_far_above_limit || (idle_time >= QUIET_AFTER && link.is_flushed()) {
            link.close(CloseCode::Idle, "");
        }
    }
}
