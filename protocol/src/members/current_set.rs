//! A cache of the member set, so that a digest does not sort and hash all members again.
//!
//! The *member set* consists of this node and all members that it gossips about, sorted by id (rule
//! P10). A member's *place* in the set differs from its *index* in the member list, which omits
//! this node and includes members that are no longer gossiped.

use std::sync::Arc;

use crate::digest::{MemberHasher, MemberSet, SetMember};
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

/// The placeholder for this node, which is not in the member list.
const OWN_INDEX: u32 = u32::MAX;

impl CurrentSet {
    /// Builds the set from the member list `nodes`, which must be sorted by id.
    pub(super) fn new(
        nodes: &[(NodeId, Member)],
        hash: &MemberHasher,
        own_id: &NodeId,
        own: Incarnation,
    ) -> CurrentSet {
        let mut members = Vec::with_capacity(nodes.len() + 1);
        let mut indices = Vec::with_capacity(nodes.len() + 1);
        let mut add = |index, node_id: &NodeId, incarnation, hash| {
            members.push(SetMember { node_id: node_id.clone(), incarnation, hash });
            indices.push(index);
        };

        // Merge this node into the sorted list. Its hash is taken when it is added.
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

    /// Returns the index of the member at a place, unless it is this node.
    pub(super) fn index(&self, place: usize) -> Option<usize> {
        let index = *self.indices.get(place)?;
        if index == OWN_INDEX { None } else { usize::try_from(index).ok() }
    }
}
