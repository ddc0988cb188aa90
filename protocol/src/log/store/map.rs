//! A persistent sorted map, for the entries of a log, their indexes, and the members in a snapshot.
//!
//! It is a B-tree, and here "node" means a node of this tree. Clones share nodes, and a write
//! copies those on its path. The tree is optimised for a million small entries: nodes take only the
//! memory that they need, in whatever order keys are inserted.

mod diff;
mod write;

use std::cmp::Ordering;
use std::hint::black_box;
use std::sync::Arc;

use crate::log::store::key::{Key, SearchKey};
use crate::time::Timestamp;

pub(crate) use diff::Difference;

/// How many keys [`SortedMap::prefetch`] takes.
pub(super) const PREFETCHED: usize = 32;

/// A map up to this length is likely to be in the CPU cache, so prefetching would gain nothing.
const MAX_CACHED_LEN: usize = 16_384;

/// What a map can be sorted by.
pub(crate) trait MapKey: Ord + Clone {
    /// Maximum entries or children of a node. A write copies up to this many if a clone shares the
    /// node.
    const FANOUT: usize = 32;

    /// A key that separates two nodes: above `before`, at most this key, and cheap to compare.
    fn separator(&self, _before: &Self) -> Self {
        self.clone()
    }
}

impl MapKey for u64 {}

impl MapKey for (Timestamp, u64) {}

impl MapKey for Key {
    /// Every snapshot shares these maps. A tree of a million entries has six levels.
    const FANOUT: usize = 16;

    fn separator(&self, before: &Key) -> Key {
        self.shortened_above(before)
    }
}

type Entry<K, V> = (K, V);
/// A child, and a lower bound for its keys that is above all earlier keys. The bound of the first
/// child is not used.
type Child<K, V> = (K, Arc<Node<K, V>>);

#[derive(Clone, Debug)]
enum Node<K, V> {
    Leaf(Vec<Entry<K, V>>),
    Branch(Vec<Child<K, V>>),
}

/// Entries in key order. A clone costs nothing and shares unchanged parts.
#[derive(Clone, Debug)]
pub(crate) struct SortedMap<V, K = Key> {
    root: Option<Arc<Node<K, V>>>,
    len: usize,
}

impl<K, V> Default for SortedMap<V, K> {
    fn default() -> Self {
        SortedMap { root: None, len: 0 }
    }
}

impl<V: PartialEq> PartialEq for SortedMap<V> {
    fn eq(&self, other: &SortedMap<V>) -> bool {
        self.len == other.len && self.diff(other).next().is_none()
    }
}

impl<V: Eq> Eq for SortedMap<V> {}

impl<V> SortedMap<V> {
    pub(crate) fn get(&self, key: &str) -> Option<&V> {
        let wanted = SearchKey::new(key);
        self.root.as_ref()?.find(|stored| wanted.compare_key(stored))
    }

