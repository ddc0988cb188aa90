//! Access control: who can read, and which keys.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::header::{HOST, ORIGIN};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use chitchat::ClusterStateSnapshot;

use crate::error_response::ErrorResponse;

/// The last characters of a name in `show` that was probably meant as a prefix or a pattern.
const PATTERN_ENDINGS: [char; 6] = ['/', '*', ':', '.', '-', '_'];

/// Which keys a [`router_with`](crate::router_with) shows, and to which browsers.
///
/// Anyone who can connect sees the members. Keys can contain secrets, so none are shown by default.
///
/// A web page can make its visitor's browser send requests into the internal network. To keep such
/// pages from reading the responses, requests are rejected if they come from a page of another
/// server, or use a host name that is not configured here (DNS rebinding). IP addresses and
/// `localhost` are always accepted. The probes `/live` and `/ready` accept any name.
///
/// On a Unix socket, [`serve`](crate::serve) also accepts the placeholders that clients use there,
/// such as `unix` or the socket's path.
#[derive(Clone, Debug, Default)]
pub struct Access {
    keys: Shown,
    http_hosts: BTreeSet<String>,
    pub(crate) ready_min_nodes: usize,
}

#[derive(Clone, Debug)]
enum Shown {
    These(BTreeSet<String>),
    All,
}

impl Default for Shown {
    fn default() -> Self {
        Self::These(BTreeSet::new())
    }
}

impl Access {
    /// Shows all keys, and broadcasts. For Unix sockets, or behind your own authentication.
    #[must_use]
    pub fn full() -> Self {
        Self { keys: Shown::All, ..Self::default() }
    }

    /// Also shows these keys of all nodes. Each is a whole key, not a prefix.
    #[must_use]
    pub fn show<K: Into<String>>(mut self, keys: impl IntoIterator<Item = K>) -> Self {
        if let Shown::These(shown) = &mut self.keys {
            shown.extend(keys.into_iter().map(Into::into));
        }
        self
    }

    /// Makes `/ready` fail while fewer nodes are alive, including this one. Default: 1.
    #[must_use]
    pub fn ready_min_nodes(mut self, nodes: usize) -> Self {
        self.ready_min_nodes = nodes;
        self
    }

    /// The host names that clients use for this server, such as `cluster.example.org`.
    /// `*.example.org` stands for all names below `example.org`. A port after a name is ignored.
    #[must_use]
    pub fn http_hosts<H: Into<String>>(mut self, hosts: impl IntoIterator<Item = H>) -> Self {
        self.http_hosts
            .extend(hosts.into_iter().map(|host| without_port(&host.into()).to_ascii_lowercase()));
        self
    }

    pub(crate) fn shows(&self, key: &str) -> bool {
        match &self.keys {
            Shown::These(shown) => shown.contains(key),
            Shown::All => true,
        }
    }

    pub(crate) fn shows_all(&self) -> bool {
        matches!(self.keys, Shown::All)
    }

    /// An error if the key is not shown.
    pub(crate) fn require(&self, key: &str) -> Result<(), ErrorResponse> {
        if self.shows(key) {
            return Ok(());
        }
        Err(ErrorResponse::new(
            StatusCode::FORBIDDEN,
            format!("the key {key:?} is hidden on this server; add it to the server's `show`"),
        ))
    }

    /// An error if no shown key has this prefix, because the response would look as if none existed.
    pub(crate) fn require_prefix(
        &self,
        prefix: &str,
        snapshot: &ClusterStateSnapshot,
    ) -> Result<(), ErrorResponse> {
        let is_key = |name: &str| {
            !name.ends_with(PATTERN_ENDINGS) || snapshot.nodes().any(|it| it.get(name).is_some())
        };
        if prefix.is_empty() || self.shows_all() || self.named_keys(prefix).any(is_key) {
            return Ok(());
        }

        let error = format!(
            "all keys that start with {prefix:?} are hidden on this server; add each whole key to \
             the server's `show`"
        );
        Err(ErrorResponse::new(StatusCode::FORBIDDEN, error))
    }

