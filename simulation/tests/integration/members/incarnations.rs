//! Random restarts, resumed old processes, and duplicate node ids. All nodes must agree on one
//! incarnation, and logs must not be mixed. The checker knows which incarnation wrote each value,
//! and checks every snapshot.
//!
//! `CHITCHAT_SIM_SEED=n` runs one seed, and `CHITCHAT_SIM_SEEDS=n` changes their number.

use std::collections::BTreeMap;
use std::time::Duration;

use chitchat_protocol::{Event, Incarnation, LinkLimits, NodeStatus};
use chitchat_simulation::{HostId, Links, Sim, for_seeds, quick_or_full, salted, text_of};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

const PEERS: usize = 4;
/// Node ids with two hosts, whose nodes run together or in turn.
const TWINS: usize = 2;

struct Masquerade {
    sim: Sim,
    rng: StdRng,
    runs: u64,
}

impl Masquerade {
    fn new(seed: u64) -> Masquerade {
        let mut rng = StdRng::seed_from_u64(salted(seed ^ 0x1D));
        let few_floors = rng.random_bool(0.3);
        let short_grace = rng.random_bool(0.3);
        let configure = move |config: &mut chitchat_protocol::Config| {
            config.reject_future_generations = false;
            config.marked_for_deletion_grace_period = Duration::from_secs(5);
            if short_grace {
                config.dead_node_grace_period = Some(config.expected_detection_time() * 8);
            }
            if few_floors {
                config.limits.max_removed_nodes = 1;
            }
        };
        let mut sim = Sim::cluster_with(seed, PEERS + TWINS, LinkLimits::default(), configure);
        if let Some(checker) = &mut sim.checker {
            checker.forgetful = few_floors;
        }
        for twin in 0..TWINS {
            let mut config = Sim::config(&format!("node-{}", PEERS + twin));
            configure(&mut config);
            sim.add_host(config, &[0]);
        }
        sim.run_rounds(4);
        Masquerade { sim, rng, runs: 0 }
    }

    /// The two hosts with the same node id.
    fn pair(twin: usize) -> [HostId; 2] {
        [PEERS + twin, PEERS + TWINS + twin]
    }

    fn is_up(&self, host: HostId) -> bool {
        self.sim.host(host).node().is_some()
    }

    fn start(&mut self, host: HostId, known: Incarnation) {
        let generation = known.generation_id;
        let chosen = match self.rng.random_range(0..5) {
            0 => Some(generation.saturating_sub(self.rng.random_range(1..1_000_000))),
            1 => Some(generation),
            2 => Some(generation + self.rng.random_range(1..1_000_000)),
            _ => None,
        };
        self.sim.reconfigure(host, |config| config.generation_id = chosen);
        self.sim.start(host);
        self.runs += 1;
        for key in ["a", "b", "c"] {
            if self.rng.random_bool(0.7) {
                self.sim.set(host, key, &format!("run {}", self.runs));
            }
        }
        let own = format!("only-of-{}", self.runs);
        self.sim.set(host, &own, &own);
    }

    fn step(&mut self, longest: Duration) {
        let pair = Masquerade::pair(self.rng.random_range(0..TWINS));
        let [one, other] = if self.rng.random_bool(0.5) { pair } else { [pair[1], pair[0]] };
        let known = self
            .sim
            .host(0)
            .state_of(self.sim.host(one).node_id())
            .map_or(Incarnation::default(), |state| state.incarnation());
        match self.rng.random_range(0..12) {
            // A restart on the same host or the other one.
            0..=3 if self.is_up(one) => {
                self.sim.kill(one);
                let pause = self.rng.random_range(Duration::ZERO..longest);
                self.sim.run_for(pause);
                let place =
                    if self.is_up(other) || self.rng.random_bool(0.5) { one } else { other };
                self.start(place, known);
            }
            // The old process is suspended, a new one starts, and the old one resumes.
            4 | 5 if self.is_up(one) && !self.is_up(other) => {
                let pause = self.rng.random_range(Duration::from_millis(100)..longest);
                self.sim.stop_for(one, pause);
                self.sim.run_for(pause / 2);
                self.start(other, known);
            }
            // Both at the same time.
            6 if !self.is_up(other) => self.start(other, known),
            7 | 8 if self.is_up(one) && self.is_up(other) => self.sim.kill(one),
            9 => {
                self.sim.links.loss = self.rng.random_range(0.0..0.4);
                let delay = Duration::from_millis(self.rng.random_range(1..800));
                self.sim.links.delay = Duration::from_micros(100)..delay;
            }
            10 => {
                let hosts: Vec<HostId> = (0..PEERS + 2 * TWINS).collect();
                let some: Vec<HostId> = hosts.sample(&mut self.rng, 3).copied().collect();
                let rest: Vec<HostId> =
                    hosts.into_iter().filter(|host| !some.contains(host)).collect();
                self.sim.links.partition(&some, &rest);
            }
            11 => self.sim.links.heal(),
            _ => {}
        }
        for host in 0..PEERS + 2 * TWINS {
            if self.is_up(host) && self.rng.random_bool(0.3) {
                self.runs += 1;
                self.sim.set(host, "a", &format!("write {}", self.runs));
            }
        }
        let pause = self.rng.random_range(Duration::from_millis(50)..Duration::from_secs(4));
        self.sim.run_for(pause);
    }

