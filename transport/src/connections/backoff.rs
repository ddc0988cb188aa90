//! Decides when to dial a failed address again, and whether a dial is likely to fail.

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use lru::LruCache;
use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use tokio::time::Instant;

use crate::connections::jitter::jittered;
use crate::connections::table::Connections;

/// The delay after the first failure; each further one doubles it. It is below the default gossip
/// interval, so that a single failure costs no round. Without it, a closed port would be dialled
/// again for every message.
const FIRST_DELAY: Duration = Duration::from_millis(100);
/// The maximum delay for an unreachable address.
///
/// A node that starts is found within this time plus one gossip interval. With a much shorter
/// delay, each message for a dead peer would cause a dial.
pub(crate) const LONGEST_DELAY: Duration = Duration::from_secs(1);
/// The maximum delay after one side has rejected the other.
///
/// A rejection lasts until someone changes a certificate or a setting, and each attempt costs both
/// ends a handshake. This is also how long a fix may go undetected, and the maximum backoff for
/// which queued messages are kept.
pub(crate) const LONGEST_DELAY_IF_REJECTED: Duration = Duration::from_secs(5);
/// The first delay after a peer has reported that it is busy.
///
/// It starts at the ordinary maximum, because a busy peer needs longer to recover than a round of
/// gossip, and each dial adds to its load.
const FIRST_DELAY_IF_BUSY: Duration = LONGEST_DELAY;
/// The maximum delay for a busy peer.
///
/// Rejecting a client costs about a twentieth of letting it join. With a much shorter delay, a busy
/// seed would spend all its time on rejections. With a much longer one, it would be idle while the
/// last clients wait.
const LONGEST_DELAY_IF_BUSY: Duration = Duration::from_secs(8);
/// The first delay for an address that another node has taken over. The missing node seldom returns
/// there, and if it does, it dials us.
const FIRST_DELAY_IF_TAKEN: Duration = Duration::from_secs(1);
/// The maximum delay for such an address. It is long, because each attempt costs an uninvolved node
/// a handshake.
const LONGEST_DELAY_IF_TAKEN: Duration = Duration::from_mins(2);
/// Bounds the table, with room for one address of each peer that can be dialled at a time
/// (`MAX_WAITING`). An address that is evicted is only dialled again sooner.
const MAX_ADDRS: NonZeroUsize = NonZeroUsize::new(4_096).expect("it is not zero");

#[derive(Debug, Clone, Copy)]
struct Backoff {
    /// The number of failures since the last "busy" response.
    in_a_row: u32,
    /// The number of "busy" responses. Other failures do not reset it, because a busy peer may be
    /// too slow even to send that response.
    times_busy: u32,
    not_before: Instant,
    cause: Cause,
}

/// Why the last dial failed, or the next one may.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cause {
    Unreachable,
    /// One side rejected the other.
    Rejected,
    /// Another node of the cluster answered.
    Taken,
    /// The peer has no time for a handshake.
    Busy,
    /// The peer has ended a connection. It may have left, or only closed an idle connection.
    Disconnected,
}

/// What a backoff applies to: an address, or with a node id only dials to that node there.
type Target = (SocketAddr, Option<Arc<str>>);

/// Jittered exponential backoff for each address.
///
/// If the wrong node answers, the missing node gets its own backoff, so that dials to the node that
/// is there are not delayed. The table is bounded: evicting the oldest entry only costs an extra
/// dial.
#[derive(Debug)]
pub struct Backoffs {
    failing: LruCache<Target, Backoff>,
    jitter: SmallRng,
}

impl Default for Backoffs {
    fn default() -> Self {
        // `LruCache::new` would allocate the whole capacity up front.
        let mut failing = LruCache::unbounded();
        failing.resize(MAX_ADDRS);
        Self { failing, jitter: SmallRng::from_rng(&mut rand::rng()) }
    }
}

impl Backoffs {
    /// Returns the backoffs in a hub's table of connections.
    #[must_use]
    pub fn of<W>(connections: &Connections<W>) -> &Self {
        &connections.backoffs
    }

    /// Makes the delays reproducible.
    pub(crate) fn seed_jitter(&mut self, seed: u64) {
        self.jitter = SmallRng::seed_from_u64(seed);
    }

    /// Records that no node has answered at `addr`.
    pub(crate) fn unreachable(&mut self, addr: SocketAddr, now: Instant) {
        self.back_off((addr, None), Cause::Unreachable, now);
    }

    /// Records that this node and the peer at `addr` do not accept each other.
    pub(crate) fn rejected(&mut self, addr: SocketAddr, now: Instant) {
        self.back_off((addr, None), Cause::Rejected, now);
    }

