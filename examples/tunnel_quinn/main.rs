//! Two services that gossip on streams of their own QUIC endpoints:
//! `cargo run --example tunnel_quinn`.
//!
//! The first byte of a stream selects gossip or the application's echo service. The endpoints keep
//! their own TLS configuration, and the nodes authenticate each other inside the streams.

#![allow(clippy::print_stdout, reason = "the example prints its result")]

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use chitchat::tunnel::{Acceptor, TunnelTransport};
use chitchat::{ChitchatConfig, ChitchatHandle, tls::TlsConfig};
use quinn::rustls::{RootCertStore, pki_types::PrivatePkcs8KeyDer};
use quinn::{
    ClientConfig, Endpoint, Incoming, RecvStream, SendStream, ServerConfig, TransportConfig,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt, Join};
use tokio::time::timeout;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;
type Stream = Join<RecvStream, SendStream>;

const GOSSIP: u8 = 0;
const ECHO: u8 = 1;

/// Above the nodes' `idle_timeout` of 60 s. With quinn's default of 30 s, a quiet tunnel would count
/// as a lost connection.
const IDLE_TIMEOUT: Duration = Duration::from_mins(2);

/// Opens a stream to a service. If you have a pool of connections, take one from there instead.
async fn open(endpoint: &Endpoint, addr: SocketAddr, service: u8) -> Result<Stream> {
    let connection = endpoint.connect(addr, "localhost")?.await?;
    let (mut send, recv) = connection.open_bi().await?;
    send.write_u8(service).await?;
    Ok(tokio::io::join(recv, send))
}

async fn serve_connection(incoming: Incoming, acceptor: Acceptor) -> Result<()> {
    let connection = incoming.await?;
    loop {
        let (send, recv) = connection.accept_bi().await?;
        let stream = tokio::io::join(recv, send);
        tokio::spawn(serve_stream(stream, connection.remote_address(), acceptor.clone()));
    }
}

async fn serve_stream(mut stream: Stream, client: SocketAddr, acceptor: Acceptor) -> Result<()> {
    match stream.read_u8().await? {
        GOSSIP => acceptor.accept(Some(client), async { Ok(stream) })?,
        ECHO => {
            let (mut recv, mut send) = stream.into_inner();
            tokio::io::copy(&mut recv, &mut send).await?;
        }
        _ => return Err("unknown service".into()),
    }
    Ok(())
}

/// Starts a server and its node, which share one endpoint.
async fn start(
    node_id: &str,
    endpoint: Endpoint,
    tls: TlsConfig,
    seeds: &[SocketAddr],
) -> Result<ChitchatHandle> {
    let client = endpoint.clone();
    let transport = TunnelTransport::new(tls, move |to| {
        let client = client.clone();
        async move { Ok(open(&client, to.addr, GOSSIP).await?) }
    });
    let acceptor = transport.acceptor();

    let config = ChitchatConfig::builder("tunnel", node_id).listen([endpoint.local_addr()?]);
    let node = chitchat::spawn(config.seeds(seeds).build()?, transport).await?;

    tokio::spawn(async move {
        while let Some(incoming) = endpoint.accept().await {
            tokio::spawn(serve_connection(incoming, acceptor.clone()));
        }
    });
    Ok(node)
}

/// Creates the application's endpoints, which share a self-signed certificate.
fn endpoints() -> Result<[Endpoint; 2]> {
    let issued = rcgen::generate_simple_self_signed(["localhost".to_owned()])?;
    let key = PrivatePkcs8KeyDer::from(issued.signing_key.serialize_der());
    let mut server = ServerConfig::with_single_cert(vec![issued.cert.der().clone()], key.into())?;

    let mut roots = RootCertStore::empty();
    roots.add(issued.cert.der().clone())?;
    let mut client = ClientConfig::with_root_certificates(Arc::new(roots))?;

    // The shorter timeout of the two ends applies, so set both.
    let mut transport = TransportConfig::default();
    transport.max_idle_timeout(Some(IDLE_TIMEOUT.try_into()?));
    let transport = Arc::new(transport);
    server.transport_config(Arc::clone(&transport));
    client.transport_config(transport);

    let bind = || -> Result<Endpoint> {
        let mut endpoint = Endpoint::server(server.clone(), "127.0.0.1:0".parse()?)?;
        endpoint.set_default_client_config(client.clone());
        Ok(endpoint)
    };
    Ok([bind()?, bind()?])
}

#[tokio::main]
async fn main() -> Result<()> {
    // In production, generate the secret once, and give it to every node.
    let tls = TlsConfig::from_secret(chitchat::tls::generate_secret()?)?;
    let [endpoint_a, endpoint_b] = endpoints()?;
    let a = start("a", endpoint_a, tls.clone(), &[]).await?;
    let b = start("b", endpoint_b.clone(), tls, a.local_addrs()).await?;

    a.set("greeting", "hello")?;
    let mut greetings = b.watch_key("greeting", str::parse::<String>);
    let arrival = greetings.wait_for(|all| all.iter().any(|greeting| greeting.value == "hello"));
    timeout(Duration::from_mins(1), arrival).await??;
    println!("b received a's greeting over a QUIC stream");

    let mut echo = open(&endpoint_b, a.local_addrs()[0], ECHO).await?;
    echo.write_u32(42).await?;
    assert_eq!(echo.read_u32().await?, 42);
    println!("a's echo service responded on the same endpoint");

    // Leave while the endpoints are still open.
    for node in [b, a] {
        node.leave().await?;
        node.shutdown().await?;
    }
    Ok(())
}
