//! A persistent sorted map, for the entries of a log, their indexes, and the members in a snapshot.
//!
//! It is a B-tree, and here "node" means a node of this tree. Clones share nodes, and a write
//! copies those on its path. The tree is optimised for a million small entries: nodes take only the
//! memory that they need, in whatever order keys are inserted.
//!
//! Searches take a `compare_key` function, which returns how a stored key sorts relative to the
//! wanted one.

mod diff;
mod write;

use std::cmp::Ordering;
use std::hint::black_box;
use std::sync::Arc;

use crate::log::store::key::{Key, SearchKey};
use crate::time::Timestamp;

pub(crate) use diff::Difference;

/// The maximum number of keys in one batch of lookups; see [`SortedMap::find_together`].
pub(super) const PREFETCHED: usize = 32;

/// A map up to this length is likely to be in the CPU cache, so prefetching would gain nothing.
const MAX_CACHED_LEN: usize = 16_384;

/// A type that can be the key of a [`SortedMap`].
pub(crate) trait MapKey: Ord + Clone {
    /// The maximum number of entries or children in a node. A write copies up to this many if a
    /// clone shares the node.
    const FANOUT: usize = 32;

    /// Returns a key to separate two nodes: above `before`, at most `self`, and cheap to compare.
    fn separator(&self, _before: &Self) -> Self {
        self.clone()
    }
}

impl MapKey for u64 {}

impl MapKey for (Timestamp, u64) {}

impl MapKey for Key {
    /// Snapshots share these maps, so nodes are copied often, and should be small. A tree of a
    /// million entries has six levels.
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

/// A sorted map whose clones take constant time, and share all unchanged nodes.
///
/// # Invariants
///
/// - All leaves have the same depth.
/// - Each node has between 1 and [`MapKey::FANOUT`] items. An empty map has no root.
/// - `len` is the number of entries in all leaves.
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

    /// Iterates in order over the entries whose keys are at least `start`.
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

    /// Looks up the first [`PREFETCHED`] keys as a batch, and returns one result for each.
    ///
    /// A single lookup has a dozen cache misses in a row. Here all lookups advance in lockstep, so
    /// that their misses overlap. Returns an empty list if the map is small enough for single
    /// lookups to be as fast.
    pub(super) fn find_together<'k>(&self, keys: impl Iterator<Item = &'k Key>) -> Vec<Option<&V>> {
        let Some(root) = self.root.as_deref() else { return Vec::new() };
        if self.len <= MAX_CACHED_LEN {
            return Vec::new();
        }

        let keys: Vec<_> = keys.take(PREFETCHED).collect();
        let mut lookups: Vec<_> =
            keys.into_iter().map(|key| Lookup { wanted: SearchKey::of(key), node: root }).collect();

        descend_together(&mut lookups);
        search_leaves_together(&lookups)
    }
}

/// One lookup in a batch.
struct Lookup<'k, 'm, V> {
    wanted: SearchKey<'k>,
    /// The node that the lookup has reached.
    node: &'m Node<Key, V>,
}

/// Moves all lookups down to their leaves, one level at a time.
fn descend_together<V>(lookups: &mut [Lookup<'_, '_, V>]) {
    // This value is meaningless. Computing it forces the CPU to load memory that is needed soon.
    let mut checksum = 0;

    // All leaves have the same depth, so the first lookup stands for all.
    while let Some(Lookup { node: Node::Branch(_), .. }) = lookups.first() {
        for lookup in lookups.iter_mut() {
            let Node::Branch(children) = lookup.node else { continue };
            let index = child_index(children, |stored| lookup.wanted.compare_key(stored));
            if let Some((_, child)) = children.get(index) {
                lookup.node = child;
            }
        }

        // Load the new nodes, and then their keys, which are in a separate allocation.
        checksum += lookups.iter().map(|lookup| lookup.node.len()).sum::<usize>();
        for lookup in lookups.iter() {
            checksum += match lookup.node {
                Node::Leaf(entries) => entries.iter().map(|(key, _)| key.len()).sum::<usize>(),
                Node::Branch(children) => children.iter().map(|(key, _)| key.len()).sum(),
            };
        }
    }

    black_box(checksum);
}

/// Finishes lookups that have reached their leaves, and returns their results in order.
///
/// Long keys are separate allocations, so the binary searches are interleaved too.
fn search_leaves_together<'m, V>(lookups: &[Lookup<'_, 'm, V>]) -> Vec<Option<&'m V>> {
    let mut results = vec![None; lookups.len()];

    // Each unfinished search has a key, the entries that may still match, and its result slot.
    let mut searches = Vec::new();
    for (lookup, result) in lookups.iter().zip(&mut results) {
        if let Node::Leaf(entries) = lookup.node {
            searches.push((&lookup.wanted, entries.as_slice(), result));
        }
    }

    let mut checksum = 0;
    while !searches.is_empty() {
        // Load both ends of the key that each search compares next.
        for (_, candidates, _) in &searches {
            if let Some((middle, _)) = candidates.get(candidates.len() / 2) {
                let bytes = middle.as_bytes();
                checksum += usize::from(bytes.first().unwrap_or(&0) ^ bytes.last().unwrap_or(&0));
            }
        }

        // Halve the candidates of each search, and remove the searches that have finished.
        searches.retain_mut(|(wanted, candidates, result)| {
            let (low, rest) = candidates.split_at(candidates.len() / 2);
            let [(middle, value), high @ ..] = rest else { return false };

            let order = wanted.compare_key(middle);
            *candidates = if order.is_lt() { high } else { low };
            **result = order.is_eq().then_some(value);
            order.is_ne()
        });
    }

    black_box(checksum);
    results
}

