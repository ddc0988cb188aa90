//! A transport over WebSockets, on a route of the application's HTTP server.
//!
//! ```text
//! messages, in frames    connection.rs
//! mutual TLS             handshake.rs
//! WebSocket              tunnel.rs
//! HTTP                   this file, and the application's server
//! ```
//!
//! TLS runs inside the WebSocket, from node to node. So the port may be plain HTTP, and a proxy can
//! neither read messages nor impersonate a node. Dialling, queues, limits and the renewal of
//! certificates come from [`chitchat::transport::connections`].

mod connection;
mod handshake;
mod tunnel;

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock, Weak};

use axum::Router;
use axum::body::Body;
use axum::extract::{ConnectInfo, Request, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::get;
use bytes::Bytes;
use chitchat::tls::{NodeTls, TlsConfig};
use chitchat::transport::connections::{
    ConnectError, ConnectionConfig, ConnectionSender, End, Established, Hub, Link, OpenSockets,
    Protocol, Verdict,
};
use chitchat::transport::{Inbox, OpenError, OpenOptions, Transport, canonical};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use tokio_tungstenite::tungstenite::handshake::server::create_response_with_body;

use connection::{SocketState, Stream};

/// The route on which nodes accept WebSockets.
const PATH: &str = "/chitchat";

/// Empty until the transport is opened. The server may outlive the transport.
type HubSlot = Arc<OnceLock<Weak<Hub<WebSocket>>>>;

/// The transport. It binds no port: serve its [`router`](Self::router), and give the server's
/// address to the node as `listen`.
#[derive(Debug)]
pub(crate) struct WebSocketTransport {
    /// Dials all nodes at this URL, such as `ws://proxy.example.org/chitchat`, instead of at their
    /// addresses. The proxy routes by the query `node=ID`, and without it to any node.
    pub(crate) proxy_url: Option<String>,
    identity: TlsConfig,
    hub: HubSlot,
}

impl WebSocketTransport {
    pub(crate) fn new(identity: TlsConfig) -> Self {
        Self { proxy_url: None, identity, hub: HubSlot::default() }
    }

    /// The route, to merge into the application's. It needs `ConnectInfo<SocketAddr>`.
    pub(crate) fn router(&self) -> Router {
        Router::new().route(PATH, get(accept)).with_state(Arc::clone(&self.hub))
    }
}

impl Transport for WebSocketTransport {
    type Sender = ConnectionSender;
    type Receiver = Inbox;

    async fn open(self, options: OpenOptions) -> Result<(ConnectionSender, Inbox), OpenError> {
        options.check_listen()?;
        let locals = if self.proxy_url.is_some() {
            options.placeholder_addrs()?
        } else if options.listen.iter().any(|addr| addr.port() == 0) {
            let error = "this transport cannot pick a port; listen on that of the HTTP server";
            return Err(OpenError::Config(error.into()));
        } else {
            options.listen
        };
        let tls = self.identity.bind(&options.cluster_id, &options.node_id);
        let tls = tls.map_err(|error| OpenError::Config(error.into()))?;
        let protocol = WebSocket { tls, proxy_url: self.proxy_url };
        let (config, sockets) = (ConnectionConfig::default(), OpenSockets::default());
        let (hub, inbox) = Hub::new(protocol, config, options.node_id, locals, sockets, 0);
        self.hub.get_or_init(|| Arc::downgrade(&hub));
        Ok((ConnectionSender::start(hub)?, inbox))
    }
}

#[derive(Debug)]
struct WebSocket {
    tls: NodeTls,
    proxy_url: Option<String>,
}

impl WebSocket {
    /// Where to dial a node, or a seed address. Behind a proxy, addresses are placeholders.
    fn url(&self, addr: SocketAddr, node_id: Option<&str>) -> String {
        match (&self.proxy_url, node_id) {
            (Some(url), Some(node_id)) => {
                format!("{url}?node={}", utf8_percent_encode(node_id, NON_ALPHANUMERIC))
            }
            (Some(url), None) => url.clone(),
            (None, _) => format!("ws://{addr}{PATH}"),
        }
    }
}

impl Protocol for WebSocket {
    const NAME: &'static str = "websocket";
    type Wire = SocketState;
    type Stream = Stream;

    async fn dial(
        hub: Arc<Hub<Self>>,
        addr: SocketAddr,
        expected: Option<Arc<str>>,
    ) -> Result<Established<Self>, ConnectError> {
        let tunnel = tunnel::connect(hub.protocol.url(addr, expected.as_deref())).await?;
        hub.dial_answered(addr);
        let own_port = hub.local_for(addr).map_or(0, |local| local.port());
        let greeting = handshake::dial(&hub.protocol.tls, tunnel, expected.as_deref(), own_port);
        let (node, stream) = Box::pin(greeting).await?;
        Ok(Established { node, dialled: Some(addr), wire: SocketState::new(addr), stream })
    }

    async fn carry(
        hub: Arc<Hub<Self>>,
        link: Arc<Link<SocketState>>,
        stream: Stream,
    ) -> (End, Vec<Bytes>) {
        let end = connection::run(&hub, &link, stream).await;
        (end, link.queue.close())
    }

    fn tls(&self) -> Option<&NodeTls> {
        Some(&self.tls)
    }
}

/// Answers a request for a WebSocket, and leaves the connection to the hub.
async fn accept(
    State(hub): State<HubSlot>,
    ConnectInfo(client): ConnectInfo<SocketAddr>,
    mut request: Request,
) -> Result<Response, StatusCode> {
    let hub = hub.get().and_then(Weak::upgrade).ok_or(StatusCode::SERVICE_UNAVAILABLE)?;
    let response = create_response_with_body(&request, Body::empty);
    let response = response.map_err(|_| StatusCode::BAD_REQUEST)?;
    let client = canonical(client);
    // A TCP client has proved its address by connecting.
    let Verdict::Accept(place) = hub.judge(client, true) else {
        return Err(StatusCode::TOO_MANY_REQUESTS);
    };
    let (upgrade, tls) = (hyper::upgrade::on(&mut request), hub.protocol.tls.clone());
    hub.welcome(client, place, async move {
        let tunnel = tunnel::accept(upgrade).await?;
        let (node, stream, port) = Box::pin(handshake::accept(&tls, tunnel)).await?;
        // Where the peer can be dialled. The connection comes from another port.
        let wire = SocketState::new(SocketAddr::new(client.ip(), port));
        Ok(Established { node, dialled: None, wire, stream })
    });
    Ok(response)
}
