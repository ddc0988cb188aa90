//! A host of the in-memory network, and how to start a node on it reproducibly.

use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use chitchat::__internal::with_wall_clock_ms;
use chitchat::quic::__internal::{on_network, without_streams};
use chitchat::quic::{QuicConfig, QuicTransport};
use chitchat::transport::connections::ConnectionSender;
use chitchat::transport::{Inbox, OpenOptions, Transport as _};
use chitchat::{ChitchatConfig, ChitchatConfigBuilder, ChitchatHandle};
use tokio::task::unconstrained;

use crate::identity::identity;
use crate::link::LinkProfile;
use crate::network::{Access, HostState, Shared, Socket};

/// The cluster id of all nodes.
pub const CLUSTER: &str = "conditions";
const PORT: u16 = 7_280;
/// The Unix time at which every network starts.
const START_MS: u64 = 1_800_000_000_000;

/// A machine with one address, an uplink and a downlink.
#[derive(Debug)]
pub struct Host {
    network: Arc<Shared>,
    ip: IpAddr,
}

impl Host {
    pub(crate) fn new(network: Arc<Shared>, ip: IpAddr) -> Self {
        Self { network, ip }
    }

    /// Returns the address at which this host's node listens.
    #[must_use]
    pub fn addr(&self) -> SocketAddr {
        SocketAddr::new(self.ip, PORT)
    }

    /// Changes the uplink, for the datagrams that enter it from now on.
    pub fn set_uplink(&self, uplink: LinkProfile) {
        self.change(|host| host.uplink = uplink);
    }

    /// Changes the downlink, for the datagrams that enter it from now on.
    pub fn set_downlink(&self, downlink: LinkProfile) {
        self.change(|host| host.downlink = downlink);
    }

    /// Moves the host to a site. See [`Network::set_distance`](crate::Network::set_distance).
    pub fn set_site(&self, site: usize) {
        self.change(|host| host.site = site);
    }

    /// Drops all further datagrams in both directions, as if the host had lost power.
    pub fn silence(&self) {
        self.change(|host| {
            host.uplink.loss = 1.0;
            host.downlink.loss = 1.0;
        });
    }

    /// Closes all sockets without a last datagram, as `kill -9` does. Drop the node afterwards.
    pub fn crash(&self) {
        self.change(|host| std::mem::take(&mut host.ports));
    }

    fn change<T>(&self, change: impl FnOnce(&mut HostState) -> T) -> T {
        change(self.network.state().hosts.get_mut(&self.ip).expect("hosts are never removed"))
    }

    /// Opens a socket on a free port.
    #[must_use]
    pub fn socket(&self) -> Socket {
        self.network.bind(SocketAddr::new(self.ip, 0)).expect("a port is free")
    }

    fn transport(&self, config: QuicConfig) -> QuicTransport {
        let identity = identity(self.network.state().next_seed());
        let transport =
            QuicTransport::with_config(identity, config).expect("the settings are valid");
        on_network(transport, Arc::new(Access(Arc::clone(&self.network))))
    }

    /// Opens a QUIC transport without a node.
    ///
    /// # Panics
    ///
    /// If the host's port is taken.
    pub async fn open(&self, node_id: &str) -> (ConnectionSender, Inbox) {
        self.open_on_port(node_id, PORT).await
    }

    /// Like [`Host::open`], on another port. With 0, it picks a free one.
    ///
    /// # Panics
    ///
    /// If the port is taken.
    pub async fn open_on_port(&self, node_id: &str, port: u16) -> (ConnectionSender, Inbox) {
        self.open_with(OpenOptions::new(CLUSTER, node_id, vec![SocketAddr::new(self.ip, port)]))
            .await
    }

    /// Like [`Host::open`], with these options.
    ///
    /// # Panics
    ///
    /// If their address is taken, or is not one of this host.
    pub async fn open_with(&self, options: OpenOptions) -> (ConnectionSender, Inbox) {
        self.transport(QuicConfig::default()).open(options).await.expect("the transport opens")
    }

    /// Starts a node, after `configure` has added its seeds and settings.
    ///
    /// # Panics
    ///
    /// If the settings are invalid, or the host's port is taken.
    pub fn spawn(
        &self,
        node_id: &str,
        configure: impl FnOnce(ChitchatConfigBuilder) -> ChitchatConfigBuilder,
    ) -> ChitchatHandle {
        self.spawn_with(node_id, QuicConfig::default(), configure)
    }

    /// Like [`Host::spawn`], with these settings of the transport.
    ///
    /// # Panics
    ///
    /// If the settings are invalid, or the host's port is taken.
    pub fn spawn_with(
        &self,
        node_id: &str,
        quic: QuicConfig,
        configure: impl FnOnce(ChitchatConfigBuilder) -> ChitchatConfigBuilder,
    ) -> ChitchatHandle {
        self.spawn_on(node_id, || self.transport(quic), configure)
    }

    /// Starts a node that rejects streams, as a release without them does.
    ///
    /// # Panics
    ///
    /// If the host's port is taken.
    #[must_use]
    pub fn spawn_without_streams(&self, node_id: &str) -> ChitchatHandle {
        let transport = || without_streams(self.transport(QuicConfig::default()));
        self.spawn_on(node_id, transport, |config| config)
    }

    fn spawn_on(
        &self,
        node_id: &str,
        transport: impl FnOnce() -> QuicTransport,
        configure: impl FnOnce(ChitchatConfigBuilder) -> ChitchatConfigBuilder,
    ) -> ChitchatHandle {
        let elapsed_ms = self.network.started_at.elapsed().as_millis() as u64;
        let random_seed = self.network.state().next_seed();
        let builder = configure(ChitchatConfig::builder(CLUSTER, node_id));
        let config = with_wall_clock_ms(builder, START_MS + elapsed_ms)
            .listen([self.addr()])
            .random_seed(random_seed)
            .tokio_clock()
            .build()
            .expect("the settings are valid");

        without_yielding(chitchat::spawn(config, transport())).expect("the node starts")
    }
}

/// Completes a future while no other task runs.
///
/// A starting node waits for a thread that signs its credential. If other tasks ran meanwhile, their
/// order would depend on how long that takes.
fn without_yielding<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(unconstrained(future));
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return output;
        }
        std::thread::sleep(Duration::from_micros(50));
    }
}
