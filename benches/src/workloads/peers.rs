//! Measures a library for cluster membership, on sockets, with the same interval as the others.
//!
//! One cluster starts, rests, publishes values, loses hosts, and stands still, in this order. Then
//! more clusters start, to see how much that varies. In a last one, nodes crash.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::Context as _;
use rand::RngExt;
use tokio::time::Instant;

use crate::args::Peers;
use crate::machine::{Loopback, Processors, cpu_time, resident};
use crate::report::{Line, quantile};
use crate::subject::{Peer, Subject};
use crate::workloads::PATIENCE;
use crate::world::{POLL, PREFIX, World};

/// A value that has not arrived after this was lost, or comes by a repair that runs now and then.
const ARRIVAL_LIMIT: Duration = Duration::from_secs(20);
/// Longer than any of them takes to list a node as dead.
const DEATH_LIMIT: Duration = Duration::from_mins(1);

pub(crate) fn peers<S: Subject>(args: &Peers) -> anyhow::Result<Line> {
    let nodes = args.nodes[0];
    anyhow::ensure!(nodes >= args.deaths + 2, "of {nodes} nodes, not enough are left in the end");
    let per_node = |figure: f64| figure / f64::from(nodes);
    let name = S::name_over(args.common.transport[0]);
    let mut line = Line::new("peers", &name, format!("{nodes} nodes"));
    let (machine, resident_before) = (Processors::now(), resident());

    let mut starts = Starts::default();
    let mut world = starts.start::<S>(args)?;
    let length = Duration::from_secs(args.seconds.into());
    world.pass(length / 2);
    let (wire, cpu, begin) = (Loopback::now(), cpu_time(), Instant::now());
    world.pass(length);
    let (idle_cpu, seconds) = (cpu_time() - cpu, begin.elapsed().as_secs_f64());
    let wire = wire.zip(Loopback::now()).map(|(before, now)| now.since(before));
    let memory = resident().saturating_sub(resident_before);

    let arrivals = publish(&mut world, args.writes);
    let silent = deaths(&mut world, args.deaths, World::silence_last)?;
    let false_deaths = stand_still(&world, Duration::from_millis(args.pause));
    drop(world);
    for _ in 1..args.starts {
        starts.start::<S>(args)?;
    }
    let crashed = crashes::<S>(args)?;

    median_and_range(&mut line, "all see all after all start at once (s)", starts.seconds);
    line.figure("the same: CPU time per node (ms)", per_node(median(starts.cpu_ms)));
    line.figure("a write: seen by a peer (s)", median(arrivals.at_each));
    median_and_range(&mut line, "a write: seen by all (s)", arrivals.at_all);
    median_and_range(&mut line, "a crash: listed as dead by all (s)", crashed);
    median_and_range(&mut line, "a silent host: listed as dead by all (s)", silent);
    let (bytes, packets) =
        wire.map_or((f64::NAN, f64::NAN), |wire| (wire.bytes as f64, wire.packets as f64));
    line.figure("idle: traffic per node (bytes/s)", per_node(bytes) / seconds);
    line.figure("idle: packets per node (1/s)", per_node(packets) / seconds);
    line.figure("idle: CPU time per node (ms/s)", per_node(idle_cpu.as_secs_f64() * 1e3) / seconds);
    line.figure("idle: memory per node (KiB)", per_node(memory as f64 / 1_024.0));
    let pause = Duration::from_millis(args.pause).as_secs_f64();
    line.count(&format!("false deaths after nothing ran for {pause} s"), false_deaths as u64);
    let others = machine.zip(Processors::now());
    let others = others.map(|(before, now)| now.share_of_others(before, cpu_time()));
    line.figure(
        "CPU time that other processes took meanwhile (%)",
        others.unwrap_or(f64::NAN) * 100.0,
    );
    Ok(line)
}

fn median_and_range(line: &mut Line, name: &str, mut figures: Vec<f64>) {
    figures.sort_by(f64::total_cmp);
    line.figure(name, quantile(&figures, 0.5));
    line.figure(&format!("{name}, minimum"), quantile(&figures, 0.0));
    line.figure(&format!("{name}, maximum"), quantile(&figures, 1.0));
}

fn median(mut figures: Vec<f64>) -> f64 {
    figures.sort_by(f64::total_cmp);
    quantile(&figures, 0.5)
}

/// Waits until all nodes see each other.
fn all_see_all<S: Subject>(world: &World<S>) -> anyhow::Result<Duration> {
    let seen = world.until(POLL, PATIENCE, async |world| world.all_see_all().await);
    seen.with_context(|| format!("not all see all within {PATIENCE:?}"))
}

/// What it took until all nodes of each cluster saw each other.
#[derive(Default)]
struct Starts {
    seconds: Vec<f64>,
    cpu_ms: Vec<f64>,
}

