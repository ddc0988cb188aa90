//! Nodes start at random times on busy hosts, and some leave, crash or restart early (rule P14).

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Duration;

use chitchat_protocol::{SeedFacts, Timestamp};
use chitchat_simulation::{HostId, Links, Sim, for_seeds, quick_or_full, salted};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use crate::harness::{MS, SECOND};

/// All starts and failures happen within this time, after which the network is calm.
const ROUGH_TIME: Duration = Duration::from_secs(14);
/// A member that has started this much earlier than a node is its elder.
const ELDER_LEAD: Duration = Duration::from_secs(3);
/// Six gossip intervals, for which a new cluster waits for a running one.
const BOOTSTRAP_WAIT: Duration = Duration::from_secs(3);
/// The minute for which a node waits for a lost elder, and the time to notice that loss.
const LONGEST_WAIT: Duration = Duration::from_secs(70);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Stays,
    Restarts,
    Leaves,
    /// Its port is closed afterwards.
    Crashes,
    FallsSilent,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Action {
    Start,
    Leave,
    Crash,
    FallSilent,
}

struct Case {
    sim: Sim,
    rng: StdRng,
    /// The first hosts are the seeds of all.
    seeds: usize,
    fates: Vec<Fate>,
    /// The remaining actions, latest first.
    actions: Vec<(Timestamp, HostId, Action)>,
    started_at: Vec<Timestamp>,
    /// The hosts that refuse messages.
    closed: BTreeSet<HostId>,
    /// The hosts whose view has been checked since their last start.
    checked: BTreeSet<HostId>,
    /// The hosts that some node did not know when it was synced, although it had waited for elders.
    missed_at_bootstrap: BTreeSet<HostId>,
    /// Whether one of the exceptions of rule P14 has applied, which must be rare.
    is_exception: bool,
}

impl Case {
    fn new(seed: u64) -> Case {
        let mut rng = StdRng::seed_from_u64(salted(seed));
        let (hosts, seeds) = (rng.random_range(3..=8), rng.random_range(1..=3));
        let mut sim = Sim::new(seed);
        sim.links.delay = MS..rng.random_range(2..300) * MS;

        let (mut fates, mut actions) = (Vec::new(), Vec::new());
        for host in 0..hosts {
            sim.add_host(Sim::config(&format!("node-{host}")), &Vec::from_iter(0..seeds));

            // One seed remains, because a node that reaches none waits forever.
            let all = [Fate::Stays, Fate::Restarts, Fate::Leaves, Fate::Crashes, Fate::FallsSilent];
            let possible = if host == 0 { &all[..2] } else { &all };
            let drawn = *possible.choose(&mut rng).expect("a fate");
            let fate = if rng.random_bool(0.3) { Fate::Stays } else { drawn };

            let start = sim.now() + rng.random_range(0..7_000) * MS;
            let end = start + rng.random_range(20..5_000) * MS;
            let restart = end + rng.random_range(20..1_500) * MS;
            let later = match fate {
                Fate::Stays => vec![],
                Fate::Restarts => vec![(end, host, Action::Crash), (restart, host, Action::Start)],
                Fate::Leaves => vec![(end, host, Action::Leave)],
                Fate::Crashes => vec![(end, host, Action::Crash)],
                Fate::FallsSilent => vec![(end, host, Action::FallSilent)],
            };
            actions.push((start, host, Action::Start));
            actions.extend(later);
            fates.push(fate);
        }
        actions.sort_by(|a, b| b.cmp(a));

        // Before its first start, a host may be up already.
        let closed: BTreeSet<_> = (0..hosts).filter(|_| rng.random_bool(0.5)).collect();
        closed.iter().for_each(|host| sim.kill_process(*host));

        Case {
            sim,
            rng,
            seeds,
            fates,
            actions,
            started_at: vec![Timestamp::MAX; hosts],
            closed,
            checked: BTreeSet::new(),
            missed_at_bootstrap: BTreeSet::new(),
            is_exception: false,
        }
    }

    fn running(&self) -> Vec<HostId> {
        self.sim.running().map(|(host, _)| host).collect()
    }

    fn perform(&mut self, host: HostId, action: Action) {
        self.sim.note(|| format!("{action:?} of host {host}"));
        match action {
            Action::Start => {
                self.sim.start(host);
                self.started_at[host] = self.sim.now();
                self.closed.remove(&host);
                self.checked.remove(&host);
            }
            Action::Leave => self.sim.with(host, |node, now| node.leave(now)),
            Action::Crash => {
                self.sim.kill_process(host);
                self.closed.insert(host);
            }
            Action::FallSilent => self.sim.kill(host),
        }
        self.report_closed_seeds();
    }

    /// Does what a driver does when its transport reports a closed port.
    fn report_closed_seeds(&mut self) {
        let mut facts = SeedFacts::default();
        facts.closed = self.closed.range(..self.seeds).copied().map(Sim::addr_of).collect();

        for host in self.running() {
            self.sim.with(host, |node, _| {
                node.set_optional_seed_addrs(facts.closed.iter().copied().collect());
                node.set_seed_facts(facts.clone());
            });
        }
    }

