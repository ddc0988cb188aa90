//! Counts the members that do not keep up with pushes (rule N5).

use crate::members::Members;
use crate::time::Timestamp;
use crate::tuning::QUEUED_PEERS;

/// If more than one in this many members is behind, a node batches from `HIGH_LOAD`.
///
/// With two sites of equal size, about half of the members are behind the link between them.
const BEHIND_ONE_IN: usize = 3;

/// Counts of the live members that have sent this node a request or a reply.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Peers {
    pub(super) all: usize,
    /// Those that are slow, or say that they do not keep up.
    pub(super) behind: usize,
    /// Those whose path is congested, or that have missed a reply.
    pub(super) slow: usize,
}

impl Peers {
    pub(super) fn count(members: &Members, now: Timestamp) -> Peers {
        let mut peers = Peers::default();
        for (_, member) in members.iter().filter(|(_, member)| member.is_live()) {
            let Some(keeps_up) = member.contact.keeps_up(now) else { continue };
            peers.all += 1;
            peers.behind += usize::from(!keeps_up);
            peers.slow += usize::from(member.contact.is_slow(now));
        }
        peers
    }

    pub(super) fn are_many_behind(self) -> bool {
        self.are_many(self.behind)
    }

    /// Returns whether many members are slow. The likely cause is then a saturated link at this node,
    /// or between its site and the others.
    pub(super) fn are_many_slow(self) -> bool {
        self.are_many(self.slow)
    }

    /// Returns whether `count` members are too many to skip. A single member never is, so it cannot
    /// make the others batch.
    fn are_many(self, count: usize) -> bool {
        count >= QUEUED_PEERS && count * BEHIND_ONE_IN > self.all
    }
}
