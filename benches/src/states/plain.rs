//! One plain QUIC stream, with the same certificates and threads as two nodes.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use chitchat::bytes::Bytes;
use chitchat::tls::ClusterCa;
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::{ClientConfig, Endpoint, ServerConfig, TransportConfig, VarInt};

use super::{CLUSTER, one_thread};
use crate::machine::cpu_time;

const ALPN: &[u8] = b"plain";
/// That of a connection between nodes.
const WINDOW: u32 = 8 << 20;

/// The time and CPU time to connect, and to receive so many bytes without keeping them.
pub(super) fn send(ca: &ClusterCa, bytes: usize) -> anyhow::Result<(Duration, Duration)> {
    let credentials = ca.issue("plain")?.tls_config()?.bind(CLUSTER, "plain")?.current();
    let mut transport = TransportConfig::default();
    transport.stream_receive_window(VarInt::from_u32(WINDOW)).send_window(WINDOW.into());
    let transport = Arc::new(transport);
    let crypto = QuicServerConfig::try_from(credentials.server_config(ALPN))?;
    let mut server = ServerConfig::with_crypto(Arc::new(crypto));
    server.transport_config(Arc::clone(&transport));
    let crypto = QuicClientConfig::try_from(credentials.client_config(ALPN))?;
    let mut client = ClientConfig::new(Arc::new(crypto));
    client.transport_config(transport);

    let (sender, receiver) = (one_thread()?, one_thread()?);
    let local = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let endpoint = sender.block_on(async { Endpoint::server(server, local) })?;
    let (addr, data) = (endpoint.local_addr()?, Bytes::from(vec![1; bytes]));
    let (begin, cpu) = (Instant::now(), cpu_time());
    sender.spawn(async move {
        let connection = endpoint.accept().await.context("no connection")?.await?;
        let mut stream = connection.open_uni().await?;
        stream.write_chunk(data).await?;
        stream.finish()?;
        anyhow::Ok(connection.closed().await)
    });
    let received = receiver.spawn(async move {
        let endpoint = Endpoint::client(local)?;
        let connection = endpoint.connect_with(client, addr, "plain.invalid")?.await?;
        let (mut stream, mut received) = (connection.accept_uni().await?, 0);
        while let Some(chunk) = stream.read_chunk(usize::MAX, true).await? {
            received += chunk.bytes.len();
        }
        anyhow::Ok(received)
    });
    ensure!(receiver.block_on(received)?? == bytes, "the stream is incomplete");
    Ok((begin.elapsed(), cpu_time() - cpu))
}
