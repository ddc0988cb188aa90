//! Serves the node's API: read-only over TCP, with full control on a Unix socket.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, UdpSocket};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use axum::extract::{Request, State};
use axum::http::{Method, StatusCode};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse as _, Response};
use axum::{Json, Router};
use chitchat_admin::__internal::protect;
use chitchat_admin::api::{METRICS_IP, METRICS_PORT};
use chitchat_admin::{Access, Admin, serve, serve_on_own_thread};
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};
use socket2::SockRef;
use tokio::net::{TcpListener, TcpSocket, UnixListener, UnixSocket};
use tokio::sync::watch;
use tokio::task::{JoinError, JoinSet};

use crate::config::paths::claim_socket_folder;
use crate::config::{AdminConfig, Config};
use crate::exit::Failure;
use crate::state::PeerRemover;

/// The sticky bit keeps systemd-tmpfiles from deleting the socket by age. Its own check for sockets
/// in use misses those that were renamed, or belong to another network namespace.
const STICKY: u32 = if cfg!(target_os = "linux") { 0o1000 } else { 0 };
/// The system lowers this to its maximum. A client of a full Unix socket fails instead of retrying.
const SOCKET_BACKLOG: u32 = 65_535;
/// Connections that may wait to be accepted. Enough for all scrapers and probes at once.
const BACKLOG: u32 = 1_024;

/// Opened before the node starts, so that every running node can be administered.
pub(super) struct Listeners {
    file: SocketFile,
    socket: UnixListener,
    http: Option<TcpListener>,
}

/// Removes the socket file on drop.
pub(super) struct SocketFile {
    path: PathBuf,
    /// Once the listener is closed, another agent may create its own socket at this path.
    _listener: OwnedFd,
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        // The file may already be gone.
        let _ = fs::remove_file(&self.path);
    }
}

impl Listeners {
    pub(super) async fn open(config: &AdminConfig) -> Result<Listeners, Failure> {
        let path = &config.socket;
        let socket = open_socket(path).map_err(|error| no_socket(path, &error))?;
        let listener = socket.as_fd().try_clone_to_owned().map_err(Failure::failed)?;
        let file = SocketFile { path: path.clone(), _listener: listener };

        let http = match config.http {
            None => None,
            Some(addr) => {
                Some(super::http::bind(addr, async |addr| listen(addr)).await.map_err(|error| {
                    Failure::failed(format!(
                        "cannot serve HTTP on {addr}: {error}; set another `http` in [admin]"
                    ))
                })?)
            }
        };
        Ok(Listeners { file, socket, http })
    }

    /// The HTTP address, with the actual port if 0 was configured.
    pub(super) fn http(&self) -> Option<SocketAddr> {
        self.http.as_ref()?.local_addr().ok()
    }

    /// Serves until [`Served::end`]. The `private` routes are only on the socket.
    pub(super) fn serve(
        self,
        config: &AdminConfig,
        admin: &Admin,
        private: Router,
        remover: Option<PeerRemover>,
    ) -> Served {
        let (ending, end) = watch::channel(());
        let ended = || {
            let mut end = end.clone();
            // Ends when the value changes or its sender is dropped.
            async move { drop(end.changed().await) }
        };

        let mut servers = JoinSet::new();
        let control = admin.control_router(full_access(config));
        let control = control.route_layer(from_fn_with_state(remover, forget_stored_peer));
        let private = protect(private, full_access(config));
        let all = admin.router(full_access(config)).merge(control).merge(private);
        servers.spawn(serve(self.socket, all, ended()));

        if let Some(http) = self.http {
            // The address is no secret, and Prometheus and `chitchat doctor` need it to find all
            // nodes.
            let access = Access::default().show(&config.show).show([METRICS_IP, METRICS_PORT]);
            let access =
                access.http_hosts(&config.http_hosts).ready_min_nodes(config.ready_min_nodes);
            let read_only =
                admin.router(access).fallback(not_served).method_not_allowed_fallback(not_served);
            let served = serve_on_own_thread(http, read_only, ended());
            servers.spawn(async {
                if let Err(error) = served.await {
                    tracing::error!(%error, "cannot serve HTTP");
                }
            });
        }

        Served { file: self.file, ending, servers }
    }
}

pub(super) fn full_access(config: &AdminConfig) -> Access {
    Access::full().http_hosts(&config.http_hosts).ready_min_nodes(config.ready_min_nodes)
}

/// Tells other members where this node serves its metrics, unless keys already say so.
pub(super) fn add_metrics_keys(
    keys: &mut BTreeMap<String, String>,
    http: Option<SocketAddr>,
    config: &Config,
) {
    let Some(http) = http else { return };
    if http.ip().is_loopback() || keys.contains_key(METRICS_PORT) {
        return;
    }

    // A node that advertises an address of no interface is behind NAT, and so is its HTTP port.
    let advertised = config.node.protocol().advertise_addrs.first();
    let is_behind_nat = advertised.is_some_and(|addr| UdpSocket::bind((addr.ip(), 0)).is_err());
    if !http.ip().is_unspecified() && !is_behind_nat {
        keys.entry(METRICS_IP.to_owned()).or_insert_with(|| http.ip().to_string());
    }
    keys.insert(METRICS_PORT.to_owned(), http.port().to_string());
}

