//! Chooses the segment size of outgoing connections, which holds for both directions.
//!
//! Tunnels often drop long packets without telling the sender, and TCP then repeats them for ever.
//! So segments are as short as QUIC's packets, which costs 1 % of an Ethernet link. After a
//! connection has stalled, the next ones to that address use the size that every path carries.

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use lru::LruCache;
use tokio::time::Instant;

/// Makes packets of 1,228 bytes over IPv4, and 1,248 over IPv6.
const USUAL: u32 = 1_188;
/// Makes IPv4 packets of 576 bytes (RFC 9293, section 3.7.1). Costs 8 % of an Ethernet link.
const SAFE: u32 = 536;
/// Most stalls have other causes, so the usual size gets another chance.
const SAFE_FOR: Duration = Duration::from_secs(3_600);
const REMEMBERED: NonZeroUsize = NonZeroUsize::new(4_096).expect("it is not zero");

/// When a connection to each address last stalled.
#[derive(Debug)]
pub(crate) struct Segments(Mutex<LruCache<SocketAddr, Instant>>);

impl Default for Segments {
    fn default() -> Self {
        // Created with this capacity, it would allocate all of it.
        let mut stalls = LruCache::unbounded();
        stalls.resize(REMEMBERED);
        Self(Mutex::new(stalls))
    }
}

impl Segments {
    /// The maximum segment size for a new connection, in bytes. `None` if it needs no limit.
    pub(crate) fn size_for(&self, addr: SocketAddr) -> Option<u32> {
        let has_stalled = self.lock().get(&addr).is_some_and(|at| at.elapsed() < SAFE_FOR);
        (!addr.ip().is_loopback()).then_some(if has_stalled { SAFE } else { USUAL })
    }

    pub(crate) fn stalled(&self, addr: SocketAddr) {
        self.lock().put(addr, Instant::now());
    }

    /// Runs a handshake. If it is given up or cut off by the peer, that counts as a stall.
    pub(crate) async fn watch<T, E>(
        &self,
        addr: SocketAddr,
        handshake: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let is_new = self.size_for(addr) == Some(USUAL);
        if is_new {
            // In advance, because this future may be dropped.
            self.stalled(addr);
        }
        let ended = handshake.await;
        if is_new && ended.is_ok() {
            self.lock().pop(&addr);
        }
        ended
    }

    fn lock(&self) -> MutexGuard<'_, LruCache<SocketAddr, Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
