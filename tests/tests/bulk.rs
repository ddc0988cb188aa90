//! Gossip during a bulk transfer, over a link with 100 Mbit/s and 20 ms delay.

#![allow(clippy::print_stdout, reason = "the figures are of interest")]

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use chitchat::tls::ClusterCa;
use chitchat::transport::connections::ConnectionSender;
use chitchat::transport::{
    Destination, Inbound, Inbox, OpenOptions, SendError, Transport as _, TransportReceiver as _,
    TransportSender as _,
};
use chitchat_conditions::{LinkProfile, Network};
use chitchat_test_support::clock::in_virtual_time;
use chitchat_test_support::size::quick_or_full;
use chitchat_tests::net::{TcpRelay, TlsTcp, Wire as _};
use tokio::time::{Instant, sleep, timeout};

const GUARD: Duration = Duration::from_mins(3);
const BULK_LEN: usize = 64 << 10;
const RATE: u64 = 100_000_000;
const ONE_WAY: Duration = Duration::from_millis(20);
/// The buffer of the link: 16 ms, as in a switch. The bulk transfer fills it, and no message can
/// overtake what is already in it.
const BUFFER: usize = 200_000;
/// What the link transmits during a small message's own delay plus 20 ms, and the messages in
/// transit at both ends, because only complete ones count.
const OVERTAKEN: usize = (RATE as usize / 8) * 40 / 1_000 + 2 * BULK_LEN;
/// How many more bytes the kernel's TCP holds ahead of a message than on Linux. Only there can the
/// transport limit them to 32 KiB; elsewhere it sets a send buffer of 128 KiB.
const MORE_UNSENT: usize = if cfg!(target_os = "linux") { 0 } else { (128 - 32) << 10 };

async fn open_tcp(node_id: &str, ca: &ClusterCa) -> (ConnectionSender, Inbox) {
    let identity = ca.issue(node_id).unwrap().tls_config().unwrap();
    let options = OpenOptions::new("bulk", node_id, vec!["127.0.0.1:0".parse().unwrap()]);
    TlsTcp.transport(identity).open(options).await.unwrap()
}

fn link() -> LinkProfile {
    LinkProfile { rate: Some(RATE), delay: ONE_WAY, buffer: BUFFER, ..LinkProfile::default() }
}

#[tokio::test(start_paused = true)]
async fn a_small_message_overtakes_the_bulk_before_it_over_quic() {
    let network = Network::new(link(), 1);
    let (sender, _keep) = network.add_host().open("a").await;
    let (receiver, inbox) = network.add_host().open("b").await;
    let to = Destination::node("b", receiver.local_addrs());

    a_small_message_overtakes_the_bulk_before_it(sender, to, inbox, OVERTAKEN).await;
}

/// Without a limit on the kernel's send buffer, megabytes would be ahead of the message.
#[test]
fn a_small_message_overtakes_the_bulk_before_it_over_tcp() {
    in_virtual_time(async {
        let ca = ClusterCa::generate("bulk").unwrap();
        let (sender, _keep) = open_tcp("a", &ca).await;
        let (receiver, inbox) = open_tcp("b", &ca).await;
        let relay = TcpRelay::new(receiver.local_addrs()[0], link()).await.unwrap();
        let to = Destination::node("b", [relay.addr()]);

        a_small_message_overtakes_the_bulk_before_it(sender, to, inbox, OVERTAKEN + MORE_UNSENT)
            .await;
    });
}

fn small(number: u64) -> Bytes {
    let mut message = BytesMut::zeroed(192);
    message.put_u64(number);
    message.freeze()
}

/// Measures how much of the bulk transfer arrives between sending and receiving a small message.
/// Because the link's bandwidth is known, this corresponds to a time, but does not depend on the
/// load of the test machine.
async fn a_small_message_overtakes_the_bulk_before_it(
    sender: ConnectionSender,
    to: Destination,
    mut inbox: Inbox,
    bound: usize,
) {
    let total: usize = quick_or_full(35_000_000, 100_000_000);
    let sender = Arc::new(sender);
    let arrived = Arc::new(std::sync::atomic::AtomicUsize::new(0));
    let sent = Arc::new(std::sync::Mutex::new(VecDeque::new()));

    let bulk = tokio::spawn({
        let (sender, to) = (Arc::clone(&sender), to.clone());
        async move {
            let message = Bytes::from(vec![0; BULK_LEN]);
            let mut left = total;
            while left > 0 {
                match sender.send(&to, message.clone()) {
                    Ok(()) => left = left.saturating_sub(BULK_LEN),
                    Err(SendError::QueueFull) => sleep(Duration::from_millis(2)).await,
                    Err(error) => panic!("{error}"),
                }
            }
        }
    });
    let gossip = tokio::spawn({
        let (sender, to) = (Arc::clone(&sender), to.clone());
        let (arrived, sent) = (Arc::clone(&arrived), Arc::clone(&sent));
        async move {
            for number in 0..u64::MAX {
                let before = arrived.load(std::sync::atomic::Ordering::Relaxed);
                sent.lock().unwrap().push_back((number, before, Instant::now()));
                // Errors do not matter, because gossip repeats lost messages.
                let _ = sender.send(&to, small(number));
                sleep(Duration::from_millis(20)).await;
            }
        }
    });
    let mut overtaken = Vec::new();
    let mut delays = Vec::new();
    let all = async {
        while arrived.load(std::sync::atomic::Ordering::Relaxed) < total {
            let Some(Inbound::Message(message)) = inbox.recv().await else { continue };
            if message.bytes.len() == BULK_LEN {
                arrived.fetch_add(BULK_LEN, std::sync::atomic::Ordering::Relaxed);
                continue;
            }
            let number = u64::from_be_bytes(message.bytes[192..].try_into().unwrap());
            let mut sent = sent.lock().unwrap();
            // The delay of a retransmission says nothing about priorities.
            let was_lost = sent.front().is_none_or(|(first, ..)| number < *first);
            if was_lost {
                continue;
            }

            while let Some((first, before, at)) = sent.pop_front() {
                if first == number {
                    let now = arrived.load(std::sync::atomic::Ordering::Relaxed);
                    let delay = at.elapsed();
                    // Retransmissions complete many bulk messages at once, whose other bytes had
                    // crossed the link before this message was sent.
                    let transmitted = (delay.as_secs_f64() * RATE as f64 / 8.0) as usize;
                    overtaken.push((now - before).min(transmitted + 2 * BULK_LEN));
                    delays.push(delay);
                    break;
                }
            }
        }
    };
    timeout(GUARD, all).await.expect("the bulk does not arrive");
    bulk.await.unwrap();
    gossip.abort();
    // Includes messages before the transfer.
    overtaken.sort_unstable();
    delays.sort_unstable();
    let at = |share: usize| overtaken.len() * share / 100;
    println!(
        "small messages during {total} bytes: {} arrived; delay p50 {:?}, p99 {:?}; bulk that \
         arrived meanwhile p50 {}, p99 {} bytes (bound {bound})",
        overtaken.len(),
        delays[at(50)],
        delays[at(99)],
        overtaken[at(50)],
        overtaken[at(99)],
    );
    assert!(overtaken.len() > 50, "only {} small messages arrived", overtaken.len());
    // Either percentile excludes the same number of messages: about four.
    let percentile = quick_or_full(97, 99);
    let ahead = overtaken[at(percentile)];
    assert!(ahead <= bound, "p{percentile} {ahead} > {bound}");
}
