//! Changes of a map. Sorted entries are merged in one walk, which visits each node once.

use std::iter::Peekable;
use std::sync::Arc;

use super::{Child, Entry, MapKey, Node, SortedMap, child_index, search};

/// Additional capacity when a node is full. It is small, because most nodes are not written again.
const GROWTH: usize = 4;

impl<K: MapKey, V: Clone> SortedMap<V, K> {
    /// Inserts an entry, and returns the previous value of the key.
    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<V> {
        let mut old = None;
        self.merge([(key, value)], |(_, value)| old = Some(value));
        old
    }

    /// Inserts entries that are sorted by key, and passes those that they replace to `replaced`. If
    /// a key occurs twice, the second entry replaces the first.
    pub(crate) fn merge(
        &mut self,
        sorted: impl IntoIterator<Item = Entry<K, V>>,
        replaced: impl FnMut(Entry<K, V>),
    ) {
        let mut merge = Merge { entries: sorted.into_iter().peekable(), replaced, added: 0 };
        let Some(first_bound) = merge.entries.peek().map(|(key, _)| key.clone()) else { return };
        let mut root = self.root.take().unwrap_or_else(|| Arc::new(Node::Leaf(Vec::new())));
        let mut siblings = merge.fill(&mut root, None);
        while !siblings.is_empty() {
            let mut children = vec![(first_bound.clone(), root)];
            children.append(&mut siblings);
            siblings = split_branch(&mut children, true);
            root = Arc::new(Node::Branch(children));
        }
        self.root = Some(root);
        self.len += merge.added;
    }

    /// Changes the value of a key in place. False if the key does not exist.
    pub(crate) fn update(&mut self, key: &K, change: impl FnOnce(&mut V)) -> bool {
        // A lookup first: a miss must not copy shared nodes.
        let exists = self.find(key).is_some();
        let Some(mut node) = self.root.as_mut().filter(|_| exists) else { return false };
        loop {
            match Arc::make_mut(node) {
                Node::Leaf(entries) => {
                    let found = search(entries, |stored| stored.cmp(key)).ok();
                    let entry = found.and_then(|at| entries.get_mut(at));
                    return entry.map(|(_, value)| change(value)).is_some();
                }
                Node::Branch(children) => {
                    let at = child_index(children, |stored| stored.cmp(key));
                    let Some((_, child)) = children.get_mut(at) else { return false };
                    node = child;
                }
            }
        }
    }

