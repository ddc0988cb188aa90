//! Large states on links with a long round trip, and on links that reorder packets.

use std::time::Duration;

use chitchat_protocol::{LinkLimits, NodeStatus};
use chitchat_simulation::{
    Bottleneck, HostId, Sim, SimCa, for_seeds, salted, skips_in_quick_run, text_of,
};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

const MS: Duration = Duration::from_millis(1);

/// A node joins over a long link. The others are close to each other.
#[derive(Clone, Copy, Debug)]
struct Case {
    is_reliable: bool,
    round_trip: Duration,
    jitter: Duration,
    kbit: u64,
    sources: usize,
    owners: usize,
    /// Bytes of all values, and of each.
    size: usize,
    value_len: usize,
}

const USUAL: Case = Case {
    is_reliable: true,
    round_trip: Duration::from_millis(300),
    jitter: Duration::ZERO,
    kbit: 50_000,
    sources: 4,
    owners: 1,
    size: 10_000_000,
    value_len: 1_000_000,
};

fn cluster(seed: u64, nodes: usize, is_reliable: bool) -> (Sim, LinkLimits) {
    let mut sim = Sim::new(seed);
    sim.checker = None;
    sim.links.is_reliable = is_reliable;
    sim.ca = is_reliable.then(|| SimCa::new("ca"));
    let link = Sim::limits_of(is_reliable);
    for host in 0..nodes {
        sim.add_host_with(Sim::config(&format!("node-{host}")), link, &[0]);
        sim.start(host);
        sim.run_for(70 * MS);
    }
    sim.expect_within(30, "all see all", Sim::all_see_all);
    (sim, link)
}

fn separate(
    sim: &mut Sim,
    host: HostId,
    others: impl Iterator<Item = HostId>,
    round_trip: Duration,
) {
    let pairs = others.flat_map(|other| [(host, other), (other, host)]);
    sim.links.distances.extend(pairs.map(|pair| (pair, round_trip / 2)));
}

/// Writes values of so many bytes in all, and then the key `end`.
fn fill(sim: &mut Sim, owner: HostId, size: usize, value_len: usize) {
    let values = (0..size / value_len).map(|key| (key.to_string(), text_of(value_len, key as u64)));
    let entries: Vec<_> = values.chain([("end".into(), String::new())]).collect();
    sim.with(owner, |node, now| node.set_many(&entries, now)).expect("a valid write");
}

fn has_all(sim: &Sim, host: HostId, owners: usize) -> bool {
    (0..owners).all(|owner| sim.host(host).get(&format!("node-{owner}"), "end").is_some())
}

impl Case {
    fn random(seed: u64) -> Case {
        let mut rng = StdRng::seed_from_u64(salted(seed));
        let mut pick = |options: &[u32]| *options.choose(&mut rng).expect("some");
        let (kbit, owners) = (pick(&[1_000, 10_000, 100_000]), pick(&[1, 1, 3, 12]) as usize);
        let size = if kbit == 1_000 { 1_200_000 } else { 6_000_000 };
        Case {
            is_reliable: true,
            round_trip: MS * pick(&[10, 150, 300, 600]),
            jitter: MS * pick(&[0, 2, 10]),
            kbit: kbit.into(),
            value_len: (pick(&[500, 10_000, 1_000_000]) as usize).min(size / owners),
            sources: owners + rng.random_range(0..4),
            owners,
            size,
        }
    }

    /// A cluster with the state, and a node that has just started.
    fn begin(self, seed: u64) -> (Sim, HostId) {
        let (mut sim, link) = cluster(seed, self.sources, self.is_reliable);
        for owner in 0..self.owners {
            fill(&mut sim, owner, self.size / self.owners, self.value_len);
        }
        sim.expect_within(60, "the others have it", |sim| {
            (0..self.sources).all(|host| has_all(sim, host, self.owners))
        });
        let joiner = sim.add_host_with(Sim::config("joiner"), link, &[0]);
        separate(&mut sim, joiner, 0..self.sources, self.round_trip);
        sim.links.jitter = self.jitter;
        let queue = self.round_trip.max(100 * MS);
        sim.links.downlinks.insert(joiner, Bottleneck::new(self.kbit, queue));
        sim.start(joiner);
        (sim, joiner)
    }

    /// What TCP needs: a handshake, a window that doubles from ten packets, and the link's rate.
    fn plain_download(self) -> Duration {
        let link = Bottleneck::new(self.kbit, self.round_trip);
        let (mut left, mut window, mut time) = (self.size, 14_500, self.round_trip);
        while left > window && link.time_for(window) < self.round_trip {
            (left, window, time) = (left - window, window * 2, time + self.round_trip);
        }
        time + self.round_trip + link.time_for(left)
    }

    #[track_caller]
    fn check(self, seed: u64, factor: f64) {
        let (mut sim, joiner) = self.begin(seed);
        let within = self.plain_download().mul_f64(factor) + 1_000 * MS + 3 * self.round_trip;
        let taken = sim.run_until(within * 5, |sim| has_all(sim, joiner, self.owners));
        sim.run_rounds(4);
        let copies = sim.links.downlinks[&joiner].carried as f64 / self.size as f64;
        let faults = (sim.false_deaths(), sim.traffic.overflowed);
        assert!(
            taken.is_some_and(|taken| taken <= within) && copies <= 1.4 && faults == (0, 0),
            "{self:?}: {taken:?} of {within:?}, {copies:.2} copies, {faults:?}"
        );
    }
}

#[test]
fn a_state_crosses_a_long_link_as_fast_as_a_plain_download() {
    USUAL.check(1, 1.1);
    Case { round_trip: 600 * MS, ..USUAL }.check(2, 1.1);
}

