//! Limits how often a peer may connect, and how many messages it may send.

use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lru::LruCache;
use tokio::time::Instant;

use crate::connections::lock;

/// How many messages a peer may send in a burst. A busy node needs a few, and one that sends a
/// large state some hundreds, which must not be slowed down.
const MESSAGE_BURST: u32 = 2_048;
/// How many messages a peer may send per second after a burst. In messages of 64 KiB, that is
/// 256 MiB/s, so a much lower rate would throttle transfers. A much higher one would let one peer
/// keep the node busy with tiny messages.
const MESSAGES_PER_SECOND: u32 = 4_096;
/// How many connections a peer may open in a burst. Honest peers keep one, but may dial several of
/// this node's addresses at once, and must not be rejected for that.
const CONNECTION_BURST: u32 = 32;
/// How many connections a peer may open per second after a burst. A closed connection still takes
/// memory for up to a second, so this bounds how many of them one peer can pile up.
const CONNECTIONS_PER_SECOND: u32 = 16;
/// How many streams a peer may open in a burst, and then per second. That is about what one core
/// handles, so it only bounds how many closed connections one peer can pile up.
const STREAMS_PER_SECOND: u32 = 1_024;
/// The maximum number of tracked peers, well above the default `max_connections`. An evicted peer
/// starts again with full buckets.
const MAX_PEERS: NonZeroUsize = NonZeroUsize::new(1_024).expect("it is not zero");

/// The token buckets that all connections of one node id share.
#[derive(Debug, Clone)]
pub(crate) struct PeerBuckets {
    /// Limits its new connections.
    pub(crate) connections: SharedBucket,
    /// Limits its messages.
    pub(crate) bucket: SharedBucket,
    /// Limits its new streams, once it has opened one.
    streams: Option<SharedBucket>,
}

impl PeerBuckets {
    fn full() -> Self {
        Self {
            connections: SharedBucket::new(CONNECTION_BURST, CONNECTIONS_PER_SECOND),
            bucket: SharedBucket::new(MESSAGE_BURST, MESSAGES_PER_SECOND),
            streams: None,
        }
    }
}

/// The buckets of each node id.
#[derive(Debug)]
pub(crate) struct RateLimits(Mutex<LruCache<Arc<str>, PeerBuckets>>);

impl Default for RateLimits {
    fn default() -> Self {
        // `LruCache::new` would allocate the whole capacity up front.
        let mut peers = LruCache::unbounded();
        peers.resize(MAX_PEERS);
        Self(Mutex::new(peers))
    }
}

impl RateLimits {
    /// Returns the buckets of a node, which start out full.
    pub(crate) fn of(&self, node_id: &Arc<str>) -> PeerBuckets {
        lock(&self.0).get_or_insert(Arc::clone(node_id), PeerBuckets::full).clone()
    }

    /// Returns the bucket for the streams that a node opens.
    pub(crate) fn of_streams(&self, node_id: &Arc<str>) -> SharedBucket {
        let mut peers = lock(&self.0);
        let buckets = peers.get_or_insert_mut(Arc::clone(node_id), PeerBuckets::full);
        let full = || SharedBucket::new(STREAMS_PER_SECOND, STREAMS_PER_SECOND);
        buckets.streams.get_or_insert_with(full).clone()
    }

    /// Drops the buckets that are full and unused. New ones would be no different.
    pub(crate) fn forget_unused(&self, now: Instant) {
        let mut peers = lock(&self.0);
        peers.retain(|_, PeerBuckets { connections, bucket, streams }| {
            let mut all = [&*connections, &*bucket].into_iter().chain(streams.as_ref());
            !all.all(|bucket| bucket.is_unused(now))
        });
    }
}

/// A token bucket that all connections of one node id share.
#[derive(Debug, Clone)]
pub struct SharedBucket(Arc<Mutex<TokenBucket>>);

impl SharedBucket {
    fn new(burst: u32, per_second: u32) -> Self {
        Self(Arc::new(Mutex::new(TokenBucket::new(burst, per_second, Instant::now()))))
    }

