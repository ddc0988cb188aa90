//! Decides how many streams a peer may have open.
//!
//! Each message takes a stream, and the peer gets it back a round trip later, so the limit caps the
//! message rate. But quinn keeps about 400 bytes for each allowed stream once it has been used, and
//! most connections only carry a little gossip. The limit therefore starts low, and grows with the
//! demand, like TCP's receive window.
//!
//! quinn returns streams in a packet of its own whenever an eighth of the limit is used up. To save
//! those packets, a few streams beyond the limit are granted along with our own messages. With
//! frequent small writes, that is about 4 % of the traffic.

use quinn::Connection;
use tokio::time::Instant;

/// The limit of a new connection. With a push every 20 ms, it suffices for a round trip of 350 ms.
const INITIAL_LIMIT: u32 = 20;
/// The streams beyond the limit.
const SPARE_STREAMS: u32 = 12;
/// Spare streams are granted again once the peer has used this many.
const REFILL_AFTER: u32 = SPARE_STREAMS / 3;

/// The number of streams that the handshake grants.
pub(crate) const INITIAL_STREAMS: u32 = INITIAL_LIMIT + SPARE_STREAMS;
/// The maximum number of open streams in each direction. More would let a peer tie up more memory
/// with unfinished messages.
pub(super) const MAX_STREAMS: u32 = 256;
/// The maximum number of streams with bulk. They carry 3 MiB in messages of 64 KiB, so fewer would
/// slow down transfers on long links.
pub(super) const BULK_STREAMS: u32 = 48;
/// The minimum limit for a peer that sends bulk, which leaves a quarter for smaller messages.
const LIMIT_WITH_BULK: u32 = BULK_STREAMS / 3 * 4;

/// The limit on the incoming streams of a connection. It never shrinks.
pub(super) struct StreamLimit {
    limit: u32,
    /// The number of streams that the peer has opened since `measured_since`.
    measured: u32,
    measured_since: Instant,
    /// The number of streams that the peer has opened since the last refill.
    used: u32,
}

impl StreamLimit {
    pub(super) fn new() -> Self {
        Self { limit: INITIAL_LIMIT, measured: 0, measured_since: Instant::now(), used: 0 }
    }

    /// Records a new stream, and doubles the limit if half of it was used within two round trips.
    pub(super) fn note_stream(&mut self, connection: &Connection) {
        self.used = self.used.saturating_add(1);
        self.measured += 1;
        if self.measured < self.limit / 2 {
            return;
        }

        let now = Instant::now();
        let is_in_demand = now - self.measured_since < connection.rtt() * 2;
        self.measured = 0;
        self.measured_since = now;
        if is_in_demand {
            self.raise(connection, self.limit * 2);
        }
    }

    /// Records that the peer sends bulk. On a slow link, those streams are open for a long time.
    pub(super) fn note_bulk(&mut self, connection: &Connection) {
        self.raise(connection, LIMIT_WITH_BULK);
    }

    /// Grants the spare streams again. Call this when a message is about to be sent anyway.
    pub(super) fn refill(&mut self, connection: &Connection) {
        if self.used < REFILL_AFTER {
            return;
        }

        // A lower maximum takes nothing back. It only delays quinn's next grant.
        self.used = 0;
        connection.set_max_concurrent_uni_streams((self.limit + SPARE_STREAMS).into());
        connection.set_max_concurrent_uni_streams(self.limit.into());
    }

    fn raise(&mut self, connection: &Connection, limit: u32) {
        let limit = limit.min(MAX_STREAMS - SPARE_STREAMS);
        if limit > self.limit {
            self.limit = limit;
            connection.set_max_concurrent_uni_streams(limit.into());
        }
    }
}
