//! A persistent sorted map, for the entries of a log and the members in a snapshot.
//!
//! It is a B-tree, and here "node" means a node of this tree. Clones share nodes, and a write
//! copies those on its path. The tree is optimised for a million small entries: nodes take only the
//! memory that they need, in whatever order keys are inserted.

mod diff;

use std::sync::Arc;

use crate::log::store::key::{Key, Probe};

pub(crate) use diff::Difference;

/// Maximum entries or children of a node. A write copies up to this many if a snapshot shares the
/// node. A tree of a million entries has six levels.
const FANOUT: usize = 16;

/// A node with fewer entries is merged with a neighbour, if both fill at most half a node.
const SPARSE: usize = FANOUT / 4;

/// Additional capacity when a node is full. It is small, because most nodes are not written again.
const GROWTH: usize = 4;

type Entry<V> = (Key, V);
/// A child, and a lower bound for its keys that is above all earlier keys. The bound of the first
/// child is not used.
type Child<V> = (Key, Arc<Node<V>>);

#[derive(Clone, Debug)]
enum Node<V> {
    Leaf(Vec<Entry<V>>),
    Branch(Vec<Child<V>>),
}

/// Entries in key order. A clone costs nothing and shares unchanged parts.
#[derive(Clone, Debug)]
pub(crate) struct SortedMap<V> {
    root: Arc<Node<V>>,
    len: usize,
}

impl<V> Default for SortedMap<V> {
    fn default() -> SortedMap<V> {
        SortedMap { root: Arc::new(Node::Leaf(Vec::new())), len: 0 }
    }
}

impl<V: PartialEq> PartialEq for SortedMap<V> {
    fn eq(&self, other: &SortedMap<V>) -> bool {
        self.len == other.len && self.diff(other).next().is_none()
    }
}

impl<V: Eq> Eq for SortedMap<V> {}

impl<V> SortedMap<V> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn get(&self, key: &str) -> Option<&V> {
        Some(&self.root.find(&Probe::new(key))?.1)
    }

    pub(crate) fn find(&self, key: &Key) -> Option<&V> {
        Some(&self.root.find(&Probe::of(key))?.1)
    }

    /// For looking up many keys that are close to each other.
    pub(crate) fn finder(&self) -> Finder<'_, V> {
        Finder { map: self, leaf: &[] }
    }

    /// Whether both are the same map.
    pub(crate) fn ptr_eq(&self, other: &SortedMap<V>) -> bool {
        Arc::ptr_eq(&self.root, &other.root)
    }

    /// Inserts an entry, and returns the previous value of the key.
    pub(crate) fn insert(&mut self, key: Key, value: V) -> Option<V>
    where
        V: Clone,
    {
        let (old, split) = insert(&mut self.root, key, value);
        if let Some(right) = split {
            // The key of the first child is not used.
            let left = (Key::new(""), std::mem::take(&mut self.root));
            self.root = Arc::new(Node::Branch(vec![left, right]));
        }
        self.len += usize::from(old.is_none());
        old
    }

    /// Changes the value of a key in place. False if the key does not exist.
    pub(crate) fn update(&mut self, key: &Key, change: impl FnOnce(&mut V)) -> bool
    where
        V: Clone,
    {
        // A lookup first: a miss must not copy shared nodes.
        let probe = Probe::of(key);
        if self.root.find(&probe).is_none() {
            return false;
        }
        let mut node = &mut self.root;
        loop {
            match Arc::make_mut(node) {
                Node::Leaf(entries) => {
                    let found = search(entries, &probe).ok();
                    let entry = found.and_then(|at| entries.get_mut(at));
                    return entry.map(|(_, value)| change(value)).is_some();
                }
                Node::Branch(children) => {
                    let at = child_of(children, &probe);
                    let Some((_, child)) = children.get_mut(at) else { return false };
                    node = child;
                }
            }
        }
    }

    pub(crate) fn remove(&mut self, key: &str) -> Option<Entry<V>>
    where
        V: Clone,
    {
        let key = Probe::new(key);
        self.root.find(&key)?;
        let removed = remove(&mut self.root, &key)?;
        self.len -= 1;
        while let Node::Branch(children) = &*self.root
            && let [(_, only)] = &children[..]
        {
            self.root = only.clone();
        }
        Some(removed)
    }

    pub(crate) fn iter(&self) -> Iter<'_, V> {
        match &*self.root {
            Node::Leaf(entries) => Iter { branches: Vec::new(), leaf: entries.iter() },
            Node::Branch(children) => Iter { branches: vec![children.iter()], leaf: [].iter() },
        }
    }

    /// The entries from `start` on.
    pub(crate) fn iter_from(&self, start: &str) -> Iter<'_, V> {
        let start = &Probe::new(start);
        let mut iter = Iter { branches: Vec::new(), leaf: [].iter() };
        let mut node = &*self.root;
        while let Node::Branch(children) = node {
            let mut rest = children.get(child_of(children, start)..).unwrap_or_default().iter();
            let Some((_, child)) = rest.next() else { return iter };
            iter.branches.push(rest);
            node = child;
        }
        if let Node::Leaf(entries) = node {
            let at = search(entries, start).unwrap_or_else(|at| at);
            iter.leaf = entries.get(at..).unwrap_or_default().iter();
        }
        iter
    }

    /// Checks the structure; for tests.
    #[cfg(any(test, feature = "__fuzzing"))]
    pub(crate) fn check(&self) -> Result<(), String> {
        let mut keys = self.iter().map(|(key, _)| key);
        let counted = self.iter().count();
        if counted != self.len || !keys.by_ref().is_sorted_by(|a, b| a < b) {
            return Err(format!("{} entries, {counted} counted, or out of order", self.len));
        }
        let lost = self.iter().find(|(key, _)| self.get(key.as_str()).is_none());
        lost.map_or(Ok(()), |(key, _)| Err(format!("{key:?} cannot be found")))
    }
}

