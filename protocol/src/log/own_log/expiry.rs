//! Deletes this node's own keys at their deadlines (rule E1).
//!
//! One step deletes at most a [slice](crate::log::SLICE_ENTRIES) of keys. If more are due, the steps
//! work on a fork of the log, because peers would otherwise receive states with part of a batch.

use super::{OwnLog, new_entry};
use crate::time::Timestamp;

/// An expiry that takes several steps.
#[derive(Clone, Debug)]
pub(super) struct LargeExpiry {
    /// The version of the log when the expiry began.
    ///
    /// Any later change outdates the fork. The remaining steps then delete from the log itself, so
    /// that frequent writes cannot starve the expiry.
    base: u64,
    /// The log with the deletions so far.
    fork: OwnLog,
}

impl OwnLog {
    /// Deletes expired keys and frees garbage-collected tombstones. Returns whether there were any.
    ///
    /// One call handles at most a slice of each.
    pub(crate) fn expire(&mut self, now: Timestamp) -> bool {
        let has_expired = self.entries().has_due(now);
        if self.large_expiry.is_none() && self.entries().has_several_slices_due(now) {
            let expiry = LargeExpiry { base: self.version, fork: self.fork() };
            self.large_expiry = Some(Box::new(expiry));
        }

        if self.is_preparing_expiry() {
            self.prepare_expiry(now);
        } else {
            self.delete_due(now);
        }
        if !self.entries().has_due(now) {
            self.large_expiry = None;
        }

        let has_swept = self.copy.entries.sweep();
        has_swept || has_expired
    }

    /// Returns whether a fork holds deletions that a change of the log would discard.
    pub(super) fn is_preparing_expiry(&self) -> bool {
        self.large_expiry.as_ref().is_some_and(|expiry| expiry.base == self.version)
    }

    /// Deletes a slice of keys from the fork, and swaps that in after the last one.
    fn prepare_expiry(&mut self, now: Timestamp) {
        let Some(mut expiry) = self.large_expiry.take() else { return };
        expiry.fork.delete_due(now);

        if expiry.fork.entries().has_due(now) {
            self.large_expiry = Some(expiry);
        } else {
            self.swap_in(expiry.fork, now);
        }
    }

    /// Writes tombstones for a slice of the expired keys.
    fn delete_due(&mut self, now: Timestamp) {
        let expired = self.entries().due(now);

        let mut tombstones = Vec::with_capacity(expired.len());
        for (_, key) in expired {
            self.version += 1;
            tombstones.push(new_entry(key, None, None, self.version, now));
        }
        self.append_all(tombstones, now);
    }
}
