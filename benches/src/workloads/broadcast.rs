//! Writes and broadcasts alternate in one cluster: the time until all nodes have each.

use std::time::Duration;

use anyhow::Context as _;
use chitchat::{ChitchatHandle, KeyEvent};
use rand::RngExt;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::time::{Instant, timeout};

use crate::args::{Broadcasts, Common, Time, Which};
use crate::report::{Line, quantile};
use crate::subject::{Subject, TransportKind, ours::Ours};
use crate::workloads::PATIENCE;
use crate::world::{POLL, PREFIX, World};

const TOPIC: &str = "bench";
const TTL: Duration = Duration::from_mins(1);

pub(crate) fn broadcast(args: &Broadcasts, transport: TransportKind) -> anyhow::Result<Line> {
    let nodes = args.nodes as usize;
    let mut world = World::<Ours>::new(&Common {
        subject: vec![Which::Chitchat],
        time: Some(if transport == TransportKind::Memory { Time::Virtual } else { Time::Real }),
        transport: vec![transport],
        interval: Some(500),
        push_fanout: None,
        push_bytes_per_second: None,
        secret: false,
        seed: args.seed,
        json: args.json,
    })?;
    world.start(nodes, 0)?;
    let met = world.until(POLL, PATIENCE, async |world| world.all_see_all().await);
    met.context("the nodes do not see each other")?;
    world.pass(world.interval * 4);

    let (arrived, mut arrivals) = unbounded_channel();
    for node in &world.nodes {
        world.run(follow(node, arrived.clone()))?;
    }
    let (mut writes, mut broadcasts) = (Vec::new(), Vec::new());
    for number in 0..2 * args.messages {
        let pause = Duration::from_secs(1).mul_f64(world.rng.random());
        world.pass(pause);
        let sender = &world.nodes[world.rng.random_range(0..nodes)];
        let (text, is_write) = (format!("{number:020}"), number % 2 == 0);
        let took = world.run(async {
            let begin = Instant::now();
            if is_write {
                sender.set(World::<Ours>::key(0), text)?;
            } else {
                sender.broadcast(TOPIC, text, TTL)?;
            }
            // Every node reports it once, including the sender.
            for _ in 0..nodes {
                timeout(PATIENCE, arrivals.recv()).await.context("a message does not arrive")?;
            }
            anyhow::Ok(begin.elapsed().as_secs_f64() * 1e3)
        })?;
        if is_write { &mut writes } else { &mut broadcasts }.push(took);
    }

    let mut line = Line::new("broadcast", &Ours::name_over(transport), format!("{nodes} nodes"));
    for (kind, mut times) in [("a write", writes), ("a broadcast", broadcasts)] {
        times.sort_by(f64::total_cmp);
        line.figure(&format!("{kind}: seen by all, median (ms)"), quantile(&times, 0.5));
        line.figure(&format!("{kind}: seen by all, 90th percentile (ms)"), quantile(&times, 0.9));
    }
    Ok(line)
}

/// Reports each write and each broadcast that reaches a node.
async fn follow(node: &ChitchatHandle, arrived: UnboundedSender<()>) -> anyhow::Result<()> {
    let (mut writes, mut broadcasts) = (node.subscribe(PREFIX), node.broadcasts(TOPIC)?);
    tokio::spawn(async move {
        loop {
            tokio::select! {
                Some(KeyEvent::Set { .. }) = writes.next() => {}
                Some(_) = broadcasts.next() => {}
                else => return,
            }
            // Fails only when the measurement is over.
            let _ = arrived.send(());
        }
    });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn in_virtual_time_a_broadcast_is_about_as_fast_as_a_write() {
        let args =
            Broadcasts { nodes: 15, messages: 15, transport: Vec::new(), seed: 1, json: false };
        let line = broadcast(&args, TransportKind::Memory).unwrap();
        let median =
            |kind: &str| line.0[&format!("{kind}: seen by all, median (ms)")].as_f64().unwrap();
        assert!(median("a broadcast") <= 1.5 * median("a write"), "{line:?}");
    }
}
