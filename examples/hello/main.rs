//! Two nodes that share a key over QUIC with mutual TLS: `cargo run --example hello`.

#![allow(clippy::print_stdout, reason = "the example prints its result")]

use chitchat::{ChitchatConfig, quic::QuicTransport, tls::TlsConfig};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    // In production, generate the secret once, and give it to every node.
    let tls = TlsConfig::from_secret(chitchat::tls::generate_secret()?)?;

    let config = ChitchatConfig::builder("hello", "a").listen(["127.0.0.1:0"]).build()?;
    let a = chitchat::spawn(config, QuicTransport::new(tls.clone())).await?;

    // Node b joins the cluster through a.
    let config = ChitchatConfig::builder("hello", "b")
        .listen(["127.0.0.1:0"])
        .seeds(a.local_addrs())
        .build()?;
    let b = chitchat::spawn(config, QuicTransport::new(tls)).await?;

    // Each node writes its own keys, and can read everyone's.
    a.set("greeting", "hello from a")?;
    let mut watcher = b.watch_key("greeting", str::parse::<String>);
    let greetings = watcher.wait_for(|greetings| !greetings.is_empty()).await?;
    for greeting in greetings.iter() {
        println!("b received: {}", greeting.value);
    }
    Ok(())
}
