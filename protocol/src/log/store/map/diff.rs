//! The difference between two [`SortedMap`]s, computed lazily.
//!
//! A map is a B-tree that shares all unchanged subtrees with its clones. Both trees are traversed
//! in key order, and shared subtrees are skipped, so the cost depends only on what has changed. A
//! subtree can only be skipped while both iterators are in front of it, so an iterator descends
//! into (*opens*) a subtree as late as possible.

use std::cmp::Ordering;
use std::sync::Arc;

use super::{Iter, SortedMap};
use crate::log::store::key::Key;

/// The values of a key in two maps. `None` means that the map does not have the key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Difference<'a, V> {
    pub(crate) key: &'a Key,
    pub(crate) before: Option<&'a V>,
    pub(crate) after: Option<&'a V>,
}

impl<V: PartialEq> SortedMap<V> {
    /// Iterates in key order over the keys whose values differ between this map and `after`.
    pub(crate) fn diff<'a>(
        &'a self,
        after: &'a SortedMap<V>,
    ) -> impl Iterator<Item = Difference<'a, V>> + use<'a, V> {
        self.unshared(after, "").filter(|pair| pair.before != pair.after)
    }

    /// Iterates in order over the keys from `start` on that are not in a shared subtree.
    ///
    /// Their values may still be equal. [`SortedMap::diff`] may have to pass any number of such
    /// keys in one step, whereas each step of this iterator does little work.
    pub(crate) fn unshared<'a>(
        &'a self,
        after: &'a SortedMap<V>,
        start: &str,
    ) -> impl Iterator<Item = Difference<'a, V>> + use<'a, V> {
        let unshared = (!self.ptr_eq(after)).then(|| {
            let before = self.iter_from(start);
            let after = after.iter_from(start);
            // A new iterator is at a leaf, so its depth is the height of the tree.
            let before_height = before.branches.len();
            let after_height = after.branches.len();
            Unshared { before, after, before_height, after_height }
        });
        unshared.into_iter().flatten()
    }
}

/// Walks two trees side by side.
struct Unshared<'a, V> {
    before: Iter<'a, Key, V>,
    after: Iter<'a, Key, V>,
    /// The number of branch levels in each tree.
    before_height: usize,
    after_height: usize,
}

impl<V> Unshared<'_, V> {
    /// Skips the next subtree if both trees share it, and otherwise opens the taller one.
    ///
    /// Both iterators must have finished their leaves. Returns `None` at the end of both trees.
    fn skip_or_open(&mut self) -> Option<()> {
        match (self.before.peek_subtree(), self.after.peek_subtree()) {
            (Some(one), Some(other)) if Arc::ptr_eq(one, other) => {
                self.before.skip_subtree();
                self.after.skip_subtree().map(drop)
            }
            (Some(_), Some(_)) => {
                // The taller subtree may contain the other one. If they are equally tall, neither
                // can, so both are opened.
                let before = self.before_height - self.before.branches.len();
                let after = self.after_height - self.after.branches.len();
                if before >= after {
                    self.before.open_subtree();
                }
                if after >= before {
                    self.after.open_subtree();
                }
                Some(())
            }
            (Some(_), None) => self.before.open_subtree(),
            (None, _) => self.after.open_subtree(),
        }
    }

    /// Advances to the next unshared key, and returns which tree has it.
    ///
    /// The result is `Less` for `before`, `Greater` for `after`, and `Equal` for both. It is `None`
    /// at the end of both trees.
    fn seek_next_key(&mut self) -> Option<Ordering> {
        loop {
            match (self.before.leaf.first(), self.after.leaf.first()) {
                (Some((one, _)), Some((other, _))) => return Some(one.cmp(other)),
                (None, None) => self.skip_or_open()?,
                (Some((key, _)), None) => {
                    if !must_open_for(&mut self.after, key) {
                        return Some(Ordering::Less);
                    }
                    self.after.open_subtree()?;
                }
                (None, Some((key, _))) => {
                    if !must_open_for(&mut self.before, key) {
                        return Some(Ordering::Greater);
                    }
                    self.before.open_subtree()?;
                }
            }
        }
    }
}

/// Returns whether the iterator's next subtree begins at or before `key`.
///
/// If it begins later, it should stay closed, because it may turn out to be shared.
fn must_open_for<V>(iter: &mut Iter<'_, Key, V>, key: &Key) -> bool {
    iter.peek_subtree().and_then(|node| node.first()).is_some_and(|(first, _)| first <= key)
}

impl<'a, V> Iterator for Unshared<'a, V> {
    type Item = Difference<'a, V>;

    fn next(&mut self) -> Option<Difference<'a, V>> {
        let order = self.seek_next_key()?;
        let old = if order.is_le() { self.before.next() } else { None };
        let new = if order.is_ge() { self.after.next() } else { None };

        let (key, _) = old.or(new)?;
        Some(Difference {
            key,
            before: old.map(|(_, value)| value),
            after: new.map(|(_, value)| value),
        })
    }
}
