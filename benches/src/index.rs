//! The cost of the guide's index of the live nodes' keys, compared with a plain `subscribe`.
//!
//! The cluster runs in virtual time, and only the reader's task is measured. The readers run one
//! after the other, because each would otherwise warm the caches for the next.

#[path = "../../chitchat/tests/integration/guide/index.rs"]
mod guide;

use std::future::poll_fn;
use std::hint::black_box;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use anyhow::ensure;
use chitchat::testing::{Cluster, ClusterBuilder};
use chitchat::{ChitchatHandle, ClusterStateSnapshot};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::args::Index;
use crate::machine::thread_time;
use crate::report::{Line, quantile};

const PREFIX: &str = "shard/";
const STEPS_PER_SECOND: u32 = 50;

pub(crate) fn measure(args: &Index) -> anyhow::Result<Line> {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_all().start_paused(true).build()?.block_on(compare(args))
}

async fn compare(args: &Index) -> anyhow::Result<Line> {
    let Index { nodes, keys, changes, .. } = *args;
    let builder = ClusterBuilder::new(1, nodes.into()).configure(move |node, config| {
        config.initial_key_values((0..keys).map(|number| (shard(node, keys, number), "0")))
    });
    let mut cluster = builder.start().await;
    cluster.until_converged().await;

    let node = cluster.node(0).clone();
    let mut load = Load { cluster, args, rng: StdRng::seed_from_u64(1) };
    let bare = load.cost_of(discard(node.clone())).await?;
    let plain = load.cost_of(index_all_nodes(node.clone())).await?;
    let live = guide::index_shards(node.clone(), |owners| _ = black_box(owners));
    let live = load.cost_of(live).await?;

    let case = format!("{nodes} nodes, {keys} keys each, {changes} changes/s");
    let mut line = Line::new("index", "chitchat", case);
    line.figure("subscribe_ms_per_s", bare);
    line.figure("plain_index_ms_per_s", plain);
    line.figure("live_index_ms_per_s", live);
    line.figure("ratio_to_subscribe", live / bare);
    line.figure("ratio_to_plain_index", live / plain);

    let snapshot = node.snapshot();
    line.figure("key_values_ns_per_key", listing_cost(&snapshot, "")?);
    line.figure("iter_prefix_ns_per_key", listing_cost(&snapshot, PREFIX)?);
    Ok(line)
}

/// Returns one of a node's keys. It shares half of them with the next node.
fn shard(node: usize, keys: u32, number: u32) -> String {
    format!("{PREFIX}{}", node as u64 * u64::from(keys / 2) + u64::from(number))
}

/// Reads a subscription, and does nothing with its changes.
async fn discard(node: ChitchatHandle) {
    let mut changes = node.subscribe(PREFIX).with_existing();
    while let Some(change) = changes.next().await {
        black_box(change);
    }
}

/// Builds the guide's index without `live_only`, so that it keeps dead owners.
async fn index_all_nodes(node: ChitchatHandle) {
    let mut changes = node.subscribe(PREFIX).with_existing();
    let mut owners = guide::Owners::new();
    while let Some(change) = changes.next().await {
        guide::apply(black_box(&mut owners), change);
    }
}

/// Returns the CPU time for listing one key, in nanoseconds.
fn listing_cost(snapshot: &ClusterStateSnapshot, prefix: &str) -> anyhow::Result<f64> {
    let count = || snapshot.nodes().map(|state| state.iter_prefix(prefix).count()).sum::<usize>();
    // The first pass warms the caches.
    let keys = count();

    let before = thread_time();
    ensure!(count() == keys, "a snapshot has changed");
    Ok((thread_time() - before).as_secs_f64() * 1e9 / keys as f64)
}

/// A cluster whose keys change at random.
struct Load<'a> {
    cluster: Cluster,
    args: &'a Index,
    rng: StdRng,
}

impl Load<'_> {
    /// Runs `reader` under the load, and returns its median CPU time in milliseconds per second.
    async fn cost_of(
        &mut self,
        reader: impl Future<Output = ()> + Send + 'static,
    ) -> anyhow::Result<f64> {
        let nanos = Arc::new(AtomicU64::new(0));
        let task = tokio::spawn(timed(reader, Arc::clone(&nanos)));
        // The reader starts with the existing keys, which does not count.
        self.run_one_second().await?;

        let mut millis = Vec::new();
        for _ in 0..self.args.seconds {
            nanos.store(0, Relaxed);
            self.run_one_second().await?;
            millis.push(nanos.load(Relaxed) as f64 / 1e6);
        }
        ensure!(!task.is_finished(), "the reader has stopped");
        task.abort();

        millis.sort_by(f64::total_cmp);
        Ok(quantile(&millis, 0.5))
    }

    async fn run_one_second(&mut self) -> anyhow::Result<()> {
        let Index { nodes, keys, changes, .. } = *self.args;
        for _ in 0..STEPS_PER_SECOND {
            for _ in 0..changes / STEPS_PER_SECOND {
                // The first node only reads.
                let node = self.rng.random_range(1..usize::from(nodes));
                let key = shard(node, keys, self.rng.random_range(0..keys));
                self.cluster.node(node).set(key, self.rng.random::<u32>().to_string())?;
            }
            self.cluster.run_for(Duration::from_secs(1) / STEPS_PER_SECOND).await;
        }
        Ok(())
    }
}

/// Runs a future, and adds its CPU time to `nanos`.
async fn timed(future: impl Future<Output = ()>, nanos: Arc<AtomicU64>) {
    let mut future = Box::pin(future);
    poll_fn(|cx| {
        let before = thread_time();
        let poll = future.as_mut().poll(cx);
        nanos.fetch_add((thread_time() - before).as_nanos() as u64, Relaxed);
        poll
    })
    .await;
}
