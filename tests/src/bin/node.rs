//! A node in its own process, for tests that kill processes and disconnect networks.
//! Unlike the agent, it prints its events from the start, and its log is only the library's.
//!
//! `chitchat-test-node NODE_ID --transport auto|quic|tcp-tls|tcp|udp [--pem FOLDER] --listen ADDR…
//! [--advertise ADDR…] [--seed ADDR…] [--interval MILLISECONDS] [--phi NUMBER]`, where the folder
//! contains `ca.pem`, `cert.pem` and `key.pem` if the transport needs them. Prints
//!
//! - `addr ADDR` for each listen address, and `id NODE_ID GENERATION`,
//! - `live ID…` whenever the set of live nodes changes,
//! - `joined|left|failed|recovered NODE_ID GENERATION`,
//! - `addrs NODE_ID ADDR…` whenever a node's advertised addresses change,
//! - `key OWNER KEY VALUE` for each key that is set,
//! - `stats JSON` and `id NODE_ID GENERATION` on request,
//! - `measured NODE_ID true|false` on request: whether it has measured the round trip to that node.
//!
//! Accepts the commands `set KEY VALUE`, `seed ADDR`, `stats`, `id` and `measured NODE_ID` on standard
//! input. When that is closed, the node leaves and exits. Logs to standard error.

use std::io::Write;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use chitchat::auto::AutoTransport;
use chitchat::quic::QuicTransport;
use chitchat::tcp::{PlainTcpTransport, TlsTcpTransport};
use chitchat::tls::TlsConfig;
use chitchat::udp::PlainUdpTransport;
use chitchat::{ChitchatConfig, ChitchatHandle, Event, FailureDetectorConfig, NodeState};
use tokio::io::{AsyncBufReadExt, BufReader};

type Failure = Box<dyn std::error::Error>;

struct Options {
    node_id: String,
    transport: String,
    pem: PathBuf,
    listen: Vec<String>,
    advertise: Vec<String>,
    seeds: Vec<String>,
    interval: Duration,
    phi: f64,
}

impl Options {
    fn parse(mut args: impl Iterator<Item = String>) -> Result<Self, Failure> {
        let node_id = args.next().ok_or("the first argument is the node id")?;
        let mut options = Self {
            node_id,
            transport: "quic".to_owned(),
            pem: PathBuf::new(),
            listen: Vec::new(),
            advertise: Vec::new(),
            seeds: Vec::new(),
            interval: Duration::from_millis(200),
            phi: FailureDetectorConfig::default().phi_threshold,
        };
        while let Some(flag) = args.next() {
            let value = args.next().ok_or_else(|| format!("{flag} needs a value"))?;
            match &*flag {
                "--transport" => options.transport = value,
                "--pem" => options.pem = value.into(),
                "--listen" => options.listen.push(value),
                "--advertise" => options.advertise.push(value),
                "--seed" => options.seeds.push(value),
                "--interval" => options.interval = Duration::from_millis(value.parse()?),
                "--phi" => options.phi = value.parse()?,
                _ => return Err(format!("{flag} is not known").into()),
            }
        }
        Ok(options)
    }
}

/// Fails if the output is closed, because the test is over.
fn print(line: &str) -> std::io::Result<()> {
    let mut out = std::io::stdout().lock();
    writeln!(out, "{line}")?;
    out.flush()
}

fn print_id(node: &ChitchatHandle) -> std::io::Result<()> {
    let id = node.id();
    print(&format!("id {} {}", id.node_id, id.generation_id))
}

fn print_addrs(node_id: &str, addrs: &[SocketAddr]) -> std::io::Result<()> {
    let addrs: Vec<String> = addrs.iter().map(ToString::to_string).collect();
    print(&format!("addrs {node_id} {}", addrs.join(" ")))
}

fn print_state(state: &NodeState) -> std::io::Result<()> {
    let id = state.id();
    print(&format!("joined {} {}", id.node_id, id.generation_id))?;
    print_addrs(&id.node_id, state.advertise_addrs())?;
    state
        .key_values()
        .try_for_each(|(key, value)| print(&format!("key {} {key} {value}", id.node_id)))
}

fn print_event(event: &Event) -> std::io::Result<()> {
    let (what, id) = match event {
        Event::Joined { state } => return print_state(state),
        Event::AddressesChanged { id, addrs } => return print_addrs(&id.node_id, addrs),
        Event::KeySet { id, key, value, .. } => {
            return print(&format!("key {} {key} {value}", id.node_id));
        }
        Event::Left { id } => ("left", id),
        Event::Failed { id } => ("failed", id),
        Event::Recovered { id } => ("recovered", id),
        _ => return Ok(()),
    };
    print(&format!("{what} {} {}", id.node_id, id.generation_id))
}

fn obey(node: &ChitchatHandle, line: &str) -> Result<(), Failure> {
    let words: Vec<&str> = line.split(' ').collect();
    match words[..] {
        ["set", key, value] => {
            node.set(key, value)?;
        }
        ["seed", addr] => node.set_seeds([addr])?,
        ["stats"] => print(&format!("stats {}", serde_json::to_string(&node.stats())?))?,
        ["id"] => print_id(node)?,
        ["measured", peer] => {
            let round_trip = node.node_health(peer)?.and_then(|health| health.round_trip);
            print(&format!("measured {peer} {}", round_trip.is_some()))?;
        }
        _ => return Err(format!("{line:?} is no command").into()),
    }
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Failure> {
    let options = Options::parse(std::env::args().skip(1))?;
    tracing_subscriber::fmt().with_writer(std::io::stderr).with_ansi(false).init();
    let file = |name| options.pem.join(name);
    let identity = || TlsConfig::from_pem_files(file("ca.pem"), file("cert.pem"), file("key.pem"));
    let config = ChitchatConfig::builder("processes", options.node_id)
        .initial_key_values([("pid", std::process::id().to_string())])
        .listen(options.listen)
        .advertise(options.advertise)
        .seeds(options.seeds)
        .gossip_interval(options.interval)
        .phi_threshold(options.phi)
        .build()?;
    let node = match &*options.transport {
        "auto" => chitchat::spawn(config, AutoTransport::new(identity()?)).await?,
        "quic" => chitchat::spawn(config, QuicTransport::new(identity()?)).await?,
        "tcp-tls" => chitchat::spawn(config, TlsTcpTransport::new(identity()?)).await?,
        "tcp" => chitchat::spawn(config, PlainTcpTransport::new()).await?,
        "udp" => chitchat::spawn(config, PlainUdpTransport::new()).await?,
        other => return Err(format!("{other:?} is no transport").into()),
    };
    node.local_addrs().iter().try_for_each(|addr| print(&format!("addr {addr}")))?;
    print_id(&node)?;

    let (mut state, mut events) = node.events();
    state.nodes().try_for_each(|state| print_state(state))?;
    let mut watcher = node.live_nodes_watcher();
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    let mut last = String::new();
    loop {
        let live: Vec<&str> = state.live_nodes().map(|node| &*node.id().node_id).collect();
        let line = format!("live {}", live.join(" "));
        if line != last {
            print(&line)?;
            last = line;
        }
        tokio::select! {
            changed = watcher.changed() => state = changed?,
            event = events.next() => {
                let Some(event) = event else { return Err("the node has ended".into()) };
                print_event(&event?)?;
            }
            line = lines.next_line() => match line? {
                Some(line) => obey(&node, &line)?,
                None => break,
            }
        }
    }
    node.leave().await?;
    node.shutdown().await?;
    Ok(())
}
