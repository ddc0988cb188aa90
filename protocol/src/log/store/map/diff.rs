//! The difference of two maps, at a cost that depends only on the difference.

use std::cmp::Ordering;
use std::sync::Arc;

use super::{Entry, Node, SortedMap};
use crate::log::store::key::Key;

/// A key whose value differs between two maps.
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
        let (before, after) = unshared(&self.root, &after.root);
        let mut before = before.into_iter().flatten().peekable();
        let mut after = after.into_iter().flatten().peekable();
        let pairs = std::iter::from_fn(move || {
            let order = match (before.peek(), after.peek()) {
                (Some((one, _)), Some((other, _))) => one.cmp(other),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (None, None) => return None,
            };
            let old = if order.is_le() { before.next() } else { None };
            let new = if order.is_ge() { after.next() } else { None };
            let (key, _) = old.or(new)?;
            let value = |entry: &'a Entry<V>| &entry.1;
            Some(Difference { key, before: old.map(value), after: new.map(value) })
        });
        pairs.filter(|pair| pair.before != pair.after)
    }
}

/// Entries of leaves, in order.
type Leaves<'a, V> = Vec<&'a [Entry<V>]>;

/// The leaves of each tree that the other one does not share.
fn unshared<'a, V>(
    before: &'a Arc<Node<V>>,
    after: &'a Arc<Node<V>>,
) -> (Leaves<'a, V>, Leaves<'a, V>) {
    let mut before = vec![before];
    let mut after = vec![after];
    // Compares the trees level by level. A shared node can be anywhere in the other tree, but
    // always at the same height.
    let (mut before_height, mut after_height) = (height(&before), height(&after));
    loop {
        if before_height == after_height {
            remove_common(&mut before, &mut after);
            if before_height == 0 {
                break;
            }
        }
        let deepest = before_height.max(after_height);
        if before_height == deepest {
            before = children_of(&before);
            before_height -= 1;
        }
        if after_height == deepest {
            after = children_of(&after);
            after_height -= 1;
        }
    }
    (entries_of(&before), entries_of(&after))
}

/// Removes nodes that are in both ordered lists.
fn remove_common<'a, V>(before: &mut Vec<&'a Arc<Node<V>>>, after: &mut Vec<&'a Arc<Node<V>>>) {
    let (mut left, mut right) = (Vec::new(), Vec::new());
    let (mut old, mut new) = (before.iter().peekable(), after.iter().peekable());
    while let (Some(one), Some(other)) = (old.peek(), new.peek()) {
        if Arc::ptr_eq(one, other) {
            old.next();
            new.next();
            continue;
        }
        // A shared node has the same first key in both, and within one tree, first keys are unique.
        let order = first_key(one).cmp(&first_key(other));
        if order.is_le() {
            left.extend(old.next().copied());
        }
        if order.is_ge() {
            right.extend(new.next().copied());
        }
    }
    left.extend(old.copied());
    right.extend(new.copied());
    (*before, *after) = (left, right);
}

fn first_key<V>(node: &Node<V>) -> Option<&Key> {
    let mut node = node;
    loop {
        match node {
            Node::Leaf(entries) => return entries.first().map(|(key, _)| key),
            Node::Branch(children) => node = &children.first()?.1,
        }
    }
}

/// Levels below these nodes.
fn height<V>(nodes: &[&Arc<Node<V>>]) -> usize {
    let mut height = 0;
    let mut node = nodes.first().copied();
    while let Some(Node::Branch(children)) = node.map(|node| &**node) {
        height += 1;
        node = children.first().map(|(_, child)| child);
    }
    height
}

fn children_of<'a, V>(nodes: &[&'a Arc<Node<V>>]) -> Vec<&'a Arc<Node<V>>> {
    let children = |node: &&'a Arc<Node<V>>| match &***node {
        Node::Branch(children) => children.iter(),
        Node::Leaf(_) => [].iter(),
    };
    nodes.iter().flat_map(children).map(|(_, child)| child).collect()
}

fn entries_of<'a, V>(nodes: &[&'a Arc<Node<V>>]) -> Vec<&'a [Entry<V>]> {
    let entries = |node: &&'a Arc<Node<V>>| match &***node {
        Node::Leaf(entries) => Some(&entries[..]),
        Node::Branch(_) => None,
    };
    nodes.iter().filter_map(entries).collect()
}