    fn pause_some_hosts(&mut self) {
        for host in self.running() {
            if !self.sim.is_stopped(host) && self.rng.random_bool(0.02) {
                self.sim.stop_for(host, self.rng.random_range(0..600) * MS);
            }
        }
    }

    fn step(&mut self) {
        let now = self.sim.now();
        while let Some((_, host, action)) = self.actions.pop_if(|(at, ..)| *at <= now) {
            self.perform(host, action);
        }
        self.sim.run_for(10 * MS);

        for host in self.running() {
            if self.sim.host(host).is_synced() && !self.checked.contains(&host) {
                self.check_view(host);
                self.checked.insert(host);
            }
            if self.sim.host(host).running().leave_outcome().is_some() {
                self.perform(host, Action::Crash);
            }
        }
    }

    /// Checks that a node that has just been synced lists each elder that runs throughout.
    ///
    /// The exception is an elder that has not reached the node that bootstrapped its cluster in time.
    fn check_view(&mut self, host: HostId) {
        let is_missing =
            |other: &HostId| self.fates[*other] == Fate::Stays && !self.lists(host, *other);
        let missing: Vec<HostId> = (0..self.fates.len()).filter(is_missing).collect();
        let has_waited = self.sim.now().since(self.started_at[host]) >= BOOTSTRAP_WAIT;
        if has_waited {
            self.missed_at_bootstrap.extend(&missing);
        }

        for other in missing {
            let is_elder = self.is_elder(other, host);
            self.is_exception |= is_elder;
            assert!(
                !is_elder || self.missed_at_bootstrap.contains(&other),
                "host {host} is synced without host {other} at {}{}",
                self.sim.now(),
                self.sim.trace()
            );
        }
    }

    fn lists(&self, host: HostId, other: HostId) -> bool {
        self.sim.host(host).status_of(self.sim.host(other).node_id()).is_some()
    }

    fn is_elder(&self, other: HostId, host: HostId) -> bool {
        self.started_at[other] <= self.started_at[host] - ELDER_LEAD
    }

    /// Whether a node is alone, and has never met a seed that is silent. It cannot tell whether that
    /// seed's cluster is running, so it has to keep waiting.
    fn awaits_unknown_seed(&self, host: HostId) -> bool {
        let mut silent = (0..self.seeds).filter(|seed| self.fates[*seed] == Fate::FallsSilent);
        self.running() == [host] && silent.any(|seed| !self.lists(host, seed))
    }

    /// Whether a node is alone, and may have heard of a member whose state it has never received.
    fn awaits_lost_state(&self, host: HostId) -> bool {
        self.running() == [host] && (0..self.fates.len()).any(|other| !self.lists(host, other))
    }

    fn unsynced(&self) -> Option<HostId> {
        let mut unchecked = self.running().into_iter().filter(|host| !self.checked.contains(host));
        unchecked.find(|host| !self.awaits_unknown_seed(*host))
    }

    fn has_elder_fallen_silent(&self) -> bool {
        let mut silent = (0..self.fates.len()).filter(|it| self.fates[*it] == Fate::FallsSilent);
        silent.any(|other| self.running().into_iter().any(|host| self.is_elder(other, host)))
    }
}

#[test]
fn every_node_is_synced_soon_after_the_calm_and_only_with_its_elders() {
    let outcomes = Mutex::new(Vec::new());

    // The quick run takes a tenth of this number.
    for_seeds(quick_or_full(300, 1_000), |seed| {
        let mut case = Case::new(seed);
        let calm_at = case.sim.now() + ROUGH_TIME;
        while case.sim.now() < calm_at {
            case.pause_some_hosts();
            case.step();
        }

        case.sim.links = Links::default();
        let usual_time = if case.has_elder_fallen_silent() { LONGEST_WAIT } else { 30 * SECOND };
        while let Some(host) = case.unsynced() {
            // A node also waits that long for a member that only seemed older, or has restarted.
            let waited = case.sim.now().since(calm_at);
            case.is_exception |= waited >= usual_time;
            if waited >= LONGEST_WAIT && case.awaits_lost_state(host) {
                break;
            }

            assert!(
                waited < LONGEST_WAIT,
                "host {host} is not synced, with {} seeds: {}",
                case.seeds,
                case.sim.describe()
            );
            case.step();
        }

        outcomes.lock().unwrap().push(case.is_exception.then_some(seed));
    });

    // They occur in about one of 500 runs.
    let outcomes = outcomes.into_inner().unwrap();
    let exceptions: Vec<u64> = outcomes.iter().flatten().copied().collect();
    assert!(exceptions.len() <= 1 + outcomes.len() / 100, "exceptions with seeds {exceptions:?}");
}