impl<V> Default for Node<V> {
    fn default() -> Node<V> {
        Node::Leaf(Vec::new())
    }
}

impl<V> Node<V> {
    fn find(&self, key: &Probe<'_>) -> Option<&Entry<V>> {
        let leaf = self.leaf_of(key);
        leaf.get(search(leaf, key).ok()?)
    }

    /// The leaf that contains the key, if any does.
    fn leaf_of(&self, key: &Probe<'_>) -> &[Entry<V>] {
        let mut node = self;
        loop {
            match node {
                Node::Leaf(entries) => return entries,
                Node::Branch(children) => match children.get(child_of(children, key)) {
                    Some((_, child)) => node = child,
                    None => return &[],
                },
            }
        }
    }

    fn len(&self) -> usize {
        match self {
            Node::Leaf(entries) => entries.len(),
            Node::Branch(children) => children.len(),
        }
    }
}

fn search<V>(entries: &[Entry<V>], key: &Probe<'_>) -> Result<usize, usize> {
    entries.binary_search_by(|(at, _)| key.order_of(at))
}

/// The child that contains the key, if any does.
fn child_of<V>(children: &[Child<V>], key: &Probe<'_>) -> usize {
    let others = children.get(1..).unwrap_or_default();
    others.partition_point(|(low, _)| key.order_of(low).is_le())
}

/// Inserts below a node. Returns the previous value, and a node that was split off.
fn insert<V: Clone>(node: &mut Arc<Node<V>>, key: Key, value: V) -> (Option<V>, Option<Child<V>>) {
    match Arc::make_mut(node) {
        Node::Leaf(entries) => match search(entries, &Probe::of(&key)) {
            Ok(at) => {
                let slot = entries.get_mut(at);
                let old = slot.map(|slot| std::mem::replace(slot, (key, value)).1);
                (old, None)
            }
            Err(at) => {
                let right = insert_at(entries, at, (key, value));
                let low = |right: &Vec<Entry<V>>| right.first().map(|(key, _)| key.clone());
                let split = right.and_then(|it| Some((low(&it)?, Arc::new(Node::Leaf(it)))));
                (None, split)
            }
        },
        Node::Branch(children) => {
            let at = child_of(children, &Probe::of(&key));
            let Some((_, child)) = children.get_mut(at) else { return (None, None) };
            let (old, split) = insert(child, key, value);
            let right = split.and_then(|split| insert_at(children, at + 1, split));
            let low = |right: &Vec<Child<V>>| right.first().map(|(low, _)| low.clone());
            (old, right.and_then(|it| Some((low(&it)?, Arc::new(Node::Branch(it))))))
        }
    }
}

