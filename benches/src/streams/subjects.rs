//! The kinds of streams that are compared. Each subject has a server, and opens streams to it.

use std::pin::Pin;
use std::sync::Arc;

use chitchat::quic::QuicTransport;
use chitchat::tcp::TlsTcpTransport;
use chitchat::tls::{TlsConfig, generate_secret};
use chitchat::transport::Transport;
use chitchat::{ChitchatConfig, ChitchatHandle};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::meter::Meter;
use super::server::Server;

const CLUSTER: &str = "bench";
const SERVICE: &str = "bench";
/// The service for HTTP.
pub(super) const API: &str = "api";
const ANY_PORT: &str = "127.0.0.1:0";

pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin + 'static> Stream for S {}

type Opening = Pin<Box<dyn Future<Output = anyhow::Result<Box<dyn Stream>>> + Send>>;

/// How a subject makes calls.
#[derive(Clone)]
pub(crate) enum Calls {
    /// All callers share one `http_client` of this node.
    ByNode(ChitchatHandle),
    /// All callers share one stream, with hyper's defaults at both ends.
    OverHttp2,
    /// Each call opens a stream, on a connection that stays open.
    #[allow(dead_code, reason = "only `benches/iroh` has such a subject")]
    StreamPerCall,
}

#[derive(Clone)]
pub(crate) struct Subject {
    pub(super) name: &'static str,
    pub(super) calls: Calls,
    pub(super) uploads: Arc<Meter>,
    open: Arc<dyn Fn() -> Opening + Send + Sync>,
}

impl Subject {
    pub(crate) fn new<F, S>(
        name: &'static str,
        calls: Calls,
        server: &Server,
        open: impl Fn() -> F + Send + Sync + 'static,
    ) -> Subject
    where
        F: Future<Output = anyhow::Result<S>> + Send + 'static,
        S: Stream,
    {
        let open = move || -> Opening {
            let opening = open();
            Box::pin(async { Ok(Box::new(opening.await?) as Box<dyn Stream>) })
        };
        Subject { name, calls, uploads: server.uploads.clone(), open: Arc::new(open) }
    }

    pub(super) fn open(&self) -> Opening {
        (self.open)()
    }
}

pub(super) async fn start() -> anyhow::Result<Vec<Subject>> {
    let secret = generate_secret()?;
    Ok(vec![
        ours("quic", &secret, QuicTransport::new).await?,
        ours("tcp-tls", &secret, TlsTcpTransport::new).await?,
        plain_tls(&secret).await?,
    ])
}

async fn ours<T: Transport>(
    name: &'static str,
    secret: &str,
    transport: fn(TlsConfig) -> T,
) -> anyhow::Result<Subject> {
    let spawn = async |node_id: &str, seeds: &[_]| {
        let config = ChitchatConfig::builder(CLUSTER, node_id).listen([ANY_PORT]).seeds(seeds);
        let transport = transport(TlsConfig::from_secret(secret)?);
        anyhow::Ok(chitchat::spawn(config.build()?, transport).await?)
    };
    let node = spawn("server", &[]).await?;
    let client = spawn("client", node.local_addrs()).await?;
    client.watch(|snapshot| snapshot.node("server").is_some()).wait_for(|known| *known).await?;

    let server = Server::default();
    let http_server = node.serve(API, server.router())?;
    let (mut listener, serving) = (node.listen(SERVICE)?, server.clone());
    tokio::spawn(async move {
        let _keep_running = (node, http_server);
        while let Ok(stream) = listener.accept().await {
            serving.serve(stream);
        }
    });
    Ok(Subject::new(name, Calls::ByNode(client.clone()), &server, move || {
        let client = client.clone();
        async move { Ok(client.connect("server", SERVICE).await?) }
    }))
}

/// tokio-rustls on a port of its own, with the same certificates and cryptography.
async fn plain_tls(secret: &str) -> anyhow::Result<Subject> {
    let identity = |node_id| TlsConfig::from_secret(secret)?.bind(CLUSTER, node_id);
    let acceptor = TlsAcceptor::from(Arc::new(identity("server")?.server_config(&[SERVICE])?));
    let client_config = identity("client")?.client_config("server", &[SERVICE])?;
    let connector = TlsConnector::from(Arc::new(client_config));

    let listener = TcpListener::bind(ANY_PORT).await?;
    let addr = listener.local_addr()?;
    let server = Server::default();
    let serving = server.clone();
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let (acceptor, serving) = (acceptor.clone(), serving.clone());
            tokio::spawn(async move {
                socket.set_nodelay(true)?;
                acceptor.accept(socket).await.map(|stream| serving.serve(stream))
            });
        }
    });
    Ok(Subject::new("plain TLS", Calls::OverHttp2, &server, move || {
        let connector = connector.clone();
        async move {
            let socket = TcpStream::connect(addr).await?;
            socket.set_nodelay(true)?;
            Ok(connector.connect(addr.ip().into(), socket).await?)
        }
    }))
}
