//! Chooses the maximum segment size (MSS) of outgoing connections. It applies in both directions.
//!
//! Tunnels often drop large packets without notifying the sender, and TCP then retransmits them
//! forever. So our segments are as small as QUIC's packets, which costs 1 % of an Ethernet link's
//! bandwidth. After a connection has stalled, new connections to that address use a size that works
//! on every path.

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use chitchat_transport::UnreachableReason::Busy;
use chitchat_transport::connections::ConnectError;
use lru::LruCache;
use tokio::time::Instant;

/// The default size, which gives packets of 1,228 bytes over IPv4, and 1,248 over IPv6.
///
/// TCP then works on every path that carries QUIC. Larger segments would stall in some tunnels, and
/// smaller ones spend more on headers.
const USUAL_MSS: u32 = 1_188;
/// The size after a stall, which gives IPv4 packets of 576 bytes (RFC 9293, section 3.7.1). It
/// costs 8 % of an Ethernet link's bandwidth.
const SAFE_MSS: u32 = 536;
/// How long an address keeps the safe size. Most stalls have other causes than the MTU, so the
/// usual size is then tried again. On a path that is really narrow, each such try stalls a
/// connection, so it must be rare.
const SAFE_MSS_DURATION: Duration = Duration::from_hours(1);
/// A handshake that fails or is cancelled sooner has not stalled: it may have lost a race against
/// another path. A stalled one lasts until the peer's timeout of 5 s.
const STALLED_AFTER: Duration = Duration::from_secs(3);
/// Bounds the table. An address that is evicted gets the usual size again, and may stall once more.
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
    /// Returns the maximum segment size for a new connection in bytes, or `None` for no limit.
    pub(crate) fn size_for(&self, addr: SocketAddr) -> Option<u32> {
        let has_stalled = self.lock().get(&addr).is_some_and(|at| at.elapsed() < SAFE_MSS_DURATION);
        let size = if has_stalled { SAFE_MSS } else { USUAL_MSS };
        if addr.ip().is_loopback() { None } else { Some(size) }
    }

    /// Records that a connection to `addr` has stalled.
    pub(crate) fn stalled(&self, addr: SocketAddr) {
        self.lock().put(addr, Instant::now());
    }

    /// Runs a handshake, and records a stall if it hangs.
    pub(crate) async fn watch<T>(
        &self,
        addr: SocketAddr,
        handshake: impl Future<Output = Result<T, ConnectError>>,
    ) -> Result<T, ConnectError> {
        let mut running = Handshake { segments: self, addr, waits_since: Some(Instant::now()) };
        let ended = handshake.await;
        if matches!(ended, Ok(_) | Err(ConnectError::Unreachable(Busy))) {
            running.waits_since.take();
        }
        ended
    }

    fn lock(&self) -> MutexGuard<'_, LruCache<SocketAddr, Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Records a stall when it is dropped, because a timeout cancels the handshake.
struct Handshake<'a> {
    segments: &'a Segments,
    addr: SocketAddr,
    /// When the handshake began. `None` once it has succeeded, or the peer has reported being busy.
    waits_since: Option<Instant>,
}

impl Drop for Handshake<'_> {
    fn drop(&mut self) {
        if self.waits_since.is_some_and(|since| since.elapsed() >= STALLED_AFTER) {
            self.segments.stalled(self.addr);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{sleep, timeout};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_handshake_that_hangs_reduces_the_segment_size() {
        let addr = SocketAddr::from(([192, 0, 2, 1], 7));
        for (case, seconds, result, cancelled_after, size) in [
            ("loses a race", 2, Ok(()), 1, USUAL_MSS),
            ("closed by a proxy", 0, Err(ConnectError::Gone), 10, USUAL_MSS),
            ("slow", 6, Ok(()), 10, USUAL_MSS),
            ("busy", 4, Err(ConnectError::Unreachable(Busy)), 10, USUAL_MSS),
            ("times out at the peer", 5, Err(ConnectError::Gone), 10, SAFE_MSS),
            ("times out here", 60, Ok(()), 10, SAFE_MSS),
        ] {
            let segments = Segments::default();
            let handshake = segments.watch(addr, async {
                sleep(Duration::from_secs(seconds)).await;
                result
            });
            let _ = timeout(Duration::from_secs(cancelled_after), handshake).await;
            assert_eq!(segments.size_for(addr), Some(size), "{case}");
        }
    }
}
