//! A node dies, or several at once.

use std::time::Duration;

use crate::args::Detect;
use crate::report::{Line, quantile};
use crate::subject::{KeyValueStore, TransportKind};
use crate::workloads::steady::settled;
use crate::world::World;

/// Intervals in which the failure detectors learn the usual heartbeat intervals.
const USUAL: u32 = 60;
/// Longer than either library needs to mark a node dead.
const WATCH: u32 = 300;
/// Longer than the timeout and all extra time of a shared silence.
const SILENT: u32 = 40;

pub(crate) fn detect<S: KeyValueStore>(args: &Detect) -> anyhow::Result<Line> {
    let memory = args.common.transport[0] == TransportKind::Memory;
    anyhow::ensure!(memory || args.loss == 0.0, "only the network in memory loses on demand");
    let nodes = args.nodes[0] as usize;
    let loss = args.loss * 100.0;
    let crashes = args.crashes as usize;
    anyhow::ensure!(crashes < nodes, "--crashes must be less than --nodes, so that one survives");
    let of = if crashes > 1 { format!("{crashes} of ") } else { String::new() };
    let mut line = Line::new("detect", S::NAME, format!("{of}{nodes} nodes, {loss:.0} % lost"));
    if args.cpu {
        return busiest_second::<S>(args, line);
    }
    let mut taken: Vec<f64> = Vec::new();
    let (mut unnoticed, mut before) = (0, 0);
    for repeat in 0..args.repeats {
        let mut common = args.common.clone();
        common.seed = common.seed.wrapping_add(u64::from(repeat));
        let mut world = settled::<S>(&common, nodes, 1)?;
        S::set_loss(&world.network, args.loss);
        world.pass(world.interval * USUAL);
        // Not the seed of the others.
        let peers: Vec<_> = (0..crashes).filter_map(|_| world.kill_last()).collect();
        let died = world.now();
        // Of those that took it for dead already, nothing is to be learnt.
        let watched = world.notice_death(&peers, died, world.interval * WATCH);
        before += (world.nodes.len() - watched.len()) as u64;
        let noticed: Vec<Duration> = watched.iter().copied().flatten().collect();
        unnoticed += watched.len() - noticed.len();
        taken.extend(noticed.iter().map(Duration::as_secs_f64));
    }
    taken.sort_by(f64::total_cmp);
    line.count("deaths", u64::from(args.repeats) * u64::from(args.crashes));
    line.count("listed_before_it_died", before);
    line.count("not_noticed", unnoticed as u64);
    line.figure("noticed_after_s_p50", quantile(&taken, 0.5));
    line.figure("noticed_after_s_p99", quantile(&taken, 0.99));
    line.figure("noticed_after_s_max", quantile(&taken, 1.0));
    Ok(line)
}

/// Compares a survivor's CPU time in the busiest second after the deaths with that of an idle second.
fn busiest_second<S: KeyValueStore>(args: &Detect, mut line: Line) -> anyhow::Result<Line> {
    const SECOND: Duration = Duration::from_secs(1);
    let mut world = settled::<S>(&args.common, args.nodes[0] as usize, 1)?;
    S::set_loss(&world.network, args.loss);
    world.pass(world.interval * USUAL / 2);
    let ms_per_second = |world: &World<S>, length: Duration| {
        world.cost(length).cpu.div_duration_f64(length) * 1e3 / world.nodes.len() as f64
    };
    let idle = ms_per_second(&world, SECOND * 5);
    for _ in 0..args.crashes {
        world.kill_last();
    }
    // The dead free their memory, and nobody has missed them yet.
    world.pass(world.interval);
    let seconds = (world.interval * SILENT).as_secs().max(1);
    let busiest = (0..seconds).map(|_| ms_per_second(&world, SECOND)).fold(0.0, f64::max);
    line.figure("idle_cpu_ms_per_s", idle);
    line.figure("busiest_cpu_ms_per_s", busiest);
    line.figure("busiest_to_idle", busiest / idle);
    Ok(line)
}
