//! The reader's per-member state: a newer state of the member's log that is still arriving.
//!
//! This node's *copy* of a log only changes once a newer state is complete. Until then, the
//! received parts and the peers that can send the rest are tracked here.
//!
//! This data is stored in the [`Member`], so that it is dropped with the member's incarnation, and
//! so that building a digest needs no second lookup. Its fields are private to the reader.

use std::time::Duration;

use crate::limits::Exceeded;
use crate::log::{Fetch, LogCopy, LogDelta};
use crate::members::{Member, Members};
use crate::time::Timestamp;
use crate::transfers::Transfer;

/// The reader's state for one member's log.
///
/// It is empty for most members, so its large fields are boxed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Incoming {
    /// The parts of a later state that have arrived.
    pub(super) fetch: Option<Box<Fetch>>,
    /// The peers that can send the rest, and their progress.
    pub(super) transfer: Option<Box<Transfer>>,
    pub(super) mismatches: Option<Box<Mismatches>>,
    /// The version of a state that exceeds the limits, or 0. Digests report this version, so that
    /// peers stop sending the state (rule K6).
    pub(super) oversized: u64,
    /// The limit that this state exceeds. It is only meaningful while `oversized` is not 0.
    pub(super) exceeded: Option<Exceeded>,
    /// Whether any delta has contained the member's leave, even one that could not be applied.
    pub(super) ends_with_leave: bool,
    /// Whether the member itself has sent the mark of a leave or a stop. Others could forge it.
    pub(crate) has_sent_mark: bool,
}

/// A period in which every received state has failed to match its signed hash (rule K5).
#[derive(Clone, Copy, Debug)]
pub(super) struct Mismatches {
    pub(super) since: Timestamp,
    /// After this long, the reader fetches the entire log again.
    pub(super) timeout: Duration,
}

impl Incoming {
    /// Creates the state of a log of which this version has been offered.
    #[cfg(test)]
    pub(crate) fn offered(version: u64) -> Incoming {
        let mut transfer = Transfer::new(Duration::from_secs(1), Timestamp::ZERO);
        transfer.head.version = version;
        Incoming { transfer: Some(Box::new(transfer)), ..Incoming::default() }
    }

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

    /// Returns the limit that the newest known state exceeds, if any.
    pub(crate) fn exceeded_limit(&self) -> Option<Exceeded> {
        if self.oversized > 0 { self.exceeded } else { None }
    }

    /// Returns how many bytes of the newer state have arrived.
    pub(crate) fn received_bytes(&self) -> usize {
        self.transfer().map_or(0, |transfer| transfer.pieces.bytes())
            + self.fetch().map_or(0, Fetch::bytes)
    }

    /// Returns the size of the parts that have arrived before their predecessors.
    pub(crate) fn early_bytes(&self) -> usize {
        self.fetch().map_or(0, Fetch::early_bytes)
    }

    /// Ends a period of mismatches, because a state has been accepted as the new copy.
    pub(crate) fn record_copy_change(&mut self) {
        self.mismatches = None;
    }

    /// Hides the expired entries of the copy, and the same entries in the later state.
    pub(crate) fn expire_with(&mut self, copy: &mut LogCopy, now: Timestamp) {
        copy.expire(self.fetch.as_deref_mut(), now);
    }

    /// Drops everything that has arrived of the newer state.
    ///
    /// Call this through [`Members::drop_fetch`], which also updates the total of early bytes.
    pub(crate) fn drop_parts(&mut self) {
        self.fetch = None;
        if let Some(transfer) = self.transfer_mut() {
            transfer.drop_parts();
        }
    }
}

impl Members {
    /// Returns the transfer of an owner's log, if there is one.
    pub(super) fn transfer(&self, owner: &str) -> Option<&Transfer> {
        self.get(owner)?.incoming.transfer()
    }

    pub(super) fn transfer_mut(&mut self, owner: &str) -> Option<&mut Transfer> {
        self.get_mut(owner)?.incoming.transfer_mut()
    }
}

impl Member {
    /// Returns the version of this member's log to report in digests.
    ///
    /// It differs from the copy's version while the entire log is being fetched again, or exceeds
    /// the limits.
    pub(crate) fn version(&self) -> u64 {
        if self.incoming.fetch().is_some_and(Fetch::starts_over) {
            return 0;
        }
        self.copy.version().max(self.incoming.oversized)
    }

    /// Returns whether a peer has been chosen to send this log.
    pub(crate) fn has_source(&self) -> bool {
        self.incoming.transfer().is_some_and(|transfer| transfer.source().is_some())
    }

    /// Returns whether an update to the copy is arriving, and a peer other than its `owner` has it.
    pub(crate) fn is_relayed(&self, owner: &str, now: Timestamp) -> bool {
        self.incoming.transfer().is_some_and(|transfer| {
            self.has_state()
                && transfer.version() > self.version()
                && transfer.is_relayed(owner, now)
        })
    }

    /// Returns whether the copy or the fetch already has the entries of a delta.
    pub(super) fn has_entries_of(&self, delta: &LogDelta<'_>) -> bool {
        delta.to <= self.version()
            || self.incoming.fetch().is_some_and(|fetch| fetch.contains(delta))
    }
}
