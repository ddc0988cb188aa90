//! Clients of the balancer. None of them retries.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::Duration;

use chitchat_test_support::wait::{BLOCKING_LIMIT, block_until};

const CLIENTS: usize = 4;
/// A connection is idle for most of the time, so a reload is likely to find it so.
const PAUSE: Duration = Duration::from_millis(40);

/// The server that has responded, or what went wrong.
type Response = Result<SocketAddr, String>;

/// Keeps its connection until a response asks it to close that.
pub(super) struct Client {
    balancer: SocketAddr,
    connection: Option<BufReader<TcpStream>>,
}

impl Client {
    pub(super) fn new(balancer: SocketAddr) -> Client {
        Client { balancer, connection: None }
    }

    pub(super) fn post(&mut self) -> Response {
        let (head, body) = self.exchange().map_err(|error| error.to_string())?;
        body.parse().map_err(|_| head + &body)
    }

    fn exchange(&mut self) -> io::Result<(String, String)> {
        let mut connection = self.connection.take().map_or_else(|| connect(self.balancer), Ok)?;
        let request = b"POST / HTTP/1.1\r\nhost: web\r\ncontent-length: 5\r\n\r\norder";
        connection.get_mut().write_all(request)?;

        let head = read_head(&mut connection)?;
        let len = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let body = io::read_to_string(connection.by_ref().take(len.unwrap_or(0)))?;

        if !head.contains("connection: close") {
            self.connection = Some(connection);
        }
        Ok((head, body))
    }
}

fn connect(balancer: SocketAddr) -> io::Result<BufReader<TcpStream>> {
    let stream = TcpStream::connect(balancer)?;
    stream.set_read_timeout(Some(BLOCKING_LIMIT))?;
    Ok(BufReader::new(stream))
}

/// Returns it in lower case.
fn read_head(connection: &mut BufReader<TcpStream>) -> io::Result<String> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if connection.read_line(&mut head)? == 0 {
            return Err(io::Error::other("the connection has closed without a response"));
        }
    }
    Ok(head.to_lowercase())
}

/// Clients that keep sending requests until this is dropped.
pub(super) struct Load(Receiver<Response>);

impl Load {
    pub(super) fn start(balancer: SocketAddr) -> Load {
        let (sender, responses) = channel();
        for _ in 0..CLIENTS {
            let (sender, mut client) = (sender.clone(), Client::new(balancer));
            thread::spawn(move || {
                while sender.send(client.post()).is_ok() {
                    thread::sleep(PAUSE);
                }
            });
        }
        Load(responses)
    }

    /// Waits for a new response from each of these servers, and fails if any request has failed.
    #[track_caller]
    pub(super) fn assert_served_by(&self, servers: &[SocketAddr], phase: &str) {
        let received =
            || self.0.try_iter().map(|it| it.unwrap_or_else(|error| panic!("in {phase}: {error}")));
        received().for_each(drop);

        let mut awaited = servers.to_vec();
        block_until(&format!("responses after {phase}"), || {
            received().for_each(|server| awaited.retain(|addr| *addr != server));
            awaited.is_empty()
        });
    }
}

/// A response that has begun, and lasts until the servers are told to finish it.
pub(super) struct Download(BufReader<TcpStream>);

impl Download {
    pub(super) fn start(balancer: SocketAddr) -> Download {
        let mut connection = connect(balancer).expect("a connection");
        let request = b"GET /download HTTP/1.1\r\nhost: web\r\nconnection: close\r\n\r\n";
        connection.get_mut().write_all(request).expect("sent");

        let head = read_head(&mut connection).expect("a response");
        assert!(head.starts_with("http/1.1 200"), "{head}");
        Download(connection)
    }

    #[track_caller]
    pub(super) fn assert_complete(self) {
        let body = io::read_to_string(self.0).expect("the download continues");
        assert!(body.ends_with(".end"), "the download was cut: {body}");
    }
}
