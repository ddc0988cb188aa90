//! Starts the node on its transport.

use chitchat::quic::QuicTransport;
use chitchat::tcp::{PlainTcpTransport, TlsTcpTransport};
use chitchat::udp::PlainUdpTransport;
use chitchat::{ChitchatHandle, SpawnError};
use tokio::runtime::Handle;

use super::credentials::{self, Credentials};
use crate::config::{Config, Transport};
use crate::exit::Failure;

pub(super) async fn start(
    config: &Config,
    credentials: &mut Credentials,
    node_thread: &Handle,
) -> Result<ChitchatHandle, Failure> {
    let node = config.node.clone();
    if let Some(warning) = credentials::unused(config) {
        tracing::warn!("{warning}");
    }
    let started = match config.transport.clone() {
        Transport::Quic(tls, settings) => {
            let transport =
                QuicTransport::with_config(credentials.load(&tls, config).await?, settings);
            node_thread.spawn(chitchat::spawn(node, transport.map_err(Failure::usage)?))
        }
        Transport::TcpTls(tls, settings) => {
            let transport =
                TlsTcpTransport::with_config(credentials.load(&tls, config).await?, settings);
            node_thread.spawn(chitchat::spawn(node, transport.map_err(Failure::usage)?))
        }
        Transport::Tcp(settings) => {
            let transport = PlainTcpTransport::with_config(settings);
            node_thread.spawn(chitchat::spawn(node, transport.map_err(Failure::usage)?))
        }
        Transport::Udp(settings) => {
            let transport = PlainUdpTransport::with_config(settings);
            node_thread.spawn(chitchat::spawn(node, transport.map_err(Failure::usage)?))
        }
    };
    started.await.map_err(Failure::failed)?.map_err(|error| match error {
        SpawnError::Config(_) => Failure::usage(error),
        _ => Failure::failed(error),
    })
}
