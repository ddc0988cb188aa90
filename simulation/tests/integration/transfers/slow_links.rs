//! Large states on links with a rate and a bounded queue.

use std::time::Duration;

use chitchat_protocol::{LinkLimits, Notice};
use chitchat_simulation::{
    Bottleneck, HostId, Sim, SimCa, expect_figure, for_seeds, for_seeds_at_least, salted,
    skips_in_quick_run, text_of, usual_figure,
};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

const QUEUE: Duration = Duration::from_millis(300);

/// The factor by which a rare case may exceed the usual limits.
const RARE: f64 = 1.75;

/// Who is behind the slow link. Host 0 writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Slow {
    Reader,
    Joiner,
    Writer,
}

#[derive(Clone, Copy, Debug)]
struct Case {
    slow: Slow,
    is_reliable: bool,
    nodes: usize,
    kbit: u64,
    values: usize,
    value_len: usize,
    /// A round trip of 300 ms, and 2 % loss.
    is_far: bool,
}

const USUAL: Case = Case {
    slow: Slow::Reader,
    is_reliable: true,
    nodes: 8,
    kbit: 10_000,
    values: 5,
    value_len: 900_000,
    is_far: false,
};

impl Case {
    fn random(seed: u64) -> Case {
        let mut rng = StdRng::seed_from_u64(salted(seed));
        let is_reliable = rng.random();
        let lens = [300, 3_000, 10_000, 60_000, 500_000, 1_000_000];
        let value_len = lens[rng.random_range(0..if is_reliable { 6 } else { 4 })];
        Case {
            slow: *[Slow::Reader, Slow::Joiner, Slow::Writer].choose(&mut rng).expect("some"),
            is_reliable,
            nodes: rng.random_range(2..=20),
            kbit: *[256, 1_000, 10_000, 100_000].choose(&mut rng).expect("some"),
            values: rng.random_range(500_000..1_000_000_usize).div_ceil(value_len),
            value_len,
            is_far: false,
        }
    }

    fn size(self) -> usize {
        self.values * self.value_len
    }

    fn last(self) -> HostId {
        self.nodes - 1
    }

    /// What the link needs for one copy.
    fn ideal(self) -> Duration {
        Bottleneck::new(self.kbit, QUEUE).time_for(self.size())
    }

    /// A cluster in which the transfer has just begun.
    fn begin(self, seed: u64) -> Sim {
        let mut sim = Sim::new(seed);
        sim.checker = None;
        sim.links.is_reliable = self.is_reliable;
        sim.ca = self.is_reliable.then(|| SimCa::new("ca"));
        let link = Sim::limits_of(self.is_reliable);
        if self.is_far {
            sim.links.loss = 0.02;
            sim.links.delay = Duration::from_millis(150)..Duration::from_millis(151);
        }
        for host in 0..self.nodes {
            sim.add_host_with(Sim::config(&format!("node-{host}")), link, &[0]);
            if self.slow != Slow::Joiner || host != self.last() {
                sim.start(host);
                sim.run_for(Duration::from_millis(70));
            }
        }
        sim.expect_within(30, "all see all", Sim::all_see_all);
        if self.is_far {
            // On such links, the following rounds may not be enough for that.
            let are_synced = |sim: &Sim| sim.running().all(|(_, host)| host.is_synced());
            sim.expect_within(30, "all are synced", are_synced);
        }
        sim.run_rounds(6);
        let bottleneck = Bottleneck::new(self.kbit, QUEUE);
        match self.slow {
            Slow::Writer => sim.links.uplinks.insert(0, bottleneck),
            Slow::Reader | Slow::Joiner => sim.links.downlinks.insert(self.last(), bottleneck),
        };
        for number in 0..self.values {
            sim.set(0, &number.to_string(), &text_of(self.value_len, number as u64));
        }
        if self.slow == Slow::Joiner {
            sim.expect_within(400, "the others have it", |sim| self.has_arrived(sim));
            sim.start(self.last());
        }
        sim
    }

    fn is_at(self, sim: &Sim, host: HostId) -> bool {
        sim.host(host).get("node-0", &(self.values - 1).to_string()).is_some()
    }

    fn has_arrived(self, sim: &Sim) -> bool {
        sim.running().all(|(host, _)| self.is_at(sim, host))
    }

    /// Expects that the state arrives in time, and that the slow link carries at most so many copies.
    ///
    /// Returns their number.
    #[track_caller]
    fn finish(self, sim: &mut Sim, within: Duration, most_copies: f64) -> f64 {
        let begin = sim.now();
        let taken = sim.run_until(within * 3, |sim| self.has_arrived(sim));
        sim.run_rounds(10);
        let links = &sim.links;
        let link = links.downlinks.get(&self.last()).or(links.uplinks.get(&0));
        let copies = link.expect("a slow link").carried as f64 / self.size() as f64;
        let deaths = sim.false_deaths_since(begin).len();

        let report =
            format!("{self:?}: {taken:?} of {within:?}, {copies:.2} copies, {deaths} false deaths");
        assert!(taken.is_some() && deaths == 0, "{report}");
        expect_figure(taken <= Some(within) && copies <= most_copies, report);
        copies
    }