/// Inserts an item, and splits the node if it is full.
fn insert_at<T>(items: &mut Vec<T>, at: usize, item: T) -> Option<Vec<T>> {
    let mut right = None;
    if items.len() >= FANOUT {
        // If keys arrive in ascending order, the left node will not change again: leave it fuller.
        let middle = if at == items.len() { FANOUT - SPARSE / 2 } else { FANOUT / 2 };
        let mut tail = Vec::with_capacity(FANOUT - middle + GROWTH);
        tail.extend(items.drain(middle..));
        items.shrink_to(middle + if at <= middle { GROWTH } else { 0 });
        right = Some((middle, tail));
    }
    match &mut right {
        Some((middle, tail)) if at > *middle => push_at(tail, at - *middle, item),
        _ => push_at(items, at, item),
    }
    right.map(|(_, tail)| tail)
}

fn push_at<T>(items: &mut Vec<T>, at: usize, item: T) {
    if items.len() == items.capacity() {
        items.reserve_exact(GROWTH);
    }
    items.insert(at.min(items.len()), item);
}

fn remove<V: Clone>(node: &mut Arc<Node<V>>, key: &Probe<'_>) -> Option<Entry<V>> {
    match Arc::make_mut(node) {
        Node::Leaf(entries) => {
            let at = search(entries, key).ok()?;
            let removed = entries.remove(at);
            if entries.capacity() > entries.len() + 2 * GROWTH {
                entries.shrink_to(entries.len() + GROWTH);
            }
            Some(removed)
        }
        Node::Branch(children) => {
            let at = child_of(children, key);
            let removed = remove(&mut children.get_mut(at)?.1, key);
            join_sparse(children, at);
            removed
        }
    }
}

/// Removes an empty child, and merges a sparse one with a neighbour.
fn join_sparse<V: Clone>(children: &mut Vec<Child<V>>, at: usize) {
    let len = |at: usize| children.get(at).map(|(_, child)| child.len());
    match len(at) {
        Some(0) => {
            children.remove(at);
            return;
        }
        Some(1..SPARSE) => {}
        _ => return,
    }
    let fits = |left: usize| match (len(left), len(left + 1)) {
        (Some(one), Some(other)) => one + other <= FANOUT / 2,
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

/// Looks up keys, and first tries the place of the last one: entries that were written in key order
/// are also read in that order.
#[derive(Clone, Debug)]
pub(crate) struct Finder<'a, V> {
    map: &'a SortedMap<V>,
    leaf: &'a [Entry<V>],
}

impl<'a, V> Finder<'a, V> {
    pub(crate) fn find(&mut self, key: &Key) -> Option<&'a V> {
        let probe = Probe::of(key);
        let is_within = match self.leaf {
            [(first, _), .., (last, _)] => first <= key && key <= last,
            _ => false,
        };
        if !is_within {
            self.leaf = self.map.root.leaf_of(&probe);
        }
        let at = search(self.leaf, &probe).ok()?;
        self.leaf.get(at).map(|(_, value)| value)
    }
}

/// Entries in ascending order.
#[derive(Clone, Debug)]
pub(crate) struct Iter<'a, V> {
    /// The remaining children of each branch above the leaf, starting at the root.
    branches: Vec<std::slice::Iter<'a, Child<V>>>,
    leaf: std::slice::Iter<'a, Entry<V>>,
}

impl<'a, V> Iterator for Iter<'a, V> {
    type Item = (&'a Key, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some((key, value)) = self.leaf.next() {
                return Some((key, value));
            }
            let (_, child) = loop {
                match self.branches.last_mut()?.next() {
                    Some(child) => break child,
                    None => self.branches.pop(),
                };
            };
            let mut node = &**child;
            while let Node::Branch(children) = node {
                let mut rest = children.iter();
                let (_, child) = rest.next()?;
                self.branches.push(rest);
                node = child;
            }
            if let Node::Leaf(entries) = node {
                self.leaf = entries.iter();
            }
        }
    }
}

#[cfg(test)]
mod tests;