impl Starts {
    fn start<S: Subject>(&mut self, args: &Peers) -> anyhow::Result<World<S>> {
        let mut world = World::<S>::new(&args.common)?;
        world.start_within = Duration::ZERO;
        let (begin, cpu) = (world.now(), cpu_time());
        world.start(args.nodes[0] as usize, 0)?;
        all_see_all(&world)?;
        self.seconds.push((world.now() - begin).as_secs_f64());
        let cpu = cpu_time() - cpu - S::preparations(&world.network);
        self.cpu_ms.push(cpu.as_secs_f64() * 1e3);
        Ok(world)
    }
}

/// Seconds until values arrived; infinite: not within [`ARRIVAL_LIMIT`].
#[derive(Default)]
struct Arrivals {
    /// Of each value at each peer.
    at_each: Vec<f64>,
    /// Of each value at its last peer.
    at_all: Vec<f64>,
}

/// The value that is being published, and when each node first saw it.
#[derive(Default)]
struct Published {
    value: String,
    seen: BTreeMap<usize, Instant>,
}

fn lock(published: &Mutex<Published>) -> MutexGuard<'_, Published> {
    published.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Publishes values one after the other, each from a random node after a random pause.
fn publish<S: Subject>(world: &mut World<S>, count: u32) -> Arrivals {
    let published = Arc::new(Mutex::new(Published::default()));
    for (index, node) in world.nodes.iter().enumerate() {
        let published = published.clone();
        let see = move |_owner: &str, _key: &str, value: &str| {
            let mut published = lock(&published);
            if published.value == value {
                published.seen.entry(index).or_insert_with(Instant::now);
            }
        };
        world.run(S::on_change(node, PREFIX, Box::new(see)));
    }
    let mut arrivals = Arrivals::default();
    for number in 0..count {
        let pause = Duration::from_secs(1).mul_f64(world.rng.random());
        world.pass(pause);
        let writer = world.rng.random_range(0..world.nodes.len());
        let value = format!("{number:020}");
        *lock(&published) = Published { value: value.clone(), seen: BTreeMap::new() };
        let begin = world.now();
        world.run(S::set(&world.nodes[writer], World::<S>::key(0), value));
        let others = |index: &usize| *index != writer;
        let _ = world.until(POLL, ARRIVAL_LIMIT, async |world| {
            lock(&published).seen.keys().filter(|index| others(index)).count() + 1
                == world.nodes.len()
        });
        let seen = std::mem::take(&mut lock(&published).seen);
        let after = (0..world.nodes.len()).filter(others).map(|index| {
            seen.get(&index).map_or(f64::INFINITY, |seen| (*seen - begin).as_secs_f64())
        });
        let after: Vec<f64> = after.collect();
        arrivals.at_all.push(after.iter().copied().fold(0.0, f64::max));
        arrivals.at_each.extend(after);
    }
    arrivals
}

/// Like [`deaths`], for crashed processes. They get a cluster of their own, because their
/// threads would add to the idle CPU time and memory.
fn crashes<S: Subject>(args: &Peers) -> anyhow::Result<Vec<f64>> {
    let mut world = World::<S>::new(&args.common)?;
    world.start((args.nodes[0] - args.deaths) as usize, 0)?;
    for _ in 0..args.deaths {
        world.spawn_crashable()?;
    }
    all_see_all(&world)?;
    // The failure detectors learn the usual heartbeat intervals.
    world.pass(Duration::from_secs(args.seconds.into()));
    deaths(&mut world, args.deaths, |world| Ok(world.crash_last()))
}

/// For each node that died: seconds until all others noticed, or infinity if that took longer than
/// [`DEATH_LIMIT`]. Empty if nodes cannot die like this here.
fn deaths<S: Subject>(
    world: &mut World<S>,
    count: u32,
    mut die: impl FnMut(&mut World<S>) -> anyhow::Result<Option<Peer>>,
) -> anyhow::Result<Vec<f64>> {
    let mut last = Vec::new();
    for _ in 0..count {
        let died = world.now();
        if let Some(peer) = die(world)? {
            let noticed = world.notice_death(&[peer], died, DEATH_LIMIT).into_iter();
            let seconds = noticed.map(|after| after.map_or(f64::INFINITY, |at| at.as_secs_f64()));
            last.push(seconds.fold(0.0, f64::max));
        }
    }
    Ok(last)
}

/// Stops everything for `length`. Returns how many running nodes are then listed as dead: the
/// highest number at each node, added up.
fn stand_still<S: Subject>(world: &World<S>, length: Duration) -> usize {
    world.stop(length);
    let mut dead = vec![0; world.nodes.len()];
    let _ = world.until(POLL, length * 6, async |world| {
        for (node, most) in world.nodes.iter().zip(&mut dead) {
            *most = world.nodes.len().saturating_sub(S::live(node).await).max(*most);
        }
        false
    });
    dead.iter().sum()
}
