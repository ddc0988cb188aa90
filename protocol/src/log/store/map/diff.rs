//! The difference of two maps, computed lazily. Subtrees that both maps share are skipped.

use std::cmp::Ordering;
use std::sync::Arc;

use super::{Iter, SortedMap};
use crate::log::store::key::Key;

/// The values of a key in two maps.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Difference<'a, V> {
    pub(crate) key: &'a Key,
    pub(crate) before: Option<&'a V>,
    pub(crate) after: Option<&'a V>,
}

impl<V: PartialEq> SortedMap<V> {
    /// The differences, in key order. Shared nodes are skipped.
    pub(crate) fn diff<'a>(
        &'a self,
        after: &'a SortedMap<V>,
    ) -> impl Iterator<Item = Difference<'a, V>> + use<'a, V> {
        self.unshared(after, "").filter(|pair| pair.before != pair.after)
    }

    /// The keys from `start` on that are not in a shared subtree, in order. Their values may still
    /// be equal. Unlike in [`SortedMap::diff`], each step does little work.
    pub(crate) fn unshared<'a>(
        &'a self,
        after: &'a SortedMap<V>,
        start: &str,
    ) -> impl Iterator<Item = Difference<'a, V>> + use<'a, V> {
        let unshared = (!self.ptr_eq(after)).then(|| {
            let (before, after) = (self.iter_from(start), after.iter_from(start));
            Unshared { heights: (before.branches.len(), after.branches.len()), before, after }
        });
        unshared.into_iter().flatten()
    }
}

/// Walks two trees side by side.
struct Unshared<'a, V> {
    before: Iter<'a, Key, V>,
    after: Iter<'a, Key, V>,
    /// The number of branch levels in `before` and in `after`.
    heights: (usize, usize),
}

impl<V> Unshared<'_, V> {
    /// Called when both walks have finished a leaf. Skips the next subtree if both trees share it,
    /// and otherwise opens the taller one. `None` at the end.
    fn skip_or_open(&mut self) -> Option<()> {
        match (self.before.peek_subtree(), self.after.peek_subtree()) {
            (Some(one), Some(other)) if Arc::ptr_eq(one, other) => {
                self.before.skip_subtree();
                self.after.skip_subtree().map(drop)
            }
            (Some(_), Some(_)) => {
                let before = self.heights.0 + self.after.branches.len();
                let after = self.heights.1 + self.before.branches.len();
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
}

/// Whether the next subtree begins at or before this key. If not, it stays closed: it may be shared.
fn reaches<V>(iter: &mut Iter<'_, Key, V>, key: &Key) -> bool {
    iter.peek_subtree().and_then(|node| node.first()).is_some_and(|(first, _)| first <= key)
}

impl<'a, V> Iterator for Unshared<'a, V> {
    type Item = Difference<'a, V>;

    fn next(&mut self) -> Option<Difference<'a, V>> {
        let order = loop {
            match (self.before.leaf.first(), self.after.leaf.first()) {
                (Some((one, _)), Some((other, _))) => break one.cmp(other),
                (None, None) => self.skip_or_open()?,
                (Some((key, _)), None) if !reaches(&mut self.after, key) => break Ordering::Less,
                (None, Some((key, _))) if !reaches(&mut self.before, key) => {
                    break Ordering::Greater;
                }
                (Some(_), None) => self.after.open_subtree()?,
                (None, Some(_)) => self.before.open_subtree()?,
            }
        };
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
