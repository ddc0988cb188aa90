//! Two nodes on a minimal `connections::Protocol`: `cargo run --example custom_framing`.
//!
//! The transport is in `framed.rs`, and `examples/tests` runs the conformance suite on it. Unless you
//! need your own framing, start from `tunnel_axum` instead, which is shorter and has mutual TLS.

#![allow(clippy::print_stdout, reason = "the example prints its result")]

mod framed;

use std::time::Duration;

use chitchat::ChitchatConfig;
use tokio::time::timeout;

use framed::PlainFramedTransport;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let config = |node_id| ChitchatConfig::builder("framing", node_id).listen(["127.0.0.1:0"]);
    let a = chitchat::spawn(config("a").build()?, PlainFramedTransport).await?;
    let b =
        chitchat::spawn(config("b").seeds(a.local_addrs()).build()?, PlainFramedTransport).await?;

    a.set("greeting", "hello")?;
    let mut greetings = b.watch_key("greeting", str::parse::<String>);
    let arrival = greetings.wait_for(|all| all.iter().any(|greeting| greeting.value == "hello"));
    timeout(Duration::from_mins(1), arrival).await??;
    println!("b received a's greeting");
    Ok(())
}
