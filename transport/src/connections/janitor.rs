//! Closes connections that are broken, idle, redundant or too many, and forgets departed peers.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::connections::code::CloseCode;
use crate::connections::hub::Hub;
use crate::connections::link::Link;
use crate::connections::protocol::{Links, Protocol, Wire};

/// The longest time between two checks. Short compared with the times that it watches.
const EVERY: Duration = Duration::from_millis(700);
/// If the last check is older than this, the process was paused, and replies may wait to be read.
const STALLED: Duration = Duration::from_millis(1_500);
/// After this time without a message, none is on its way any more.
const QUIET_FOR: Duration = Duration::from_secs(1);

/// Checks the connections until the transport closes.
pub(crate) async fn tend<P: Protocol>(hub: Arc<Hub<P>>) {
    let mut looked = Instant::now();
    loop {
        hub.pulse.next(EVERY).await;
        let now = Instant::now();
        let stalled = now - std::mem::replace(&mut looked, now) >= STALLED;
        let links = hub.connections().open();
        if stalled {
            links.iter().for_each(|(link, _)| link.restart_waits(now));
        }
        P::look_after(&hub, &links, now);
        for (link, _) in &links {
            if link.is_lost(now) {
                hub.sink.counters.failure("unanswered");
                link.close(CloseCode::Unanswered, "");
            } else if link.quiet(now) >= hub.config.idle_timeout && link.is_flushed() {
                link.close(CloseCode::Idle, "");
            } else {
                close_if_due(link, now);
            }
        }
        evict(&links, hub.config.max_connections, now);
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

/// Closes a draining connection when everything is sent and it has been quiet for a while, or when
/// its deadline has passed.
fn close_if_due<W: Wire>(link: &Link<W>, now: Instant) {
    let Some(ending) = link.ending() else { return };
    let is_quiet = link.quiet(now) >= QUIET_FOR + link.round_trip.get() && link.is_flushed();
    if now >= ending.deadline || ending.by_us && is_quiet {
        link.close(ending.code, "");
    }
}

/// Limits the number of connections by closing the least recently used. A connection in use is
/// closed only at twice the limit. Those that end soon anyway do not count.
fn evict<W: Wire>(links: &Links<W>, limit: usize, now: Instant) {
    let links: Vec<_> = links.iter().filter(|(link, _)| !link.is_ending()).collect();
    let surplus = links.len().saturating_sub(limit);
    if surplus == 0 {
        return;
    }
    let mut by_quiet: Vec<_> = links.iter().map(|(link, _)| (link.quiet(now), link)).collect();
    by_quiet.sort_by_key(|(quiet, _)| std::cmp::Reverse(*quiet));
    for (index, (quiet, link)) in by_quiet.into_iter().take(surplus).enumerate() {
        let too_many = links.len() - index > limit * 2;
        if too_many || quiet >= QUIET_FOR && link.is_flushed() {
            link.close(CloseCode::Idle, "");
        }
    }
}
