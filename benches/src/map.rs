//! The costs of `chitchat-map`: of a write in virtual time, and of a full map in real time.

use std::hint::black_box;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use chitchat::testing::{Cluster, ClusterBuilder, TestNode};
use chitchat::{ChitchatConfig, ChitchatHandle, quic::QuicTransport, tls::TlsConfig};
use chitchat_map::{Map, Storage};
use clap::{Args, ValueEnum, value_parser};

use crate::heap::Heap;
use crate::report::{Line, quantile};

const NAME: &str = "limits";
/// Longer than a write's broadcast lives, and than its announcement takes.
const AFTERMATH: Duration = Duration::from_secs(40);

#[derive(Clone, Debug, Args)]
pub(crate) struct SharedMap {
    /// What to measure.
    #[arg(long, value_delimiter = ',', default_value = "writes,full")]
    only: Vec<Case>,

    /// Number of nodes for `writes`.
    #[arg(long, default_value_t = 25, value_parser = value_parser!(u16).range(2..=1_000))]
    nodes: u16,

    /// Number of writes at one per second. A fifth as many are isolated.
    #[arg(long, default_value_t = 50, value_parser = value_parser!(u16).range(5..))]
    writes: u16,

    /// Print one line of JSON for each case.
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
enum Case {
    /// Latency and traffic in virtual time, compared with a node's own key.
    Writes,
    /// `get`, `set`, `open` and memory with a full map, over QUIC on loopback.
    Full,
}

pub(crate) fn measure(args: &SharedMap) -> anyhow::Result<Vec<Line>> {
    let mut lines = Vec::new();
    if args.only.contains(&Case::Writes) {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        lines.extend(runtime.enable_all().start_paused(true).build()?.block_on(writes(args))?);
    }
    if args.only.contains(&Case::Full) {
        let directory = tempfile::tempdir()?;
        lines.extend(tokio::runtime::Runtime::new()?.block_on(full_map(directory.path()))?);
    }
    Ok(lines)
}

type Maps = Cluster<Arc<OnceLock<Map>>>;

fn open_map(node: &TestNode) -> Arc<OnceLock<Map>> {
    let slot = Arc::new(OnceLock::new());
    let (handle, opened) = (node.handle().clone(), Arc::clone(&slot));
    node.spawn(async move {
        let map = Map::open(&handle, NAME, Storage::none()).await.expect("the map opens");
        opened.get_or_init(|| map);
    });
    slot
}

async fn writes(args: &SharedMap) -> anyhow::Result<Vec<Line>> {
    let mut lines = Vec::new();
    for (case, count, gap) in [
        ("1 write/s", args.writes, Duration::from_secs(1)),
        ("isolated", args.writes / 5, AFTERMATH),
    ] {
        let own = write_in_turn(args.nodes, count, gap, Target::OwnKey).await?;
        let map = write_in_turn(args.nodes, count, gap, Target::Map).await?;

        let mut line = Line::new("map", "chitchat", format!("{} nodes, {case}", args.nodes));
        line.figure("map_ms", map.median_ms);
        line.figure("own_key_ms", own.median_ms);
        line.figure("latency_ratio", map.median_ms / own.median_ms);
        line.figure("map_bytes", map.bytes);
        line.figure("own_key_bytes", own.bytes);
        line.figure("bytes_ratio", map.bytes / own.bytes);
        line.count("streams", map.streams);
        lines.push(line);
    }
    Ok(lines)
}

#[derive(Clone, Copy)]
enum Target {
    OwnKey,
    Map,
}

/// The cost of one write, and the streams that all of them have caused.
struct Cost {
    median_ms: f64,
    /// Gossip of all nodes, above the idle rate. It excludes streams.
    bytes: f64,
    streams: u64,
}

/// Lets the nodes of a new cluster take turns at writing a new key.
async fn write_in_turn(
    nodes: u16,
    count: u16,
    gap: Duration,
    target: Target,
) -> anyhow::Result<Cost> {
    let nodes = usize::from(nodes);
    let builder = ClusterBuilder::new(1, nodes).pace(Duration::from_millis(1));
    let builder = builder.transport(|_, transport| transport.with_connections());
    let mut cluster = builder.start_with(open_map).await;
    tokio::time::sleep(AFTERMATH).await;
    let maps: Option<Vec<Map>> = (0..nodes).map(|node| cluster.app(node).get().cloned()).collect();
    let maps = maps.context("not all maps have opened")?;

    let sent = |cluster: &Maps| cluster.network_stats().bytes_sent as f64;
    let before_idling = sent(&cluster);
    tokio::time::sleep(AFTERMATH).await;
    let idle_rate = (sent(&cluster) - before_idling) / AFTERMATH.as_secs_f64();
    let (start, sent_before, streams_before) =
        (cluster.elapsed(), sent(&cluster), streams(&cluster));

    let mut latencies = Vec::new();
    for number in 0..usize::from(count) {
        let (key, writer) = (format!("limit/tenant-{number}"), number % nodes);
        let owner = cluster.node(writer).id().node_id;
        match target {
            Target::OwnKey => drop(cluster.node(writer).set(&key, "100")?),
            Target::Map => maps[writer].set(&key, "100")?,
        }

        let has_it = |cluster: &Maps, node: usize| match target {
            Target::OwnKey => {
                cluster.node(node).snapshot().node(&owner).is_some_and(|it| it.get(&key).is_some())
            }
            Target::Map => maps[node].get(&key).is_some(),
        };
        let latency = cluster.until("all have it", |it| (0..nodes).all(|n| has_it(it, n))).await;
        latencies.push(latency.as_secs_f64() * 1e3);
        tokio::time::sleep(gap.saturating_sub(latency)).await;
    }
    tokio::time::sleep(AFTERMATH).await;

    latencies.sort_by(f64::total_cmp);
    let idle_bytes = idle_rate * (cluster.elapsed() - start).as_secs_f64();
    Ok(Cost {
        median_ms: quantile(&latencies, 0.5),
        bytes: (sent(&cluster) - sent_before - idle_bytes) / f64::from(count),
        streams: streams(&cluster) - streams_before,
    })
}

fn streams(cluster: &Maps) -> u64 {
    let opened = |node| cluster.node(node).stats().streams.opened;
    cluster.running().into_iter().map(opened).sum::<u64>() / 2
}

fn key(number: usize) -> String {
    format!("limit/tenant-{number:05}")
}

async fn full_map(directory: &Path) -> anyhow::Result<Vec<Line>> {
    let tls = TlsConfig::from_secret(chitchat::tls::generate_secret()?)?;
    let start = async |node_id: &str, seed: Option<&ChitchatHandle>| {
        let seeds = seed.map(|seed| seed.local_addrs()[0]);
        let config = ChitchatConfig::builder("bench", node_id).listen(["127.0.0.1:0"]).seeds(seeds);
        anyhow::Ok(chitchat::spawn(config.build()?, QuicTransport::new(tls.clone())).await?)
    };
    let open = async |node: &ChitchatHandle| {
        Map::open(node, NAME, Storage::file(directory.join(&*node.id().node_id))).await
    };
    let first = start("first", None).await?;
    let map = open(&first).await?;

    // Use up the map's share of the broadcasts first, so that all cases time the same work.
    let value = "7".repeat(48);
    (0..10_000).try_for_each(|number| map.set(key(number % 100), &value))?;
    let mut lines = vec![time_calls(&map, 100, "100 entries")?];

    map.flush().await?;
    let heap_before = Heap::now();
    let entries = (0..).take_while(|number| map.set(key(*number), &value).is_ok()).count();
    map.flush().await?;
    let heap = Heap::now().zip(heap_before).map(|(now, before)| now.live - before.live);
    lines.push(time_calls(&map, entries, &format!("{entries} entries"))?);

    // Another node fetches the whole map, and then opens it again with its file.
    let mut line = Line::new("map", "chitchat", format!("{entries} entries, start and open"));
    for figure in ["without_file_ms", "with_file_ms"] {
        let started_at = Instant::now();
        let second = start("second", Some(&first)).await?;
        let copy = open(&second).await?;
        line.figure(figure, started_at.elapsed().as_secs_f64() * 1e3);

        anyhow::ensure!(copy.snapshot().len() == entries, "the map has opened without all entries");
        copy.close().await?;
        second.leave().await?;
        second.shutdown().await?;
    }
    line.figure("heap_mib", heap.map_or(f64::NAN, |bytes| bytes as f64 / f64::from(1 << 20)));

    // The same calls, while this node saves and serves all entries again and again.
    let (joiner, is_done) = (start("third", Some(&first)).await?, Arc::new(AtomicBool::new(false)));
    let (saved, stop) = (map.clone(), Arc::clone(&is_done));
    let load = tokio::spawn(async move {
        while !stop.load(Relaxed) {
            tokio::try_join!(saved.flush(), Map::open(&joiner, NAME, Storage::none()))?;
        }
        anyhow::Ok(())
    });
    lines.push(time_calls(&map, entries, &format!("{entries} entries, saving and exchanging"))?);
    is_done.store(true, Relaxed);
    load.await??;

    lines.push(line);
    Ok(lines)
}

/// Times `get` and `set` for a second, on 100 keys that are spread over the entries.
fn time_calls(map: &Map, entries: usize, case: &str) -> anyhow::Result<Line> {
    let keys: Vec<String> = (0..100).map(|at| key(at * entries / 100)).collect();
    let all_keys: Vec<String> = (0..entries).map(key).collect();
    let value = "8".repeat(48);
    let nanos_each = |since: Instant| since.elapsed().as_secs_f64() * 1e9 / keys.len() as f64;
    let (mut gets, mut sets, mut cold_gets) = (Vec::new(), Vec::new(), Vec::new());

    let (end, mut in_turn) = (Instant::now() + Duration::from_secs(1), all_keys.iter().cycle());
    while Instant::now() < end {
        let start = Instant::now();
        keys.iter().for_each(|key| drop(black_box(map.get(key))));
        gets.push(nanos_each(start));

        let start = Instant::now();
        keys.iter().try_for_each(|key| map.set(key, &value))?;
        sets.push(nanos_each(start));

        // All keys in turn, which do not fit into the processor's caches.
        let start = Instant::now();
        in_turn.by_ref().take(keys.len()).for_each(|key| drop(black_box(map.get(key))));
        cold_gets.push(nanos_each(start));
    }

    let mut line = Line::new("map", "chitchat", case.to_owned());
    for (name, mut nanos) in [("get", gets), ("get_any_key", cold_gets), ("set", sets)] {
        nanos.sort_by(f64::total_cmp);
        line.figure(&format!("{name}_ns"), quantile(&nanos, 0.5));
        line.figure(&format!("{name}_p99_ns"), quantile(&nanos, 0.99));
    }
    Ok(line)
}
