//! The member set: all members in the order of their ids. Two nodes that have the same set refer to
//! a member by its place in that order, and need not send its id.

use std::ops::Range;

use crate::digest::{FullHash, MemberHash};
use crate::id::{Incarnation, NodeId};

/// All gossiped members and this node, sorted by id. It is immutable, and shared by all requests
/// that were made from it.
#[derive(Debug)]
pub(crate) struct MemberSet {
    hash: FullHash,
    members: Vec<SetMember>,
}

/// A member of the set.
#[derive(Debug)]
pub(crate) struct SetMember {
    pub(crate) node_id: NodeId,
    pub(crate) incarnation: Incarnation,
    /// See [`MemberHash::member`].
    pub(crate) hash: FullHash,
}

impl MemberSet {
    /// `members` ascend by node id.
    pub(crate) fn new(members: Vec<SetMember>, hash: &MemberHash) -> MemberSet {
        MemberSet { hash: hash.set(members.iter().map(|member| member.hash)), members }
    }

    /// Identifies the members and their order.
    pub(crate) fn hash(&self) -> FullHash {
        self.hash
    }

    pub(crate) fn len(&self) -> usize {
        self.members.len()
    }

    pub(crate) fn get(&self, place: usize) -> Option<&SetMember> {
        self.members.get(place)
    }

    /// The members at these places, or none if some do not exist.
    pub(crate) fn slice(&self, places: Range<usize>) -> &[SetMember] {
        self.members.get(places).unwrap_or_default()
    }

    /// The place of a node id.
    pub(crate) fn place_of(&self, node_id: &str) -> Option<usize> {
        self.members.binary_search_by(|member| (*member.node_id).cmp(node_id)).ok()
    }

    /// The places of a range of node ids.
    pub(crate) fn range(&self, start: &str, end: Option<&str>) -> Range<usize> {
        let below = |bound: &str| self.members.partition_point(|member| *member.node_id < *bound);
        let first = below(start);
        first..end.map_or(self.members.len(), below).max(first)
    }
}
