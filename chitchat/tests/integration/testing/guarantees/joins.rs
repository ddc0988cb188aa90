//! `synced()` returns only with the state of the cluster.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use chitchat::{ChitchatId, ClusterStateSnapshot, NodeStatus};

use super::harness::{DETECTION, Harness, PACE, Run, SEEDS, version_at};

/// A node that meets no running cluster in this time may take its cluster for new, and so may one
/// that has waited for a minute.
pub(super) const FOUNDING: Duration = Duration::from_secs(3);
pub(super) const LONGEST_JOIN: Duration = Duration::from_mins(1);

/// The snapshot of a synced seed, with the index of its run.
type SeedView = (usize, Arc<ClusterStateSnapshot>);

#[derive(Default)]
pub(super) struct Joins {
    /// The nodes that are not synced yet, by host.
    open: BTreeMap<usize, Join>,
    /// What the seeds have seen, oldest first.
    seed_views: VecDeque<(Duration, SeedView)>,
}

struct Join {
    started_at: Duration,
    /// The versions that all synced nodes had at its start.
    common: Vec<(ChitchatId, u64)>,
    /// What each seed had so long before the start that the others have it too, or list that seed as
    /// dead.
    seed_views: BTreeMap<usize, Arc<ClusterStateSnapshot>>,
    has_met_cluster: bool,
    /// The node may have founded a second cluster, so its `synced()` promises nothing.
    may_have_split: bool,
}

impl Joins {
    pub(super) fn record_end(&mut self, host: usize) {
        self.open.remove(&host);
    }

    /// A node may have founded a second cluster. Those that have joined it lack what it lacks.
    fn record_split(&mut self, view: &ClusterStateSnapshot, has_joined_it: impl Fn(usize) -> bool) {
        for (_, join) in self.open.iter_mut().filter(|(host, _)| has_joined_it(**host)) {
            join.common.retain(|(id, _)| version_at(view, id).is_some());
        }
    }
}

impl Harness<'_> {
    pub(super) fn record_join(&mut self, host: usize) {
        let synced: Vec<_> = self.running().filter(|run| run.node.is_synced()).collect();
        let least_version = |id: ChitchatId| {
            let versions = synced.iter().map(|run| version_at(&run.node.snapshot(), &id));
            Some((id.clone(), versions.min()??))
        };
        let common = self.running().map(|run| run.node.id()).filter_map(least_version).collect();
        let (started_at, age) = (self.now(), DETECTION + self.transfer_time());
        let views = self.joins.seed_views.iter().filter(|(at, _)| *at + age <= started_at);
        let seed_views = views.map(|(_, view)| view.clone()).collect();
        let join =
            Join { started_at, common, seed_views, has_met_cluster: false, may_have_split: false };
        self.joins.open.insert(host, join);
    }

    pub(super) fn check_join(&mut self, host: usize) -> Result<(), String> {
        let (node, now) = (self.cluster.node(host), self.now());
        let Some(join) = self.joins.open.get(&host) else {
            let index = self.runs.iter().rposition(|run| run.host == host).expect("it runs");
            if host < SEEDS.len() {
                self.joins.seed_views.push_back((now, (index, node.snapshot())));
            }
            return Ok(());
        };
        let (time, age) = (join.started_at..now, now - join.started_at);
        let is_within_reach =
            |run: &Run| run.stays(&time) && self.faults.is_clear(host, run.host, &time);
        let shows_cluster = |run: &Run| {
            let is_known = matches!(node.node_health(&*run.node.id().node_id), Ok(Some(_)));
            run.stay.start + FOUNDING * 2 < time.start
                && (is_known && age < FOUNDING - PACE
                    || run.host < SEEDS.len() && is_within_reach(run) && age >= FOUNDING - PACE)
        };
        let has_met_cluster = join.has_met_cluster || self.running().any(shows_cluster);
        let may_have_split =
            join.may_have_split || age >= if has_met_cluster { LONGEST_JOIN } else { FOUNDING };
        let synced = self.cluster.app(host).synced.get();
        let exemption = if join.started_at < FOUNDING {
            "first start: the cluster is new"
        } else {
            "join: it may take its cluster for new"
        };
        if let Some(snapshot) = synced
            && !self.exemptions.count(exemption, may_have_split)
        {
            let seeds =
                join.seed_views.iter().filter(|(seed, _)| is_within_reach(&self.runs[**seed]));
            let of_seeds = seeds.flat_map(|(_, view)| view.nodes());
            let of_seeds = of_seeds.map(|state| (state.id().clone(), state.max_version()));
            for (id, version) in join.common.iter().cloned().chain(of_seeds) {
                let runs = self.running().any(|run| run.node.id() == id && !run.is_forgotten);
                if runs && version_at(snapshot, &id) < Some(version) {
                    return Err(format!(
                        "synced too early: node-{host}, without {id} at {version}"
                    ));
                }
            }
            for seed in self.running().filter(|run| run.host < SEEDS.len() && is_within_reach(run))
            {
                let id = seed.node.id();
                if snapshot.with_status(NodeStatus::Dead).any(|state| *state.id() == id) {
                    return Err(format!("synced too early: node-{host}, with {id} as dead"));
                }
            }
        }
        if let Some(snapshot) = synced {
            self.joins.open.remove(&host);
            if may_have_split {
                let is_member =
                    |other| version_at(snapshot, &self.cluster.node(other).id()).is_some();
                self.joins.record_split(snapshot, is_member);
            }
        } else if let Some(join) = self.joins.open.get_mut(&host) {
            join.has_met_cluster = has_met_cluster;
            join.may_have_split = may_have_split;
        }
        Ok(())
    }
}
