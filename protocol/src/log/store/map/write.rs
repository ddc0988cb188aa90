//! Insertion and removal in the B-tree of a [`SortedMap`].
//!
//! Clones of a map share nodes, so each node on the path of a change is copied on write, by
//! [`Arc::make_mut`]. Sorted entries are inserted in one pass, which visits each node once: a node
//! first takes all its new items, and is then split into as many siblings as necessary.
//!
//! A branch stores each child together with a *bound*: a key that is at most the child's first key,
//! and above all keys of earlier children. The bound of a branch's first child is never read.

use std::iter::Peekable;
use std::sync::Arc;

use super::{Child, Entry, MapKey, Node, SortedMap, child_index, search};

/// Additional capacity when a node is full. It is small, because most nodes are not written again.
const GROWTH: usize = 4;

/// How to distribute the items of a node that is split.
#[derive(Clone, Copy)]
enum Split {
    /// Fills all nodes but the last one completely.
    Packed,
    /// Gives all nodes about the same number of items.
    Even,
}

impl Split {
    /// Chooses the split for a node of `len` items, of which the one at `index` changed last.
    ///
    /// If the node grows at its end, keys probably arrive in ascending order. The left nodes will
    /// then not change again, and need no free space.
    fn after_change_at(index: usize, len: usize) -> Split {
        if index + 1 == len { Split::Packed } else { Split::Even }
    }
}

impl<K: MapKey, V: Clone> SortedMap<V, K> {
    /// Inserts an entry, and returns the previous value of the key.
    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<V> {
        let mut old = None;
        self.merge([(key, value)], |(_, value)| old = Some(value));
        old
    }

    /// Inserts entries that are sorted by key, and passes those that they replace to `replaced`.
    ///
    /// If a key occurs twice, the second entry replaces the first.
    pub(crate) fn merge(
        &mut self,
        sorted: impl IntoIterator<Item = Entry<K, V>>,
        replaced: impl FnMut(Entry<K, V>),
    ) {
        let mut merge = Merge { entries: sorted.into_iter().peekable(), replaced, added: 0 };
        let Some(first_bound) = merge.entries.peek().map(|(key, _)| key.clone()) else { return };

        let mut root = self.root.take().unwrap_or_else(|| Arc::new(Node::Leaf(Vec::new())));
        let mut siblings = merge.fill(&mut root, None);

        // Add levels until the tree has a single root again.
        while !siblings.is_empty() {
            let mut children = vec![(first_bound.clone(), root)];
            children.append(&mut siblings);
            siblings = split_branch(&mut children, Split::Packed);
            root = Arc::new(Node::Branch(children));
        }

        self.root = Some(root);
        self.len += merge.added;
    }

    /// Changes the value of a key in place, and returns whether the key exists.
    pub(crate) fn update(&mut self, key: &K, change: impl FnOnce(&mut V)) -> bool {
        // Look the key up first, so that a miss does not copy shared nodes.
        if self.find(key).is_none() {
            return false;
        }

        let Some(mut node) = self.root.as_mut() else { return false };
        loop {
            match Arc::make_mut(node) {
                Node::Leaf(entries) => {
                    let Ok(at) = search(entries, |stored| stored.cmp(key)) else { return false };
                    let Some((_, value)) = entries.get_mut(at) else { return false };
                    change(value);
                    return true;
                }
                Node::Branch(children) => {
                    let at = child_index(children, |stored| stored.cmp(key));
                    let Some((_, child)) = children.get_mut(at) else { return false };
                    node = child;
                }
            }
        }
    }

    /// Removes and returns the entry of a key.
    pub(crate) fn take(&mut self, key: &K) -> Option<Entry<K, V>> {
        // Look the key up first, so that a miss does not copy shared nodes.
        self.find(key)?;
        let removed = remove(self.root.as_mut()?, key)?;
        self.len -= 1;

        // Remove levels while the root has a single child.
        while let Some(Node::Branch(children)) = self.root.as_deref()
            && let [(_, only)] = &children[..]
        {
            self.root = Some(only.clone());
        }
        if self.len == 0 {
            self.root = None;
        }
        Some(removed)
    }
}

