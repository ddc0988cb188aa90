//! Counts how often running nodes are marked dead.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Context as _;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::runtime::Builder;
use tokio::time::{Instant, sleep, sleep_until};

use crate::args::{Condition, FalseDeaths};
use crate::report::Line;
use crate::subject::KeyValueStore;

/// How often to read the live nodes of each node. They change at most once per round.
const SAMPLE: Duration = Duration::from_millis(100);
/// Before counting begins.
const WARM_UP: Duration = Duration::from_mins(5);
/// From the start of one pause to the next.
const LONG_PAUSE_EVERY: Duration = Duration::from_secs(15);
const LONG_PAUSE: Duration = Duration::from_secs(10);
/// Divided by the number of nodes, so that each pauses about this often.
const SHORT_PAUSE_EVERY: Duration = Duration::from_mins(2);

/// A cluster in virtual time with message loss and paused nodes.
pub(crate) trait FaultyCluster: Sized {
    async fn start(nodes: usize, interval: Duration, seed: u64) -> anyhow::Result<Self>;

    /// Sets the fraction of lost messages.
    fn set_loss(&mut self, share: f64);

    /// Stops a node until [`resume`](Self::resume). Arriving messages wait, as for a suspended
    /// process, or are lost, as for a frozen machine.
    fn pause(&mut self, node: usize, is_machine: bool);

    fn resume(&mut self, node: usize);

    /// The live nodes as seen by a node.
    async fn live(&self, node: usize) -> BTreeSet<usize>;
}

/// The faults in a cluster whose nodes keep running.
struct Faults {
    /// During the warm-up.
    first_loss: f64,
    loss: f64,
    length: Duration,
    pauses: Option<Pauses>,
}

/// Nodes are paused in turn.
struct Pauses {
    every: Duration,
    shortest: Duration,
    longest: Duration,
    is_machine: bool,
}

impl Faults {
    fn of(condition: Condition, nodes: u32) -> Faults {
        let steady =
            |loss| Faults { first_loss: loss, loss, length: Duration::from_mins(15), pauses: None };
        let rising =
            |loss| Faults { first_loss: 0.0, length: Duration::from_mins(2), ..steady(loss) };
        let paused = |every, shortest, longest, is_machine| Faults {
            pauses: Some(Pauses { every, shortest, longest, is_machine }),
            ..steady(0.0)
        };
        match condition {
            Condition::NoLoss => steady(0.0),
            Condition::Loss10 => steady(0.1),
            Condition::Loss30 => steady(0.3),
            Condition::LossRisesTo30 => rising(0.3),
            Condition::LossRisesTo50 => rising(0.5),
            Condition::StoppedProcess => paused(LONG_PAUSE_EVERY, LONG_PAUSE, LONG_PAUSE, false),
            Condition::StoppedMachine => paused(LONG_PAUSE_EVERY, LONG_PAUSE, LONG_PAUSE, true),
            Condition::ShortPauses => {
                let (shortest, longest) = (Duration::from_millis(500), Duration::from_secs(5));
                paused(SHORT_PAUSE_EVERY / nodes, shortest, longest, true)
            }
        }
    }
}

pub(crate) fn false_deaths<S: KeyValueStore>(args: &FalseDeaths) -> anyhow::Result<Line> {
    let (condition, nodes) = (args.condition[0], args.nodes);
    let faults = Faults::of(condition, nodes);
    let interval = Duration::from_millis(args.common.interval.unwrap_or(500));
    let mut deaths = 0;
    for repeat in 0..args.repeats {
        let seed = args.common.seed.wrapping_add(u64::from(repeat));
        let mut runtime = Builder::new_current_thread();
        let runtime = runtime.enable_all().start_paused(true).build().context("no runtime")?;
        deaths += runtime.block_on(async {
            let cluster = S::Cluster::start(nodes as usize, interval, seed).await?;
            anyhow::Ok(count(cluster, &faults, nodes as usize, seed).await)
        })?;
    }
    let hours = f64::from(nodes * args.repeats) * faults.length.as_secs_f64() / 3_600.0;
    let case = format!("{}, {nodes} nodes", crate::args::name(condition));
    let mut line = Line::new("false-deaths", S::NAME, case);
    line.figure("node_hours", hours);
    line.count("false_deaths", deaths);
    line.figure("false_deaths_per_node_hour", deaths as f64 / hours);
    Ok(line)
}

/// Counts how often nodes that were not paused were marked dead by others.
async fn count<C: FaultyCluster>(mut cluster: C, faults: &Faults, nodes: usize, seed: u64) -> u64 {
    cluster.set_loss(faults.first_loss);
    sleep(WARM_UP).await;
    cluster.set_loss(faults.loss);
    let begin = Instant::now();
    let mut before = Vec::new();
    for node in 0..nodes {
        before.push(cluster.live(node).await);
    }
    let mut rng = StdRng::seed_from_u64(seed);
    let (mut deaths, mut next_pause, mut next_node) = (0, begin, 0);
    // When each paused node resumes.
    let mut paused: Vec<(usize, Instant)> = Vec::new();
    let mut next_sample = begin;
    while begin.elapsed() < faults.length {
        if let Some(pauses) = &faults.pauses
            && Instant::now() >= next_pause
            && begin.elapsed() + pauses.every <= faults.length
        {
            let length = rng.random_range(pauses.shortest..=pauses.longest);
            cluster.pause(next_node, pauses.is_machine);
            paused.push((next_node, Instant::now() + length));
            next_pause += pauses.every;
            next_node = (next_node + 1) % nodes;
        }
        next_sample += SAMPLE;
        sleep_until(next_sample).await;
        for (node, before) in before.iter_mut().enumerate() {
            let now = cluster.live(node).await;
            let gone = before.difference(&now);
            deaths += gone.filter(|gone| paused.iter().all(|(node, _)| node != *gone)).count();
            *before = now;
        }
        paused.retain(|(node, until)| {
            let goes_on = *until <= Instant::now();
            if goes_on {
                cluster.resume(*node);
            }
            !goes_on
        });
    }
    deaths as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::subject::original::Original;
    use crate::subject::ours::Ours;

    async fn deaths_by<S: KeyValueStore>(faults: &Faults) -> u64 {
        let interval = Duration::from_millis(500);
        count(S::Cluster::start(5, interval, 1).await.unwrap(), faults, 5, 1).await
    }

    #[tokio::test(start_paused = true)]
    async fn deaths_of_nodes_that_run_are_counted_and_those_of_paused_ones_are_not() {
        let all_lost =
            Faults { first_loss: 0.0, loss: 0.9, length: Duration::from_mins(1), pauses: None };
        assert!(deaths_by::<Original<false>>(&all_lost).await > 0);
        let length = Duration::from_secs(12);
        let pauses = |is_machine| Faults {
            loss: 0.0,
            length: Duration::from_secs(14),
            pauses: Some(Pauses { every: length, shortest: length, longest: length, is_machine }),
            ..all_lost
        };
        for is_machine in [false, true] {
            assert_eq!(deaths_by::<Ours>(&pauses(is_machine)).await, 0);
        }
    }
}
