//! Finds and connects to a node's API, and explains connection errors.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use bytes::Bytes;
use chitchat::__internal::lookup_host;
use clap::Args;
use http_body_util::Full;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use rustix::process::Pid;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};

use crate::config::paths::{
    SERVICE_FOLDER, claim_socket_folder, configured_socket, default_socket, expand_home,
    is_service_installed,
};
use crate::exit::Failure;
use crate::output;

/// Maximum length of a response over HTTP, in MiB. A list of 16,384 members, which is the default
/// maximum, takes about 9, without keys.
const MAX_RESPONSE_MIB: usize = 32;

/// Selects the node.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Node")]
pub(crate) struct Target {
    /// Path to the agent's Unix socket [default: the agent on this host]
    #[arg(long, value_name = "PATH", env = "CHITCHAT_ADMIN_SOCKET", hide_env_values = true)]
    #[arg(alias = "admin-socket")]
    socket: Option<PathBuf>,
    /// Read-only HTTP address to use instead of the socket, such as http://10.0.0.7:7281
    #[arg(long, value_name = "URL", env = "CHITCHAT_URL", hide_env_values = true)]
    url: Option<Url>,
}

/// A plain HTTP address, and the path of the API.
#[derive(Clone, Debug)]
struct Url {
    host: String,
    path: String,
}

impl std::str::FromStr for Url {
    type Err = String;

    fn from_str(text: &str) -> Result<Url, String> {
        let text = text.trim();
        let Some(rest) = text.strip_prefix("http://") else {
            let advice = if text.contains("://") { "; for encryption, use `ssh -L`" } else { "" };
            return Err(format!("the URL must start with http://{advice}"));
        };
        let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
        let uri: hyper::Uri = text.parse().map_err(|error| format!("{error}"))?;
        let host = if uri.port().is_some() { host.to_owned() } else { format!("{host}:80") };
        let path = path.trim_end_matches('/');
        let path = if path.is_empty() { String::new() } else { format!("/{path}") };
        Ok(Url { host, path })
    }
}

/// Identifies a socket file. Each run of an agent creates a new one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct SocketId {
    inode: u64,
    /// File systems reuse the numbers of deleted inodes.
    modified: SystemTime,
}

type Connection = SendRequest<Full<Bytes>>;

impl Target {
    pub(super) fn socket(path: PathBuf) -> Target {
        Target { socket: Some(path), url: None }
    }

    pub(crate) fn http(addr: SocketAddr) -> Target {
        let url = Url { host: addr.to_string(), path: String::new() };
        Target { socket: None, url: Some(url) }
    }

    /// Returns this target, or the agent at `socket` if none was given.
    pub(crate) fn or_socket(&self, socket: &Path) -> Target {
        if self.is_named() { self.clone() } else { Target::socket(socket.to_owned()) }
    }

    /// Whether a flag or an environment variable names the node.
    pub(crate) fn is_named(&self) -> bool {
        self.socket.is_some() || self.url.is_some()
    }

    /// Fills in the socket from the agent's configuration file, if no node was named.
    pub(super) fn or_configured(&self) -> Target {
        if !self.is_named() {
            match configured_socket() {
                Ok(socket) => return Target { socket, url: None },
                Err(error) => {
                    output::notice(&format!("warning: using the default socket: {error}"))
                }
            }
        }
        self.clone()
    }

    /// Whether this is a read-only HTTP address, which may hide keys.
    pub(crate) fn is_http(&self) -> bool {
        self.url.is_some()
    }

    fn path(&self) -> PathBuf {
        self.socket.as_deref().map_or_else(default_socket, expand_home)
    }

    pub(super) fn socket_id(&self) -> Option<SocketId> {
        if self.is_http() {
            return None;
        }
        let file = self.path().metadata().ok()?;
        Some(SocketId { inode: file.ino(), modified: file.modified().ok()? })
    }

    pub(super) fn base_path(&self) -> &str {
        self.url.as_ref().map_or("", |url| &url.path)
    }

    pub(super) fn host(&self) -> &str {
        self.url.as_ref().map_or("localhost", |url| &url.host)
    }

