//! Measures how long a node needs to join a cluster with a large state, what it costs, and whether
//! it delays other work.
//!
//! ```text
//! cargo run --release --example large_state
//! cargo run --release --example large_state -- --megabytes 10 --json
//! ```

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "the example prints its results")]

mod args;
mod probe;

use std::hint::black_box;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use chitchat::quic::QuicTransport;
use chitchat::tcp::{PlainTcpTransport, TlsTcpTransport};
use chitchat::tls::ClusterCa;
use chitchat::transport::memory::{Conditions, MemoryNetwork};
use chitchat::udp::PlainUdpTransport;
use chitchat::{ChitchatConfig, ChitchatHandle};
use clap::Parser;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use args::Args;
use probe::Probe;

type Failure = Box<dyn std::error::Error>;

#[global_allocator]
static HEAP: peak_alloc::PeakAlloc = peak_alloc::PeakAlloc;

const CLUSTER_ID: &str = "large-state";
const OWNER: &str = "owner";

#[tokio::main]
async fn main() -> ExitCode {
    let Err(error) = run(&Args::parse()).await else { return ExitCode::SUCCESS };
    eprintln!("{error}");
    ExitCode::FAILURE
}

async fn run(args: &Args) -> Result<(), Failure> {
    let (ca, network) = (ClusterCa::generate(CLUSTER_ID)?, MemoryNetwork::new(1));
    let latency = Duration::from_millis(args.latency);
    let conditions = Conditions::default().with_latency(latency / 2..=latency);
    network.set_conditions(conditions.with_reordering(f64::from(args.reordering) / 100.0));
    let start = async |name: &str, seed: Option<&ChitchatHandle>| {
        let config = ChitchatConfig::builder(CLUSTER_ID, name)
            .listen(["127.0.0.1:0"])
            .seeds(seed.into_iter().flat_map(ChitchatHandle::local_addrs))
            .gossip_interval(Duration::from_millis(args.interval))
            .build()?;
        let tls = ca.issue(name)?.tls_config()?;
        // In memory, messages are as long as on a stream.
        let memory = network.transport().with_message_lens(64 << 10, (1 << 20) + (64 << 10));
        Ok::<_, Failure>(match args.transport.as_str() {
            "memory" => chitchat::spawn(config, memory).await?,
            "quic" => chitchat::spawn(config, QuicTransport::new(tls)).await?,
            "tcp-tls" => chitchat::spawn(config, TlsTcpTransport::new(tls)).await?,
            "tcp" => chitchat::spawn(config, PlainTcpTransport::new()).await?,
            _ => chitchat::spawn(config, PlainUdpTransport::new()).await?,
        })
    };

    // The owner sets its keys, and all nodes but one copy them.
    let keys = u64::from(args.megabytes) * 1_000_000 / u64::from(args.value_bytes);
    let mut figures = json!({ "transport": args.transport, "nodes": args.nodes, "keys": keys });
    let owner = start(OWNER, None).await?;
    let (since, cpu, heap) = (Instant::now(), probe::cpu_ms(), HEAP.current_usage());
    let (bytes, last_key) = load(args, &owner, keys)?;
    figures["bytes"] = json!(bytes);
    figures["load_ms"] = json!(since.elapsed().as_millis());
    figures["load_cpu_ms"] = json!(probe::cpu_ms_since(cpu));
    figures["owner_heap_bytes"] = json!(HEAP.current_usage().saturating_sub(heap));
    let mut nodes = vec![owner.clone()];
    for number in 2..args.nodes {
        let copy = start(&format!("copy-{number}"), Some(&owner)).await?;
        until_it_has(&copy, &last_key).await?;
        nodes.push(copy);
    }

    // The last node joins, while all read and write. The idle thread shows the machine's delays.
    let idle = Probe::start(Duration::from_micros(500), |_| {});
    let probe = |node: &ChitchatHandle| (!args.quiet).then(|| (reader(node), writer(node)));
    let mut probes: Vec<_> = nodes.iter().filter_map(probe).collect();
    let mut before: Vec<_> = nodes.iter().map(counters).collect();
    HEAP.reset_peak_usage();
    let (since, cpu, heap) = (Instant::now(), probe::cpu_ms(), HEAP.current_usage());
    let joiner = start("joiner", Some(&owner)).await?;
    probes.extend(probe(&joiner));
    until_it_has(&joiner, &last_key).await?;
    let joined_ms = u64::try_from(since.elapsed().as_millis())?;
    figures["joined_ms"] = json!(joined_ms);
    figures["join_cpu_ms"] = json!(probe::cpu_ms_since(cpu));
    figures["peak_heap_bytes"] = json!(HEAP.peak_usage().saturating_sub(heap));

    nodes.push(joiner.clone());
    before.push([0; 3]);
    let (mut bytes, mut messages, mut rounds) = (0, 0, Vec::new());
    for (node, before) in nodes.iter().zip(before) {
        let (now, expected) = (counters(node), joined_ms / args.interval);
        bytes += now[0] - before[0];
        messages += now[1] - before[1];
        let (node, missed) = (node.id().node_id, expected.saturating_sub(now[2] - before[2]));
        rounds.push(json!({ "node": node, "rounds_expected": expected, "rounds_missed": missed }));
    }
    let (readers, writers): (Vec<_>, Vec<_>) = probes.into_iter().unzip();
    let (reads, writes) = (probe::finish(readers), probe::finish(writers));
    figures["wire_bytes"] = json!(bytes);
    figures["wire_messages"] = json!(messages);
    figures["deltas_staged"] = json!(joiner.stats().protocol.deltas_staged);
    figures["deltas_stale"] = json!(joiner.stats().protocol.deltas_stale);
    figures["joiner_heap_bytes"] = json!(HEAP.current_usage().saturating_sub(heap));
    figures["peak_resident_bytes"] = json!(probe::peak_resident_bytes());
    figures["snapshot_reads"] = json!(reads.0);
    figures["p99_snapshot_read_us"] = json!(reads.1);
    figures["max_snapshot_read_us"] = json!(reads.2);
    figures["p99_set_us"] = json!(writes.1);
    figures["max_set_us"] = json!(writes.2);
    figures["max_idle_us"] = json!(probe::finish([idle]).2);
    figures["rounds"] = Value::Array(rounds);

    let read = joiner.snapshot().node(OWNER).map_or(0, |state| state.iter_prefix("key-").count());
    if read as u64 != keys {
        return Err(format!("the joiner reads {read} of {keys} keys").into());
    }
    println!("{}", if args.json { figures.to_string() } else { format!("{figures:#}") });
    Ok(())
}

