//! The flow control window of an application's stream, which bounds its unread bytes.
//!
//! A long link needs a large window, but QUIC cannot take back what it has granted. So a node has a
//! limited number of them for its fast readers, and each stays taken until its stream closes.

use std::sync::Arc;

use chitchat_transport::__internal::streams::{Quota, READ_AHEAD, Slot};
use quinn::Connection;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// The window with which a stream begins, in bytes.
pub(crate) const FIRST_WINDOW: u32 = 512 << 10;
/// The window of a fast stream, which allows 160 MB/s at a round trip of 50 ms.
pub(crate) const LARGE_WINDOW: u32 = 8 << 20;
/// How many streams of a node may have that window.
const LARGE_PER_NODE: usize = 32;
/// How many HTTP connections with each peer may have it, apart from those. A client keeps one to
/// every node that it calls, and HTTP/2 reads them continuously, within its own limits.
const LARGE_FOR_HTTP_PER_PEER: usize = 4;
/// A stream is fast if this many bytes are read within [`FAST_ROUND_TRIPS`]. Reading ahead for an
/// application that has not accepted the stream must not be enough.
const FAST_BYTES: usize = 2 * READ_AHEAD;
const FAST_ROUND_TRIPS: u32 = 3;
/// The window follows the backlog in steps of one in this many parts.
const STEPS: u32 = 16;

/// The large windows that the streams of a node may still take.
#[derive(Debug)]
pub(crate) struct LargeWindows {
    of_node: Arc<Semaphore>,
    for_http: Arc<Quota>,
}

impl Default for LargeWindows {
    fn default() -> Self {
        Self {
            of_node: Arc::new(Semaphore::new(LARGE_PER_NODE)),
            for_http: Quota::new(usize::MAX, LARGE_FOR_HTTP_PER_PEER),
        }
    }
}

impl LargeWindows {
    fn take(&self, http_peer: Option<&Arc<str>>) -> Option<Grant> {
        if let Some(slot) = http_peer.and_then(|peer| self.for_http.reserve(peer)) {
            return Some(Grant::ForHttp { _slot: slot });
        }

        let permit = Arc::clone(&self.of_node).try_acquire_owned().ok()?;
        Some(Grant::OfNode { _permit: permit })
    }
}

/// The right to one large window.
enum Grant {
    OfNode { _permit: OwnedSemaphorePermit },
    ForHttp { _slot: Slot },
}

pub(super) struct Window {
    connection: Connection,
    large_windows: Arc<LargeWindows>,
    /// The peer, if this is an HTTP connection.
    pub(super) http_peer: Option<Arc<str>>,
    size: Size,
    /// By how many bytes the window is lowered.
    withheld: u32,
}

enum Size {
    /// The first window, while the speed of the reader is being measured.
    First {
        bytes_read: usize,
        since: Instant,
    },
    Large {
        _grant: Grant,
    },
}

impl Size {
    fn first() -> Self {
        Self::First { bytes_read: 0, since: Instant::now() }
    }

    fn bytes(&self) -> u32 {
        match self {
            Self::First { .. } => FIRST_WINDOW,
            Self::Large { .. } => LARGE_WINDOW,
        }
    }
}

impl Window {
    pub(super) fn new(connection: Connection, large_windows: Arc<LargeWindows>) -> Self {
        Self { connection, large_windows, http_peer: None, size: Size::first(), withheld: 0 }
    }

    /// Lowers the window by a `backlog` of bytes, which quinn counts as read.
    ///
    /// quinn applies a reduction to later reads, but an increase immediately. So call this after
    /// each chunk, which keeps the excess within about one step.
    pub(super) fn withhold(&mut self, backlog: usize) {
        let backlog = u32::try_from(backlog).unwrap_or(u32::MAX);
        if backlog.abs_diff(self.withheld) >= self.size.bytes() / STEPS {
            self.withheld = backlog;
            self.apply();
        }
    }

    /// Counts bytes that the application has read, and grows the window if it is fast.
    pub(super) fn note_read(&mut self, len: usize) {
        let Size::First { bytes_read, since } = &mut self.size else { return };
        *bytes_read += len;
        if *bytes_read < FAST_BYTES {
            return;
        }

        let is_fast = since.elapsed() <= self.connection.rtt() * FAST_ROUND_TRIPS;
        let grant = if is_fast { self.large_windows.take(self.http_peer.as_ref()) } else { None };
        match grant {
            Some(grant) => {
                self.size = Size::Large { _grant: grant };
                self.apply();
            }
            None => self.size = Size::first(),
        }
    }

    fn apply(&self) {
        self.connection.set_receive_window(self.size.bytes().saturating_sub(self.withheld).into());
    }
}
