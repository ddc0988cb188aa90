//! The conditions of a simulated network, and its counters.

use std::ops::RangeInclusive;
use std::time::Duration;

/// What the network does to messages. By default, it is perfect.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Conditions {
    /// Each message takes a random time from this range, so a wide range reorders messages.
    /// Default: 0.
    pub latency: RangeInclusive<Duration>,
    /// Fraction of lost messages, 0.0 to 1.0. Default: 0.0.
    pub loss: f64,
    /// Fraction of messages that arrive twice, each copy with its own latency. Default: 0.0.
    pub duplication: f64,
    /// Fraction of messages that are delayed by an additional random latency plus 1 ms, so that
    /// later ones overtake them even if the latency is constant. Default: 0.0.
    pub reordering: f64,
    /// Longer messages are lost without an error, as on a path that drops large packets. For a
    /// limit that the sender knows, see
    /// [`MemoryTransport::with_message_lens`](super::MemoryTransport::with_message_lens). Default:
    /// none.
    pub mtu: Option<usize>,
    /// Whether sending to an address where nobody listens causes a
    /// [`Report::Unreachable`](crate::Report::Unreachable). Default: true.
    pub report_unreachable: bool,
    /// Bytes per second that reach a receiver, from all senders with a limited rate together.
    /// Default: no limit.
    pub rate: Option<u64>,
    /// A message is lost if the [rate](Self::rate) would make it wait behind others for longer than
    /// this. Default: 300 ms.
    pub max_queue_delay: Duration,
}

impl Default for Conditions {
    fn default() -> Self {
        Self {
            latency: Duration::ZERO..=Duration::ZERO,
            loss: 0.0,
            duplication: 0.0,
            reordering: 0.0,
            mtu: None,
            report_unreachable: true,
            rate: None,
            max_queue_delay: Duration::from_millis(300),
        }
    }
}

impl Conditions {
    /// Sets the [latency](Self::latency).
    #[must_use]
    pub fn with_latency(self, latency: RangeInclusive<Duration>) -> Self {
        Self { latency, ..self }
    }

    /// Sets the [loss](Self::loss).
    #[must_use]
    pub fn with_loss(self, loss: f64) -> Self {
        Self { loss, ..self }
    }

    /// Sets the [duplication](Self::duplication).
    #[must_use]
    pub fn with_duplication(self, duplication: f64) -> Self {
        Self { duplication, ..self }
    }

    /// Sets the [reordering](Self::reordering).
    #[must_use]
    pub fn with_reordering(self, reordering: f64) -> Self {
        Self { reordering, ..self }
    }

    /// Sets the [rate](Self::rate), in bytes per second.
    #[must_use]
    pub fn with_rate(self, bytes_per_second: u64) -> Self {
        Self { rate: Some(bytes_per_second), ..self }
    }

    /// Sets the [MTU](Self::mtu).
    #[must_use]
    pub fn with_mtu(self, mtu: usize) -> Self {
        Self { mtu: Some(mtu), ..self }
    }
}

/// Counters of a [`MemoryNetwork`](super::MemoryNetwork).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct NetworkStats {
    /// Messages sent by nodes.
    pub messages_sent: u64,
    /// Bytes of those messages.
    pub bytes_sent: u64,
    /// Length of the longest message.
    pub longest_message: usize,
    /// Copies queued for a receiver, including duplicates.
    pub messages_delivered: u64,
    /// Additional copies.
    pub duplicated: u64,
    /// Messages delayed so that later ones overtake them.
    pub reordered: u64,
    /// Dropped by [`Conditions::loss`].
    pub dropped_loss: u64,
    /// Dropped by a block or partition.
    pub dropped_partition: u64,
    /// Dropped by [`Conditions::mtu`].
    pub dropped_mtu: u64,
    /// Dropped because nobody listened at the address.
    pub dropped_nobody_listens: u64,
    /// Dropped because the receiver's queue was full, or the receiver was gone.
    pub dropped_queue_full: u64,
    /// Dropped by [`Conditions::rate`].
    pub dropped_rate: u64,
}
