//! Which streams over QUIC get a large receive window, and so how much memory peers can fill.

use std::sync::Arc;
use std::time::Duration;

use chitchat::transport::__internal::streams::{Listener, Listing, Stream, Streams};
use chitchat::transport::connections::ConnectionSender;
use chitchat::transport::{Inbox, OpenOptions};
use chitchat_conditions::{CLUSTER, Network};
use chitchat_test_support::size::quick_or_full;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};

use super::harness::link;

const SECOND: Duration = Duration::from_secs(1);
const LARGE_WINDOWS: usize = 32;
/// Enough for a reader to prove that it is fast.
const BURST: usize = 280 << 10;
/// More than the first window and the buffers of both ends.
const BEYOND_FIRST_WINDOW: usize = 800 << 10;

/// A transport without a node, so that many are cheap.
struct End {
    streams: Arc<Streams>,
    _halves: (ConnectionSender, Inbox),
}

impl End {
    async fn open(network: &Network, node_id: &str) -> End {
        let host = network.add_host();
        let options = OpenOptions::new(CLUSTER, node_id, vec![host.addr()]);
        let halves = host.open_with(options.clone()).await;
        End { streams: options.streams.take().unwrap(), _halves: halves }
    }
}

/// The node whose windows are counted.
struct Server {
    network: Network,
    end: End,
    listener: Listener,
}

impl Server {
    async fn start() -> Server {
        let network = Network::new(link(), 0);
        let end = End::open(&network, "server").await;
        Server { listener: end.streams.listen("api").unwrap(), network, end }
    }

    async fn accept_from(&mut self, peer: &End) -> Upload {
        let listing = Listing { addrs: [self.end.streams.own_addr()].into(), is_alive: true };
        let writer = peer.streams.connect("server", Some(listing), "api").await.unwrap();
        Upload { writer, reader: self.listener.accept().await.unwrap() }
    }

    /// Returns a stream whose reader has been fast, and has then paused.
    async fn fast_upload(&mut self, peer: &End) -> Upload {
        self.accept_from(peer).await.transfer(Duration::ZERO).await
    }

    async fn fast_http_upload(&mut self, peer: &End) -> Upload {
        let upload = self.accept_from(peer).await;
        upload.reader.carry_http();
        upload.transfer(Duration::ZERO).await
    }
}

struct Upload {
    writer: Stream,
    reader: Stream,
}

impl Upload {
    /// Sends a burst, whose reader pauses after each tenth.
    async fn transfer(mut self, pause: Duration) -> Self {
        let write = async { self.writer.write_all(&vec![0; BURST]).await.unwrap() };
        let read = async {
            for _ in 0..10 {
                self.reader.read_exact(&mut vec![0; BURST / 10]).await.unwrap();
                sleep(pause).await;
            }
        };
        tokio::join!(write, read);
        self
    }

    /// Writes to the reader, which no longer reads.
    async fn has_large_window(&mut self) -> bool {
        let bytes = vec![0; BEYOND_FIRST_WINDOW];
        timeout(SECOND * 2, self.writer.write_all(&bytes)).await.map(Result::unwrap).is_ok()
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_reader_keeps_the_first_window() {
    let mut server = Server::start().await;
    let peer = End::open(&server.network, "peer").await;

    let mut upload = server.accept_from(&peer).await.transfer(SECOND / 10).await;

    assert!(!upload.has_large_window().await);
}

#[tokio::test(start_paused = true)]
async fn readers_that_pause_keep_their_large_windows_until_they_close() {
    let mut server = Server::start().await;
    let peer = End::open(&server.network, "peer").await;
    let mut paused = Vec::new();
    for _ in 0..LARGE_WINDOWS {
        paused.push(server.fast_upload(&peer).await);
    }
    assert!(paused.last_mut().unwrap().has_large_window().await);

    sleep(SECOND * 20).await;
    assert!(!server.fast_upload(&peer).await.has_large_window().await);

    let mut for_http = Vec::new();
    for _ in 0..5 {
        for_http.push(server.fast_http_upload(&peer).await);
    }
    assert!(for_http[3].has_large_window().await);
    assert!(!for_http[4].has_large_window().await);

    drop(paused.pop());
    sleep(SECOND).await;
    assert!(server.fast_http_upload(&peer).await.has_large_window().await);
}

#[tokio::test(start_paused = true)]
async fn the_http_connection_of_every_peer_gets_a_large_window() {
    let mut server = Server::start().await;
    let mut peers = Vec::new();
    for number in 0..quick_or_full(LARGE_WINDOWS + 1, 100) {
        let peer = End::open(&server.network, &format!("peer-{number}")).await;
        peers.push((server.fast_http_upload(&peer).await, peer));
    }

    for (upload, _) in peers.iter_mut().skip(quick_or_full(LARGE_WINDOWS, 0)) {
        assert!(upload.has_large_window().await);
    }
    assert!(server.fast_upload(&peers[0].1).await.has_large_window().await);
}