    /// Removes an entry.
    pub(crate) fn take(&mut self, key: &K) -> Option<Entry<K, V>> {
        self.find(key)?;
        let removed = remove(self.root.as_mut()?, key)?;
        self.len -= 1;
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

/// A merge that is under way.
struct Merge<I: Iterator, F> {
    entries: Peekable<I>,
    replaced: F,
    added: usize,
}

impl<K: MapKey, V: Clone, I: Iterator<Item = Entry<K, V>>, F: FnMut(Entry<K, V>)> Merge<I, F> {
    /// Moves the entries below `end` into a subtree. Returns the nodes that were split off.
    fn fill(&mut self, node: &mut Arc<Node<K, V>>, end: Option<&K>) -> Vec<Child<K, V>> {
        let is_below = |(key, _): &Entry<K, V>| end.is_none_or(|end| key < end);
        let mut at = 0;
        match Arc::make_mut(node) {
            Node::Leaf(entries) => {
                while let Some(entry) = self.entries.next_if(is_below) {
                    let rest = entries.get(at..).unwrap_or_default();
                    let found = search(rest, |key| key.cmp(&entry.0));
                    at += found.unwrap_or_else(|at| at);
                    if let Some(existing) = entries.get_mut(at).filter(|_| found.is_ok()) {
                        (self.replaced)(std::mem::replace(existing, entry));
                    } else {
                        make_room(entries, K::FANOUT);
                        entries.insert(at, entry);
                        self.added += 1;
                    }
                }
                split_leaf(entries, at + 1 == entries.len())
            }
            Node::Branch(children) => {
                while let Some((key, _)) = self.entries.peek().filter(|entry| is_below(entry)) {
                    at += child_index(children.get(at..).unwrap_or_default(), |stored| {
                        stored.cmp(key)
                    });
                    let Some([(_, child), later @ ..]) = children.get_mut(at..) else { break };
                    for sibling in self.fill(child, later.first().map(|(low, _)| low).or(end)) {
                        at += 1;
                        make_room(children, K::FANOUT);
                        children.insert(at, sibling);
                    }
                }
                split_branch(children, at + 1 == children.len())
            }
        }
    }
}

fn make_room<T>(items: &mut Vec<T>, fanout: usize) {
    if items.len() == items.capacity() && items.len() <= fanout {
        items.reserve_exact(GROWTH);
    }
}

/// Splits an overfull node, and returns the items of its new siblings. If the node `grows_at_end`,
/// keys probably arrive in ascending order and the left nodes will not change again, so they are
/// filled completely. Otherwise the items are spread evenly.
fn split<T>(items: &mut Vec<T>, fanout: usize, grows_at_end: bool) -> Vec<Vec<T>> {
    let len = items.len();
    if len <= fanout {
        return Vec::new();
    }
    let size = if grows_at_end { fanout } else { len.div_ceil(len.div_ceil(fanout)) };
    let mut rest = items.drain(size..);
    let parts = (1..len.div_ceil(size)).map(|_| rest.by_ref().take(size).collect()).collect();
    drop(rest);
    items.shrink_to_fit();
    parts
}

fn split_leaf<K: MapKey, V>(
    entries: &mut Vec<Entry<K, V>>,
    grows_at_end: bool,
) -> Vec<Child<K, V>> {
    let parts = split(entries, K::FANOUT, grows_at_end);
    let ends = [&*entries].into_iter().chain(&parts).filter_map(|part| part.last());
    let starts = parts.iter().filter_map(|part| part.first());
    let lows: Vec<K> = starts.zip(ends).map(|(start, end)| start.0.separator(&end.0)).collect();
    lows.into_iter().zip(parts.into_iter().map(|part| Arc::new(Node::Leaf(part)))).collect()
}

fn split_branch<K: MapKey, V>(
    children: &mut Vec<Child<K, V>>,
    grows_at_end: bool,
) -> Vec<Child<K, V>> {
    let parts = split(children, K::FANOUT, grows_at_end).into_iter();
    parts.filter_map(|part| Some((part.first()?.0.clone(), Arc::new(Node::Branch(part))))).collect()
}

fn remove<K: MapKey, V: Clone>(node: &mut Arc<Node<K, V>>, key: &K) -> Option<Entry<K, V>> {
    match Arc::make_mut(node) {
        Node::Leaf(entries) => {
            let at = search(entries, |stored| stored.cmp(key)).ok()?;
            let removed = entries.remove(at);
            // Twice the growth, so that alternating inserts and removals do not reallocate.
            if entries.capacity() > entries.len() + 2 * GROWTH {
                entries.shrink_to(entries.len() + GROWTH);
            }
            Some(removed)
        }
        Node::Branch(children) => {
            let at = child_index(children, |stored| stored.cmp(key));
            let removed = remove(&mut children.get_mut(at)?.1, key);
            join_sparse(children, at);
            removed
        }
    }
}

/// Removes an empty child. One that fills less than a quarter of a node is merged with a neighbour,
/// if both fill at most half.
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
    let fits = |left: usize| match (len(left), len(left + 1)) {
        (Some(one), Some(other)) => one + other <= K::FANOUT / 2,
        _ => false,
    };
    let left = match at.checked_sub(1) {
        Some(before) if fits(before) => before,
        _ if fits(at) => at,
        _ => return,
    };
    let (low, right) = children.remove(left + 1);
    let Some((_, child)) = children.get_mut(left) else { return };
    match (Arc::make_mut(child), Arc::unwrap_or_clone(right)) {
        (Node::Leaf(entries), Node::Leaf(more)) => entries.extend(more),
        (Node::Branch(children), Node::Branch(mut more)) => {
            // The key of a first child is not used, so it has to be set now.
            if let Some((first, _)) = more.first_mut() {
                *first = low;
            }
            children.extend(more);
        }
        // All leaves are equally deep.
        _ => {}
    }
}
