//! A client of a node's HTTP API, over its Unix socket or TCP.

mod connect;

use std::time::Duration;

use bytes::Bytes;
use chitchat_admin::api;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::{Frame, Incoming};
use hyper::{HeaderMap, Method, Request, Response, StatusCode};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use rustix::process::Pid;
use serde::de::{DeserializeOwned, IgnoredAny};
use tokio::time::{sleep, timeout};

pub(crate) use connect::{SocketId, Target};

use crate::exit::Failure;

/// Timeout for the head of a response, and for the whole response unless it is a stream.
const PATIENCE: Duration = Duration::from_secs(30);

/// Time between two checks that a node still responds, while it waits for a name server.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// A node sends a blank line on a stream that has been idle for this long.
const KEEP_ALIVE: Duration = Duration::from_secs(15);
/// After this many missing blank lines in a row, a stream counts as broken.
const MAX_MISSED_KEEP_ALIVES: usize = 3;

/// Everything except the unreserved characters of RFC 3986.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Percent-encodes a part of a path or query.
pub(crate) fn encoded(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

/// What to read from a node that has not caught up with its cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum View {
    /// Absence and lists wait briefly for the node to catch up, and then fail.
    Complete,
    /// What the node has received so far.
    Partial,
}

impl View {
    pub(crate) fn of_flag(no_wait: bool) -> View {
        if no_wait { View::Partial } else { View::Complete }
    }
}

/// A client of a node's API.
#[derive(Clone)]
pub(crate) struct Client {
    target: Target,
    headers: HeaderMap,
}

impl Client {
    pub(crate) fn new(target: &Target) -> Client {
        Client { target: target.or_configured(), headers: HeaderMap::new() }
    }

    /// Adds a header to each request.
    pub(crate) fn with_header(mut self, name: &'static str, value: u64) -> Client {
        self.headers.insert(name, value.into());
        self
    }

    /// Whether the node is reached at a read-only HTTP address, which may hide keys.
    pub(crate) fn is_http(&self) -> bool {
        self.target.is_http()
    }

    /// Identifies the agent's current socket, if there is one, without connecting to it.
    pub(crate) fn socket_id(&self) -> Option<SocketId> {
        self.target.socket_id()
    }

    /// Sends a GET request. `path` starts with a slash and must be encoded.
    pub(crate) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Failure> {
        self.request(Method::GET, path, String::new()).await
    }

    /// Reads `/v1/nodes` or one of its members.
    pub(crate) async fn get_members<T: DeserializeOwned>(
        &self,
        path: &str,
        view: View,
    ) -> Result<T, Failure> {
        if view == View::Complete {
            return self.get(path).await;
        }

        let separator = if path.contains('?') { '&' } else { '?' };
        self.get(&format!("{path}{separator}wait=false")).await
    }

