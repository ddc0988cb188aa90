//! Decides when to dial a failed address again.

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use lru::LruCache;
use rand::RngExt;
use tokio::time::Instant;

const FIRST: Duration = Duration::from_millis(100);
/// A node that starts is found within this time and one gossip interval.
const LONGEST: Duration = Duration::from_secs(1);
/// After a rejection, someone must change something first.
pub(crate) const LONGEST_REJECTED: Duration = Duration::from_secs(5);
/// Where another node has proved itself, the missing one seldom returns. If it does, it dials.
const FIRST_TAKEN: Duration = Duration::from_secs(1);
const LONGEST_TAKEN: Duration = Duration::from_secs(120);
const MAX_ADDRS: NonZeroUsize = NonZeroUsize::new(4_096).expect("it is not zero");

#[derive(Debug, Clone, Copy)]
struct Failing {
    in_a_row: u32,
    not_before: Instant,
    is_taken: bool,
}

/// An address, with a node id if only that node was not found there.
type Subject = (SocketAddr, Option<Arc<str>>);

/// Jittered exponential backoff for each address. If another node than expected answers, the
/// missing one has its own backoff, so that dialling the other one is not delayed. The number of
/// entries is limited: the oldest are forgotten, which costs an additional dial.
#[derive(Debug)]
pub struct Backoffs {
    failing: LruCache<Subject, Failing>,
}

impl Default for Backoffs {
    fn default() -> Self {
        // Created with this capacity, it would allocate all of it.
        let mut failing = LruCache::unbounded();
        failing.resize(MAX_ADDRS);
        Self { failing }
    }
}

impl Backoffs {
    /// A dial has failed. `rejected`: one side rejected the other. `absent`: the expected node, if
    /// another one answered; only dials to this node are then delayed.
    pub fn failed(
        &mut self,
        addr: SocketAddr,
        absent: Option<&Arc<str>>,
        rejected: bool,
        now: Instant,
    ) {
        let longest = if rejected { LONGEST_REJECTED } else { LONGEST };
        self.put_off((addr, absent.cloned()), (FIRST, longest), now);
    }

    /// Another node of the cluster has answered where `absent` was expected.
    pub(crate) fn taken(&mut self, addr: SocketAddr, absent: Option<&Arc<str>>, now: Instant) {
        self.put_off((addr, absent.cloned()), (FIRST_TAKEN, LONGEST_TAKEN), now);
    }

    /// A node has connected from this address, so the address is no longer taken by another one.
    pub(crate) fn found(&mut self, addr: SocketAddr, node: &Arc<str>) {
        let subject = (addr, Some(Arc::clone(node)));
        if self.failing.peek(&subject).is_some_and(|failing| failing.is_taken) {
            self.failing.pop(&subject);
        }
    }

    fn put_off(&mut self, subject: Subject, (first, longest): (Duration, Duration), now: Instant) {
        let in_a_row = self.failing.peek(&subject).map_or(0, |failing| failing.in_a_row);
        let wait = first.saturating_mul(1 << in_a_row.min(10)).min(longest);
        // One half is fixed and the other random, so that nodes do not dial at the same time.
        let wait = wait / 2 + wait.mul_f64(rand::rng().random_range(0.0..0.5));
        let (in_a_row, is_taken) = (in_a_row.saturating_add(1), longest == LONGEST_TAKEN);
        let failing = Failing { in_a_row, not_before: now + wait, is_taken };
        self.failing.put(subject, failing);
    }

    /// Forgets the addresses that nobody dials any more.
    pub(crate) fn forget_unused(&mut self, now: Instant) {
        while self.failing.peek_lru().is_some_and(|(_, it)| it.not_before + LONGEST_TAKEN <= now) {
            self.failing.pop_lru();
        }
    }

    /// A node was found, and has accepted this one.
    pub fn succeeded(&mut self, addr: SocketAddr, node: &Arc<str>) {
        self.failing.pop(&(addr, None));
        self.failing.pop(&(addr, Some(Arc::clone(node))));
    }

    /// When to dial the address again, for this node if it is known; `None` means now.
    #[must_use]
    pub fn not_before(
        &self,
        addr: SocketAddr,
        node: Option<&Arc<str>>,
        now: Instant,
    ) -> Option<Instant> {
        let at = |node: Option<&Arc<str>>| {
            self.failing.peek(&(addr, node.cloned())).map(|failing| failing.not_before)
        };
        at(None).max(node.and_then(|node| at(Some(node)))).filter(|at| *at > now)
    }

    /// How often dialling the address has failed in a row.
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
            backoffs.failed(addr, None, false, now);
            waits.push(backoffs.not_before(addr, None, now).unwrap() - now);
        }
        assert!(waits[0] >= FIRST / 2 && waits[0] <= FIRST);
        assert!(waits.iter().skip(5).all(|wait| *wait >= LONGEST / 2 && *wait <= LONGEST));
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
        backoffs.failed(down, None, false, start);
        backoffs.failed(gone, None, false, start);
        for minutes in 1..=3 {
            let now = start + Duration::from_secs(60 * minutes);
            assert_eq!(backoffs.in_a_row(gone), 1);
            backoffs.failed(down, None, false, now);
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
        backoffs.failed(addr, Some(&gone), true, now);
        assert!(backoffs.not_before(addr, Some(&gone), now).is_some());
        assert_eq!(backoffs.not_before(addr, Some(&here), now), None);
        assert_eq!(backoffs.not_before(addr, None, now), None);
        backoffs.failed(addr, None, false, now);
        assert!(backoffs.not_before(addr, Some(&here), now).is_some());
        backoffs.succeeded(addr, &here);
        assert_eq!(backoffs.not_before(addr, Some(&here), now), None);
        assert!(backoffs.not_before(addr, Some(&gone), now).is_some());
    }
}