    /// Returns whether the bucket is full, and no connection holds it.
    fn is_unused(&self, now: Instant) -> bool {
        Arc::strong_count(&self.0) == 1 && lock(&self.0).is_full(now)
    }

    /// Takes one token, which pays for one message or frame of any size.
    ///
    /// # Errors
    ///
    /// If the bucket is empty, takes nothing, and returns how long to wait for the next token.
    pub fn take(&self, now: Instant) -> Result<(), Duration> {
        lock(&self.0).take(now)
    }
}

/// A rate limiter that allows `burst` events immediately, and then `per_second`.
#[derive(Debug)]
struct TokenBucket {
    tokens: f64,
    burst: f64,
    per_second: f64,
    refilled_at: Instant,
}

impl TokenBucket {
    fn new(burst: u32, per_second: u32, now: Instant) -> Self {
        let burst = f64::from(burst);
        Self { tokens: burst, burst, per_second: f64::from(per_second), refilled_at: now }
    }

    fn refill(&mut self, now: Instant) {
        let elapsed = now.saturating_duration_since(self.refilled_at).as_secs_f64();
        self.tokens = (self.tokens + elapsed * self.per_second).min(self.burst);
        self.refilled_at = now;
    }

    fn is_full(&mut self, now: Instant) -> bool {
        self.refill(now);
        self.tokens >= self.burst
    }

    fn take(&mut self, now: Instant) -> Result<(), Duration> {
        self.refill(now);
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

    #[tokio::test(start_paused = true)]
    async fn streams_have_a_limit_of_their_own() {
        let (limits, node_id, now) = (RateLimits::default(), Arc::from("n"), Instant::now());
        let opened = (0..).take_while(|_| limits.of_streams(&node_id).take(now).is_ok()).count();
        assert_eq!(opened, 1_024);

        limits.forget_unused(now);
        assert!(limits.of_streams(&node_id).take(now).is_err());
        assert!(limits.of(&node_id).connections.take(now).is_ok());
    }

    #[test]
    fn a_new_connection_of_a_peer_gives_it_no_new_burst() {
        let limits = RateLimits::default();
        let (mallory, bob): (Arc<str>, Arc<str>) = ("mallory".into(), "bob".into());
        let now = Instant::now();
        let first = limits.of(&mallory).bucket;
        while first.take(now).is_ok() {}
        assert!(limits.of(&mallory).bucket.take(now).is_err());
        assert!(limits.of(&bob).bucket.take(now).is_ok());
    }

    #[test]
    fn a_peer_is_forgotten_once_it_has_no_connection_and_owes_nothing() {
        let limits = RateLimits::default();
        let _connected = limits.of(&"connected".into()).bucket;
        drop(limits.of(&"gone".into()));
        let hasty = limits.of(&"hasty".into());
        let now = Instant::now();
        while hasty.connections.take(now).is_ok() {}
        drop(hasty);
        let left_after = |seconds| {
            limits.forget_unused(now + Duration::from_secs(seconds));
            limits.0.lock().unwrap().iter().map(|(id, _)| id.to_string()).collect::<Vec<_>>()
        };
        assert_eq!(left_after(1), ["hasty", "connected"]);
        assert_eq!(left_after(3), ["connected"]);
    }

    #[test]
    fn a_bucket_gives_its_burst_and_then_its_rate() {
        let start = Instant::now();
        let mut bucket = TokenBucket::new(3, 10, start);
        for _ in 0..3 {
            assert_eq!(bucket.take(start), Ok(()));
        }
        let wait = bucket.take(start).unwrap_err();
        assert!(wait > Duration::from_millis(99) && wait < Duration::from_millis(101), "{wait:?}");
        assert_eq!(bucket.take(start + Duration::from_millis(101)), Ok(()));
        let later = start + Duration::from_mins(1);
        let taken = (0..100).filter(|_| bucket.take(later).is_ok()).count();
        assert_eq!(taken, 3, "no more than the burst is saved up");
    }
}
