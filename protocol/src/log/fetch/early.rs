//! The reorder buffer of a fetch.
//!
//! A fetch receives a state in parts, each of which covers a range `(from, to]` of log versions.
//! The parts must be merged in order, so an *early* part, which arrives before its predecessors,
//! waits here (rule K4).

use std::collections::BTreeMap;

use crate::log::delta::LogDelta;
use crate::time::Timestamp;

/// A part that waits for its predecessors.
#[derive(Clone, Debug)]
pub(super) struct EarlyPart {
    pub(super) delta: LogDelta<'static>,
    /// The remaining times to live of the entries count from this time, not from the merge.
    pub(super) arrived_at: Timestamp,
}

/// The early parts of one fetch, in version order. Their ranges may overlap.
#[derive(Clone, Debug, Default)]
pub(super) struct EarlyParts {
    /// The parts, indexed by the version at which they start.
    parts: BTreeMap<u64, EarlyPart>,
    /// Always the sum of [`LogDelta::payload_len`] over `parts`.
    bytes: usize,
}

impl EarlyParts {
    pub(super) fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// Returns the estimated memory of all parts, in bytes.
    pub(super) fn bytes(&self) -> usize {
        debug_assert_eq!(self.bytes == 0, self.parts.is_empty());
        self.bytes
    }

    /// Iterates over the parts in version order.
    pub(super) fn deltas(&self) -> impl Iterator<Item = &LogDelta<'static>> {
        self.parts.values().map(|part| &part.delta)
    }

    /// Returns whether the last part that starts no later than `delta` covers its entire range.
    pub(super) fn covers(&self, delta: &LogDelta<'_>) -> bool {
        let closest = self.parts.range(..=delta.from).next_back();
        closest.is_some_and(|(_, part)| part.delta.to >= delta.to)
    }

    /// Buffers a part without its credential, replacing any part that starts at the same version.
    pub(super) fn insert(&mut self, delta: &LogDelta<'_>, arrived_at: Timestamp) {
        let delta = LogDelta { credential: None, ..delta.clone() }.into_owned();
        self.bytes += delta.payload_len();

        let replaced = self.parts.insert(delta.from, EarlyPart { delta, arrived_at });
        if let Some(replaced) = replaced {
            self.bytes -= replaced.delta.payload_len();
        }
    }

    /// Removes and returns the part that is needed first.
    pub(super) fn pop_first(&mut self) -> Option<EarlyPart> {
        let (_, part) = self.parts.pop_first()?;
        self.bytes -= part.delta.payload_len();
        Some(part)
    }

    /// Evicts the last part if it starts after `version`, and returns whether it did.
    pub(super) fn evict_last_after(&mut self, version: u64) -> bool {
        let Some(last) = self.parts.last_entry() else { return false };
        if *last.key() <= version {
            return false;
        }

        let evicted = last.remove();
        self.bytes -= evicted.delta.payload_len();
        true
    }

    /// Removes the parts for which `keep` returns false.
    pub(super) fn retain(&mut self, keep: impl Fn(&LogDelta<'_>) -> bool) {
        self.parts.retain(|_, part| {
            let stays = keep(&part.delta);
            if !stays {
                self.bytes -= part.delta.payload_len();
            }
            stays
        });
    }
}
