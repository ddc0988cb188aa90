//! Two services that gossip on a route of their HTTP servers: `cargo run --example tunnel_axum`.
//!
//! The transport is in `gossip.rs`. `docs/custom-transports.md` lists the dependencies.

#![allow(clippy::print_stdout, reason = "the example prints its result")]

mod gossip;

use std::error::Error;
use std::net::SocketAddr;
use std::time::Duration;

use axum::{Router, routing::get, serve::ListenerExt};
use chitchat::{ChitchatConfig, ChitchatHandle, tls::TlsConfig, tunnel::TunnelTransport};
use tokio::{net::TcpListener, time::timeout};

/// Starts a server and its node, which share one port.
async fn start(
    node_id: &str,
    tls: TlsConfig,
    seeds: &[SocketAddr],
) -> Result<ChitchatHandle, Box<dyn Error>> {
    let transport = TunnelTransport::new(tls, gossip::connect);
    let app = Router::new()
        .route("/", get("the application"))
        .route("/gossip", get(gossip::accept).with_state(transport.acceptor()));

    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let config = ChitchatConfig::builder("tunnel", node_id).listen([listener.local_addr()?]);
    let node = chitchat::spawn(config.seeds(seeds).build()?, transport).await?;

    // Without TCP_NODELAY, the kernel holds back small messages.
    let listener = listener.tap_io(|stream| drop(stream.set_nodelay(true)));
    let service = app.into_make_service_with_connect_info::<SocketAddr>();
    tokio::spawn(axum::serve(listener, service).into_future());
    Ok(node)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    // In production, generate the secret once, and give it to every node.
    let tls = TlsConfig::from_secret(chitchat::tls::generate_secret()?)?;
    let a = start("a", tls.clone(), &[]).await?;
    let b = start("b", tls, a.local_addrs()).await?;

    a.set("greeting", "hello")?;
    let mut greetings = b.watch_key("greeting", str::parse::<String>);
    let arrival = greetings.wait_for(|all| all.iter().any(|greeting| greeting.value == "hello"));
    timeout(Duration::from_mins(1), arrival).await??;
    println!("b received a's greeting through http://{}/gossip", a.local_addrs()[0]);

    // Leave while the servers are still running.
    for node in [b, a] {
        node.leave().await?;
        node.shutdown().await?;
    }
    Ok(())
}