/// The state of one call to [`SortedMap::merge`].
struct Merge<I: Iterator, F> {
    /// The entries that remain to be inserted, sorted by key.
    entries: Peekable<I>,
    /// Called with each entry that is overwritten.
    replaced: F,
    /// The number of new keys so far.
    added: usize,
}

impl<K: MapKey, V: Clone, I: Iterator<Item = Entry<K, V>>, F: FnMut(Entry<K, V>)> Merge<I, F> {
    /// Inserts the entries with keys below `end` into a subtree, or all of them if `end` is `None`.
    ///
    /// Returns the new right siblings of `node` if it had to be split.
    fn fill(&mut self, node: &mut Arc<Node<K, V>>, end: Option<&K>) -> Vec<Child<K, V>> {
        match Arc::make_mut(node) {
            Node::Leaf(entries) => self.fill_leaf(entries, end),
            Node::Branch(children) => self.fill_branch(children, end),
        }
    }

    fn fill_leaf(&mut self, entries: &mut Vec<Entry<K, V>>, end: Option<&K>) -> Vec<Child<K, V>> {
        // The input is sorted, so each search resumes where the previous one ended.
        let mut index = 0;

        while let Some((key, value)) = self.entries.next_if(|(key, _)| is_below(key, end)) {
            let rest = entries.get(index..).unwrap_or_default();
            let found = search(rest, |stored| stored.cmp(&key));
            let (Ok(offset) | Err(offset)) = found;
            index += offset;

            if found.is_ok()
                && let Some(existing) = entries.get_mut(index)
            {
                let old = std::mem::replace(existing, (key, value));
                (self.replaced)(old);
            } else {
                make_room(entries, K::FANOUT);
                entries.insert(index, (key, value));
                self.added += 1;
            }
        }

        split_leaf(entries, Split::after_change_at(index, entries.len()))
    }

    fn fill_branch(
        &mut self,
        children: &mut Vec<Child<K, V>>,
        end: Option<&K>,
    ) -> Vec<Child<K, V>> {
        let mut index = 0;

        while let Some((key, _)) = self.entries.peek()
            && is_below(key, end)
        {
            let rest = children.get(index..).unwrap_or_default();
            index += child_index(rest, |stored| stored.cmp(key));

            // The child takes all entries below the bound of the next one.
            let Some([(_, child), later @ ..]) = children.get_mut(index..) else { break };
            let child_end = later.first().map(|(bound, _)| bound).or(end);
            let siblings = self.fill(child, child_end);

            for sibling in siblings {
                index += 1;
                make_room(children, K::FANOUT);
                children.insert(index, sibling);
            }
        }

        split_branch(children, Split::after_change_at(index, children.len()))
    }
}

#[inline]
fn is_below<K: Ord>(key: &K, end: Option<&K>) -> bool {
    end.is_none_or(|end| key < end)
}

/// Prepares a node for one more item, without doubling its capacity as `Vec` would.
///
/// An overfull node is left to double, because it may take many more items before it is split.
fn make_room<T>(items: &mut Vec<T>, fanout: usize) {
    if items.len() == items.capacity() && items.len() <= fanout {
        items.reserve_exact(GROWTH);
    }
}

/// Splits a node if it has more than `fanout` items, and returns the items of each new sibling.
fn split<T>(items: &mut Vec<T>, fanout: usize, strategy: Split) -> Vec<Vec<T>> {
    let len = items.len();
    if len <= fanout {
        return Vec::new();
    }

    let items_per_node = match strategy {
        Split::Packed => fanout,
        Split::Even => {
            let min_nodes = len.div_ceil(fanout);
            len.div_ceil(min_nodes)
        }
    };
    let node_count = len.div_ceil(items_per_node);

    let mut excess = items.drain(items_per_node..);
    let parts = (1..node_count).map(|_| excess.by_ref().take(items_per_node).collect()).collect();
    drop(excess);

    items.shrink_to_fit();
    parts
}

