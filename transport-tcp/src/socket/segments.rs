//! Chooses the maximum segment size (MSS) of outgoing connections. It applies in both directions.
//!
//! Tunnels often drop long packets without telling the sender, and TCP then retransmits them for
//! ever. So our segments are as short as QUIC's packets, which costs 1 % of an Ethernet link. After
//! a connection has stalled, new connections to that address use the size that every path carries.

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use chitchat_transport::UnreachableReason::Busy;
use chitchat_transport::connections::ConnectError;
use lru::LruCache;
use tokio::time::Instant;

/// Makes packets of 1,228 bytes over IPv4, and 1,248 over IPv6, so TCP works on every path that
/// carries QUIC. Longer segments would stall in some tunnels, and shorter ones spend more on
/// headers.
const USUAL_MSS: u32 = 1_188;
/// Makes IPv4 packets of 576 bytes (RFC 9293, section 3.7.1). Costs 8 % of an Ethernet link.
const SAFE_MSS: u32 = 536;
/// How long an address keeps the safe size. Most stalls have other causes than the MTU, so the
/// usual size is then tried again. On a path that is really narrow, each such try stalls a
/// connection, so it must be rare.
const SAFE_MSS_DURATION: Duration = Duration::from_secs(3_600);
/// Bounds the table, which also has an entry for each running handshake of a dial: up to 1,024 by
/// default. An address that is evicted gets the usual size again, and may stall once more.
const MAX_STALLED_ADDRS: NonZeroUsize = NonZeroUsize::new(4_096).expect("it is not zero");

/// When a connection to each address last stalled.
#[derive(Debug)]
pub(crate) struct Segments(Mutex<LruCache<SocketAddr, Instant>>);

impl Default for Segments {
    fn default() -> Self {
        // `LruCache::new` would allocate the whole capacity up front.
        let mut stalls = LruCache::unbounded();
        stalls.resize(MAX_STALLED_ADDRS);
        Self(Mutex::new(stalls))
    }
}

impl Segments {
    /// The maximum segment size for a new connection, in bytes. `None` if it needs no limit.
    pub(crate) fn size_for(&self, addr: SocketAddr) -> Option<u32> {
        let has_stalled = self.lock().get(&addr).is_some_and(|at| at.elapsed() < SAFE_MSS_DURATION);
        (!addr.ip().is_loopback()).then_some(if has_stalled { SAFE_MSS } else { USUAL_MSS })
    }

    pub(crate) fn stalled(&self, addr: SocketAddr) {
        self.lock().put(addr, Instant::now());
    }

    /// Runs a handshake, and records a stall unless it succeeds, or the peer is only busy.
    pub(crate) async fn watch<T>(
        &self,
        addr: SocketAddr,
        handshake: impl Future<Output = Result<T, ConnectError>>,
    ) -> Result<T, ConnectError> {
        let uses_usual_mss = self.size_for(addr) == Some(USUAL_MSS);
        if uses_usual_mss {
            // Record the stall in advance, because a timeout drops this future.
            self.stalled(addr);
        }
        let ended = handshake.await;
        if uses_usual_mss && matches!(ended, Ok(_) | Err(ConnectError::Unreachable(Busy))) {
            self.lock().pop(&addr);
        }
        ended
    }

    fn lock(&self) -> MutexGuard<'_, LruCache<SocketAddr, Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
