//! Allocates the numbered keys (*slots*) in which a node stores broadcasts.
//!
//! An expired key leaves a tombstone for hours, which counts against the node's limits. Slots are
//! therefore reused, so that a bound on unexpired broadcasts also bounds the tombstones.
//!
//! There are two bounds: the *quota* for a node's own broadcasts, and the *share* for those that it
//! relays on behalf of restarted or dead nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chitchat_protocol::{Limits, Node, Timestamp, VersionedValue, WriteError};

/// Relayed broadcasts may use the node's limits divided by this, so the application keeps most.
const SHARE_DIVISOR: usize = 8;
/// Caps the share if the limits are high. A restart should not make all nodes fetch more than this.
const MAX_SHARE: Size = Size { count: 16_384, bytes: 16 << 20 };
/// One relay has room for this many senders that have used up their quota.
const QUOTAS_PER_SHARE: usize = 4;
/// An upper bound for what a slot adds to `max_bytes_per_node` apart from its value: the length of
/// its key, plus 64 bytes.
const SLOT_OVERHEAD: usize = 128;

/// A number of broadcasts, and the bytes of their values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Size {
    pub(crate) count: usize,
    pub(crate) bytes: usize,
}

impl Size {
    /// Returns the limit on the unexpired broadcasts that a node relays.
    pub(crate) fn relay_share(limits: &Limits) -> Size {
        // Half of the bytes are for the values, and half for the overhead of their slots.
        let bytes = limits.max_bytes_per_node / SHARE_DIVISOR / 2;
        let count = (limits.max_keys_per_node / SHARE_DIVISOR).min(bytes / SLOT_OVERHEAD);
        Size { count: count.min(MAX_SHARE.count), bytes: bytes.min(MAX_SHARE.bytes) }
    }

    /// Returns the limit on a node's own unexpired broadcasts.
    pub(crate) fn sender_quota(limits: &Limits) -> Size {
        Size::relay_share(limits).scaled(1, QUOTAS_PER_SHARE)
    }

    pub(crate) fn scaled(self, numerator: usize, denominator: usize) -> Size {
        let scale = |amount: usize| amount * numerator / denominator;
        Size { count: scale(self.count), bytes: scale(self.bytes) }
    }

    /// Returns this size plus one value of `len` bytes.
    pub(crate) fn with(self, len: usize) -> Size {
        Size { count: self.count + 1, bytes: self.bytes + len }
    }

    /// Returns what remains of this limit after subtracting `used`.
    pub(crate) fn without(self, used: Size) -> Size {
        Size {
            count: self.count.saturating_sub(used.count),
            bytes: self.bytes.saturating_sub(used.bytes),
        }
    }

    pub(crate) fn fits(self, limit: Size) -> bool {
        self.count <= limit.count && self.bytes <= limit.bytes
    }
}

/// The slots with one key prefix. Each occupied slot has a caller-defined label.
///
/// Together, `occupied` and `free` contain each number from 0 up to some bound exactly once. If
/// none is free, the next unused number is therefore `occupied.len()`.
pub(crate) struct Slots<Label> {
    prefix: &'static str,
    /// The slots in use, by expiry and slot number.
    occupied: BTreeMap<(Timestamp, usize), Slot<Label>>,
    /// The numbers of released slots.
    free: BTreeSet<usize>,
    /// The total size of the values in `occupied`.
    bytes: usize,
}

struct Slot<Label> {
    /// Bytes of the value.
    len: usize,
    label: Label,
}

impl<Label> Slots<Label> {
    pub(crate) fn new(prefix: &'static str) -> Self {
        Slots { prefix, occupied: BTreeMap::new(), free: BTreeSet::new(), bytes: 0 }
    }

    pub(crate) fn used(&self) -> Size {
        Size { count: self.occupied.len(), bytes: self.bytes }
    }

    /// Returns the total size of the slots with a matching label.
    pub(crate) fn used_by(&self, matches: impl Fn(&Label) -> bool) -> Size {
        let matching = self.occupied.values().filter(|slot| matches(&slot.label));
        matching.fold(Size::default(), |size, slot| size.with(slot.len))
    }

    /// Returns when the next slot expires.
    pub(crate) fn next_deadline(&self) -> Option<Timestamp> {
        self.occupied.first_key_value().map(|((deadline, _), _)| *deadline)
    }

    /// Returns when enough slots will have expired for a value of `len` bytes to fit into `limit`.
    pub(crate) fn room_at(&self, len: usize, limit: Size) -> Option<Timestamp> {
        let mut needed = self.used().with(len);
        self.occupied.iter().find_map(|((deadline, _), slot)| {
            needed = needed.without(Size { count: 1, bytes: slot.len });
            needed.fits(limit).then_some(*deadline)
        })
    }

    /// Writes a value into the lowest free slot.
    pub(crate) fn write(
        &mut self,
        node: &mut Node,
        value: &str,
        ttl: Duration,
        label: Label,
        now: Timestamp,
    ) -> Result<(), WriteError> {
        let number = self.free.first().copied().unwrap_or(self.occupied.len());
        let key = format!("{}{number}", self.prefix);
        node.set_with_ttl(&key, value, ttl, now)?;

        let deadline = node.get(&key).and_then(VersionedValue::deadline).unwrap_or(now + ttl);
        self.free.remove(&number);
        self.occupied.insert((deadline, number), Slot { len: value.len(), label });
        self.bytes += value.len();
        Ok(())
    }

    pub(crate) fn release_expired(&mut self, now: Timestamp) {
        while self.next_deadline().is_some_and(|deadline| deadline <= now)
            && let Some(((_, number), slot)) = self.occupied.pop_first()
        {
            self.free.insert(number);
            self.bytes -= slot.len;
        }

        if self.occupied.is_empty() {
            debug_assert_eq!(self.bytes, 0);
            self.free.clear();
        }
    }

    /// Releases the slots with a matching label, and returns their keys, which are still set.
    pub(crate) fn release(&mut self, matches: impl Fn(&Label) -> bool) -> Vec<String> {
        let mut keys = Vec::new();
        self.occupied.retain(|(_, number), slot| {
            let is_released = matches(&slot.label);
            if is_released {
                keys.push(format!("{}{number}", self.prefix));
                self.free.insert(*number);
                self.bytes -= slot.len;
            }
            !is_released
        });
        keys
    }
}
