//! Limits how often a peer may connect, and how many messages it may send.

use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use lru::LruCache;
use tokio::time::Instant;

/// How many messages a peer may send at once, and then per second. A busy node needs a few, and one
/// that sends a large state some hundreds.
const BURST: u32 = 2_048;
const PER_SECOND: u32 = 4_096;
/// How many connections a peer may open at once, and then per second. Honest peers keep one. Closed
/// ones still take memory and a place for a second.
const CONNECTIONS: u32 = 32;
const CONNECTIONS_PER_SECOND: u32 = 16;
/// More than the default number of connections. A forgotten peer starts with a full bucket.
const REMEMBERED: NonZeroUsize = NonZeroUsize::new(1_024).expect("it is not zero");

/// What all connections of an identity share.
#[derive(Debug, Clone)]
pub(crate) struct Allowance {
    /// Limits its new connections.
    pub(crate) connections: SharedBucket,
    /// Limits its messages.
    pub(crate) bucket: SharedBucket,
}

/// The allowance of each identity.
#[derive(Debug)]
pub(crate) struct Allowances(Mutex<LruCache<Arc<str>, Allowance>>);

impl Default for Allowances {
    fn default() -> Self {
        // Created with this capacity, it would allocate all of it.
        let mut allowances = LruCache::unbounded();
        allowances.resize(REMEMBERED);
        Self(Mutex::new(allowances))
    }
}

impl Allowances {
    pub(crate) fn of(&self, node_id: &Arc<str>) -> Allowance {
        let mut allowances = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let full = || Allowance {
            connections: SharedBucket::new(CONNECTIONS, CONNECTIONS_PER_SECOND),
            bucket: SharedBucket::new(BURST, PER_SECOND),
        };
        allowances.get_or_insert(Arc::clone(node_id), full).clone()
    }

    /// Forgets the allowances that equal a new one.
    pub(crate) fn forget_unused(&self, now: Instant) {
        let mut allowances = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        allowances.retain(|_, it| !(it.bucket.is_unused(now) && it.connections.is_unused(now)));
    }
}

/// The bucket of one identity.
#[derive(Debug, Clone)]
pub struct SharedBucket(Arc<Mutex<Bucket>>);

impl SharedBucket {
    fn new(burst: u32, per_second: u32) -> Self {
        Self(Arc::new(Mutex::new(Bucket::new(burst, per_second, Instant::now()))))
    }

    /// Whether it is full, and no connection has it.
    fn is_unused(&self, now: Instant) -> bool {
        Arc::strong_count(&self.0) == 1
            && self.0.lock().unwrap_or_else(PoisonError::into_inner).is_full(now)
    }

    /// Takes a token, or returns how long to wait for one.
    pub fn take(&self, now: Instant) -> Result<(), Duration> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take(now)
    }
}

/// A token bucket: `burst` at once, and then `per_second`.
#[derive(Debug)]
struct Bucket {
    tokens: f64,
    burst: f64,
    per_second: f64,
    filled: Instant,
}

impl Bucket {
    fn new(burst: u32, per_second: u32, now: Instant) -> Self {
        let burst = f64::from(burst);
        Self { tokens: burst, burst, per_second: f64::from(per_second), filled: now }
    }

    fn fill(&mut self, now: Instant) {
        let elapsed = now.saturating_duration_since(self.filled).as_secs_f64();
        self.tokens = (self.tokens + elapsed * self.per_second).min(self.burst);
        self.filled = now;
    }

    fn is_full(&mut self, now: Instant) -> bool {
        self.fill(now);
        self.tokens >= self.burst
    }

    fn take(&mut self, now: Instant) -> Result<(), Duration> {
        self.fill(now);
        if self.tokens >= 1.0 {
            self.tokens -= 1.0;
            return Ok(());
        }
        Err(Duration::from_secs_f64((1.0 - self.tokens) / self.per_second))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_connection_of_a_peer_gives_it_no_new_burst() {
        let allowances = Allowances::default();
        let (mallory, bob): (Arc<str>, Arc<str>) = ("mallory".into(), "bob".into());
        let now = Instant::now();
        let first = allowances.of(&mallory).bucket;
        while first.take(now).is_ok() {}
        assert!(allowances.of(&mallory).bucket.take(now).is_err());
        assert!(allowances.of(&bob).bucket.take(now).is_ok());
    }

    #[test]
    fn a_peer_is_forgotten_once_it_has_no_connection_and_owes_nothing() {
        let allowances = Allowances::default();
        let _connected = allowances.of(&"connected".into()).bucket;
        drop(allowances.of(&"gone".into()));
        let hasty = allowances.of(&"hasty".into());
        let now = Instant::now();
        while hasty.connections.take(now).is_ok() {}
        drop(hasty);
        let left_after = |seconds| {
            allowances.forget_unused(now + Duration::from_secs(seconds));
            allowances.0.lock().unwrap().iter().map(|(id, _)| id.to_string()).collect::<Vec<_>>()
        };
        assert_eq!(left_after(1), ["hasty", "connected"]);
        assert_eq!(left_after(3), ["connected"]);
    }

    #[test]
    fn a_bucket_gives_its_burst_and_then_its_rate() {
        let start = Instant::now();
        let mut bucket = Bucket::new(3, 10, start);
        for _ in 0..3 {
            assert_eq!(bucket.take(start), Ok(()));
        }
        let wait = bucket.take(start).unwrap_err();
        assert!(wait > Duration::from_millis(99) && wait < Duration::from_millis(101), "{wait:?}");
        assert_eq!(bucket.take(start + Duration::from_millis(101)), Ok(()));
        let later = start + Duration::from_secs(60);
        let taken = (0..100).filter(|_| bucket.take(later).is_ok()).count();
        assert_eq!(taken, 3, "no more than the burst is saved up");
    }
}
