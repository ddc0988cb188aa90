//! Demonstrates a cluster on this machine: joining, keys, failure, restart and leaving.
//!
//! It reports how long each step takes. For a minimal program, see the `hello` example.
//!
//! ```text
//! cargo run --example quickstart
//! cargo run --example quickstart -- --nodes 25 --transport tcp-tls --json
//! ```

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "the example prints its results")]

use std::net::UdpSocket;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use chitchat::auto::AutoTransport;
use chitchat::quic::QuicTransport;
use chitchat::tcp::{PlainTcpTransport, TlsTcpTransport};
use chitchat::tls::ClusterCa;
use chitchat::udp::PlainUdpTransport;
use chitchat::{ChitchatConfig, ChitchatHandle, ClusterStateSnapshot, NodeStatus};
use clap::{Parser, value_parser};

type Failure = Box<dyn std::error::Error>;

const CLUSTER_ID: &str = "quickstart";

/// Starts a cluster in this process, on loopback addresses and free ports, and demonstrates its
/// features. Exits with 1 if a step fails.
#[derive(Parser)]
#[command(name = "quickstart")]
struct Args {
    /// Number of nodes.
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u16).range(3..=500))]
    nodes: u16,

    /// The transport. Those with TLS get a temporary CA.
    #[arg(long, default_value = "quic", value_parser = ["quic", "auto", "tcp-tls", "tcp", "udp"])]
    transport: String,

    /// Gossip interval in milliseconds.
    #[arg(long, value_name = "MS", default_value_t = 200, value_parser = value_parser!(u64).range(10..=10_000))]
    interval: u64,

    /// Print only one line of JSON, with the milliseconds until the last node saw each step.
    #[arg(long)]
    json: bool,
}

#[tokio::main]
async fn main() -> ExitCode {
    let Err(error) = run(&Args::parse()).await else { return ExitCode::SUCCESS };
    eprintln!("{error}");
    ExitCode::FAILURE
}

async fn run(args: &Args) -> Result<(), Failure> {
    let mut figures = serde_json::json!({ "transport": args.transport, "nodes": args.nodes });
    let mut report = |figure: &str, took: Duration, what: &str| {
        figures[figure] = serde_json::json!(took.as_millis());
        if !args.json {
            println!("{:>7} ms  {what}", took.as_millis());
        }
    };

    let (ca, count) = (ClusterCa::generate(CLUSTER_ID)?, usize::from(args.nodes));
    let mut nodes = Vec::new();
    while nodes.len() < count {
        nodes.push(start(args, &ca, &nodes).await?);
    }
    let took = until("converge", &nodes, |state| state.live_nodes().count() == count).await?;
    report("converged_ms", took, "the nodes find each other through one seed");

    // Each node writes its own keys, and reads everyone's.
    let has = |state: &ClusterStateSnapshot, key: &str| {
        state.node("node-1").is_some_and(|node| node.get(key).is_some())
    };
    nodes[1].set("color", "green")?;
    let took = until("propagate", &nodes, |state| has(state, "color")).await?;
    report("propagated_ms", took, "a key that node-1 sets is read on every node");

    nodes[1].delete("color")?;
    let took = until("delete", &nodes, |state| !has(state, "color")).await?;
    report("deleted_ms", took, "node-1 deletes the key, and it is gone everywhere");

    let ttl = Duration::from_millis(args.interval) * 10;
    let deadline = Instant::now() + ttl;
    nodes[1].set_with_ttl("lease", "mine", ttl)?;
    until("expire", &nodes, |state| has(state, "lease")).await?;
    until("expire", &nodes, |state| !has(state, "lease")).await?;
    report("expired_ms", deadline.elapsed(), "after its time to live, a key is gone everywhere");

    let is = |state: &ClusterStateSnapshot, node: &ChitchatHandle, status: NodeStatus| {
        state.node(&node.id().node_id).is_some_and(|node| node.status() == status)
    };
    // An abort looks like a crash.
    let victim = nodes.remove(count - 1);
    victim.abort().await;
    let took = until("fail", &nodes, |state| is(state, &victim, NodeStatus::Dead)).await?;
    report("failed_ms", took, "the last node is killed, and the others mark it dead");

    let since = Instant::now();
    nodes.push(start(args, &ca, &nodes).await?);
    let id = nodes[count - 1].id();
    until("rejoin", &nodes, |state| {
        let node = state.node(&id.node_id).filter(|node| *node.id() == id);
        state.live_nodes().count() == count && node.is_some_and(|node| node.get("role").is_some())
    })
    .await?;
    report("rejoined_ms", since.elapsed(), "it returns with a higher generation, and its keys");

    let (leaver, since) = (nodes.remove(count - 2), Instant::now());
    leaver.leave().await?;
    until("leave", &nodes, |state| is(state, &leaver, NodeStatus::Left)).await?;
    report("left_ms", since.elapsed(), "another node leaves, and is not marked dead");

    if args.json {
        println!("{figures}");
    }
    Ok(())
}

/// Starts the next node. The first one is the seed of the others.
async fn start(
    args: &Args,
    ca: &ClusterCa,
    running: &[ChitchatHandle],
) -> Result<ChitchatHandle, Failure> {
    let name = format!("node-{}", running.len());
    // Not every machine has IPv6.
    let loopback = ["127.0.0.1:0", "[::1]:0"].into_iter();
    let config = ChitchatConfig::builder(CLUSTER_ID, name.as_str())
        .listen(loopback.filter(|addr| UdpSocket::bind(addr).is_ok()))
        .seeds(running.first().into_iter().flat_map(ChitchatHandle::local_addrs))
        .gossip_interval(Duration::from_millis(args.interval))
        .initial_key_values([("role", if running.is_empty() { "seed" } else { "worker" })])
        .build()?;
    let tls = ca.issue(&name)?.tls_config()?;
    Ok(match args.transport.as_str() {
        "quic" => chitchat::spawn(config, QuicTransport::new(tls)).await?,
        "auto" => chitchat::spawn(config, AutoTransport::new(tls)).await?,
        "tcp-tls" => chitchat::spawn(config, TlsTcpTransport::new(tls)).await?,
        "tcp" => chitchat::spawn(config, PlainTcpTransport::new()).await?,
        _ => chitchat::spawn(config, PlainUdpTransport::new()).await?,
    })
}

/// Waits until a condition holds on every node, and returns how long that took.
async fn until(
    step: &str,
    nodes: &[ChitchatHandle],
    condition: impl Fn(&ClusterStateSnapshot) -> bool,
) -> Result<Duration, Failure> {
    let since = Instant::now();
    for node in nodes {
        let mut watcher = node.watcher();
        let seen = tokio::time::timeout(Duration::from_mins(5), watcher.wait_for(&condition));
        seen.await.map_err(|_| format!("step {step}: {} did not see it", node.id()))??;
    }
    Ok(since.elapsed())
}
