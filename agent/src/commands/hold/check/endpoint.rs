//! Checks whether a server responds over HTTP or TCP.

use std::error::Error;
use std::ffi::OsStr;
use std::fmt::Display;
use std::future::ready;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::str::FromStr;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use chitchat::__internal::lookup_host;
use clap::builder::TypedValueParser;
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::client::conn::http1;
use hyper::{Request, StatusCode, Uri};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use percent_encoding::percent_decode_str;
use socket2::SockRef;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tower::{ServiceExt as _, service_fn};

use super::Failed;
use super::write_first::WriteFirst;
use crate::commands::hold::state::FailureKind;

/// So many bytes of a response's body are read. Servers log an error if a client closes early.
const MAX_BODY_LEN: usize = 64 << 10;
/// How long one address of a host is tried before the next is tried too, as in RFC 8305.
const ATTEMPT_DELAY: Duration = Duration::from_millis(100);

#[derive(Clone)]
pub(super) struct Endpoint {
    /// `host:port`
    address: String,
    /// `None` if a connection is enough.
    request: Option<Box<Request<Empty<Bytes>>>>,
}

/// Unlike clap's own parsers, this does not repeat an invalid value, which may contain a password.
#[derive(Clone)]
pub(super) struct EndpointParser;

impl TypedValueParser for EndpointParser {
    type Value = Endpoint;

    fn parse_ref(
        &self,
        _: &clap::Command,
        _: Option<&clap::Arg>,
        value: &OsStr,
    ) -> Result<Endpoint, clap::Error> {
        let text = value.to_str().ok_or_else(|| invalid("it is not UTF-8"));
        text.and_then(str::parse).map_err(|problem| {
            let text = format!("invalid value for '--check <URL>': {problem}");
            clap::Error::raw(clap::error::ErrorKind::ValueValidation, text)
        })
    }
}

fn invalid(problem: impl Display) -> String {
    format!("{problem}; use http://HOST:PORT/PATH, tcp://HOST:PORT, or --check-command")
}

impl FromStr for Endpoint {
    type Err = String;

    fn from_str(text: &str) -> Result<Endpoint, String> {
        let url: Uri = text.parse().map_err(invalid)?;
        let is_http = match url.scheme_str() {
            Some("http") => true,
            Some("tcp") => false,
            _ => return Err(invalid("the scheme is neither http nor tcp")),
        };
        let host = url.host().filter(|host| !host.is_empty());
        let (Some(authority), Some(host)) = (url.authority(), host) else {
            return Err(invalid("the host is missing"));
        };
        let (credentials, server) = match authority.as_str().rsplit_once('@') {
            Some((credentials, server)) => (Some(credentials), server),
            None => (None, authority.as_str()),
        };
        if !is_http && credentials.is_some() {
            return Err(invalid("a TCP check has no credentials"));
        }
        if !is_http && url.path_and_query().is_some_and(|path| path != "/") {
            return Err(invalid("a TCP check has no path"));
        }

        let port = match url.port_u16() {
            Some(port @ 1..) => port,
            None if is_http && server == host => 80,
            _ => return Err(invalid("the port is missing or invalid")),
        };
        let request = is_http.then(|| request(&url, server, credentials).map(Box::new));
        let request = request.transpose().map_err(invalid)?;
        Ok(Endpoint { address: format!("{host}:{port}"), request })
    }
}

fn request(
    url: &Uri,
    server: &str,
    credentials: Option<&str>,
) -> hyper::http::Result<Request<Empty<Bytes>>> {
    let query = url.query().map(|query| format!("?{query}")).unwrap_or_default();
    let mut request = Request::get(format!("{}{query}", url.path()))
        .header("host", server)
        .header("user-agent", "chitchat")
        .header("accept", "*/*")
        .header("connection", "close");

    if let Some(credentials) = credentials {
        let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
        let pair: Vec<u8> = percent_decode_str(&format!("{user}:{password}")).collect();
        request =
            request.header("authorization", format!("Basic {}", BASE64_STANDARD.encode(pair)));
    }
    request.body(Empty::new())
}

impl Endpoint {
    /// The status decides, and the connection then stays open for at most `linger`.
    pub(super) async fn check(&self, limit: Duration, linger: Duration) -> Result<(), Failed> {
        let result = timeout(limit, self.try_check(linger)).await;
        let result = result.map_err(|_| Failed::timeout(limit))?;
        result.map_err(|it| Failed { reason: format!("{}: {}", self.address, it.reason), ..it })
    }

