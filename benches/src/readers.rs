//! The cost of keeping decoded values up to date, with `watch_prefix` and with `watch`.
//!
//! The cluster runs in virtual time. Only the readers' CPU time is measured, after a peer's write
//! has arrived.

use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll, Waker};

use anyhow::ensure;
use chitchat::ClusterStateSnapshot;
use chitchat::testing::ClusterBuilder;
use serde::Deserialize;

use crate::args::Readers;
use crate::machine::thread_time;
use crate::report::{Line, quantile};

const PREFIX: &str = "shard/";

/// The number of calls to [`decode`].
static DECODED: AtomicU64 = AtomicU64::new(0);

#[derive(Clone, PartialEq, Deserialize)]
struct Shard {
    state: String,
    documents: u32,
}

fn encode(documents: u32) -> String {
    serde_json::json!({ "state": "ready", "documents": documents }).to_string()
}

fn decode(text: &str) -> serde_json::Result<Shard> {
    DECODED.fetch_add(1, Relaxed);
    serde_json::from_str(text)
}

fn decode_all(snapshot: &ClusterStateSnapshot) -> Vec<Shard> {
    let entries = snapshot.live_nodes().flat_map(|state| state.iter_prefix(PREFIX));
    entries.filter_map(|(_, entry)| decode(entry.value()?).ok()).collect()
}

/// The cost of one reader's updates.
#[derive(Default)]
struct Cost {
    micros: Vec<f64>,
    decoded: u64,
}

impl Cost {
    /// Polls a reader once, as its task would after a wake-up.
    fn measure<F: Future>(&mut self, changed: F) -> Poll<F::Output> {
        DECODED.store(0, Relaxed);
        let before = thread_time();
        let poll = pin!(changed).poll(&mut Context::from_waker(Waker::noop()));
        self.micros.push((thread_time() - before).as_secs_f64() * 1e6);
        self.decoded += DECODED.load(Relaxed);
        poll
    }

    /// Adds the figures per update to `line`, and returns the median time.
    fn report(mut self, reader: &str, line: &mut Line) -> f64 {
        self.micros.sort_by(f64::total_cmp);
        let median = quantile(&self.micros, 0.5);
        line.figure(&format!("{reader}_us"), median);
        line.figure(&format!("{reader}_decoded"), self.decoded as f64 / self.micros.len() as f64);
        median
    }
}

pub(crate) fn measure(args: &Readers) -> anyhow::Result<Vec<Line>> {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_all().start_paused(true).build()?.block_on(compare(args))
}

async fn compare(args: &Readers) -> anyhow::Result<Vec<Line>> {
    let Readers { nodes, keys, writes, .. } = *args;
    let builder = ClusterBuilder::new(1, nodes.into()).configure(move |_, node| {
        node.initial_key_values((0..keys).map(|key| (format!("{PREFIX}{key}"), encode(0))))
    });
    let mut cluster = builder.start().await;
    cluster.until_converged().await;

    let mut incremental = cluster.node(0).watch_prefix(PREFIX, decode);
    let mut from_scratch = cluster.node(0).watch(decode_all);
    let mut lines = Vec::new();

    for (case, key) in [("unrelated write", "load"), ("one changed key", "shard/0")] {
        let mut incremental_cost = Cost::default();
        let mut from_scratch_cost = Cost::default();

        for number in 1..=writes {
            // Request handlers would hold the previous view, which rules out an update in place.
            let _previous = incremental.current();
            cluster.node(1).set(key, encode(number))?;
            cluster.until_converged().await;

            let woken = [
                incremental_cost.measure(incremental.changed()).is_ready(),
                from_scratch_cost.measure(from_scratch.changed()).is_ready(),
            ];
            ensure!(woken == [key.starts_with(PREFIX); 2], "{case}: the readers woke up {woken:?}");
        }

        let mut line =
            Line::new("readers", "chitchat", format!("{nodes} nodes, {keys} keys each, {case}"));
        let incremental_time = incremental_cost.report("watch_prefix", &mut line);
        let from_scratch_time = from_scratch_cost.report("watch", &mut line);
        line.figure("speedup", from_scratch_time / incremental_time);
        lines.push(line);
    }
    Ok(lines)
}