    /// Like [`rejected`](Self::rejected), but delays only the dials to `node`.
    pub(crate) fn rejected_by(&mut self, addr: SocketAddr, node: &Arc<str>, now: Instant) {
        self.back_off((addr, Some(Arc::clone(node))), Cause::Rejected, now);
    }

    /// Records that the peer at `addr` is too busy for a handshake.
    pub(crate) fn busy(&mut self, addr: SocketAddr, now: Instant) {
        self.back_off((addr, None), Cause::Busy, now);
    }

    /// Records that another node of the cluster has answered where `absent` was expected.
    pub(crate) fn taken(&mut self, addr: SocketAddr, absent: Option<&Arc<str>>, now: Instant) {
        self.back_off((addr, absent.cloned()), Cause::Taken, now);
    }

    /// Records that `node` has connected from `addr`, so no other node has taken that address.
    pub(crate) fn found(&mut self, addr: SocketAddr, node: &Arc<str>) {
        let target = (addr, Some(Arc::clone(node)));
        if self.failing.peek(&target).is_some_and(|failing| failing.cause == Cause::Taken) {
            self.failing.pop(&target);
        }
    }

    /// Records that the port at `addr` is reported as closed. That may be forged, so it delays no dial.
    pub(crate) fn refused(&mut self, addr: SocketAddr, now: Instant) {
        self.note_without_delay(addr, Cause::Unreachable, now);
    }

    /// Records that the peer at `addr` has ended a connection. That delays no dial.
    pub(crate) fn disconnected(&mut self, addr: SocketAddr, now: Instant) {
        self.note_without_delay(addr, Cause::Disconnected, now);
    }

    /// Keeps the record of an earlier failure, if there is one.
    fn note_without_delay(&mut self, addr: SocketAddr, cause: Cause, now: Instant) {
        let target = (addr, None);
        if !self.has_failed(&target) {
            self.failing
                .put(target, Backoff { in_a_row: 0, times_busy: 0, not_before: now, cause });
        }
    }

    fn has_failed(&self, target: &Target) -> bool {
        self.failing.peek(target).is_some_and(|failing| failing.cause != Cause::Disconnected)
    }

    fn back_off(&mut self, target: Target, cause: Cause, now: Instant) {
        let (first_delay, max_delay) = match cause {
            Cause::Unreachable | Cause::Disconnected => (FIRST_DELAY, LONGEST_DELAY),
            Cause::Rejected => (FIRST_DELAY, LONGEST_DELAY_IF_REJECTED),
            Cause::Taken => (FIRST_DELAY_IF_TAKEN, LONGEST_DELAY_IF_TAKEN),
            Cause::Busy => (FIRST_DELAY_IF_BUSY, LONGEST_DELAY_IF_BUSY),
        };

        let previous = self.failing.peek(&target);
        let mut in_a_row = previous.map_or(0, |backoff| backoff.in_a_row);
        let mut times_busy = previous.map_or(0, |backoff| backoff.times_busy);
        let doublings = if cause == Cause::Busy { times_busy } else { in_a_row };

        if cause == Cause::Busy {
            in_a_row = 0;
            times_busy = times_busy.saturating_add(1);
        } else {
            in_a_row = in_a_row.saturating_add(1);
        }

        // Ten doublings reach every maximum delay, and the cap keeps the shift from overflowing.
        let wait = first_delay.saturating_mul(1 << doublings.min(10)).min(max_delay);
        let not_before = now + jittered(wait, &mut self.jitter);
        self.failing.put(target, Backoff { in_a_row, times_busy, not_before, cause });
    }

    /// Drops the backoffs that ended long ago. Nothing dials those addresses any more.
    pub(crate) fn forget_unused(&mut self, now: Instant) {
        while let Some((_, oldest)) = self.failing.peek_lru()
            && oldest.not_before + LONGEST_DELAY_IF_TAKEN <= now
        {
            self.failing.pop_lru();
        }
    }

    /// Resets the backoff of `addr`, where `node` has answered and accepted this node.
    pub(crate) fn succeeded(&mut self, addr: SocketAddr, node: &Arc<str>) {
        self.failing.pop(&(addr, None));
        self.failing.pop(&(addr, Some(Arc::clone(node))));
    }

    /// Returns the earliest time to dial `addr`, or to dial `node` there if given. `None` means
    /// now.
    #[must_use]
    pub fn not_before(
        &self,
        addr: SocketAddr,
        node: Option<&Arc<str>>,
        now: Instant,
    ) -> Option<Instant> {
        let backoff_end = |node: Option<&Arc<str>>| {
            self.failing.peek(&(addr, node.cloned())).map(|failing| failing.not_before)
        };

        let for_addr = backoff_end(None);
        let for_node = node.and_then(|node| backoff_end(Some(node)));
        for_addr.max(for_node).filter(|at| *at > now)
    }

