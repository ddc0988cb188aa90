//! What the reader keeps in each [`Member`]: the later state of its log that has not become the copy
//! yet.
//!
//! It lives in the member, so that it ends with the member's incarnation, and so that a digest needs
//! no second lookup. Only the reader can open the fields.

use std::time::Duration;

use crate::limits::Exceeded;
use crate::log::{Fetch, LogCopy, LogDelta};
use crate::members::{Member, Members};
use crate::time::Timestamp;
use crate::transfers::Transfer;

/// The reader's state for one member's log. It is empty for most members, so its parts are boxed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Incoming {
    /// The parts of a later state that have arrived.
    pub(super) fetch: Option<Box<Fetch>>,
    /// Who sends the rest.
    pub(super) transfer: Option<Box<Transfer>>,
    pub(super) mismatches: Option<Box<Mismatches>>,
    /// The version of a state that exceeds the limits, or 0. Digests claim it as present, so that
    /// peers stop sending it (rule K6).
    pub(super) oversized: u64,
    /// The limit that the last such state exceeded.
    pub(super) exceeded: Option<Exceeded>,
    /// A delta has had the member's leave, even if it did not continue the copy.
    pub(super) ends_with_leave: bool,
}

/// A time in which no state from any peer has matched its head (rule K5).
#[derive(Clone, Copy, Debug)]
pub(super) struct Mismatches {
    pub(super) since: Timestamp,
    /// After this long, the reader fetches the whole log.
    pub(super) wait: Duration,
}

impl Incoming {
    pub(crate) fn fetch(&self) -> Option<&Fetch> {
        self.fetch.as_deref()
    }

    pub(crate) fn transfer(&self) -> Option<&Transfer> {
        self.transfer.as_deref()
    }

    pub(super) fn transfer_mut(&mut self) -> Option<&mut Transfer> {
        self.transfer.as_deref_mut()
    }

    pub(crate) fn ends_with_leave(&self) -> bool {
        self.ends_with_leave
    }

    /// The limit that the newest known state exceeds, if any.
    pub(crate) fn exceeded_limit(&self) -> Option<Exceeded> {
        self.exceeded.filter(|_| self.oversized > 0)
    }

    /// The bytes of the later state that have arrived.
    pub(crate) fn received_bytes(&self) -> usize {
        self.transfer().map_or(0, |transfer| transfer.pieces.bytes())
            + self.fetch().map_or(0, Fetch::bytes)
    }

    /// The bytes of parts that have arrived before their predecessors.
    pub(crate) fn early_bytes(&self) -> usize {
        self.fetch().map_or(0, Fetch::early_bytes)
    }

    /// The copy has changed, so a state has matched its head.
    pub(crate) fn record_copy_change(&mut self) {
        self.mismatches = None;
    }

    /// Hides the expired entries of the copy, and the same entries in the later state.
    pub(crate) fn expire_with(&mut self, copy: &mut LogCopy, now: Timestamp) {
        copy.expire(self.fetch.as_deref_mut(), now);
    }

    /// Drops all that has arrived. Use [`Members::drop_fetch`](crate::members::Members::drop_fetch),
    /// which also updates the total of early bytes.
    pub(crate) fn drop_parts(&mut self) {
        self.fetch = None;
        if let Some(transfer) = self.transfer_mut() {
            transfer.drop_parts();
        }
    }
}

impl Members {
    pub(super) fn transfer_mut(&mut self, owner: &str) -> Option<&mut Transfer> {
        self.get_mut(owner)?.incoming.transfer_mut()
    }
}

impl Member {
    /// The version that digests claim. It differs from that of the copy while the log is fetched
    /// from its start, or exceeds the limits.
    pub(crate) fn version(&self) -> u64 {
        if self.incoming.fetch().is_some_and(Fetch::starts_over) {
            return 0;
        }
        self.copy.version().max(self.incoming.oversized)
    }

    /// Whether a peer is sending this log.
    pub(crate) fn has_source(&self) -> bool {
        self.incoming.transfer().is_some_and(|transfer| transfer.source().is_some())
    }

    /// Whether a later state than the copy is arriving, and a peer other than its `owner` has it.
    pub(crate) fn is_relayed(&self, owner: &str, now: Timestamp) -> bool {
        self.incoming.transfer().is_some_and(|transfer| {
            self.has_state()
                && transfer.version() > self.version()
                && transfer.is_relayed(owner, now)
        })
    }

    /// Whether the copy or the fetch has the entries of a delta.
    pub(super) fn has_entries_of(&self, delta: &LogDelta<'_>) -> bool {
        delta.to <= self.version()
            || self.incoming.fetch().is_some_and(|fetch| fetch.contains(delta))
    }
}