    /// The entries from `start` on.
    pub(crate) fn iter_from(&self, start: &str) -> Iter<'_, Key, V> {
        let wanted = SearchKey::new(start);
        self.seek(|stored| wanted.compare_key(stored))
    }

    pub(crate) fn remove(&mut self, key: &str) -> Option<Entry<Key, V>>
    where
        V: Clone,
    {
        self.take(&Key::new(key))
    }

    /// Loads what a search for the first [`PREFETCHED`] keys will read into the processor's cache.
    pub(super) fn prefetch<'k>(&self, keys: impl Iterator<Item = &'k Key>) {
        black_box(self.find_together(keys));
    }

    /// Looks up the first [`PREFETCHED`] keys together. Returns an empty list if the map is small
    /// enough for single lookups to be as fast.
    ///
    /// A single lookup has a dozen cache misses in a row. Here all lookups descend the tree level
    /// by level, so that their misses overlap. The checksum only forces the loads.
    pub(super) fn find_together<'k>(&self, keys: impl Iterator<Item = &'k Key>) -> Vec<Option<&V>> {
        let Some(root) = self.root.as_deref().filter(|_| self.len > MAX_CACHED_LEN) else {
            return Vec::new();
        };
        let keys: Vec<_> = keys.take(PREFETCHED).collect();
        let mut searches: Vec<_> = keys.into_iter().map(|key| (SearchKey::of(key), root)).collect();
        let mut checksum = 0;
        while let Some((_, Node::Branch(_))) = searches.first() {
            for (wanted, node) in &mut searches {
                if let Node::Branch(children) = node
                    && let Some(child) =
                        children.get(child_index(children, |stored| wanted.compare_key(stored)))
                {
                    *node = &child.1;
                }
            }
            checksum += searches.iter().map(|(_, node)| node.len()).sum::<usize>();
            for (_, node) in &searches {
                checksum += match node {
                    Node::Leaf(entries) => entries.iter().map(|(key, _)| key.len()).sum::<usize>(),
                    Node::Branch(children) => children.iter().map(|(key, _)| key.len()).sum(),
                };
            }
        }
        // Long keys are separate allocations, so the binary searches in the leaves are interleaved
        // too.
        let mut found = vec![None; searches.len()];
        let leaves =
            searches.iter().zip(&mut found).filter_map(|((wanted, node), found)| match node {
                Node::Leaf(entries) => Some((wanted, &entries[..], found)),
                Node::Branch(_) => None,
            });
        let mut searches: Vec<_> = leaves.collect();
        while !searches.is_empty() {
            for (_, rest, _) in &searches {
                let key = rest.get(rest.len() / 2).map_or(&[][..], |(key, _)| key.as_bytes());
                checksum += usize::from(key.first().unwrap_or(&0) ^ key.last().unwrap_or(&0));
            }
            searches.retain_mut(|(wanted, rest, found)| {
                let (low, [(middle, value), high @ ..]) = rest.split_at(rest.len() / 2) else {
                    return false;
                };
                let order = wanted.compare_key(middle);
                *rest = if order.is_lt() { high } else { low };
                **found = order.is_eq().then_some(value);
                order.is_ne()
            });
        }
        black_box(checksum);
        found
    }
}

impl<K: MapKey, V> SortedMap<V, K> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn find(&self, key: &K) -> Option<&V> {
        self.root.as_ref()?.find(|stored| stored.cmp(key))
    }

    /// Whether both are the same map.
    pub(crate) fn ptr_eq(&self, other: &Self) -> bool {
        self.root.as_ref().map(Arc::as_ptr) == other.root.as_ref().map(Arc::as_ptr)
    }

    pub(crate) fn first(&self) -> Option<&Entry<K, V>> {
        self.root.as_ref()?.first()
    }

    pub(crate) fn iter(&self) -> Iter<'_, K, V> {
        self.seek(|_| Ordering::Greater)
    }

    /// The entries with keys above this one.
    pub(crate) fn iter_after(&self, key: &K) -> Iter<'_, K, V> {
        self.seek(|stored| stored.cmp(key).then(Ordering::Less))
    }

    /// The entries from the first key for which `compare_key` does not return `Less`.
    fn seek(&self, compare_key: impl Fn(&K) -> Ordering) -> Iter<'_, K, V> {
        let mut iter = Iter { branches: Vec::new(), leaf: &[] };
        let mut node = self.root.as_deref();
        while let Some(Node::Branch(children)) = node {
            let rest = children.get(child_index(children, &compare_key)..).unwrap_or_default();
            node = rest.first().map(|(_, child)| &**child);
            iter.branches.push(rest.get(1..).unwrap_or_default());
        }
        if let Some(Node::Leaf(entries)) = node {
            let at = entries.partition_point(|(key, _)| compare_key(key).is_lt());
            iter.leaf = entries.get(at..).unwrap_or_default();
        }
        iter
    }

    /// Takes the map apart, so that it can be freed in slices.
    pub(super) fn into_remains(self) -> Remains<K, V> {
        Remains(self.root.into_iter().collect())
    }

    /// Checks the structure; for tests.
    #[cfg(any(test, feature = "__fuzzing"))]
    pub(crate) fn check(&self) -> Result<(), String> {
        let counted = self.iter().count();
        if counted != self.len || !self.iter().map(|(key, _)| key).is_sorted_by(|a, b| a < b) {
            return Err(format!("{} entries, {counted} counted, or out of order", self.len));
        }
        let lost = self.iter().position(|(key, _)| self.find(key).is_none());
        lost.map_or(Ok(()), |at| Err(format!("entry {at} cannot be found")))
    }
}

impl<K, V> Node<K, V> {
    fn find(&self, compare_key: impl Fn(&K) -> Ordering) -> Option<&V> {
        let mut node = self;
        loop {
            match node {
                Node::Leaf(entries) => {
                    let at = search(entries, &compare_key).ok()?;
                    return entries.get(at).map(|(_, value)| value);
                }
                Node::Branch(children) => {
                    node = &children.get(child_index(children, &compare_key))?.1
                }
            }
        }
    }

