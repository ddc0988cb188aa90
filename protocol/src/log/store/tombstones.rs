//! The tombstones of a log, arranged so that any number of them can be dropped in one short step.
//!
//! Dropping a tombstone means subtracting its hash from the state's sum, and removing it from two
//! maps. That is too slow for many at once. So the hashes of consecutive tombstones are added up in
//! groups when they are written, and a whole group is subtracted in one operation. A dropped
//! tombstone is no longer part of the state, but stays in the maps until it is *swept*, in slices.
//! Readers see no tombstones, dropped or not.

use std::sync::Arc;

use crate::log::store::entries::ENTRY_OVERHEAD;
use crate::log::store::key::Key;
use crate::log::store::map::{Iter, SortedMap};
use crate::log::store::root::{SignedEntry, Sum};
use crate::log::store::trash::Bin;

/// Tombstones per group. A group takes 2 KB, so the first `GROUP_LEN` tombstones of a log belong to
/// none.
const GROUP_LEN: usize = 256;

#[derive(Clone, Debug, Default)]
pub(super) struct Tombstones {
    /// Keys by version, including those that wait to be swept.
    keys: SortedMap<Key, u64>,
    /// Ascending by version. No group is empty. A tombstone belongs to the last group that starts
    /// at or before its version.
    groups: Vec<Arc<Group>>,
    /// The highest version of any tombstone that was ever added.
    newest: u64,
    /// Tombstones up to this version have been dropped.
    dropped_to: u64,
    /// The number of dropped tombstones that have not been swept.
    unswept: usize,
    /// Number and size of the tombstones that have not been dropped.
    len: usize,
    bytes: usize,
}

#[derive(Clone, Debug, Default)]
struct Group {
    first: u64,
    last: u64,
    len: usize,
    bytes: usize,
    sum: Sum,
}

fn size(key: &Key) -> usize {
    ENTRY_OVERHEAD + key.len()
}

fn hash(version: u64, key: &Key) -> Sum {
    let key = key.as_bytes();
    Sum::of(SignedEntry { version, key, value: None, value_hash: None, ttl_ms: None })
}

impl Tombstones {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn newest(&self) -> u64 {
        self.newest
    }

    pub(super) fn unswept(&self) -> usize {
        self.unswept
    }

    pub(super) fn is_dropped(&self, version: u64) -> bool {
        self.unswept > 0 && version <= self.dropped_to
    }

    pub(super) fn get(&self, version: u64) -> Option<&Key> {
        self.keys.find(&version).filter(|_| !self.is_dropped(version))
    }

