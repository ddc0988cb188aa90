//! Counters shared by the tasks of a transport.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::error::SendError;
use crate::inbox::InboxFull;
use crate::small_mtu::{LatestSmallMtu, SmallMtu};
use crate::stats::TransportStats;
use crate::sync::lock;

/// A counter that tasks can share.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// Adds to the counter.
    pub fn add(&self, amount: u64) {
        self.0.fetch_add(amount, Ordering::Relaxed);
    }

    /// Returns the current value.
    #[must_use]
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The counters in [`TransportStats`], with the same meanings.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct TransportCounters {
    /// See [`TransportStats::messages_sent`].
    pub messages_sent: Counter,
    /// See [`TransportStats::bytes_sent`].
    pub bytes_sent: Counter,
    /// See [`TransportStats::messages_received`].
    pub messages_received: Counter,
    /// See [`TransportStats::bytes_received`].
    pub bytes_received: Counter,
    /// See [`TransportStats::rejected_queue_full`].
    pub rejected_queue_full: Counter,
    /// See [`TransportStats::rejected_too_large`].
    pub rejected_too_large: Counter,
    /// See [`TransportStats::rejected_no_usable_address`].
    pub rejected_no_usable_address: Counter,
    /// See [`TransportStats::dropped_sending`].
    pub dropped_sending: Counter,
    /// See [`TransportStats::dropped_receive_queue_full`].
    pub dropped_receive_queue_full: Counter,
    /// See [`TransportStats::dropped_malformed`].
    pub dropped_malformed: Counter,
    /// See [`TransportStats::reports_suppressed`].
    pub reports_suppressed: Counter,
    /// See [`TransportStats::reopened`].
    pub reopened: Counter,
    /// See [`TransportStats::connections_opened`].
    pub connections_opened: Counter,
    /// See [`TransportStats::identities_rejected`].
    identities_rejected: Mutex<BTreeMap<Cow<'static, str>, u64>>,
    /// See [`TransportStats::failures`]. Names are string literals, so the map is bounded.
    failures: Mutex<BTreeMap<Cow<'static, str>, u64>>,
    small_mtu: LatestSmallMtu,
}

impl TransportCounters {
    /// Counts a recoverable error under the given name.
    pub fn failure(&self, name: &'static str) {
        *lock(&self.failures).entry(name.into()).or_default() += 1;
    }

    /// Records a path that drops large packets.
    ///
    /// Returns `true` if the caller should log it, which is at most once a minute.
    pub fn small_mtu(&self, found: SmallMtu) -> bool {
        self.failure("small MTU");
        self.small_mtu.record(found)
    }

    /// Counts a peer that was rejected because of its identity, under the name `reason`.
    pub fn identity_rejected(&self, reason: &'static str) {
        *lock(&self.identities_rejected).entry(reason.into()).or_default() += 1;
    }

    /// Counts a message of `len` bytes that was sent.
    pub fn sent(&self, len: usize) {
        self.messages_sent.add(1);
        self.bytes_sent.add(len as u64);
    }

    /// Counts a received message of `len` bytes.
    ///
    /// Pass the result of pushing it to the [`inbox`](crate::inbox()).
    pub fn arrived(&self, len: usize, queued: Result<(), InboxFull>) {
        match queued {
            Ok(()) => {
                self.messages_received.add(1);
                self.bytes_received.add(len as u64);
            }
            Err(InboxFull) => self.dropped_receive_queue_full.add(1),
        }
    }

    /// Counts an error of [`send`](crate::TransportSender::send).
    pub fn rejected(&self, error: &SendError) {
        match error {
            SendError::QueueFull => self.rejected_queue_full.add(1),
            SendError::TooLarge { .. } => self.rejected_too_large.add(1),
            SendError::NoUsableAddress => self.rejected_no_usable_address.add(1),
            _ => {}
        }
    }

    /// Returns all current values, except queue lengths, which the transport has to add.
    #[must_use]
    pub fn snapshot(&self) -> TransportStats {
        TransportStats {
            messages_sent: self.messages_sent.get(),
            bytes_sent: self.bytes_sent.get(),
            messages_received: self.messages_received.get(),
            bytes_received: self.bytes_received.get(),
            rejected_queue_full: self.rejected_queue_full.get(),
            rejected_too_large: self.rejected_too_large.get(),
            rejected_no_usable_address: self.rejected_no_usable_address.get(),
            dropped_sending: self.dropped_sending.get(),
            dropped_receive_queue_full: self.dropped_receive_queue_full.get(),
            dropped_malformed: self.dropped_malformed.get(),
            reports_suppressed: self.reports_suppressed.get(),
            reopened: self.reopened.get(),
            connections_opened: self.connections_opened.get(),
            identities_rejected: lock(&self.identities_rejected).clone(),
            failures: lock(&self.failures).clone(),
            small_mtu: self.small_mtu.get(),
            ..TransportStats::default()
        }
    }
}