    /// Maximum length of a response in bytes. Over HTTP, the node may be malicious. The agent of
    /// this host is trusted, and sends the keys of all members.
    pub(super) fn max_response_len(&self) -> usize {
        self.url.as_ref().map_or(usize::MAX, |_| MAX_RESPONSE_MIB << 20)
    }

    fn name(&self) -> String {
        match &self.url {
            Some(url) => format!("http://{}{}", url.host, url.path),
            None => self.path().display().to_string(),
        }
    }

    /// The addresses of an HTTP target; none for a socket.
    pub(super) async fn resolve(&self) -> Result<Vec<SocketAddr>, Failure> {
        let Some(url) = &self.url else { return Ok(Vec::new()) };
        let addrs = lookup_host(&url.host).await.map_err(|error| self.unreachable(&error))?;
        Ok(addrs.collect())
    }

    /// `addrs` come from [`resolve`](Self::resolve). Also returns the server's process, if it is
    /// visible to this one.
    pub(super) async fn connect(
        &self,
        addrs: &[SocketAddr],
    ) -> Result<(Connection, Option<Pid>), Failure> {
        let unreachable = |error: io::Error| self.unreachable(&error);
        if self.is_http() {
            let stream = TcpStream::connect(addrs).await.map_err(unreachable)?;
            return Ok((self.begin(stream).await?, None));
        }

        let path = self.path();
        claim_socket_folder(&path).map_err(unreachable)?;
        let stream = UnixStream::connect(path).await.map_err(unreachable)?;
        let server = stream.peer_cred().ok().and_then(|peer| Pid::from_raw(peer.pid()?));
        Ok((self.begin(stream).await?, server))
    }

    async fn begin(
        &self,
        io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) -> Result<Connection, Failure> {
        let begun = handshake(TokioIo::new(io)).await;
        let (sender, connection) = begun.map_err(|error| self.broken(&error))?;
        // Errors are returned to the waiting request.
        tokio::spawn(async { drop(connection.await) });
        Ok(sender)
    }

    fn unreachable(&self, error: &io::Error) -> Failure {
        let name = self.name();
        if self.url.is_none() && error.kind() == ErrorKind::PermissionDenied {
            return Failure::not_permitted(format!(
                "permission denied for {name}; use sudo, or join the socket's group if it has access"
            ));
        }
        let start = self.start_command();
        Failure::unreachable(match (&self.url, error.kind()) {
            (None, ErrorKind::NotFound) => format!(
                "no agent is running: {name} does not exist; start one with `{start}`, or specify \
                 its socket with --socket"
            ),
            (None, ErrorKind::ConnectionRefused) => {
                format!("the agent at {name} has stopped; start it with `{start}`")
            }
            (Some(_), ErrorKind::ConnectionRefused) => {
                format!("connection refused by {name}; set `http` in [admin] of that node's agent")
            }
            _ => format!("cannot reach {name}: {error}; check the address"),
        })
    }

    /// The command that starts the agent of this socket.
    fn start_command(&self) -> &'static str {
        let may_be_service =
            self.socket.as_ref().is_none_or(|path| path.starts_with(SERVICE_FOLDER));
        if may_be_service && is_service_installed() {
            "systemctl start chitchat"
        } else {
            "chitchat agent"
        }
    }

    pub(super) fn silent(&self) -> Failure {
        let name = self.name();
        Failure::unreachable(format!("{name} does not respond; check that node's log"))
    }

    pub(super) fn broken(&self, error: &hyper::Error) -> Failure {
        let name = self.name();
        Failure::unreachable(format!(
            "{name} closed the connection: {error}; check that node's log"
        ))
    }

    pub(super) fn endless(&self) -> Failure {
        let name = self.name();
        Failure::unreachable(format!(
            "{name} sends more than {MAX_RESPONSE_MIB} MiB; check that node, or use its socket"
        ))
    }

    pub(super) fn ended(&self) -> Failure {
        Failure::unreachable(format!("the node at {} has stopped", self.name()))
    }

    pub(crate) fn foreign(&self) -> Failure {
        let name = self.name();
        Failure::unreachable(format!(
            "{name} is not the API of a chitchat node, or that of an older version; check the \
             address, or restart the agent"
        ))
    }

    pub(super) fn read_only(&self) -> Failure {
        Failure::failed(format!(
            "{} is read-only; on that node's host, use the socket of its agent",
            self.name()
        ))
    }
}