    /// The number of copies that the slow link may carry, and take time for.
    fn factor(self) -> f64 {
        if self.slow == Slow::Writer { 3.0 } else { 1.5 }
    }

    #[track_caller]
    fn check(self, seed: u64) {
        self.check_with_copies(seed, self.factor());
    }

    #[track_caller]
    fn check_with_copies(self, seed: u64, most_copies: f64) -> f64 {
        let within = self.ideal().mul_f64(self.factor()) + Duration::from_secs(2);
        self.finish(&mut self.begin(seed), within, most_copies)
    }
}

#[test]
fn values_of_a_megabyte_cross_a_slow_link_once() {
    for slow in [Slow::Reader, Slow::Joiner, Slow::Writer] {
        Case { slow, ..USUAL }.check(1);
        Case { slow, nodes: 2, ..USUAL }.check(2);
    }
}

/// The first windows pass this link promptly, so only the progress of the streams reveals it.
#[test]
fn a_first_write_that_saturates_a_fast_uplink_is_left_to_its_first_readers() {
    // There are seven readers.
    let case = Case { slow: Slow::Writer, kbit: 100_000, values: 1, ..USUAL };
    usual_figure(|| case.check_with_copies(1, 7.0 * 1.1), |copies| *copies <= 5.0);
}

#[test]
fn any_state_crosses_any_link_at_about_its_rate() {
    let share_of_limit = |seed| {
        let case = Case::random(seed);
        let most_copies = match case.slow {
            // Such an uplink may serve each reader itself. Headers add up to a tenth.
            Slow::Writer if case.kbit >= 100_000 => (case.nodes - 1) as f64 * 1.1,
            Slow::Reader | Slow::Writer | Slow::Joiner => 0.0,
        };
        let copies = case.factor().max(most_copies);
        case.check_with_copies(seed, copies * RARE) / copies
    };

    for_seeds(40, |seed| usual_figure(|| share_of_limit(seed), |share| *share <= 1.0));
}

#[test]
fn a_state_crosses_a_long_and_lossy_link() {
    let share_of_limit = |seed| {
        let case = Case { is_far: true, ..Case::random(seed) };
        // TCP reaches about 40 KB/s on such a path.
        let rate_limited = Duration::from_secs(case.size() as u64 / 40_000);
        let factor = if case.slow == Slow::Writer { 4.0 } else { 2.0 };
        let within = (case.ideal() + rate_limited).mul_f64(factor * 1.5);
        // If one reader cannot fill the writer's link, several are served at once.
        let has_room = case.slow == Slow::Writer && case.kbit > 256;
        // Headers and repetitions add to the copy of each.
        let of_all_readers = (case.nodes - 1) as f64 * 1.1;
        let copies = if has_room { factor.max(of_all_readers) } else { factor };

        case.finish(&mut case.begin(seed), within.mul_f64(RARE), copies * RARE) / copies
    };

    for_seeds(16, |seed| usual_figure(|| share_of_limit(seed), |share| *share <= 1.0));
}

#[test]
fn short_writes_and_other_readers_do_not_wait_behind_a_transfer() {
    let case = Case { kbit: 256, values: 1, ..USUAL };
    let mut sim = case.begin(1);
    sim.expect_within(4, "the others", |sim| (1..case.last()).all(|host| case.is_at(sim, host)));
    for word in ["one", "two", "three", "four"] {
        sim.run_rounds(5);
        sim.set(1, "word", word);
        sim.expect_within(2, word, |sim| sim.all_have([case.last()], "node-1", "word", Some(word)));
    }
    assert!(!case.has_arrived(&sim), "the transfer is still under way");
}

#[test]
fn readers_with_slow_links_of_their_own_are_served_side_by_side() {
    let case = Case { nodes: 13, kbit: 1_000, values: 2, ..USUAL };
    let mut sim = case.begin(1);
    sim.links.downlinks.extend((1..13).map(|host| (host, Bottleneck::new(case.kbit, QUEUE))));
    case.finish(&mut sim, case.ideal() * 2, 1.5);
}

#[test]
fn a_value_arrives_although_it_is_replaced_faster_than_the_link_carries_it() {
    let case = Case { nodes: 2, kbit: 1_000, values: 1, value_len: 300_000, ..USUAL };
    let mut sim = case.begin(1);
    for number in 1..12 {
        sim.run_rounds(1);
        sim.set(0, "0", &text_of(case.value_len, number));
    }
    assert!(case.has_arrived(&sim));
}

#[test]
fn a_node_behind_a_slow_link_has_everything_when_it_has_caught_up() {
    let case = Case { slow: Slow::Joiner, kbit: 256, values: 1, ..USUAL };
    let mut sim = case.begin(1);
    sim.expect_within(90, "caught up", |sim| sim.host(case.last()).running().has_caught_up());
    assert!(case.has_arrived(&sim));
    assert!(sim.host(case.last()).running().incomplete_at_join().is_empty());
}

