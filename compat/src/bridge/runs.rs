//! Merges the members of both clusters into one view.
//!
//! A node can be in both clusters, and in the old one with several runs. One run is its current
//! one. The others are listed as dead, as in 0.13, so that their keys with a time to live outlast a
//! move to the bridge or back. They keep all their keys: a 0.13 node that copied only some would
//! never get the others.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::sync::Arc;

use crate::copies::{Member, Status};
use crate::{ChitchatId, NodeState};

#[derive(Default)]
pub(super) struct RunMerger {
    /// Runs in the old cluster that the new one has shown as earlier runs. Their old copies stay
    /// hidden: keys expire there a little later, and would otherwise return for a moment.
    relayed: HashSet<ChitchatId>,
}

impl RunMerger {
    /// Returns the current run of each node, and adds its other runs to `earlier_runs`, which has
    /// those of the new cluster.
    pub(super) fn merge(
        &mut self,
        own_name: &str,
        mut members: Vec<Member>,
        earlier_runs: &mut Vec<Member>,
    ) -> Vec<Member> {
        // Remember a relayed run only for as long as the old cluster has a copy of it.
        self.relayed.extend(earlier_runs.iter().map(|run| run.state.chitchat_id.clone()));
        let old_copies = members.iter().filter(|member| !member.info.is_native);
        self.relayed =
            old_copies.filter_map(|copy| self.relayed.take(&copy.state.chitchat_id)).collect();

        // Group the copies by node, with the best one first.
        members.sort_by_cached_key(|Member { state: NodeState { chitchat_id: id, .. }, info }| {
            let is_own = info.is_native && *id.node_id == *own_name;
            let preference =
                (is_own, info.status == Status::Live, id.generation_id, info.is_native);
            (Arc::clone(&id.node_id), Reverse(preference))
        });

        let mut current: Vec<Member> = Vec::new();
        let mut others = Vec::new();
        for mut member in members {
            let id = &member.state.chitchat_id;
            let is_best =
                current.last().is_none_or(|best| best.state.chitchat_id.node_id != id.node_id);
            if is_best {
                current.push(member);
            } else if member.info.is_native || !self.relayed.contains(id) {
                member.info.status = member.info.status.min(Status::Dead);
                member.info.timeout = None;
                others.push(member);
            }
        }

        // The view shows the first copy of each run.
        others.sort_by_key(|member| !member.info.is_native);
        earlier_runs.extend(others);
        current
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::copies::MemberInfo;

    const NEW: bool = true;
    const OLD: bool = false;

    fn run(generation: u64, is_native: bool, status: Status) -> Member {
        let id = ChitchatId::new("node", generation, ([10, 0, 0, 1], 7280).into());
        let info = MemberInfo { status, timeout: None, is_native, has_old_versions: false };
        Member { state: NodeState::empty(id), info }
    }

    fn summary(members: &[Member]) -> Vec<(u64, bool, Status)> {
        let of = |member: &Member| {
            (member.state.chitchat_id.generation_id, member.info.is_native, member.info.status)
        };
        members.iter().map(of).collect()
    }

    #[test]
    fn the_old_copy_of_a_relayed_run_does_not_return_when_its_keys_have_expired() {
        let mut merger = RunMerger::default();
        let members = || vec![run(2, NEW, Status::Live), run(1, OLD, Status::Dead)];
        let mut earlier = vec![run(1, NEW, Status::Dead)];
        merger.merge("us", members(), &mut earlier);
        assert_eq!(summary(&earlier), [(1, NEW, Status::Dead)]);
        earlier.clear();
        merger.merge("us", members(), &mut earlier);
        assert_eq!(summary(&earlier), []);
        merger.merge("us", vec![run(2, NEW, Status::Live)], &mut earlier);
        assert!(merger.relayed.is_empty());
    }

    #[test]
    fn no_run_of_the_old_cluster_takes_the_place_of_this_node() {
        let members = vec![run(9, OLD, Status::Live), run(2, NEW, Status::Dead)];
        let mut earlier = Vec::new();
        let current = RunMerger::default().merge("node", members, &mut earlier);
        assert_eq!(summary(&current), [(2, NEW, Status::Dead)]);
        assert_eq!(summary(&earlier), [(9, OLD, Status::Dead)]);
    }
}