    /// Returns whether a dial to `addr`, or to `node` there if given, is likely to fail.
    ///
    /// A mere disconnection counts only without a node. A seed is still dialled after it has left,
    /// whereas a member that is dialled again has probably just closed an idle connection.
    pub(crate) fn seems_down(&self, addr: SocketAddr, node: Option<&Arc<str>>) -> bool {
        match node {
            Some(_) => self.has_failed(&(addr, None)) || self.has_failed(&(addr, node.cloned())),
            None => self.failing.contains(&(addr, None)),
        }
    }

    /// Returns whether the last dial of this address got a "busy" response.
    #[must_use]
    pub fn was_busy(&self, addr: SocketAddr) -> bool {
        self.failing.peek(&(addr, None)).is_some_and(|failing| failing.cause == Cause::Busy)
    }

    /// Returns the number of "busy" responses from this address since the last successful dial.
    pub(crate) fn times_busy(&self, addr: SocketAddr) -> u32 {
        self.failing.peek(&(addr, None)).map_or(0, |failing| failing.times_busy)
    }

    /// Returns the number of consecutive failed dials. A "busy" response resets it.
    #[must_use]
    pub fn in_a_row(&self, addr: SocketAddr) -> u32 {
        self.failing.peek(&(addr, None)).map_or(0, |failing| failing.in_a_row)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_grow_with_jitter_up_to_a_bound_and_end_with_a_success() {
        let mut backoffs = Backoffs::default();
        let addr: SocketAddr = "192.0.2.1:7".parse().unwrap();
        let now = Instant::now();
        assert_eq!(backoffs.not_before(addr, None, now), None);
        let mut waits = Vec::new();
        for _ in 0..40 {
            backoffs.unreachable(addr, now);
            waits.push(backoffs.not_before(addr, None, now).unwrap() - now);
        }
        assert!(waits[0] >= FIRST_DELAY / 2 && waits[0] <= FIRST_DELAY);
        assert!(
            waits.iter().skip(5).all(|wait| *wait >= LONGEST_DELAY / 2 && *wait <= LONGEST_DELAY)
        );
        let distinct: std::collections::BTreeSet<_> = waits.iter().skip(5).collect();
        assert!(distinct.len() > 10, "no jitter: {waits:?}");
        backoffs.succeeded(addr, &"n".into());
        assert_eq!(backoffs.not_before(addr, None, now), None);
    }

    #[test]
    fn an_address_is_forgotten_when_it_is_no_longer_dialled() {
        let mut backoffs = Backoffs::default();
        let [gone, down]: [SocketAddr; 2] =
            ["192.0.2.1:7", "192.0.2.2:7"].map(|addr| addr.parse().unwrap());
        let start = Instant::now();
        backoffs.unreachable(down, start);
        backoffs.unreachable(gone, start);
        for minutes in 1..=3 {
            let now = start + Duration::from_secs(60 * minutes);
            assert_eq!(backoffs.in_a_row(gone), 1);
            backoffs.unreachable(down, now);
            backoffs.forget_unused(now);
        }
        assert_eq!((backoffs.failing.len(), backoffs.in_a_row(down)), (1, 4));
    }

    #[test]
    fn a_missing_node_does_not_delay_dialling_the_node_at_its_address() {
        let mut backoffs = Backoffs::default();
        let addr: SocketAddr = "192.0.2.1:7".parse().unwrap();
        let (gone, here): (Arc<str>, Arc<str>) = ("gone".into(), "here".into());
        let now = Instant::now();
        backoffs.rejected_by(addr, &gone, now);
        assert!(backoffs.not_before(addr, Some(&gone), now).is_some());
        assert_eq!(backoffs.not_before(addr, Some(&here), now), None);
        assert_eq!(backoffs.not_before(addr, None, now), None);
        backoffs.unreachable(addr, now);
        assert!(backoffs.not_before(addr, Some(&here), now).is_some());
        backoffs.succeeded(addr, &here);
        assert_eq!(backoffs.not_before(addr, Some(&here), now), None);
        assert!(backoffs.not_before(addr, Some(&gone), now).is_some());
    }

    #[test]
    fn a_busy_peer_gets_longer_pauses_until_it_seems_to_be_down() {
        let mut backoffs = Backoffs::default();
        let (addr, now) = ("192.0.2.1:7".parse().unwrap(), Instant::now());
        let wait = |backoffs: &Backoffs| backoffs.not_before(addr, None, now).unwrap() - now;
        for seconds in [1, 2, 4, 8, 8] {
            backoffs.unreachable(addr, now);
            assert!(wait(&backoffs) <= FIRST_DELAY, "after a restart it is found at once");
            backoffs.busy(addr, now);
            let longest = Duration::from_secs(seconds);
            assert!((longest / 2..=longest).contains(&wait(&backoffs)), "{seconds}");
            assert_eq!(backoffs.in_a_row(addr), 0);
        }
    }
}
