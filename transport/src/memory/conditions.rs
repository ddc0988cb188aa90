//! The conditions of a simulated network, and its counters.

use std::ops::RangeInclusive;
use std::time::Duration;

/// The latency, loss and other impairments of a network. By default, there are none.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Conditions {
    /// The range from which each message's latency is drawn. Default: 0.
    ///
    /// A wide range reorders messages.
    pub latency: RangeInclusive<Duration>,
    /// Fraction of lost messages, 0.0 to 1.0. Default: 0.0.
    pub loss: f64,
    /// Fraction of messages that arrive twice, each copy with its own latency. Default: 0.0.
    pub duplication: f64,
    /// Fraction of messages that are reordered. Default: 0.0.
    ///
    /// They are delayed by an additional random latency plus 1 ms, so that later ones overtake them
    /// even if the latency is constant.
    pub reordering: f64,
    /// The size in bytes above which messages are silently dropped.
    ///
    /// For a limit that the sender knows, see
    /// [`MemoryTransport::with_message_lens`](super::MemoryTransport::with_message_lens). Default:
    /// none.
    pub mtu: Option<usize>,
    /// Whether to report an address without a listener as unreachable. Default: `true`.
    ///
    /// See [`Report::Unreachable`](crate::Report::Unreachable).
    pub report_unreachable: bool,
    /// The bandwidth to each receiver, in bytes per second. Default: unlimited.
    ///
    /// All senders with a limited rate share it.
    pub rate: Option<u64>,
    /// The maximum queueing delay on a [rate-limited](Self::rate) link. Default: 300 ms.
    ///
    /// A message that would wait longer is dropped.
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
    /// Size of the largest message, in bytes.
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