/// Extends `POST /v1/forget/{node_id}` to stored peers, which the node knows only as seeds.
async fn forget_stored_peer(
    State(remover): State<Option<PeerRemover>>,
    request: Request,
    next: Next,
) -> Response {
    let encoded = request.uri().path().strip_prefix("/v1/forget/");
    let peer = encoded.map(|peer| percent_decode_str(peer).decode_utf8_lossy().into_owned());
    let response = next.run(request).await;

    // A peer stays stored until the node has rejoined, even if it is a member.
    let is_gone = matches!(response.status(), StatusCode::OK | StatusCode::NOT_FOUND);
    let Some((peer, remover)) = peer.zip(remover).filter(|_| is_gone) else { return response };
    let was_stored = remover.remove(peer.clone()).await;
    if was_stored { Json(json!({ "node_id": peer })).into_response() } else { response }
}

/// Explains why the HTTP address does not serve a request.
async fn not_served(method: Method) -> (StatusCode, Json<Value>) {
    let (status, error) = match method {
        Method::GET => (StatusCode::NOT_FOUND, "there is no such route; see /openapi.json"),
        _ => (
            StatusCode::FORBIDDEN,
            "this address is read-only; on that node's host, use the socket of its agent",
        ),
    };
    (status, Json(json!({ "error": error })))
}

/// The running servers.
pub(super) struct Served {
    file: SocketFile,
    ending: watch::Sender<()>,
    servers: JoinSet<()>,
}

impl Served {
    /// Returns if a server panics.
    pub(super) async fn panicked(&mut self) -> JoinError {
        crate::runtime::first_panic(&mut self.servers).await
    }

    /// Completes running requests, then stops.
    pub(super) async fn end(self) {
        drop(self.file);
        drop(self.ending);
        self.servers.join_all().await;
    }

    /// Like [`end`](Self::end), but leaves the removal of the socket to the caller.
    pub(super) async fn end_keeping_socket(self) -> SocketFile {
        drop(self.ending);
        self.servers.join_all().await;
        self.file
    }
}

/// Whatever the system's default is, an IPv6 socket also accepts IPv4.
fn listen(addr: SocketAddr) -> io::Result<TcpListener> {
    let socket = if addr.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    if addr.is_ipv6() {
        SockRef::from(&socket).set_only_v6(false)?;
    }
    // A restart must not wait for the connections of the last run to time out.
    socket.set_reuseaddr(true)?;
    socket.bind(addr)?;
    socket.listen(BACKLOG)
}

fn no_socket(path: &Path, error: &io::Error) -> Failure {
    let name = path.display();
    let remedy = match error.kind() {
        ErrorKind::AddrInUse => {
            return Failure::failed(format!(
                "another agent uses {name}; stop it, or set another `socket` in [admin]"
            ));
        }
        // Every user of a container can write to /dev/shm, even if its root is read-only.
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => {
            "set another `socket` in [admin], or in a container \
             CHITCHAT_ADMIN_SOCKET=/dev/shm/chitchat.sock"
        }
        _ => "set another `socket` in [admin]",
    };

    let error = crate::ownership::explain(error, folder_of(path), rustix::fs::Access::WRITE_OK);
    Failure::failed(format!("cannot create the socket {name}: {error}; {remedy}"))
}

fn folder_of(path: &Path) -> &Path {
    path.parent().filter(|folder| *folder != Path::new("")).unwrap_or(Path::new("."))
}

/// Full control for the owner, and for the group only if the directory is meant for a group.
///
/// Elsewhere, the socket gets the user's primary group, to which all users may belong. A home
/// directory with mode 0750 can have that group too, so this mode only counts for a service.
fn socket_mode(folder: &Path) -> io::Result<u32> {
    let mode = folder.metadata()?.permissions().mode();
    let is_setgid = mode & 0o2000 != 0;
    let is_closed_to_others = mode & 0o001 == 0;
    let is_of_service = is_closed_to_others && folder.canonicalize()?.starts_with("/run");
    Ok(STICKY | if is_setgid || is_of_service { 0o660 } else { 0o600 })
}

fn open_socket(path: &Path) -> io::Result<UnixListener> {
    claim_socket_folder(path)?;
    if UnixStream::connect(path).is_ok() {
        return Err(ErrorKind::AddrInUse.into());
    }
    fs::create_dir_all(folder_of(path))?;
    let mode = socket_mode(folder_of(path))?;

    // Renaming atomically replaces a socket that a crashed agent left behind.
    let temporary = path.with_extension(format!("{}.new", std::process::id()));
    let socket = UnixSocket::new_stream()?;
    socket.bind(&temporary)?;

    // Nobody can connect before `listen`, whichever permissions the umask has left.
    let listener = fs::set_permissions(&temporary, Permissions::from_mode(mode))
        .and_then(|()| socket.listen(SOCKET_BACKLOG))
        .and_then(|listener| fs::rename(&temporary, path).map(|()| listener));
    if listener.is_err() {
        let _ = fs::remove_file(&temporary);
    }
    listener
}