    /// After the last fault, each node id has one process.
    fn settle(&mut self) {
        self.sim.links = Links::default();
        for twin in 0..TWINS {
            let [one, other] = Masquerade::pair(twin);
            match (self.is_up(one), self.is_up(other)) {
                (true, true) => {
                    let loser = if self.rng.random_bool(0.5) { one } else { other };
                    self.sim.kill(loser);
                }
                (false, false) => self.start(one, Incarnation::default()),
                _ => {}
            }
        }
        self.sim.run_for(Duration::from_secs(40));
    }
}

#[test]
fn whatever_restarts_everybody_converges_on_one_incarnation_of_each_node() {
    // Also rules C1 to C4.
    for_seeds(150, |seed| {
        let mut play = Masquerade::new(seed);
        let longest = [2, 6, 45][usize::try_from(seed % 3).expect("small")];
        for _ in 0..play.rng.random_range(3..9) {
            play.step(Duration::from_secs(longest));
        }
        play.settle();
        let sim = &mut play.sim;
        let limit = sim.host(0).interval() * 40;
        if sim.run_until(limit, |sim| sim.all_see_all() && sim.all_equal()).is_none() {
            panic!("no agreement 120 rounds after the last fault: {}", sim.describe());
        }
        // The nodes must still agree, and keep their identities.
        let identities = |sim: &Sim| -> BTreeMap<HostId, Incarnation> {
            sim.running().map(|(id, host)| (id, host.running().incarnation())).collect()
        };
        let before = identities(sim);
        sim.run_rounds(30);
        assert_eq!(identities(sim), before, "{}", sim.describe());
        assert!(sim.all_see_all() && sim.all_equal(), "{}", sim.describe());
    });
}

#[test]
fn two_processes_under_one_id_settle_who_speaks_and_the_other_follows_its_end() {
    // Rule C3: one process stops gossiping and reports that. It resumes when the other one is gone.
    for_seeds(20, |seed| {
        let mut sim = Sim::cluster(seed, 5);
        let twin = sim.add_host(Sim::config("node-4"), &[0]);
        sim.run_rounds(20);
        sim.set(4, "who", "first");
        sim.start(twin);
        sim.set(twin, "who", "twin");
        // After some rounds, the identities must not change any more.
        sim.run_rounds(20);
        let view = |sim: &Sim| -> Vec<Incarnation> {
            let seen = (0..4).filter_map(|host| sim.host(host).state_of("node-4"));
            seen.map(|state| state.incarnation()).collect()
        };
        let settled = view(&sim);
        assert_eq!(settled.len(), 4);
        assert!(settled.iter().all(|other| *other == settled[0]), "{}", sim.describe());
        for _ in 0..60 {
            sim.run_rounds(1);
            assert_eq!(view(&sim), settled, "it goes on: {}", sim.describe());
            assert!(sim.host(0).lists_live("node-4"));
        }
        let speaker = if sim.host(4).running().incarnation() == settled[0] { 4 } else { twin };
        let silent = if speaker == 4 { twin } else { 4 };
        assert_eq!(sim.host(speaker).running().incarnation(), settled[0]);
        let conflict = |sim: &Sim, host: HostId| {
            sim.host(host).notices.iter().any(|(_, notice)| {
                matches!(notice, chitchat_protocol::Notice::IdentityConflict { .. })
            })
        };
        assert!(conflict(&sim, silent), "the one that yields says so");
        sim.kill(speaker);
        let word = if silent == 4 { "first" } else { "twin" };
        sim.expect_within(30, "the yielding process gossips again", |sim| {
            sim.all_have(0..4, "node-4", "who", Some(word)) && sim.all_see_all()
        });
    });
}

#[test]
fn a_silenced_duplicate_shows_itself_as_one_and_is_itself_again_when_the_other_is_gone() {
    // It must not list itself as alive and continue to serve.
    let mut sim = Sim::cluster(3, 4);
    let twin = sim.add_host(Sim::config("node-3"), &[0]);
    sim.run_rounds(20);
    sim.start(twin);
    sim.expect_within(10, "the older process is silenced", |sim| {
        sim.host(3).status_of("node-3") == Some(NodeStatus::Duplicate)
    });
    assert!(!sim.host(3).lists_live("node-3"));
    assert_eq!(sim.host(3).live(), 3, "it goes on to watch the others");
    assert_eq!(sim.host(twin).live(), 4);
    let silenced = sim.host(3).running().id();
    let events = |sim: &Sim, host: HostId| sim.host(host).times_of(is_duplicate).len();
    assert_eq!((events(&sim, 3), events(&sim, 0), events(&sim, twin)), (1, 0, 0));
    for _ in 0..40 {
        sim.run_rounds(1);
        assert_eq!(sim.host(3).status_of("node-3"), Some(NodeStatus::Duplicate));
        assert!(sim.host(0).lists_live("node-3"), "the other process is the node now");
    }
    sim.kill(twin);
    sim.expect_within(15, "it is itself again", |sim| sim.all_see_all());
    assert!(sim.host(3).running().id() > silenced, "as a later generation");
}