    fn first(&self) -> Option<&Entry<K, V>> {
        match self {
            Node::Leaf(entries) => entries.first(),
            Node::Branch(children) => children.first()?.1.first(),
        }
    }

    fn len(&self) -> usize {
        match self {
            Node::Leaf(entries) => entries.len(),
            Node::Branch(children) => children.len(),
        }
    }
}

/// A binary search in a leaf. The standard library's would read other keys than the ones that
/// [`SortedMap::find_together`] has prefetched.
fn search<K, V>(
    entries: &[Entry<K, V>],
    compare_key: impl Fn(&K) -> Ordering,
) -> Result<usize, usize> {
    let (mut start, mut rest) = (0, entries);
    while let (low, [(middle, _), high @ ..]) = rest.split_at(rest.len() / 2) {
        match compare_key(middle) {
            Ordering::Less => (start, rest) = (start + low.len() + 1, high),
            Ordering::Equal => return Ok(start + low.len()),
            Ordering::Greater => rest = low,
        }
    }
    Err(start)
}

/// The index of the only child that can contain the key.
fn child_index<K, V>(children: &[Child<K, V>], compare_key: impl Fn(&K) -> Ordering) -> usize {
    let others = children.get(1..).unwrap_or_default();
    others.partition_point(|(low, _)| compare_key(low).is_le())
}

/// The nodes of a dropped map that have not been freed yet.
pub(super) struct Remains<K, V>(Vec<Arc<Node<K, V>>>);

impl<K, V> Remains<K, V> {
    /// Frees about `budget` entries that no other map shares. True if nothing is left.
    pub(super) fn free(&mut self, budget: usize) -> bool {
        let (mut freed, mut last_leaf) = (0, Vec::new());
        while freed < budget
            && let Some(node) = self.0.pop()
        {
            freed += 1;
            match Arc::into_inner(node) {
                Some(Node::Leaf(entries)) => (freed, last_leaf) = (freed + entries.len(), entries),
                Some(Node::Branch(children)) => {
                    self.0.extend(children.into_iter().map(|(_, child)| child))
                }
                None => {}
            }
        }
        if freed >= budget {
            settle_allocator(last_leaf);
        }
        self.0.is_empty()
    }
}

/// Makes the allocator finish freeing what has been freed so far.
///
/// glibc puts freed small blocks on a list, and merges all of them the next time that a large block
/// of the same arena is freed. After a million entries, that one call would take a quarter of a
/// second. So this frees a large block now. A new block would come from this thread's arena, so it
/// enlarges `block`, which was allocated with the entries.
fn settle_allocator<T>(mut block: Vec<T>) {
    /// `FASTBIN_CONSOLIDATION_THRESHOLD` of glibc.
    const LARGE: usize = 64 << 10;
    block.clear();
    block.reserve_exact(LARGE.div_ceil(size_of::<T>()));
    black_box(block);
}

/// Entries in ascending order.
#[derive(Debug)]
pub(crate) struct Iter<'a, K, V> {
    /// The remaining children of each branch above the leaf, starting at the root.
    branches: Vec<&'a [Child<K, V>]>,
    leaf: &'a [Entry<K, V>],
}

impl<K, V> Clone for Iter<'_, K, V> {
    fn clone(&self) -> Self {
        Iter { branches: self.branches.clone(), leaf: self.leaf }
    }
}

impl<'a, K, V> Iter<'a, K, V> {
    /// The largest subtree that follows the leaf.
    fn peek_subtree(&mut self) -> Option<&'a Arc<Node<K, V>>> {
        while self.branches.last()?.is_empty() {
            self.branches.pop();
        }
        self.branches.last()?.first().map(|(_, child)| child)
    }

    fn skip_subtree(&mut self) -> Option<&'a Node<K, V>> {
        self.peek_subtree()?;
        self.branches.last_mut()?.split_off_first().map(|(_, child)| &**child)
    }

    /// Goes down one level. `None` at the end.
    fn open_subtree(&mut self) -> Option<()> {
        match self.skip_subtree()? {
            Node::Leaf(entries) => self.leaf = entries,
            Node::Branch(children) => self.branches.push(children),
        }
        Some(())
    }
}

impl<'a, K, V> Iterator for Iter<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some((key, value)) = self.leaf.split_off_first() {
                return Some((key, value));
            }
            self.open_subtree()?;
        }
    }
}

#[cfg(test)]
mod tests;
