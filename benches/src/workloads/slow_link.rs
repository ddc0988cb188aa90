//! One node writes a large state, and another reads it through a link with a limited rate.
//!
//! ```text
//! writer ─┬─ other nodes
//!         └─ queue of 300 ms ─ limited rate ─> reader
//! ```

use std::time::Duration;

use rand::RngExt;

use crate::args::SlowLink;
use crate::heap::Heap;
use crate::report::Line;
use crate::subject::{KeyValueStore, MAX_DATAGRAM, TransportKind};
use crate::workloads::PATIENCE;
use crate::world::World;

/// How often the heap is sampled. A buffer that lives within one step of a node is not seen.
const SAMPLE_PERIOD: Duration = Duration::from_millis(1);
/// Room beside a value for its key, the sender, and the head and credential of its log.
const HEADER_ROOM: usize = 40_000;

pub(crate) fn slow_link<S: KeyValueStore>(args: &SlowLink) -> anyhow::Result<Line> {
    anyhow::ensure!(
        args.common.transport == [TransportKind::Memory],
        "only the memory network can limit a link: leave --transport out"
    );
    let (nodes, kbits, value_len) = (args.nodes as usize, args.kbits[0], args.value_bytes as usize);
    let case = format!("{kbits} kbit/s, {} × {value_len} bytes, {nodes} nodes", args.values);
    let mut line = Line::new("slow-link", S::NAME, case);
    let mut world = World::<S>::new(&args.common)?;
    world.max_message_len = MAX_DATAGRAM.max(value_len + HEADER_ROOM);
    world.start(nodes, 0)?;
    anyhow::ensure!(world.converge(0, PATIENCE).is_some(), "the cluster does not converge");
    world.pass(world.interval * 10);

    let bytes_per_second = u64::from(kbits) * 1_000 / 8;
    let reader = nodes - 1;
    S::limit_rate(&world.network, &world.peers[..reader], &world.peers[reader], bytes_per_second);
    let carried_bytes = |world: &World<S>| S::carried_bytes(&world.network, &world.nodes[reader]);
    let live_heap = || Heap::now().map_or(f64::NAN, |heap| heap.live as f64);
    let (begin, carried_before, heap_before) = (world.now(), carried_bytes(&world), live_heap());

    let mut state_bytes = 0.0;
    for index in 0..args.values as usize {
        // The original takes only text. Random ASCII compresses by an eighth at most.
        let value = (0..value_len).map(|_| char::from(world.rng.random_range(0..128))).collect();
        let key = World::<S>::key(index);
        state_bytes += (key.len() + value_len) as f64;
        world.run(S::set(&world.nodes[0], key, value));
    }
    let mut peak_heap = live_heap();
    let mut false_deaths = 0;
    let complete = world.until(SAMPLE_PERIOD, Duration::from_secs(args.limit), async |world| {
        peak_heap = peak_heap.max(live_heap());
        false_deaths = S::dead(&world.nodes[reader]).await.max(false_deaths);
        S::keys(&world.nodes[reader]).await == args.values as usize
    });
    let seconds = complete.map_or(f64::INFINITY, |_| (world.now() - begin).as_secs_f64());
    // Duplicates that are still queued count too.
    world.pass(world.interval * 2);
    peak_heap = peak_heap.max(live_heap());
    let link_seconds = state_bytes / bytes_per_second as f64;

    line.count("complete", u64::from(complete.is_some()));
    line.figure("seconds", seconds);
    line.figure("link_seconds", link_seconds);
    line.figure("seconds_to_link_seconds", seconds / link_seconds);
    line.figure("copies_carried", (carried_bytes(&world) - carried_before) as f64 / state_bytes);
    line.count("false_deaths_at_reader", false_deaths as u64);
    // All nodes share one heap. The mean could hide one node's buffers; their sum cannot.
    let per_node = (peak_heap - heap_before) / nodes as f64;
    line.figure("peak_heap_per_node_to_state", per_node / state_bytes);
    line.figure("peak_above_final_heap_to_state", (peak_heap - live_heap()) / state_bytes);
    Ok(line)
}