/// A reader behind a slow link that has half of one long value, and the host that is sending it.
fn half_way(slow: Slow, is_far: bool, seed: u64) -> (Case, Sim, HostId) {
    let case = Case { slow, is_far, kbit: 1_000, values: 1, ..USUAL };
    let mut sim = case.begin(seed);
    let transfer = |sim: &Sim| sim.host(case.last()).running().transfers(sim.now()).pop();
    sim.expect_within(60, "half", |sim| {
        transfer(sim).is_some_and(|half| half.received_bytes > 450_000)
    });
    let half = transfer(&sim).expect("under way");
    assert_eq!((&*half.owner, half.total_bytes / 10_000, half.is_stalled), ("node-0", 90, false));
    let source = sim.hosts().position(|host| Some(host.node_id()) == half.source.as_deref());
    (case, sim, source.expect("a source"))
}

#[test]
fn another_source_continues_where_one_has_died() {
    for_seeds_at_least(2, 4, |seed| {
        let (case, mut sim, source) = half_way(Slow::Joiner, seed % 2 == 1, seed);
        sim.kill(source);
        case.finish(&mut sim, case.ideal() * if case.is_far { 3 } else { 1 }, 1.3);
    });
}

#[test]
fn another_source_continues_where_one_trickles() {
    for_seeds_at_least(2, 4, |seed| {
        let (case, mut sim, source) = half_way(Slow::Joiner, seed % 2 == 1, seed);
        // The rest would take a minute.
        sim.links.uplinks.insert(source, Bottleneck::new(64, QUEUE));
        case.finish(&mut sim, case.ideal() * if case.is_far { 4 } else { 2 }, 1.3);
    });
}

#[test]
fn a_transfer_that_stops_is_reported_and_named_by_a_joining_node() {
    let (case, mut sim, _) = half_way(Slow::Joiner, false, 1);
    sim.links.partition(&[case.last()], &Vec::from_iter(0..case.last()));
    sim.expect_within(12, "it gives up", |sim| sim.host(case.last()).running().has_caught_up());
    sim.run_rounds(2);
    let joiner = sim.host(case.last());
    assert_eq!(joiner.running().incomplete_at_join(), ["node-0"]);
    let stalls = joiner.notices.iter().filter(|(_, notice)| {
        matches!(notice, Notice::TransferStalled { transfer } if transfer.owner == "node-0")
    });
    assert_eq!(stalls.count(), 1);
    sim.links.heal();
    sim.expect_within(30, "it arrives", |sim| case.has_arrived(sim));
}

#[test]
fn many_short_logs_cross_a_slow_link_about_once() {
    if skips_in_quick_run() {
        return;
    }

    for link in [Sim::CONNECTED, LinkLimits::default()] {
        let mut sim = Sim::cluster_with(1, 100, link, |_| {});
        sim.links.is_reliable = link == Sim::CONNECTED;
        for (host, key) in (0..100).flat_map(|host| (0..10).map(move |key| (host, key))) {
            sim.set(host, &key.to_string(), &text_of(300, (host * 10 + key) as u64));
        }
        sim.expect_within(20, "all agree", |sim| sim.all_see_all() && sim.all_equal());
        let joiner = sim.add_host_with(Sim::config("joiner"), link, &[0]);
        sim.links.downlinks.insert(joiner, Bottleneck::new(256, QUEUE));
        sim.start(joiner);
        // The link needs 19 rounds for the values alone.
        sim.expect_within(38, "it has all", |sim| sim.host(joiner).live() == 101);
        let carried = sim.links.downlinks[&joiner].carried;
        assert!(carried < 600_000, "{carried} bytes");
    }
}

/// Such a transport is no stream: it drops what the queue of its link has no room for.
#[test]
fn a_transport_with_long_messages_but_no_connections_is_not_flooded() {
    let mut sim = Sim::cluster_with(1, 2, LinkLimits::new(1_400, 1_000_000), |_| {});
    sim.checker = None;
    sim.links.downlinks.insert(1, Bottleneck::new(USUAL.kbit, Duration::from_millis(250)));
    (0..5).for_each(|key| sim.set(0, &key.to_string(), &text_of(USUAL.value_len, key)));
    let case = Case { nodes: 2, ..USUAL };
    case.finish(&mut sim, case.ideal().mul_f64(1.5), 1.5);
}

#[test]
fn a_cluster_forms_around_a_seed_behind_a_slow_link() {
    let mut sim = Sim::new(1);
    // Credentials of a realistic length.
    sim.ca = Some(SimCa::new(&text_of(900, 1)));
    sim.links.is_reliable = true;
    sim.links.uplinks.insert(0, Bottleneck::new(256, QUEUE));
    for host in 0..20 {
        let mut config = Sim::config(&format!("node-{host}"));
        config.initial_key_values = vec![("key".into(), text_of(800, host as u64))];
        sim.add_host_with(config, Sim::CONNECTED, &[0]);
        sim.start(host);
        sim.run_for(Duration::from_millis(20));
    }
    sim.expect_within(16, "all see all", Sim::all_see_all);
    sim.run_rounds(20);
    let carried = sim.links.uplinks[&0].carried;
    assert!(carried < 400_000 && sim.false_deaths() == 0, "{carried} bytes: {}", sim.describe());
}
