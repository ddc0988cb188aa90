//! Seed addresses that lead back to this node (rule P14).
//!
//! If such an address belongs to another host, it may be this node's public address, or a load
//! balancer that has running members behind it too. So it gets a *trial*: a quick series of requests,
//! each over a new connection. Until that ends, the node does not count as its own only seed.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use rand::RngExt;

use crate::config::Config;
use crate::node::exchange::Purpose;
use crate::node::timers::Timer;
use crate::node::{Node, Target};
use crate::time::Timestamp;
use crate::tuning::LOOP_LIFETIME;

/// A first node waits for its trial, so a long gossip interval must not prolong that.
const MAX_TRIAL: Duration = Duration::from_millis(750);
/// The mean number of requests in a trial on a fast network. A balancer that chooses at random
/// between two backends sends that many to the same one in one of 65,536 cases.
const REQUESTS_PER_TRIAL: u32 = 16;

#[derive(Clone, Copy, Debug)]
enum Trial {
    /// It ends when a request that was sent after `until` is answered or comes back. Time alone does
    /// not end it, because a dead backend can hold up a request for seconds.
    Open {
        until: Timestamp,
    },
    Ended,
}

/// The trials of the seed addresses. Each address gets at most one.
#[derive(Clone, Debug, Default)]
pub(super) struct Trials(BTreeMap<SocketAddr, Trial>);

impl Trials {
    pub(super) fn retain(&mut self, keep: impl Fn(&SocketAddr) -> bool) {
        self.0.retain(|addr, _| keep(addr));
    }

    pub(super) fn is_open(&self, addr: &SocketAddr) -> bool {
        matches!(self.0.get(addr), Some(Trial::Open { .. }))
    }

    pub(super) fn open(&self) -> impl Iterator<Item = SocketAddr> {
        self.0.keys().copied().filter(|addr| self.is_open(addr))
    }
}

/// A trial ends between two rounds, so that the second one can bootstrap a cluster.
fn trial_time(config: &Config) -> Duration {
    (config.gossip_interval * 3 / 2).min(MAX_TRIAL)
}

impl Node {
    /// A request that this node sent to `addr` at `asked_at` has come back.
    pub(in crate::node) fn record_loop(&mut self, addr: SocketAddr, asked_at: Timestamp) {
        let mut lifetime = LOOP_LIFETIME.of(self.config.gossip_interval);
        if self.seeds.addrs.contains(&addr) && !self.own.addresses.is_own_socket(addr) {
            if !self.is_synced() {
                let until = self.now + trial_time(&self.config);
                self.seeds.trials.0.entry(addr).or_insert(Trial::Open { until });
            }
            self.seeds.search.record_loop(addr, &self.config.node_id);
            self.continue_trial(addr, asked_at);
            // A round-robin balancer could send nodes that retry in a fixed order to themselves for
            // ever.
            lifetime = self.rng.random_range(lifetime / 2..=lifetime);
        }
        self.own.addresses.learn_loop(addr, self.now + lifetime);
    }

    /// A request that this node sent to `addr` at `asked_at` has reached a node, perhaps this one.
    pub(in crate::node) fn continue_trial(&mut self, addr: SocketAddr, asked_at: Timestamp) {
        let Some(trial) = self.seeds.trials.0.get_mut(&addr) else { return };
        if matches!(*trial, Trial::Open { until } if asked_at < until) {
            let mean = trial_time(&self.config) / REQUESTS_PER_TRIAL;
            let pause = self.rng.random_range(Duration::ZERO..=mean * 2);
            self.timers.lower(Timer::Trial, self.now + pause);
        } else {
            *trial = Trial::Ended;
        }
    }

    /// Sends the next request of each open trial.
    pub(in crate::node) fn ask_seeds_on_trial(&mut self) {
        for addr in Vec::from_iter(self.seeds.trials.open()) {
            if self.is_synced() || self.has_led_to_elder(&addr) == Some(true) {
                self.seeds.trials.0.insert(addr, Trial::Ended);
                continue;
            }
            self.gossip_with(Target::addr(addr), Purpose::Round);
            // The request may be lost.
            self.timers.set(Timer::Trial, self.now + self.config.gossip_interval);
        }
    }

    /// Whether the member that last replied at a seed address is an elder; `None` if there is none.
    fn has_led_to_elder(&self, addr: &SocketAddr) -> Option<bool> {
        let member = self.members.get(self.seeds.replied.get(addr)?)?;
        Some(self.catch_up.is_elder(member))
    }

    /// Whether trials have shown that all seeds lead only to this node, and to nodes that have
    /// started with it.
    pub(in crate::node) fn have_trials_found_no_elder(&self) -> bool {
        let trials = &self.seeds.trials;
        let has_led_to_new_node =
            |addr| trials.0.contains_key(addr) && self.has_led_to_elder(addr) == Some(false);
        !trials.0.is_empty()
            && !self.seeds.has_open_trial()
            && self.view().other_seeds(&self.seeds).all(has_led_to_new_node)
    }
}