    /// The tombstones above a version, ascending, without the dropped ones.
    pub(super) fn after(&self, version: u64) -> Iter<'_, u64, Key> {
        self.keys.iter_after(&version.max(self.dropped_to))
    }

    fn group_of(&self, version: u64) -> Option<usize> {
        self.groups.partition_point(|group| group.first <= version).checked_sub(1)
    }

    /// Adds tombstones that are sorted by version, also to the `sum` of the state if it has one.
    pub(super) fn add(&mut self, new: Vec<(u64, Key)>, mut sum: Option<&mut Sum>) {
        for (version, key) in &new {
            let is_full = self.groups.last().map_or(self.len, |group| group.len) >= GROUP_LEN;
            if let Some(sum) = &mut sum {
                if is_full && *version > self.newest {
                    self.groups.push(Arc::new(Group { first: *version, ..Group::default() }));
                }
                let hash = hash(*version, key);
                sum.add_all(&hash);
                if let Some(group) = self.group_of(*version).and_then(|at| self.groups.get_mut(at))
                {
                    let group = Arc::make_mut(group);
                    group.sum.add_all(&hash);
                    group.last = group.last.max(*version);
                    (group.len, group.bytes) = (group.len + 1, group.bytes + size(key));
                }
            }
            self.newest = self.newest.max(*version);
            (self.len, self.bytes) = (self.len + 1, self.bytes + size(key));
        }
        self.keys.merge(new, drop);
    }

    /// Removes a tombstone whose key has been written again.
    pub(super) fn remove(&mut self, version: u64, key: &Key, sum: Option<&mut Sum>) {
        self.keys.take(&version);
        if self.is_dropped(version) {
            self.unswept -= 1;
        } else {
            self.subtract(version, key, sum);
        }
    }

    fn subtract(&mut self, version: u64, key: &Key, sum: Option<&mut Sum>) {
        (self.len, self.bytes) = (self.len - 1, self.bytes - size(key));
        let Some(sum) = sum else { return };
        let hash = hash(version, key);
        sum.remove_all(&hash);
        let Some(at) = self.group_of(version) else { return };
        let Some(group) = self.groups.get_mut(at).map(Arc::make_mut) else { return };
        group.sum.remove_all(&hash);
        (group.len, group.bytes) = (group.len - 1, group.bytes - size(key));
        if group.len == 0 {
            self.groups.remove(at);
        } else {
            self.merge_into_previous(at + 1);
        }
        self.merge_into_previous(at);
    }

    /// Merges a group into the previous one if that has room, so that few tombstones need few groups.
    fn merge_into_previous(&mut self, at: usize) {
        let pair = at.checked_sub(1).and_then(|before| self.groups.get_mut(before..=at));
        let Some([before, group]) = pair else { return };
        if before.len + group.len <= GROUP_LEN {
            let before = Arc::make_mut(before);
            before.sum.add_all(&group.sum);
            before.last = group.last;
            (before.len, before.bytes) = (before.len + group.len, before.bytes + group.bytes);
            self.groups.remove(at);
        }
    }

    /// Frees the groups. Called when the state has become too small to need a sum.
    pub(super) fn ungroup(&mut self) {
        self.groups = Vec::new();
    }

    /// Drops the tombstones up to `watermark`, and returns their number. Only those outside whole
    /// groups are hashed one by one, which is at most twice [`GROUP_LEN`].
    pub(super) fn drop_until(&mut self, watermark: u64, mut sum: Option<&mut Sum>) -> usize {
        let before = self.len;
        while let Some((&version, key)) =
            self.after(0).next().filter(|(version, _)| **version <= watermark)
        {
            let is_whole = |group: &Arc<Group>| group.first <= version && group.last <= watermark;
            if self.groups.first().is_some_and(is_whole) {
                let whole = self.groups.partition_point(|group| group.last <= watermark);
                for group in self.groups.drain(..whole) {
                    sum.iter_mut().for_each(|sum| sum.remove_all(&group.sum));
                    (self.len, self.bytes) = (self.len - group.len, self.bytes - group.bytes);
                    self.dropped_to = group.last;
                }
            } else {
                self.subtract(version, &key.clone(), sum.as_deref_mut());
                self.dropped_to = version;
            }
        }
        // Keep spare capacity, so that the next group does not reallocate.
        self.groups.shrink_to(2 * self.groups.len());
        self.unswept += before - self.len;
        before - self.len
    }

    /// Removes a dropped tombstone, and returns its key.
    pub(super) fn sweep(&mut self) -> Option<Key> {
        self.unswept = self.unswept.checked_sub(1)?;
        let (version, _) = *self.keys.first()?;
        self.keys.take(&version).map(|(_, key)| key)
    }

    pub(super) fn drop_into(&mut self, bin: &Bin) {
        bin.take(&mut self.keys);
    }

    /// Checks that the totals and groups agree with the tombstones; for tests.
    #[cfg(any(test, feature = "__fuzzing"))]
    pub(super) fn check(&self) -> Result<(), String> {
        self.keys.check()?;
        let bytes: usize = self.after(0).map(|(_, key)| size(key)).sum();
        if (self.after(0).count(), bytes) != (self.len, self.bytes)
            || self.keys.len() != self.len + self.unswept
        {
            return Err("the totals of the tombstones were not kept".into());
        }
        for (at, group) in self.groups.iter().enumerate() {
            let mut expected = Group::default();
            let all = self.after(group.first - 1);
            for (version, key) in
                all.take_while(|(version, _)| self.group_of(**version) == Some(at))
            {
                expected.sum.add_all(&hash(*version, key));
                (expected.len, expected.last) = (expected.len + 1, *version);
            }
            if (expected.len, &expected.sum) != (group.len, &group.sum)
                || expected.last > group.last
            {
                return Err(format!("the group at {} was not kept", group.first));
            }
        }
        if self.groups.len() > 2 * self.len / GROUP_LEN + 2 {
            return Err(format!("{} groups for {} tombstones", self.groups.len(), self.len));
        }
        Ok(())
    }
}
