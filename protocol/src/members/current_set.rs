//! A cache of the member set, so that a digest does not sort and hash all members again.

use std::sync::Arc;

use crate::digest::{MemberHash, MemberSet, SetMember};
use crate::id::{Incarnation, NodeId};
use crate::members::Member;

/// The current member set, and the index of each of its members.
#[derive(Clone, Debug)]
pub(super) struct CurrentSet {
    /// This node's incarnation, which is part of the set.
    pub(super) own: Incarnation,
    pub(super) set: Arc<MemberSet>,
    /// The index in `Members::nodes` for each place in the set, or [`OWN_INDEX`] for this node.
    indices: Vec<u32>,
}

const OWN_INDEX: u32 = u32::MAX;

impl CurrentSet {
    /// The set of this node and the gossiped ones of `nodes`, which are sorted by id.
    pub(super) fn new(
        nodes: &[(NodeId, Member)],
        hash: &MemberHash,
        own_id: &NodeId,
        own: Incarnation,
    ) -> CurrentSet {
        let mut members = Vec::with_capacity(nodes.len() + 1);
        let mut indices = Vec::with_capacity(nodes.len() + 1);
        let mut add = |index, node_id: &NodeId, incarnation, hash| {
            members.push(SetMember { node_id: node_id.clone(), incarnation, hash });
            indices.push(index);
        };
        let mut own_hash = Some(hash.member(own_id, &own));
        for (index, (node_id, member)) in (0..OWN_INDEX).zip(nodes) {
            if !member.is_gossiped() {
                continue;
            }
            if *node_id > *own_id
                && let Some(hash) = own_hash.take()
            {
                add(OWN_INDEX, own_id, own, hash);
            }
            add(index, node_id, member.incarnation, member.hash());
        }
        if let Some(hash) = own_hash {
            add(OWN_INDEX, own_id, own, hash);
        }
        CurrentSet { own, set: Arc::new(MemberSet::new(members, hash)), indices }
    }

    /// The index of the member at a place, unless it is this node.
    pub(super) fn index(&self, place: usize) -> Option<usize> {
        let index = *self.indices.get(place)?;
        if index == OWN_INDEX { None } else { usize::try_from(index).ok() }
    }
}
