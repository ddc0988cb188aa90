//! Relays TCP connections.
//!
//! All nodes share one IP address and dial from ephemeral ports, so only the encrypted preface
//! shows which link a connection belongs to. The preface also contains the dialler's real port,
//! through which its peer could bypass the relays. A relay therefore terminates TLS with the nodes'
//! own certificates, and replaces that port. The nodes need no special code for the demo.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use chitchat::tls::Credentials;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::watch::Receiver;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::Network;
use crate::demo::settings::NAMES;

const ALPN: &[u8] = b"chitchat/1";
const BACKLOG: u32 = 128;
/// A node abandons its handshake sooner, so this only affects other programs.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);
/// Avoids a busy loop if the process runs out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// In the order of the nodes.
pub(super) type AllCredentials = Arc<[Arc<Credentials>]>;
type Stream = tokio_rustls::TlsStream<TcpStream>;

fn socket_for(addr: SocketAddr) -> io::Result<TcpSocket> {
    if addr.is_ipv6() { TcpSocket::new_v6() } else { TcpSocket::new_v4() }
}

/// Occupies a port without accepting connections.
pub(super) fn bind(addr: SocketAddr) -> io::Result<TcpSocket> {
    let socket = socket_for(addr)?;
    // Closed connections linger on the port. Windows ignores them without this option.
    socket.set_reuseaddr(cfg!(unix))?;
    socket.bind(addr)?;
    Ok(socket)
}

pub(super) fn listen(addr: SocketAddr) -> io::Result<TcpListener> {
    bind(addr)?.listen(BACKLOG)
}

/// Forwards the connections that arrive on `listener` to `node`. Cancelling this closes them.
pub(super) async fn relay(
    network: Receiver<Network>,
    credentials: AllCredentials,
    node: usize,
    listener: TcpListener,
) {
    let connection = Connection { network, credentials, node };
    let mut tasks = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) => drop(tasks.spawn(connection.clone().run(stream))),
                Err(_) => sleep(ACCEPT_PAUSE).await,
            },
            // The nodes see any error as a closed connection.
            Some(_) = tasks.join_next() => {}
        }
    }
}

/// The first message of a connection; see "TCP" in `docs/internals/wire-format.md`.
struct Preface {
    magic: [u8; 6],
    sender: usize,
}

impl Preface {
    async fn read(stream: &mut Stream) -> io::Result<Preface> {
        let mut magic = [0; 6];
        stream.read_exact(&mut magic).await?;
        let _real_port = stream.read_u16().await?;
        let mut name = vec![0; stream.read_u8().await?.into()];
        stream.read_exact(&mut name).await?;
        let sender = NAMES.iter().position(|known| known.as_bytes() == name);
        Ok(Preface { magic, sender: sender.ok_or(ErrorKind::InvalidData)? })
    }

    async fn write(&self, stream: &mut Stream, port: u16) -> io::Result<()> {
        let name = NAMES[self.sender].as_bytes();
        let len = u8::try_from(name.len()).map_err(io::Error::other)?;
        stream.write_all(&[&self.magic[..], &port.to_be_bytes(), &[len], name].concat()).await?;
        stream.flush().await
    }
}

#[derive(Clone)]
struct Connection {
    network: Receiver<Network>,
    credentials: AllCredentials,
    /// The node that is being dialled.
    node: usize,
}

impl Connection {
    async fn run(mut self, stream: TcpStream) -> io::Result<()> {
        let is_ipv6 = stream.local_addr()?.is_ipv6();
        let (mut client, preface) = timeout(HANDSHAKE_TIMEOUT, self.accept(stream)).await??;
        let dial = async {
            let dialled = self.dial(&preface, is_ipv6).await;
            if dialled.is_err() {
                // An unreachable host is silent. After a change, a new dial may succeed.
                self.network.changed().await.map_err(io::Error::other)?;
            }
            dialled
        };
        let mut server = tokio::select! {
            biased;
            // A client sends nothing more before the reply, so it has given up.
            _ = client.read_u8() => return Ok(()),
            server = dial => server?,
        };
        let mut copy = pin!(copy_bidirectional(&mut client, &mut server));
        loop {
            // On a broken link, TCP delays data instead of losing it.
            let is_up = self.network.borrow_and_update().connects(preface.sender, self.node);
            tokio::select! {
                biased;
                changed = self.network.changed() => changed.map_err(io::Error::other)?,
                copied = &mut copy, if is_up => return copied.map(drop),
            }
        }
    }

    async fn accept(&self, stream: TcpStream) -> io::Result<(Stream, Preface)> {
        stream.set_nodelay(true)?;
        let acceptor = TlsAcceptor::from(Arc::new(self.credentials[self.node].server_config(ALPN)));
        let mut stream = Stream::from(acceptor.accept(stream).await?);
        let preface = Preface::read(&mut stream).await?;
        // The node must get the very certificate that the client has presented.
        if stream.get_ref().1.peer_certificates() != Some(self.credentials[preface.sender].chain())
        {
            return Err(ErrorKind::PermissionDenied.into());
        }
        Ok((stream, preface))
    }

    async fn dial(&mut self, preface: &Preface, is_ipv6: bool) -> io::Result<Stream> {
        let (port, addr) = {
            let route = self.network.borrow_and_update().route(preface.sender, self.node, is_ipv6);
            let (relay, addr) = route.ok_or(ErrorKind::HostUnreachable)?;
            (relay.local_addr()?.port(), addr)
        };
        let stream = socket_for(addr)?.connect(addr).await?;
        stream.set_nodelay(true)?;
        let credentials = &self.credentials[preface.sender];
        let connector = TlsConnector::from(Arc::new(credentials.client_config(ALPN)));
        let mut stream = Stream::from(connector.connect(credentials.server_name(), stream).await?);
        preface.write(&mut stream, port).await?;
        Ok(stream)
    }
}