    pub(crate) async fn request<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: String,
    ) -> Result<T, Failure> {
        Ok(self.request_with_pid(method, path, body).await?.0)
    }

    /// Also returns the process that has responded, if it is visible to this one.
    pub(crate) async fn request_with_pid<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: String,
    ) -> Result<(T, Option<Pid>), Failure> {
        let response = self.send(method.clone(), path, body, PATIENCE).await?;
        let server = response.extensions().get().copied();
        let parsed = self.parse(response).await.map_err(|failure| unanswered(&method, failure))?;
        Ok((parsed, server))
    }

    /// A request for which the node resolves names. That takes as long as its system's resolver
    /// needs, so this waits for as long as the node responds to other requests.
    pub(crate) async fn request_with_lookups<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
    ) -> Result<T, Failure> {
        let probe = async {
            loop {
                sleep(PROBE_INTERVAL).await;
                if let Err(failure) = self.get::<IgnoredAny>("/v1/seeds").await {
                    return failure;
                }
            }
        };
        let response = tokio::select! {
            response = self.send(method.clone(), path, String::new(), Duration::MAX) => response?,
            failure = probe => return Err(unanswered(&method, failure)),
        };
        self.parse(response).await.map_err(|failure| unanswered(&method, failure))
    }

    async fn parse<T: DeserializeOwned>(&self, response: Response<Incoming>) -> Result<T, Failure> {
        let body = self.read(response).await?;
        serde_json::from_slice(&body).map_err(|_| self.target.foreign())
    }

    async fn read(&self, response: Response<Incoming>) -> Result<Bytes, Failure> {
        let body = Limited::new(response.into_body(), self.target.max_response_len());
        let body = timeout(PATIENCE, body.collect()).await.map_err(|_| self.target.silent())?;
        let body = body.map_err(|error| match error.downcast_ref() {
            Some(error) => self.target.broken(error),
            None => self.target.endless(),
        })?;
        Ok(body.to_bytes())
    }

    /// Returns a streamed response line by line.
    pub(crate) async fn stream(&self, path: &str) -> Result<Lines<'_>, Failure> {
        let response = self.send(Method::GET, path, String::new(), PATIENCE).await?;
        Ok(Lines { client: self, body: response.into_body(), buffer: Vec::new() })
    }

    /// Sends a request, and returns its response if successful.
    async fn send(
        &self,
        method: Method,
        path: &str,
        body: String,
        response_timeout: Duration,
    ) -> Result<Response<Incoming>, Failure> {
        let mut request = Request::builder()
            .method(&method)
            .uri(format!("{}{path}", self.target.base_path()))
            .header("host", self.target.host())
            .header("accept", "application/json")
            .body(Full::new(Bytes::from(body)))
            .map_err(|error| {
                Failure::usage(format!(
                    "{error}; keep keys and filters below 64 KiB, percent-encoded"
                ))
            })?;
        request.headers_mut().extend(self.headers.clone());

        // Resolve outside the timeout, because a slow name server says nothing about the node.
        let addrs = self.target.resolve().await?;
        let connection = timeout(PATIENCE, self.target.connect(&addrs)).await;
        let (mut connection, server) = connection.map_err(|_| self.target.silent())??;

        let response = match timeout(response_timeout, connection.send_request(request)).await {
            Ok(response) => response.map_err(|error| self.target.broken(&error)),
            Err(_) => Err(self.target.silent()),
        };
        let mut response = response.map_err(|failure| unanswered(&method, failure))?;
        if let Some(server) = server {
            response.extensions_mut().insert(server);
        }

        if response.status().is_success() {
            return Ok(response);
        }
        Err(self.explain_error(&method, response).await)
    }

    /// Converts an error response to a message and an exit code.
    async fn explain_error(&self, method: &Method, response: Response<Incoming>) -> Failure {
        let reads = method == Method::GET;
        let status = response.status();
        let body = self.read(response).await.unwrap_or_default();

        match serde_json::from_slice::<api::Error>(&body) {
            Ok(api::Error { error, .. }) if status == StatusCode::NOT_FOUND => {
                Failure::not_found(error)
            }
            // A filter of the command line is wrong.
            Ok(api::Error { error, .. }) if reads && status == StatusCode::BAD_REQUEST => {
                Failure::usage(error)
            }
            Ok(api::Error { error, .. }) => Failure::failed(error),
            // Read-only servers do not have the routes that change state.
            Err(_) if !reads && self.target.is_http() => self.target.read_only(),
            Err(_) => self.target.foreign(),
        }
    }
}

/// The failure of a request that was sent, and has no response.
fn unanswered(method: &Method, failure: Failure) -> Failure {
    if method == Method::GET { failure } else { failure.with_unknown_outcome() }
}

/// Lines of JSON, as they arrive.
pub(crate) struct Lines<'a> {
    client: &'a Client,
    body: Incoming,
    buffer: Vec<u8>,
}

impl Lines<'_> {
    /// Waits for the next line, and returns it without its newline. An error means that the node is
    /// gone.
    pub(crate) async fn next(&mut self) -> Result<String, Failure> {
        let mut searched = 0;
        loop {
            let rest = &self.buffer[searched..];
            if let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
                let mut line: Vec<u8> = self.buffer.drain(..=searched + end).collect();
                line.pop();
                return String::from_utf8(line).map_err(|_| self.client.target.foreign());
            }
            searched = self.buffer.len();
            if searched > self.client.target.max_response_len() {
                return Err(self.client.target.endless());
            }
            if let Ok(data) = self.next_frame().await?.into_data() {
                self.buffer.extend_from_slice(&data);
            }
        }
    }

    /// TCP reports nothing to a reader if the node's host reboots, or a firewall drops the flow.
    async fn next_frame(&mut self) -> Result<Frame<Bytes>, Failure> {
        let target = &self.client.target;
        // A single long timeout would also expire while this process is suspended.
        for _ in 0..MAX_MISSED_KEEP_ALIVES {
            if let Ok(frame) = timeout(KEEP_ALIVE, self.body.frame()).await {
                return frame.ok_or_else(|| target.ended())?.map_err(|error| target.broken(&error));
            }
        }
        Err(target.silent())
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;
    use tokio::time::{Instant, advance, pause};

    use super::*;

    #[tokio::test]
    async fn a_silent_stream_fails_but_not_because_this_process_was_suspended() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = Client::new(&Target::http(listener.local_addr().unwrap()));
        let respond = async {
            let (mut server, _) = listener.accept().await.unwrap();
            server.read_u8().await.unwrap();
            server.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
            server
        };
        let (lines, _server) = tokio::join!(client.stream("/v1/watch"), respond);
        let mut lines = lines.unwrap();
        pause();

        let suspend = async {
            advance(Duration::from_mins(10)).await;
            sleep(Duration::from_secs(1)).await;
        };
        tokio::select! {
            biased;
            line = lines.next() => panic!("{line:?}"),
            () = suspend => {}
        }

        let begin = Instant::now();
        let line = timeout(Duration::from_mins(10), lines.next()).await.expect("it gives up");
        assert!(line.unwrap_err().to_string().contains("does not respond"));
        assert_eq!(begin.elapsed().as_secs(), 45);
    }
}
