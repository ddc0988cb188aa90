//! A link with a rate and a bounded queue, in front of a host or behind it.

use std::time::Duration;

use chitchat_protocol::Timestamp;

/// The payload of a full packet, in bytes.
pub(crate) const PACKET: usize = 1_450;

/// What the headers of a packet add, in bytes.
const HEADERS: usize = 50;

/// One direction of a slow link. Packets leave in the order of their arrival.
#[derive(Clone, Debug)]
pub struct Bottleneck {
    kbit_per_second: u64,
    /// The queue is full if a new packet would wait for longer.
    queue: Duration,
    /// How much idle time the link can save up, to send a burst without delay.
    max_saved: Duration,
    /// When the last packet of the queue leaves.
    free_at: Timestamp,
    /// Bytes that have passed, with their headers.
    pub carried: u64,
}

impl Bottleneck {
    /// A link with this rate, whose queue holds what it can carry in this time.
    pub fn new(kbit_per_second: u64, queue: Duration) -> Bottleneck {
        let max_saved = Duration::ZERO;
        Bottleneck { kbit_per_second, queue, max_saved, free_at: Timestamp::MIN, carried: 0 }
    }

    /// Turns the link into a token bucket, which lets this many bytes pass after an idle period.
    pub fn with_burst(self, bytes: usize) -> Bottleneck {
        Bottleneck { max_saved: self.time_for(bytes), ..self }
    }

    /// How long the link needs for so many bytes.
    pub fn time_for(&self, bytes: usize) -> Duration {
        Duration::from_micros(bytes as u64 * 8_000 / self.kbit_per_second)
    }

    /// How long it takes until the queue has room for a packet.
    pub(crate) fn full_for(&self, now: Timestamp) -> Duration {
        self.free_at.since(now).saturating_sub(self.queue)
    }

    /// How long it takes until the queue is empty.
    pub(crate) fn queue_time(&self, now: Timestamp) -> Duration {
        self.free_at.since(now)
    }

    /// Queues a packet, and returns how long it takes until it has left.
    pub(crate) fn enqueue(&mut self, len: usize, now: Timestamp) -> Duration {
        self.carried += (len + HEADERS) as u64;
        self.free_at = self.free_at.max(now - self.max_saved) + self.time_for(len + HEADERS);
        self.free_at.since(now)
    }
}