impl<K: MapKey, V> SortedMap<V, K> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn find(&self, key: &K) -> Option<&V> {
        self.root.as_ref()?.find(|stored| stored.cmp(key))
    }

    /// Returns whether both maps share their entire tree, or are both empty.
    pub(crate) fn ptr_eq(&self, other: &Self) -> bool {
        self.root.as_ref().map(Arc::as_ptr) == other.root.as_ref().map(Arc::as_ptr)
    }

    pub(crate) fn first(&self) -> Option<&Entry<K, V>> {
        self.root.as_ref()?.first()
    }

    pub(crate) fn iter(&self) -> Iter<'_, K, V> {
        self.seek(|_| Ordering::Greater)
    }

    /// Iterates in order over the entries whose keys are above `key`.
    pub(crate) fn iter_after(&self, key: &K) -> Iter<'_, K, V> {
        // Treat an equal key as lower, so that it is skipped.
        self.seek(|stored| stored.cmp(key).then(Ordering::Less))
    }

    /// Returns an iterator that starts at the first key for which `compare_key` is not `Less`.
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

    /// Converts the map into a form that can be freed incrementally.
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
                    let (_, child) = children.get(child_index(children, &compare_key))?;
                    node = child;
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

    /// Returns the number of entries or direct children.
    fn len(&self) -> usize {
        match self {
            Node::Leaf(entries) => entries.len(),
            Node::Branch(children) => children.len(),
        }
    }
}

/// Searches a leaf, with the same result as [`slice::binary_search_by`].
///
/// The standard library's search would read other keys than the ones that
/// [`SortedMap::find_together`] has prefetched.
fn search<K, V>(
    entries: &[Entry<K, V>],
    compare_key: impl Fn(&K) -> Ordering,
) -> Result<usize, usize> {
    let mut start = 0;
    let mut rest = entries;

    while let (low, [(middle, _), high @ ..]) = rest.split_at(rest.len() / 2) {
        match compare_key(middle) {
            Ordering::Less => {
                start += low.len() + 1;
                rest = high;
            }
            Ordering::Equal => return Ok(start + low.len()),
            Ordering::Greater => rest = low,
        }
    }
    Err(start)
}

/// Returns the index of the only child that can contain the key.
fn child_index<K, V>(children: &[Child<K, V>], compare_key: impl Fn(&K) -> Ordering) -> usize {
    let others = children.get(1..).unwrap_or_default();
    others.partition_point(|(low, _)| compare_key(low).is_le())
}

/// The nodes of a dropped map that have not been freed yet.
pub(super) struct Remains<K, V>(Vec<Arc<Node<K, V>>>);

impl<K, V> Remains<K, V> {
    /// Frees about `budget` entries that no other map shares, and returns whether it has finished.
    pub(super) fn free(&mut self, budget: usize) -> bool {
        let mut freed = 0;
        let mut last_leaf = Vec::new();

        while freed < budget
            && let Some(node) = self.0.pop()
        {
            freed += 1;
            match Arc::into_inner(node) {
                Some(Node::Leaf(entries)) => {
                    freed += entries.len();
                    // This frees the previous leaf. The last one is kept for `settle_allocator`.
                    last_leaf = entries;
                }
                Some(Node::Branch(children)) => {
                    self.0.extend(children.into_iter().map(|(_, child)| child))
                }
                // Another map still uses this subtree.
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

/// An iterator over the entries of a map, in key order.
#[derive(Debug)]
pub(crate) struct Iter<'a, K, V> {
    /// The remaining children of each branch above the leaf, starting at the root.
    branches: Vec<&'a [Child<K, V>]>,
    /// The remaining entries of the current leaf.
    leaf: &'a [Entry<K, V>],
}

impl<K, V> Clone for Iter<'_, K, V> {
    fn clone(&self) -> Self {
        Iter { branches: self.branches.clone(), leaf: self.leaf }
    }
}

impl<'a, K, V> Iter<'a, K, V> {
    /// Returns the largest subtree that directly follows the leaf, and leaves finished branches.
    fn peek_subtree(&mut self) -> Option<&'a Arc<Node<K, V>>> {
        while self.branches.last()?.is_empty() {
            self.branches.pop();
        }
        self.branches.last()?.first().map(|(_, child)| child)
    }

    /// Moves past the next subtree without visiting its entries, and returns it.
    fn skip_subtree(&mut self) -> Option<&'a Node<K, V>> {
        self.peek_subtree()?;
        self.branches.last_mut()?.split_off_first().map(|(_, child)| &**child)
    }

    /// Descends one level into the next subtree. Returns `None` at the end of the map.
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
