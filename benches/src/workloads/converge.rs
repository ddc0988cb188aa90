//! All nodes start within one interval.

use std::time::Duration;

use crate::args::Converge;
use crate::machine::cpu_time;
use crate::report::{Line, quantile};
use crate::subject::KeyValueStore;
use crate::world::World;

pub(crate) fn converge<S: KeyValueStore>(args: &Converge) -> anyhow::Result<Line> {
    let nodes = args.nodes[0] as usize;
    let name = S::name_over(args.common.transport[0]);
    let mut line = Line::new("converge", &name, format!("{nodes} nodes"));
    let (mut seen, mut had) = (Vec::new(), Vec::new());
    let (mut seconds, mut cpu_seconds) = (Vec::new(), Vec::new());
    let mut dials = Vec::new();
    let limit = Duration::from_secs(args.limit);
    for repeat in 0..args.repeats {
        let mut common = args.common.clone();
        common.seed = common.seed.wrapping_add(u64::from(repeat));
        let mut world = World::<S>::new(&common)?;
        if args.at_once {
            world.start_within = Duration::ZERO;
        }
        let (begin, cpu) = (world.now(), cpu_time());
        world.start(nodes, args.keys)?;
        let in_rounds = |world: &World<S>| (world.now() - begin).div_duration_f64(world.interval);
        let poll = world.interval / 50;
        if world.until(poll, limit, async |world| world.all_see_all().await).is_some() {
            seen.push(in_rounds(&world));
            if world.converge(args.keys, limit.saturating_sub(world.now() - begin)).is_some() {
                had.push(in_rounds(&world));
                seconds.push((world.now() - begin).as_secs_f64());
                cpu_seconds
                    .push((cpu_time() - cpu - S::preparations(&world.network)).as_secs_f64());
                dials.push(S::traffic(&world.network, &world.nodes).dials_per_node(nodes));
            }
        }
    }
    for figures in [&mut seen, &mut had, &mut seconds, &mut cpu_seconds, &mut dials] {
        figures.sort_by(f64::total_cmp);
    }
    line.count("clusters", u64::from(args.repeats));
    line.count("clusters_converged", had.len() as u64);
    line.figure("rounds_until_all_see_all_p50", quantile(&seen, 0.5));
    line.figure("rounds_until_all_see_all_max", quantile(&seen, 1.0));
    line.figure("rounds_until_all_have_all_p50", quantile(&had, 0.5));
    line.figure("rounds_until_all_have_all_max", quantile(&had, 1.0));
    line.figure("seconds_until_all_have_all_p50", quantile(&seconds, 0.5));
    line.figure("cpu_s_until_all_have_all_p50", quantile(&cpu_seconds, 0.5));
    line.figure("connections_dialled_per_node_p50", quantile(&dials, 0.5));
    Ok(line)
}
