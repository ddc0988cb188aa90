//! A cluster that gossips over WebSockets on the HTTP ports of its application, with mutual TLS. The
//! transport is in `websocket.rs`, and `routing.rs` shows how to use it behind a proxy. `inspect.rs`
//! wraps it, and counts its messages.
//!
//! ```text
//! cargo run --example stream_transport
//! cargo run --example stream_transport -- --json
//! ```
//!
//! `docs/custom-transports.md` explains it, and `examples/tests` runs the conformance suite on it.

mod inspect;
#[allow(dead_code, reason = "this program runs without a proxy")]
mod routing;
mod websocket;

use std::error::Error;
use std::io::Write;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use axum::Router;
use axum::routing::get;
use axum::serve::ListenerExt;
use chitchat::tls::ClusterCa;
use chitchat::tunnel::TunnelTransport;
use chitchat::{ChitchatConfig, ChitchatHandle};
use tokio::net::TcpListener;
use tokio::time::timeout;

use inspect::{Inspected, Tally};

const PATIENCE: Duration = Duration::from_mins(1);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let (ca, tally) = (ClusterCa::generate("stream-transport")?, Tally::default());
    let (mut nodes, start) = (Vec::<ChitchatHandle>::new(), Instant::now());
    for node_id in ["node-0", "node-1", "node-2"] {
        let tls = ca.issue(node_id)?.tls_config()?;
        let transport = TunnelTransport::new(tls, |to| websocket::connect(to, None));
        let app = Router::new()
            .route("/", get("the application"))
            .route("/chitchat", get(websocket::accept).with_state(transport.acceptor()));
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let addr = listener.local_addr()?;
        // Otherwise the kernel holds back short messages.
        let listener = listener.tap_io(|stream| drop(stream.set_nodelay(true)));
        let service = app.into_make_service_with_connect_info::<SocketAddr>();
        tokio::spawn(axum::serve(listener, service).into_future());

        let config = ChitchatConfig::builder("stream-transport", node_id)
            .listen([addr])
            .seeds(nodes.first().map(|seed| seed.local_addrs()[0]))
            .gossip_interval(Duration::from_millis(200))
            .build()?;
        nodes.push(chitchat::spawn(config, Inspected::new(transport, &tally)).await?);
    }
    for node in &nodes {
        let mut watcher = node.live_nodes_watcher();
        let all_live = watcher.wait_for(|state| state.live_nodes().count() == nodes.len());
        timeout(PATIENCE, all_live).await??;
    }
    let (converged_ms, start) = (start.elapsed().as_millis(), Instant::now());
    nodes[1].set("colour", "blue")?;
    for node in &nodes {
        let mut colours = node.subscribe("colour").with_existing();
        timeout(PATIENCE, colours.next()).await?.ok_or("the node has ended")?;
    }
    let propagated_ms = start.elapsed().as_millis();
    for node in &nodes {
        node.shutdown().await?;
    }
    let (mut out, counts) = (std::io::stdout(), tally.counts());
    if std::env::args().any(|arg| arg == "--json") {
        let figures = serde_json::json!({
            "transport": "websocket",
            "nodes": nodes.len(),
            "converged_ms": converged_ms,
            "propagated_ms": propagated_ms,
            "sent": counts.sent,
            "received": counts.received,
            "entries": counts.entries,
        });
        writeln!(out, "{figures}")?;
    } else {
        writeln!(out, "{converged_ms:>7} ms  3 nodes over WebSockets see each other")?;
        writeln!(out, "{propagated_ms:>7} ms  each of them has the key that node-1 set")?;
        for (kind, count) in &counts.received {
            writeln!(out, "{count:>7}     {kind} received")?;
        }
        writeln!(out, "{:>7}     key-values in them", counts.entries)?;
    }
    Ok(())
}
