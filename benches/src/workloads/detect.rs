//! A node dies, or several at once.

use std::time::Duration;

use crate::args::Detect;
use crate::report::{Line, quantile};
use crate::subject::{KeyValueStore, TransportKind};
use crate::workloads::steady::settled;

/// Intervals in which the failure detectors learn the usual heartbeat intervals.
const USUAL: u32 = 60;
/// Longer than either library needs to mark a node dead.
const WATCH: u32 = 300;

pub(crate) fn detect<S: KeyValueStore>(args: &Detect) -> anyhow::Result<Line> {
    let memory = args.common.transport[0] == TransportKind::Memory;
    anyhow::ensure!(memory || args.loss == 0.0, "only the network in memory loses on demand");
    let nodes = args.nodes[0] as usize;
    let loss = args.loss * 100.0;
    let crashes = args.crashes as usize;
    anyhow::ensure!(crashes < nodes, "--crashes must be less than --nodes, so that one survives");
    let of = if crashes > 1 { format!("{crashes} of ") } else { String::new() };
    let mut line = Line::new("detect", S::NAME, format!("{of}{nodes} nodes, {loss:.0} % lost"));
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
