use std::future::pending;

use async_trait::async_trait;
use chitchat::transport::{Transport as _, TransportReceiver as _};

use super::*;
use crate::transport::SendOutcome;

/// A socket that can still send, but fails to receive, as during a program's shutdown.
struct SendOnly;

#[async_trait]
impl Socket for SendOnly {
    fn local_addr(&self) -> anyhow::Result<SocketAddr> {
        Ok((Ipv4Addr::LOCALHOST, 1).into())
    }

    async fn send(&mut self, _: SocketAddr, _: ChitchatEnvelope) -> anyhow::Result<SendOutcome> {
        Ok(SendOutcome { num_bytes_sent: 0 })
    }

    async fn recv(&mut self) -> anyhow::Result<RecvOutcome> {
        anyhow::bail!("the receiving half is gone")
    }
}

async fn open_with_three_queued_messages() -> (Sender, Inbox) {
    let adapter = Adapter { socket: Box::new(SendOnly), gossip_interval: CLOSE_TIMEOUT };
    let (sender, inbox) = adapter.open(OpenOptions::new("c", "n", Vec::new())).await.unwrap();
    let to = Destination::addr((Ipv4Addr::LOCALHOST, 2).into());
    for _ in 0..3 {
        sender.send(&to, "last words".into()).unwrap();
    }
    (sender, inbox)
}

#[tokio::test(start_paused = true)]
async fn a_failure_to_receive_stops_the_node_and_still_flushes_the_backlog() {
    let (sender, mut inbox) = open_with_three_queued_messages().await;
    assert!(tokio::time::timeout(CLOSE_TIMEOUT / 2, inbox.recv()).await.unwrap().is_none());

    sender.close().await;
    assert_eq!(sender.stats().messages_sent, 3);
}

#[tokio::test(start_paused = true)]
async fn closing_flushes_the_backlog_without_receiving() {
    let (sender, _inbox) = open_with_three_queued_messages().await;

    tokio::time::timeout(CLOSE_TIMEOUT / 2, sender.close()).await.unwrap();
    assert_eq!(sender.stats().messages_sent, 3);
}

/// A socket that receives nothing, and records the addresses that it sends to.
#[derive(Clone)]
struct Recorder {
    bound: SocketAddr,
    hangs: bool,
    sent_to: Arc<Mutex<Vec<SocketAddr>>>,
}

#[async_trait]
impl Socket for Recorder {
    fn local_addr(&self) -> anyhow::Result<SocketAddr> {
        Ok(self.bound)
    }

    async fn send(&mut self, to: SocketAddr, _: ChitchatEnvelope) -> anyhow::Result<SendOutcome> {
        if self.hangs {
            pending::<()>().await;
        }
        self.sent_to.lock().unwrap().push(to);
        Ok(SendOutcome { num_bytes_sent: 0 })
    }

    async fn recv(&mut self) -> anyhow::Result<RecvOutcome> {
        pending().await
    }
}

impl Recorder {
    fn at(bound: &str) -> Recorder {
        Recorder { bound: addr(bound), hangs: false, sent_to: Arc::default() }
    }

    async fn open(&self) -> (Sender, Inbox) {
        let adapter = Adapter { socket: Box::new(self.clone()), gossip_interval: CLOSE_TIMEOUT };
        adapter.open(OpenOptions::new("c", "n", Vec::new())).await.unwrap()
    }

    /// Sends one message, and returns where it went.
    async fn route(&self, to: Destination) -> Option<SocketAddr> {
        let (sender, _inbox) = self.open().await;
        sender.send(&to, "message".into()).ok()?;
        sender.close().await;
        self.sent_to.lock().unwrap().pop()
    }
}

fn addr(text: &str) -> SocketAddr {
    text.parse().unwrap()
}

const V4: &str = "192.0.2.1:1";
const V6: &str = "[2001:db8::1]:1";

#[tokio::test(start_paused = true)]
async fn a_message_goes_to_the_first_address_of_a_family_that_the_socket_serves() {
    for (bound, advertised, expected) in [
        ("0.0.0.0:1", &[V6, V4][..], Some(V4)),
        ("0.0.0.0:1", &[V6], None),
        ("[::1]:1", &[V4, V6], Some(V6)),
        ("[::]:1", &[V4, V6], Some(V4)),
        ("[::]:1", &[V6, V4], Some(V6)),
    ] {
        let to = Destination::node("peer", advertised.iter().copied().map(addr));
        assert_eq!(Recorder::at(bound).route(to).await, expected.map(addr), "{bound}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_reply_goes_to_its_source_in_the_form_that_the_socket_reported() {
    for source in [V4, V6, "[::ffff:192.0.2.1]:1"].map(addr) {
        let to = Destination::reply(reply_path_to(source));
        assert_eq!(Recorder::at("[::]:1").route(to).await, Some(source));
    }
}

#[tokio::test(start_paused = true)]
async fn the_largest_message_leaves_room_in_a_datagram_for_the_bytes_of_the_socket() {
    let (sender, _inbox) = Recorder::at(V4).open().await;
    let send = |len| sender.send(&Destination::addr(addr(V4)), vec![0; len].into());
    let limit = 65_507 - 256;

    assert_eq!(send(limit), Ok(()));
    assert_eq!(send(limit + 1), Err(SendError::TooLarge { len: limit + 1, limit }));
}

#[tokio::test(start_paused = true)]
async fn a_socket_that_hangs_delays_closing_only_briefly() {
    let (sender, _inbox) = Recorder { hangs: true, ..Recorder::at(V4) }.open().await;
    sender.send(&Destination::addr(addr(V4)), "message".into()).unwrap();

    tokio::time::timeout(CLOSE_TIMEOUT * 2, sender.close()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_socket_that_never_yields_does_not_block_other_tasks() {
    const BACKLOG: u64 = 1_000;
    let (sender, _inbox) = Recorder::at(V4).open().await;
    for _ in 0..BACKLOG {
        sender.send(&Destination::addr(addr(V4)), "message".into()).unwrap();
    }

    while sender.stats().messages_sent == 0 {
        tokio::task::yield_now().await;
    }
    assert!(sender.stats().messages_sent < BACKLOG);
}
