//! Schedules that check which of several working connections a pair of nodes keeps.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::checks::Check;
use super::network::{Endpoint, FAMILIES};
use super::port::Port;
use super::salt::salted;
use super::schedule::{Carriers, Change, Expected, Schedule, Step, millis, pick};
use super::{SECOND, check_seeds, run};

/// Long enough for a duplicate to drain, and for one more dial to replace the survivor.
const SETTLING: Duration = Duration::from_secs(20);

/// Builds a schedule for two nodes.
struct Script {
    rng: StdRng,
    schedule: Schedule,
    /// The family over which the nodes connect at first.
    first: usize,
    second: usize,
}

impl Script {
    /// Connects the nodes over a random family. The arguments are one-way latencies.
    fn new(seed: u64, first_millis: u64, second_millis: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(salted(seed));
        let first = rng.random_range(0..FAMILIES);
        let second = 1 - first;
        let mut latencies = [first_millis, second_millis].map(Duration::from_millis);
        latencies.swap(0, first);

        let carriers = pick(&mut rng, &[Carriers::PreferredOnly, Carriers::Both]);
        let stagger = millis(&mut rng, &[0..1, 1..250]);
        let schedule = Schedule { carriers, nodes: 2, latencies, stagger, steps: Vec::new() };
        let mut script = Self { rng, schedule, first, second };

        script.set_family(second, Port::Silent);
        // After a restart, either node may be the one that has dialled.
        script.restart_any();
        script.wait(SETTLING);
        script.set_family(second, Port::Open);
        script
    }

    fn push(&mut self, change: Change, pause: Duration) {
        let jitter = self.rng.random_range(0.5..1.0);
        self.schedule.steps.push(Step { change, jitter, pause, expected: None });
    }

    fn wait(&mut self, pause: Duration) {
        self.schedule.steps.last_mut().unwrap().pause += pause;
    }

    fn expect_after(&mut self, pause: Duration, expected: Expected) {
        self.wait(pause);
        self.schedule.steps.last_mut().unwrap().expected = Some(expected);
    }

    fn set_family(&mut self, family: usize, port: Port) {
        for node in 0..self.schedule.nodes {
            for &carrier in self.schedule.carriers.list() {
                self.push(
                    Change::SetPort(Endpoint { node, family }, carrier, port),
                    Duration::ZERO,
                );
            }
        }
    }

    fn restart_any(&mut self) {
        let node = self.rng.random_range(0..2);
        let downtime = millis(&mut self.rng, &[1..500, 500..6_000]);
        self.push(Change::Crash(node), downtime);
        self.push(Change::Restart, Duration::ZERO);
    }

    /// Lets one node dial a bare address of the other, or both at about the same time.
    fn contact(&mut self, family: usize, is_fresh: bool) {
        for &from in pick::<&[usize]>(&mut self.rng, &[&[0], &[1], &[0, 1], &[1, 0]]) {
            let seed = Endpoint { node: 1 - from, family };
            let pause = millis(&mut self.rng, &[0..1, 1..400]);
            self.push(Change::ContactSeed { from, seed, is_fresh }, pause);
        }
    }

    fn test_second_family(&mut self) {
        self.contact(self.second, false);
    }
}

#[test]
fn a_slower_family_is_used_only_while_the_faster_one_is_broken() {
    check_seeds(40, |seed| {
        let mut script = Script::new(seed, 10, 70);
        script.test_second_family();
        script.expect_after(SECOND * 7, Expected::Family(script.first));

        let port = pick(&mut script.rng, &[Port::Silent, Port::Closed]);
        script.set_family(script.first, port);
        script.expect_after(SETTLING, Expected::Family(script.second));
        script.schedule
    });
}

#[test]
fn a_clearly_faster_family_takes_over() {
    check_seeds(40, |seed| {
        let mut script = Script::new(seed, 70, 10);
        script.test_second_family();
        script.expect_after(SETTLING, Expected::Family(script.second));
        script.schedule
    });
}

#[test]
fn a_similar_family_does_not_take_over() {
    check_seeds(40, |seed| {
        let mut script = Script::new(seed, 30, 25 + seed % 10);
        script.test_second_family();
        script.expect_after(SECOND * 7, Expected::Family(script.first));
        script.schedule
    });
}

#[test]
fn nodes_return_to_the_faster_family_after_a_restart() {
    check_seeds(40, |seed| {
        let mut script = Script::new(seed, 10, 70);
        script.test_second_family();
        script.wait(SETTLING);
        script.restart_any();
        script.expect_after(SETTLING * 2, Expected::Family(script.first));
        script.schedule
    });
}

#[test]
fn a_faster_family_that_only_completes_handshakes_is_not_retried_continuously() {
    check_seeds(30, |seed| {
        let mut script = Script::new(seed, 10, 70);
        script.test_second_family();
        script.wait(SETTLING);
        script.set_family(script.first, Port::Stalls);
        script.expect_after(SETTLING * 2, Expected::Family(script.second));
        Schedule { carriers: Carriers::PreferredOnly, ..script.schedule }
    });
}

#[test]
fn a_move_to_a_slower_network_of_another_family_replaces_the_connection() {
    check_seeds(30, |seed| {
        let mut script = Script::new(seed, 10, 70);
        script.push(Change::MoveTo(script.second), SECOND);
        script.test_second_family();
        script.expect_after(SETTLING, Expected::Family(script.second));
        script.schedule
    });
}

#[test]
fn a_temporary_port_is_used_until_the_listening_port_works() {
    check_seeds(40, |seed| {
        let mut script = Script::new(seed, 10, 10);
        script.push(Change::StickFlows(0), SECOND * 5);
        script.contact(script.first, true);
        // A node repeats its request, which is lost if the broken connection is still open.
        script.wait(SECOND * 2);
        script.contact(script.first, true);
        script.expect_after(SECOND * 5, Expected::TemporaryPort);

        script.push(Change::Repair(0), Duration::ZERO);
        script.expect_after(SETTLING, Expected::ListeningPort);
        Schedule { carriers: Carriers::PreferredOnly, ..script.schedule }
    });
}

#[test]
fn tests_and_stuck_flows_pass_all_checks_among_other_faults() {
    check_seeds(30, |seed| {
        let mut script = Script::new(seed, 10, 10 + seed % 3 * 40);
        let faults = Schedule::random(seed, script.schedule.carriers);
        script.schedule.nodes = faults.nodes;

        for step in faults.steps {
            script.schedule.steps.push(step);
            let family = script.rng.random_range(0..FAMILIES);
            match script.rng.random_range(0..12) {
                0 => script.push(Change::StickFlows(0), SECOND),
                1 => script.contact(family, true),
                2 | 3 => script.contact(family, false),
                _ => {}
            }
        }
        script.schedule
    });
}

#[test]
fn the_check_fails_on_an_unexpected_path() {
    let mut script = Script::new(0, 10, 10);
    script.expect_after(SECOND, Expected::Family(script.second));
    assert_eq!(run(&script.schedule, None).0.unwrap_err().check, Check::UsesExpectedPath);
}
