//! Checks whether a server responds over HTTP or TCP.

use std::error::Error;
use std::str::FromStr;
use std::time::Duration;

use bytes::Bytes;
use chitchat::__internal::lookup_host;
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::client::conn::http1::handshake;
use hyper::{Request, Uri};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// So many bytes of a response's body are read. Servers log an error if a client closes early.
const MAX_BODY_LEN: usize = 64 << 10;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Endpoint {
    /// `host:port`
    address: String,
    /// `None` if a connection is enough.
    url: Option<Uri>,
}

impl FromStr for Endpoint {
    type Err = String;

    fn from_str(text: &str) -> Result<Endpoint, String> {
        const FORMS: &str = "use http://HOST:PORT/PATH, tcp://HOST:PORT, or --check-command";
        let invalid = |problem: &str| format!("{problem}; {FORMS}");

        let url: Uri = text.parse().map_err(|error| invalid(&format!("{error}")))?;
        let is_http = match url.scheme_str() {
            Some("http") => true,
            Some("tcp") => false,
            _ => return Err(invalid("the scheme is neither http nor tcp")),
        };
        let host = url.host().filter(|host| !host.is_empty());
        let (Some(authority), Some(host)) = (url.authority(), host) else {
            return Err(invalid("the host is missing"));
        };
        if authority.as_str().contains('@') {
            return Err(invalid("credentials are not supported"));
        }
        if !is_http && url.path_and_query().is_some_and(|path| path != "/") {
            return Err(invalid("a TCP check has no path"));
        }

        let port = match url.port_u16() {
            Some(port @ 1..) => port,
            None if is_http && authority == host => 80,
            _ => return Err(invalid("the port is missing or invalid")),
        };
        Ok(Endpoint { address: format!("{host}:{port}"), url: is_http.then_some(url) })
    }
}

impl Endpoint {
    /// Returns the reason for a failure. The status decides, and the connection then stays open for
    /// at most `linger`.
    pub(super) async fn check(&self, linger: Duration) -> Result<(), String> {
        self.try_check(linger).await.map_err(|error| format!("{}: {error}", self.address))
    }

    async fn try_check(&self, linger: Duration) -> Result<(), Box<dyn Error>> {
        let addrs: Vec<_> = lookup_host(&self.address).await?.collect();
        let stream = TcpStream::connect(&*addrs).await?;
        let Some(url) = &self.url else { return Ok(()) };

        let query = url.query().map(|query| format!("?{query}")).unwrap_or_default();
        let request = Request::get(format!("{}{query}", url.path()))
            .header("host", url.authority().map_or("", |authority| authority.as_str()))
            .header("user-agent", "chitchat")
            .header("connection", "close")
            .body(Empty::<Bytes>::new())?;

        // The connection closes once its request or response is dropped.
        let (mut sender, connection) = handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        let (head, body) = sender.send_request(request).await?.into_parts();
        tokio::spawn(timeout(linger, Limited::new(body, MAX_BODY_LEN).collect()));

        if head.status.is_success() {
            Ok(())
        } else {
            Err(format!("status {}", head.status).into())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_http_has_a_default_port() {
        for (text, address) in [
            ("http://localhost", "localhost:80"),
            ("http://[::1]/health?full", "[::1]:80"),
            ("http://127.0.0.1:8080/", "127.0.0.1:8080"),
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
            "http://user:password@localhost/",
            "tcp://localhost",
            "tcp://localhost:80/health",
        ] {
            assert!(text.parse::<Endpoint>().unwrap_err().contains("; use http://"), "{text}");
        }
    }
}
