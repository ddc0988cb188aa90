//! A large state crosses a long link over QUIC, in virtual time, which quinn follows.

#![allow(clippy::print_stdout, reason = "the figures are of interest")]

use std::time::Duration;

use bytes::Bytes;
use chitchat::quic::QuicTransport;
use chitchat::tls::ClusterCa;
use chitchat::transport::{
    Destination, Inbound, OpenOptions, Transport, TransportReceiver, TransportSender,
};
use chitchat::{ChitchatConfig, ChitchatHandle};
use chitchat_simulation::text_of;
use chitchat_test_support::size::skips_in_quick_run;
use chitchat_test_support::wait::soon;
use chitchat_tests::net::{LinkProfile, UdpRelay};
use tokio::time::{Instant, sleep};

const MS: Duration = Duration::from_millis(1);
const VALUE_LEN: usize = 1_000_000;

/// Its queue holds one round trip, and at least 100 ms.
fn link(mbit: u64, round_trip_ms: u32, jitter_ms: u32) -> LinkProfile {
    let buffer = (mbit * 125) as usize * round_trip_ms.max(100) as usize;
    let (delay, jitter) = (MS * round_trip_ms / 2, MS * jitter_ms);
    LinkProfile { rate: Some(mbit * 1_000_000), delay, jitter, buffer, loss: 0.0 }
}

fn transport(ca: &ClusterCa, name: &str) -> QuicTransport {
    QuicTransport::new(ca.issue(name).unwrap().tls_config().unwrap())
}

async fn node(ca: &ClusterCa, name: &str, seeds: &[String]) -> ChitchatHandle {
    // Without a usable address, the relay stays the only path.
    let config = ChitchatConfig::builder("far", name).listen(["127.0.0.1:0"]);
    let config = config.advertise(["[::1]:7280"]).seeds(seeds).tokio_clock().build().unwrap();
    chitchat::spawn(config, transport(ca, name)).await.unwrap()
}

/// The time until a new node has so many values.
async fn join(link: LinkProfile, values: usize, seed: u64) -> Duration {
    let ca = ClusterCa::generate("far").unwrap();
    let owner = node(&ca, "owner", &[]).await;
    owner
        .set_many((0..values).map(|key| (key.to_string(), text_of(VALUE_LEN, key as u64))))
        .unwrap();
    let relay = UdpRelay::new(owner.local_addrs()[0], link, seed).await.unwrap();
    let begin = Instant::now();
    let joiner = node(&ca, "joiner", &[relay.addr().to_string()]).await;
    while joiner.snapshot().node("owner").is_none_or(|state| state.num_key_values() < values) {
        assert!(begin.elapsed() < 120_000 * MS, "{link:?}: {:?}", joiner.stats());
        sleep(10 * MS).await;
    }
    assert_eq!(owner.stats().transport.dropped_sending, 0);
    begin.elapsed()
}

/// The time in which the transport alone carries as many bytes, with its queue always full, on the
/// same link without reordering.
async fn download(link: LinkProfile, values: usize) -> Duration {
    let ca = ClusterCa::generate("far").unwrap();
    let open = |name| {
        transport(&ca, name).open(OpenOptions::new("far", name, vec![([127, 0, 0, 1], 0).into()]))
    };
    let ((sender, _keep), (receiver, mut inbox)) =
        (open("a").await.unwrap(), open("b").await.unwrap());
    let link = LinkProfile { jitter: Duration::ZERO, ..link };
    let relay = UdpRelay::new(receiver.local_addrs()[0], link, 1).await.unwrap();
    let (to, message) = (Destination::node("b", [relay.addr()]), Bytes::from(vec![0; 62_500]));
    let count = values * VALUE_LEN / message.len();
    let (begin, mut sent, mut arrived) = (Instant::now(), 0, 0);
    while arrived < count {
        while sent < count && sender.send(&to, message.clone()).is_ok() {
            sent += 1;
        }
        let inbound = soon("a message", inbox.recv()).await;
        arrived += usize::from(matches!(inbound, Some(Inbound::Message(_))));
    }
    begin.elapsed()
}

async fn check(mbit: u64, round_trip_ms: u32, jitter_ms: u32, values: usize, seed: u64) {
    let link = link(mbit, round_trip_ms, jitter_ms);
    let (plain, joined) = (download(link, values).await, join(link, values, seed).await);
    println!(
        "{values} MB, {mbit} Mbit/s, round trip {round_trip_ms} ms, jitter {jitter_ms} ms: \
         join {joined:.1?}, the transport alone {plain:.1?}"
    );
    assert!(joined <= plain.mul_f64(1.5) + MS * (1_000 + 3 * round_trip_ms));
}

#[tokio::test(start_paused = true)]
async fn a_join_keeps_a_long_link_full() {
    if skips_in_quick_run() {
        return;
    }

    check(50, 300, 0, 10, 1).await;
    check(50, 600, 0, 10, 1).await;
    check(1, 600, 0, 1, 1).await;
}

#[tokio::test(start_paused = true)]
async fn reordering_is_not_taken_for_loss() {
    if skips_in_quick_run() {
        return;
    }

    // Only some seeds reorder the handshake.
    for (seed, jitter_ms) in (1..).zip([10, 10, 2, 2]) {
        check(50, 150, jitter_ms, 5, seed).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_recurring_large_write_waits_for_neither_a_pull_nor_an_acknowledgement() {
    let ca = ClusterCa::generate("far").unwrap();
    let owner = node(&ca, "owner", &[]).await;
    let relay = UdpRelay::new(owner.local_addrs()[0], link(100, 100, 0), 1).await.unwrap();
    let reader = node(&ca, "reader", &[relay.addr().to_string()]).await;
    let mut latencies = Vec::new();
    for count in 1..=4 {
        sleep(3_000 * MS).await;
        let begin = Instant::now();
        owner.set(count.to_string(), text_of(100_000, count as u64)).unwrap();
        while reader.snapshot().node("owner").is_none_or(|state| state.num_key_values() < count) {
            assert!(begin.elapsed() < 10_000 * MS, "{:?}", reader.stats());
            sleep(MS).await;
        }
        latencies.push(begin.elapsed());
    }
    // Either wait would add a round trip to the 50 ms that the data takes.
    assert!(latencies[2..].iter().all(|latency| *latency < 150 * MS), "{latencies:?}");
}
