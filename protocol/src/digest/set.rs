//! The member set: all members, sorted by id.
//!
//! A member's index in this order is its *place*. Two nodes that have the same set can refer to a
//! member by its place, and need not send its id (rule P10).

use std::ops::Range;

use crate::digest::{FullHash, MemberHasher};
use crate::id::{Incarnation, NodeId};

/// This node and all members that it gossips about, sorted by id.
///
/// A set is immutable. Requests share the one from which they were built, so that their replies can
/// still be read after the membership has changed.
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
    /// See [`MemberHasher::member`].
    pub(crate) hash: FullHash,
}

impl MemberSet {
    /// Creates a set from members that are sorted by node id.
    pub(crate) fn new(members: Vec<SetMember>, hash: &MemberHasher) -> MemberSet {
        MemberSet { hash: hash.set(members.iter().map(|member| member.hash)), members }
    }

    /// Returns a hash that identifies the members and their order.
    pub(crate) fn hash(&self) -> FullHash {
        self.hash
    }

    pub(crate) fn len(&self) -> usize {
        self.members.len()
    }

    pub(crate) fn get(&self, place: usize) -> Option<&SetMember> {
        self.members.get(place)
    }

    /// Returns the members at these places, or an empty slice if the range is out of bounds.
    pub(crate) fn slice(&self, places: Range<usize>) -> &[SetMember] {
        self.members.get(places).unwrap_or_default()
    }

    /// Returns the place of a node id.
    pub(crate) fn place_of(&self, node_id: &str) -> Option<usize> {
        self.members.binary_search_by(|member| (*member.node_id).cmp(node_id)).ok()
    }

    /// Returns the places of the ids from `start` up to, but not including, `end`, if there is one.
    pub(crate) fn range(&self, start: &str, end: Option<&str>) -> Range<usize> {
        let count_below =
            |bound: &str| self.members.partition_point(|member| *member.node_id < *bound);

        let start_place = count_below(start);
        let end_place = end.map_or(self.members.len(), count_below);
        start_place..end_place.max(start_place)
    }
}