/// Splits a leaf if it is overfull, and returns its new siblings.
fn split_leaf<K: MapKey, V>(entries: &mut Vec<Entry<K, V>>, strategy: Split) -> Vec<Child<K, V>> {
    let parts = split(entries, K::FANOUT, strategy);

    // The bound of each sibling separates its first key from the last key of the previous leaf.
    let previous_lasts = [&*entries].into_iter().chain(&parts).filter_map(|part| part.last());
    let firsts = parts.iter().filter_map(|part| part.first());
    let bounds: Vec<K> =
        firsts.zip(previous_lasts).map(|((first, _), (last, _))| first.separator(last)).collect();

    let leaves = parts.into_iter().map(|part| Arc::new(Node::Leaf(part)));
    bounds.into_iter().zip(leaves).collect()
}

/// Splits a branch if it is overfull, and returns its new siblings.
fn split_branch<K: MapKey, V>(
    children: &mut Vec<Child<K, V>>,
    strategy: Split,
) -> Vec<Child<K, V>> {
    split(children, K::FANOUT, strategy)
        .into_iter()
        .filter_map(|part| {
            let (bound, _) = part.first()?;
            Some((bound.clone(), Arc::new(Node::Branch(part))))
        })
        .collect()
}

/// Removes a key from a subtree, and joins the nodes on its path that become sparse.
fn remove<K: MapKey, V: Clone>(node: &mut Arc<Node<K, V>>, key: &K) -> Option<Entry<K, V>> {
    match Arc::make_mut(node) {
        Node::Leaf(entries) => {
            let at = search(entries, |stored| stored.cmp(key)).ok()?;
            let removed = entries.remove(at);

            // Tolerate twice the growth, so that alternating inserts and removals do not
            // reallocate.
            if entries.capacity() > entries.len() + 2 * GROWTH {
                entries.shrink_to(entries.len() + GROWTH);
            }
            Some(removed)
        }
        Node::Branch(children) => {
            let at = child_index(children, |stored| stored.cmp(key));
            let (_, child) = children.get_mut(at)?;
            let removed = remove(child, key);
            join_sparse(children, at);
            removed
        }
    }
}

/// Removes the child at index `at` if it is empty, or joins it with a neighbour if it is sparse.
///
/// A child is sparse if it fills less than a quarter of a node.
fn join_sparse<K: MapKey, V: Clone>(children: &mut Vec<Child<K, V>>, at: usize) {
    let len = |at: usize| children.get(at).map(|(_, child)| child.len());
    match len(at) {
        Some(0) => {
            children.remove(at);
            return;
        }
        Some(len) if len < K::FANOUT / 4 => {}
        _ => return,
    }

    // A joined node is at most half full, so the next inserts do not split it again.
    let can_join_with_next = |left: usize| match (len(left), len(left + 1)) {
        (Some(one), Some(other)) => one + other <= K::FANOUT / 2,
        _ => false,
    };
    let left = match at.checked_sub(1) {
        Some(before) if can_join_with_next(before) => before,
        _ if can_join_with_next(at) => at,
        _ => return,
    };

    let (right_bound, right) = children.remove(left + 1);
    let Some((_, child)) = children.get_mut(left) else { return };
    match (Arc::make_mut(child), Arc::unwrap_or_clone(right)) {
        (Node::Leaf(entries), Node::Leaf(more)) => entries.extend(more),
        (Node::Branch(children), Node::Branch(mut more)) => {
            // This child will no longer be a first child, so it needs a valid bound.
            if let Some((first, _)) = more.first_mut() {
                *first = right_bound;
            }
            children.extend(more);
        }
        // Siblings are always of the same kind, because all leaves have the same depth.
        _ => {}
    }
}
