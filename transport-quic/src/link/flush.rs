//! Decides when a connection is *flushed*, so that closing it discards nothing that it should send.
//!
//! A flush normally waits for the acknowledgement of each message. But some gossip is nearly always
//! unacknowledged, so every shutdown would take a round trip longer, and a dead peer would hold it
//! up until the timeout. A few messages that each fit into a packet therefore only have to be
//! transmitted once.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use quinn::Connection;

/// The maximum number of unacknowledged bytes with which a message only has to be transmitted. quinn
/// sends ten packets without pacing them.
pub(super) const BURST: usize = 12_000;

/// What a flush waits for. Only the connection's task modifies it.
#[derive(Debug)]
pub(super) struct Flush {
    /// The number of calls to [`hold`](Self::hold) without a [`release`](Self::release).
    holds: AtomicUsize,
    /// The minimum number of STREAM frames that quinn will have sent once it has transmitted all
    /// messages. It does not report the progress of single streams.
    frames_due: AtomicU64,
    /// The free space in quinn's datagram buffer when it is empty.
    empty_buffer_space: usize,
}

impl Flush {
    /// Call this before anything is sent.
    pub(super) fn new(connection: &Connection) -> Self {
        Self {
            holds: AtomicUsize::new(0),
            frames_due: AtomicU64::new(0),
            empty_buffer_space: connection.datagram_send_buffer_space(),
        }
    }

    /// Keeps the flush from completing until [`release`](Self::release) is called.
    pub(super) fn hold(&self) {
        self.holds.fetch_add(1, Ordering::SeqCst);
    }

    pub(super) fn release(&self) {
        self.holds.fetch_sub(1, Ordering::SeqCst);
    }

    /// Records a message that only has to be transmitted. Call this before quinn gets it.
    pub(super) fn expect_frame(&self, connection: &Connection) {
        let earlier = self.frames_due.load(Ordering::SeqCst).max(frames_sent(connection));
        self.frames_due.store(earlier + 1, Ordering::SeqCst);
    }

    /// Records that no message is outstanding. One that has failed may never have had a frame.
    pub(super) fn expect_no_frames(&self) {
        self.frames_due.store(0, Ordering::SeqCst);
    }

    pub(super) fn is_complete(&self, connection: &Connection) -> bool {
        self.holds.load(Ordering::SeqCst) == 0
            && frames_sent(connection) >= self.frames_due.load(Ordering::SeqCst)
            && connection.datagram_send_buffer_space() >= self.empty_buffer_space
    }
}

fn frames_sent(connection: &Connection) -> u64 {
    connection.stats().frame_tx.stream
}
