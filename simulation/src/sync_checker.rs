//! Checks that, once the network is calm, every node that can be synced is (rule P14).

use chitchat_protocol::JoinStage;

use crate::{Host, HostId, Sim};

impl Host {
    /// Whether its node is ready.
    pub fn is_ready(&self) -> bool {
        self.running().is_ready()
    }

    /// Whether its node is synced.
    pub fn is_synced(&self) -> bool {
        self.running().is_synced()
    }
}

impl Sim {
    /// The hosts whose nodes are not synced, although they can be.
    ///
    /// A node cannot be synced if it has found no peer at its seeds. If the state of a live member
    /// exceeds its limits, it only has to catch up.
    pub fn unsynced(&self) -> Vec<HostId> {
        let is_behind = |host: &Host| {
            let node = host.running();
            let health = node.health(host.clock(self.now));
            let is_oversized = |node_id: &str| {
                let is_gone = host.status_of(node_id).is_some() && !host.lists_live(node_id);
                !is_gone && health[node_id].exceeded_limit.is_some()
            };

            let has_source = host.live() > 1 || node.is_its_only_seed();
            let has_oversized = health.keys().any(|node_id| is_oversized(node_id));
            let expected = if has_oversized { JoinStage::CaughtUp } else { JoinStage::Synced };
            has_source && node.join_stage() < expected
        };

        let unsynced = self.running().filter(|(_, host)| !host.is_synced() && is_behind(host));
        unsynced.map(|(id, _)| id).collect()
    }

    /// Panics unless every node that can be synced is within this many rounds.
    #[track_caller]
    pub fn expect_synced(&mut self, rounds: u32) {
        let limit = self.hosts[0].interval() * rounds;
        let taken = self.run_until(limit, |sim| sim.unsynced().is_empty());
        assert!(taken.is_some(), "hosts {:?} are not synced: {}", self.unsynced(), self.describe());
    }
}