    async fn try_check(&self, linger: Duration) -> Result<(), Failed> {
        let addrs = lookup_host(&self.address).await.map_err(Failed::other)?;
        let stream = connect(addrs.collect()).await.map_err(|error| Failed {
            kind: FailureKind::PortClosed,
            reason: root_cause(&*error),
        })?;
        let Some(request) = self.request.clone() else { return Ok(()) };

        match send(*request, stream, linger).await {
            Ok(status) if status.is_success() => Ok(()),
            Ok(status) => Err(Failed::other(format!("status {status}"))),
            Err(error) => Err(Failed::other(root_cause(&error))),
        }
    }
}

/// Races the addresses, because a firewall may drop one family.
async fn connect(addrs: Vec<SocketAddr>) -> Result<TcpStream, Box<dyn Error>> {
    let resolver = service_fn(move |_| ready(io::Result::Ok(addrs.clone().into_iter())));
    let mut connector = HttpConnector::new_with_resolver(resolver);
    connector.set_connection_attempt_delay(Some(ATTEMPT_DELAY));
    let stream = connector.oneshot(Uri::from_static("http://resolved")).await?.into_inner();

    // If the port is closed, the system may choose it as the local one.
    let is_own = stream.peer_addr().ok() == Some(stream.local_addr()?);
    if is_own {
        // In TIME_WAIT, this socket would keep the server from opening its port.
        SockRef::from(&stream).set_linger(Some(Duration::ZERO))?;
        return Err(io::Error::from(ErrorKind::ConnectionRefused).into());
    }
    Ok(stream)
}

/// Only the status matters, so this tolerates malformed headers.
async fn send(
    request: Request<Empty<Bytes>>,
    stream: TcpStream,
    linger: Duration,
) -> hyper::Result<StatusCode> {
    let (mut sender, connection) = http1::Builder::new()
        .title_case_headers(true)
        .allow_obsolete_multiline_headers_in_responses(true)
        .allow_spaces_after_header_name_in_responses(true)
        .ignore_invalid_headers_in_responses(true)
        .handshake(TokioIo::new(WriteFirst::new(stream)))
        .await?;

    // The connection closes once its request or response is dropped.
    tokio::spawn(connection);
    let (head, body) = sender.send_request(request).await?.into_parts();
    tokio::spawn(timeout(linger, Limited::new(body, MAX_BODY_LEN).collect()));
    Ok(head.status)
}

/// hyper's own messages, such as "connection error", omit the reason.
fn root_cause(error: &dyn Error) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}

#[cfg(test)]
mod tests {
    use chitchat_test_support::wait::soon;
    use tokio::io::AsyncWriteExt as _;
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    #[test]
    fn only_http_has_a_default_port() {
        for (text, address) in [
            ("http://localhost", "localhost:80"),
            ("http://[::1]/health?full", "[::1]:80"),
            ("http://127.0.0.1:8080/", "127.0.0.1:8080"),
            ("http://user:1@localhost/", "localhost:80"),
            ("http://user:p@ss@localhost:81/", "localhost:81"),
            ("tcp://[::1]:5432", "[::1]:5432"),
        ] {
            assert_eq!(text.parse::<Endpoint>().unwrap().address, address);
        }
    }

    #[test]
    fn an_address_that_would_check_something_else_is_rejected() {
        for text in [
            "",
            "localhost:8080",
            "/health",
            "https://localhost/",
            "http://:80/",
            "http://localhost:99999/",
            "http://localhost:0/",
            "http://localhost:/",
            "tcp://user:password@localhost:80",
            "tcp://localhost",
            "tcp://localhost:80/health",
        ] {
            assert!(
                text.parse::<Endpoint>().is_err_and(|it| it.contains("; use http://")),
                "{text}"
            );
        }
    }

    #[tokio::test]
    async fn an_address_that_drops_packets_does_not_hide_the_next() {
        // Once its backlog is full, Linux drops further attempts.
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let full = socket.listen(0).unwrap();
        let _queued = TcpStream::connect(full.local_addr().unwrap()).await.unwrap();
        let open = TcpListener::bind("127.0.0.1:0").await.unwrap();

        let addrs = [&full, &open].map(|listener| listener.local_addr().unwrap());
        soon("a connection", connect(addrs.into())).await.unwrap();
    }

    #[tokio::test]
    async fn a_response_may_arrive_before_the_request() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (mut server, _) = listener.accept().await.unwrap();
        server.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await.unwrap();
        drop(server);
        stream.readable().await.unwrap();

        let status = soon("a status", send(Request::default(), stream, Duration::ZERO)).await;

        assert_eq!(status.unwrap(), StatusCode::OK);
    }
}