#[test]
fn any_state_crosses_any_long_link_at_about_its_rate() {
    if skips_in_quick_run() {
        return;
    }

    for_seeds(16, |seed| Case::random(seed).check(seed, 1.25));
}

#[test]
fn trains_of_datagrams_do_not_take_reordering_for_loss() {
    if skips_in_quick_run() {
        return;
    }

    let case = Case { is_reliable: false, size: 3_000_000, value_len: 10_000, ..USUAL };
    let time = |round_trip: u32, jitter: u32| {
        let case = Case { round_trip: round_trip * MS, jitter: jitter * MS, ..case };
        let (mut sim, joiner) = case.begin(1);
        let taken = sim.run_until(60_000 * MS, |sim| has_all(sim, joiner, 1)).expect("it arrives");
        let carried = sim.links.downlinks[&joiner].carried;
        assert!(carried < 4_500_000, "{case:?}: {carried} bytes");
        taken
    };
    for round_trip in [10, 150] {
        // Jitter also makes the round trip longer.
        let (reordered, in_order) = (time(round_trip, 10), time(round_trip + 20, 0));
        assert!(reordered < in_order.mul_f64(1.25), "{reordered:?} and {in_order:?}");
    }
}

fn source_of(sim: &Sim, host: HostId) -> Option<String> {
    let transfer = sim.host(host).running().transfers(sim.now()).pop()?;
    transfer.source.map(|source| source.to_string())
}

#[test]
fn a_source_that_delivers_keeps_the_log() {
    let (mut sim, joiner) = Case { kbit: 4_000, ..USUAL }.begin(1);
    let mut sources = Vec::new();
    while !has_all(&sim, joiner, 1) {
        sources.extend(source_of(&sim, joiner));
        sim.run_for(100 * MS);
        assert!(sources.len() < 300, "{}", sim.describe());
    }
    sources.dedup();
    assert_eq!(sources, ["node-0"]);
}

#[test]
fn a_near_peer_takes_over_from_a_distant_one() {
    let (mut sim, joiner) = USUAL.begin(1);
    sim.links.downlinks.clear();
    sim.links.uplinks.insert(0, Bottleneck::new(2_000, 300 * MS));
    separate(&mut sim, joiner, 3..4, Duration::ZERO);
    sim.expect_within(20, "it has all", |sim| has_all(sim, joiner, 1));
    assert!(sim.links.uplinks[&0].carried < 3_000_000);
}

/// The transports queue 3 MiB of long messages for a peer, and 64 MiB for all.
#[test]
fn a_source_stays_within_its_queues_when_its_link_breaks_down() {
    let (mut sim, link) = cluster(1, 1, true);
    fill(&mut sim, 0, 100_000_000, 1_000_000);
    for reader in 1..=64 {
        sim.add_host_with(Sim::config(&format!("node-{reader}")), link, &[0]);
        separate(&mut sim, reader, 0..1, 200 * MS);
        sim.links.partition(&[reader], &Vec::from_iter(1..reader));
        sim.links.downlinks.insert(reader, Bottleneck::new(512, 600 * MS));
        sim.start(reader);
    }
    let is_served = |sim: &Sim, reader| sim.links.downlinks[&reader].carried > 50_000;
    sim.expect_within(60, "all are served", |sim| (1..=64).all(|reader| is_served(sim, reader)));
    // Their credit grows, and then all of it waits at the source.
    sim.links.downlinks.clear();
    sim.run_rounds(2);
    sim.links.uplinks.insert(0, Bottleneck::new(1_000, 300 * MS));
    let mut most = 0;
    for _ in 0..100 {
        sim.run_for(50 * MS);
        most = most.max(sim.queued_by(0));
    }
    assert!(most > 16 << 20, "{most} bytes");
    assert!(most < 64 << 20 && sim.traffic.overflowed == 0, "{most} bytes, {:?}", sim.traffic);
}

/// Host 0 writes so many bytes behind an uplink of 1 Mbit/s, and leaves. Returns how long that takes.
fn write_and_leave(is_reliable: bool, size: usize) -> (Sim, Duration) {
    let (mut sim, _) = cluster(1, 5, is_reliable);
    sim.run_rounds(6);
    sim.links.uplinks.insert(0, Bottleneck::new(1_000, 300 * MS));
    fill(&mut sim, 0, size, 50_000);
    sim.with(0, |node, now| node.leave(now));
    let taken = sim.run_until(60_000 * MS, |sim| sim.host(0).running().leave_outcome().is_some());
    (sim, taken.expect("a leave ends"))
}

#[test]
fn a_leave_waits_for_the_last_writes() {
    for (is_reliable, size) in [(true, 150_000), (true, 1_000_000), (false, 1_000_000)] {
        let (mut sim, _) = write_and_leave(is_reliable, size);
        let outcome = sim.host(0).running().leave_outcome().expect("it is over");
        assert!(outcome.confirmed > 0, "{size} bytes: {outcome:?}");
        sim.kill(0);
        sim.run_rounds(20);
        assert!(sim.all_give("node-0", Some(NodeStatus::Left)), "{}", sim.describe());
        assert!((1..5).all(|host| has_all(&sim, host, 1)) && sim.false_deaths() == 0);
    }
}

#[test]
fn a_leave_does_not_wait_for_ever() {
    let (sim, taken) = write_and_leave(true, 5_000_000);
    assert_eq!(taken.as_secs_f64().round(), 15.0);
    assert_eq!(sim.host(0).running().leave_outcome().map(|outcome| outcome.confirmed), Some(0));
}