/// Sets the keys, a thousand at a time, to values that do not compress. Returns their total size,
/// and the last key.
fn load(args: &Args, owner: &ChitchatHandle, keys: u64) -> Result<(usize, String), Failure> {
    const LETTERS: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let mut rng = SmallRng::seed_from_u64(1);
    // The multiples of a large prime visit all keys in a scrambled order.
    let stride = if args.shuffled { 982_451_653 } else { 1 };
    let key = |number: u64| format!("key-{:07}", number * stride % keys);
    let mut bytes = 0;
    for first in (0..keys).step_by(1_000) {
        owner.set_many((first..keys.min(first + 1_000)).map(|number| {
            let letters = (0..args.value_bytes).map(|_| LETTERS[rng.random_range(0..64)]);
            let (key, value) = (key(number), String::from_iter(letters.map(char::from)));
            bytes += key.len() + value.len();
            (key, value)
        }))?;
    }
    Ok((bytes, key(keys - 1)))
}

/// Waits for the last key that the owner has set. Writes arrive in order, so the node then has all.
async fn until_it_has(node: &ChitchatHandle, key: &str) -> Result<(), Failure> {
    let mut watcher = node.watcher();
    let complete = watcher.wait_for(|state| state.node(OWNER).and_then(|it| it.get(key)).is_some());
    let complete = tokio::time::timeout(Duration::from_mins(10), complete).await;
    complete.map_err(|_| format!("{} did not get all keys in 10 minutes", node.id()))??;
    Ok(())
}

/// The bytes and messages that a node has sent, and its gossip rounds.
fn counters(node: &ChitchatHandle) -> [u64; 3] {
    let stats = node.stats();
    [stats.transport.bytes_sent, stats.transport.messages_sent, stats.protocol.rounds]
}

fn reader(node: &ChitchatHandle) -> Probe {
    let node = node.clone();
    Probe::start(Duration::from_micros(500), move |_| {
        black_box(node.snapshot().node(OWNER).and_then(|state| state.get("key-0000001")));
    })
}

fn writer(node: &ChitchatHandle) -> Probe {
    let node = node.clone();
    // A node that has stopped makes the join fail.
    Probe::start(Duration::from_millis(5), move |turn| drop(node.set("probe", turn.to_string())))
}