    /// The keys with this prefix that are shown by name. None if all are shown.
    pub(crate) fn named_keys(&self, prefix: &str) -> impl Iterator<Item = &str> {
        let named = match &self.keys {
            Shown::These(shown) => Some(shown),
            Shown::All => None,
        };
        named.into_iter().flatten().map(String::as_str).filter(move |key| key.starts_with(prefix))
    }

    fn is_own_host(&self, host: &str) -> bool {
        let host = host.to_ascii_lowercase();
        let address = host.trim_start_matches('[').trim_end_matches(']');
        let name = host.trim_end_matches('.');
        let matches = |allowed: &String| match allowed.trim_end_matches('.') {
            pattern if pattern.starts_with("*.") => name.ends_with(&pattern[1..]),
            exact => name == exact,
        };
        host == "localhost"
            || address.parse::<IpAddr>().is_ok()
            || self.http_hosts.iter().any(matches)
    }

    fn check(&self, uri: &Uri, headers: &HeaderMap) -> Result<(), ErrorResponse> {
        let rejected = |error| Err(ErrorResponse::new(StatusCode::FORBIDDEN, error));
        // HTTP/2 has the host in the URI.
        let host = headers.get(HOST).map(|host| Authority::try_from(host.as_bytes()));
        let host = match host.or_else(|| uri.authority().cloned().map(Ok)) {
            Some(Ok(host)) => host,
            Some(Err(_)) => {
                return rejected(
                    "the Host header is invalid; send a host name or an IP address".to_owned(),
                );
            }
            // Not a browser: they all send it.
            None => return Ok(()),
        };

        if !self.is_own_host(host.host()) {
            return rejected(format!(
                "the host name {:?} is not allowed; add it to the server's `http_hosts`",
                host.host()
            ));
        }

        let Some(origin) = headers.get(ORIGIN) else { return Ok(()) };
        let origin = Uri::try_from(origin.as_bytes()).ok();
        if origin.as_ref().and_then(Uri::authority).is_some_and(|origin| same_server(origin, &host))
        {
            return Ok(());
        }
        rejected("cross-origin requests are not allowed".to_owned())
    }
}

/// DNS rebinding is a matter of names, and proxies change ports.
fn without_port(host: &str) -> &str {
    host.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok()).map_or(host, |it| it.0)
}

/// Browsers omit the default port, but proxies may write it.
fn same_server(a: &Authority, b: &Authority) -> bool {
    let port =
        |authority: &Authority| authority.port_u16().filter(|port| ![80, 443].contains(port));
    a.host().eq_ignore_ascii_case(b.host()) && port(a) == port(b)
}

/// Marks a request that has arrived on a Unix socket.
#[derive(Clone, Copy)]
pub(crate) struct OnUnixSocket;

/// Whether a request names its Unix socket with a path, or a name that cannot be registered in the
/// public DNS. Other names are still checked, because a tunnel may expose the socket to a browser.
fn has_placeholder_host(request: &Request) -> bool {
    let is_placeholder = |host: &str| {
        let host = without_port(host).trim_end_matches('.').to_ascii_lowercase();
        let top_level = host.rsplit_once('.').map(|(_, label)| label);
        let is_path = host.contains('/') || host.contains("%2f");
        is_path || matches!(top_level, None | Some("sock" | "socket" | "localhost"))
    };

    let headers = request.headers();
    request.extensions().get::<OnUnixSocket>().is_some()
        && !headers.contains_key(ORIGIN)
        && headers.get(HOST).is_some_and(|host| host.to_str().is_ok_and(is_placeholder))
}

/// Applies the checks of `Host` and `Origin` to the agent's own routes.
pub fn protect(routes: Router, access: Access) -> Router {
    routes.layer(from_fn_with_state(Arc::new(access), guard))
}

/// Rejects requests that pages of other servers make a browser send.
pub(crate) async fn guard(
    State(access): State<Arc<Access>>,
    request: Request,
    next: Next,
) -> Result<Response, ErrorResponse> {
    if !has_placeholder_host(&request) {
        access.check(request.uri(), request.headers())?;
    }
    Ok(next.run(request).await)
}
