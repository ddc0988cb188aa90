//! Handles seed addresses that loop back to this node (rule P14).
//!
//! If such an address belongs to another host, it may be this node's public address, or a load
//! balancer with other members behind it. To find out, the node runs a *trial*: a quick series of
//! requests, each over a new connection. It is looking for an *elder*, a member that started long
//! before it. Until the trial ends, the node does not count as its own only seed.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;

use crate::config::Config;
use crate::join::{Inputs, Join, Requests};
use crate::members::Members;
use crate::time::Timestamp;
use crate::tuning::Intervals;

/// The maximum time for which a node avoids an address that has looped its own request back.
///
/// Without a limit, a replayed request could make it ignore its only seed forever. The cost is one
/// message to itself in each such period.
const LOOP_LIFETIME: Intervals = Intervals(20);

/// The cap on [`trial_time`]. A cluster's first node waits for its trial, which a long gossip
/// interval should not prolong.
const MAX_TRIAL: Duration = Duration::from_millis(750);

/// The mean number of requests in a trial on a fast network. A balancer that chooses at random
/// between two backends sends that many to the same one in one of 65,536 cases.
const REQUESTS_PER_TRIAL: u32 = 16;

/// The state of one address's trial.
#[derive(Clone, Copy, Debug)]
enum Trial {
    /// It ends when a request that was sent after `until` is answered or comes back. Time alone
    /// does not end it, because a dead backend can hold up a request for seconds.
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

    /// Returns the addresses whose trials are in progress.
    pub(super) fn open(&self) -> impl Iterator<Item = SocketAddr> {
        self.0.keys().copied().filter(|addr| self.is_open(addr))
    }
}

/// Returns the duration of a trial. It ends between two rounds, so that the node can vouch from the
/// later one.
fn trial_time(config: &Config) -> Duration {
    (config.gossip_interval * 3 / 2).min(MAX_TRIAL)
}

/// What the node has to do after a request has come back to it.
pub(crate) struct Loop {
    /// Until when to avoid the address.
    pub(crate) until: Timestamp,
    /// When to [poll the trials](Join::poll_trials).
    pub(crate) trial_due: Option<Timestamp>,
}

impl Join {
    /// Records that this node received its own request `from` an address, after sending it to
    /// `addr` at `asked_at`.
    ///
    /// The address is then avoided for a while, except by its trial (rule P7).
    pub(crate) fn record_loop(
        &mut self,
        addr: SocketAddr,
        from: SocketAddr,
        asked_at: Timestamp,
        inputs: Inputs<'_>,
        rng: &mut StdRng,
    ) -> Loop {
        let Inputs { config, addresses, now, .. } = inputs;
        let lifetime = LOOP_LIFETIME.of(config.gossip_interval);
        let may_be_balancer = self.seeds.addrs.contains(&addr) && !addresses.is_own_socket(addr);
        if !may_be_balancer {
            return Loop { until: now + lifetime, trial_due: None };
        }

        if !self.catch_up.is_ready() {
            let until = now + trial_time(config);
            self.seeds.trials.0.entry(addr).or_insert(Trial::Open { until });
        }

        // A gateway has to rewrite the source of a packet that it returns to its sender.
        if addresses.host_has(from) {
            self.seeds.proxies.insert(addr);
        }

        self.seeds.search.record_loop(addr);
        let trial_due = self.continue_trial(addr, asked_at, inputs, rng);

        // Add jitter, because a round-robin balancer could keep routing nodes to themselves if they
        // retried in a fixed order.
        Loop { until: now + rng.random_range(lifetime / 2..=lifetime), trial_due }
    }

    /// Returns when the next request of an address's trial is due, or ends the trial.
    ///
    /// Call this when the request sent at `asked_at` has reached any node, including this one.
    pub(in crate::join) fn continue_trial(
        &mut self,
        addr: SocketAddr,
        asked_at: Timestamp,
        inputs: Inputs<'_>,
        rng: &mut StdRng,
    ) -> Option<Timestamp> {
        let trial = self.seeds.trials.0.get_mut(&addr)?;
        if matches!(*trial, Trial::Open { until } if asked_at < until) {
            let mean = trial_time(inputs.config) / REQUESTS_PER_TRIAL;
            Some(inputs.now + rng.random_range(Duration::ZERO..=mean * 2))
        } else {
            *trial = Trial::Ended;
            None
        }
    }

    /// Ends the trials that are no longer needed, and returns the next request of the others.
    pub(crate) fn poll_trials(&mut self, inputs: Inputs<'_>) -> Requests {
        let is_decided = |addr: &SocketAddr| {
            self.catch_up.is_ready() || self.has_led_to_elder(addr, inputs.members) == Some(true)
        };
        let (decided, addrs): (Vec<_>, Vec<_>) = self.seeds.trials.open().partition(is_decided);
        self.seeds.trials.0.extend(decided.into_iter().map(|addr| (addr, Trial::Ended)));

        // Retry if a request is lost.
        let due = (!addrs.is_empty()).then(|| inputs.now + inputs.config.gossip_interval);
        Requests { member: None, addrs, due }
    }

    /// Returns whether the member that last replied at a seed address is an elder, or `None` if
    /// there is none.
    fn has_led_to_elder(&self, addr: &SocketAddr, members: &Members) -> Option<bool> {
        let member = members.get(self.seeds.replied.get(addr)?)?;
        Some(self.catch_up.is_elder(member))
    }

    /// Returns whether trials have shown that all seeds lead only to this node, and to nodes that
    /// have started with it.
    pub(in crate::join) fn have_trials_found_no_elder(&self, inputs: Inputs<'_>) -> bool {
        let trials = &self.seeds.trials;
        let has_led_to_new_node = |addr| {
            trials.0.contains_key(addr)
                && self.has_led_to_elder(addr, inputs.members) == Some(false)
        };

        !trials.0.is_empty()
            && !self.seeds.has_open_trial()
            && self.seeds.others(inputs).all(has_led_to_new_node)
    }
}