fn is_duplicate(event: &Event) -> bool {
    matches!(event, Event::Duplicate { id } if &*id.node_id == "node-3")
}

/// Machines without a battery for their clock know the time only after they have asked the network.
#[test]
fn a_node_whose_clock_was_wrong_at_the_start_finds_the_others_when_it_is_right() {
    let mut sim = Sim::cluster(1, 3);
    sim.expect_within(8, "all see all", Sim::all_see_all);
    let late = sim.add_host(Sim::config("late"), &[0]);
    let days = 10 * 24 * 3_600 * 1_000;
    sim.wall_clock_ms -= days;
    sim.start(late);
    sim.run_rounds(20);
    assert_eq!(sim.host(late).live(), 1, "the others seem to come from the future");
    sim.wall_clock_ms += days;
    let wall_clock_ms = sim.wall_clock();
    sim.with(late, |node, now| node.set_wall_clock(wall_clock_ms, now));
    sim.expect_within(20, "all see all", Sim::all_see_all);
}

/// Its log does not fit into one message, so nodes have only a part of it for a while.
#[test]
fn the_former_run_of_a_node_does_not_return_while_the_state_of_the_new_one_arrives() {
    for seed in 0..quick_or_full(4, 100) {
        let mut sim = Sim::cluster(seed, 20);
        let write = |sim: &mut Sim| {
            (0..40).for_each(|key| sim.set(19, &format!("key-{key}"), &text_of(100, key)));
        };
        write(&mut sim);
        sim.expect_within(20, "all have it", Sim::all_equal);
        let former = sim.host(19).running().incarnation();
        sim.links.loss = 0.3;
        sim.links.delay = Duration::from_millis(1)..Duration::from_millis(150);
        sim.kill(19);
        let begin = sim.now();
        sim.start(19);
        write(&mut sim);
        sim.run_rounds(10);
        let is_return =
            |it: &Event| matches!(it, Event::Joined { state } if state.incarnation() == former);
        for host in 0..19 {
            let returns = sim.host(host).times_of(is_return);
            assert!(returns.iter().all(|at| *at < begin), "seed {seed}, host {host}");
        }
    }
}

const TWO_DAYS_MS: u64 = 2 * 24 * 3_600 * 1_000;

/// Two such nodes accept each other at first, and have to drop each other's old generation.
#[test]
fn nodes_whose_clocks_were_ahead_at_the_start_join_when_they_are_corrected() {
    for count in 1..=3 {
        let mut sim = Sim::cluster(1, 3);
        sim.expect_within(8, "all see all", Sim::all_see_all);
        // The checker requires generations to grow, and this is the one exception.
        sim.checker = None;
        sim.wall_clock_ms += TWO_DAYS_MS;
        let mut hosts = vec![0];
        for number in 0..count {
            let host = sim.add_host(Sim::config(&format!("ahead-{number}")), &hosts);
            sim.start(host);
            sim.set(host, "role", "indexer");
            hosts.push(host);
        }
        sim.run_rounds(20);
        assert_eq!(sim.host(0).live(), 3, "their generations are rejected");
        sim.wall_clock_ms -= TWO_DAYS_MS;
        for _ in 0..40 {
            let wall_clock_ms = sim.wall_clock();
            for host in &hosts {
                sim.with(*host, |node, now| node.set_wall_clock(wall_clock_ms, now));
            }
            sim.run_rounds(1);
        }
        assert!(sim.all_see_all() && sim.all_equal(), "{count} nodes");
    }
}

#[test]
fn a_member_whose_clock_falls_behind_keeps_its_generation() {
    let mut sim = Sim::cluster(1, 3);
    sim.expect_within(8, "all see all", Sim::all_see_all);
    let (id, wall_clock_ms) = (sim.host(1).running().id(), sim.wall_clock() - TWO_DAYS_MS);
    sim.with(1, |node, now| node.set_wall_clock(wall_clock_ms, now));
    sim.run_rounds(4);
    assert_eq!(sim.host(1).running().id(), id);
}

/// Only a direct exchange tells a node of its earlier run. Hearsay of the lower generation could be
/// a replay.
#[test]
fn a_lower_generation_stays_hidden_from_the_only_node_that_remembers_it_until_they_meet() {
    let mut sim = Sim::cluster_with(1, 3, LinkLimits::default(), |config| {
        config.dead_node_grace_period = Some(Duration::from_mins(1));
    });
    sim.expect_within(20, "all see all", Sim::all_see_all);
    sim.links.partition(&[1], &[2]);
    sim.kill(0);
    sim.kill(1);
    sim.expect_within(140, "both are removed", |sim| sim.host(2).snapshot().len() == 1);
    sim.start(0);
    sim.start_as(1, 1);
    sim.run_rounds(40);
    assert_eq!([0, 1, 2].map(|host| sim.host(host).live()), [3, 3, 2]);
    sim.links.heal();
    sim.expect_within(240, "all see all", |sim| sim.all_see_all() && sim.all_equal());
}
