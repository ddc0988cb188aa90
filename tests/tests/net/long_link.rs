//! A large state crosses a long link over QUIC, on the in-memory network.

#![allow(clippy::print_stdout, reason = "the figures are of interest")]

use std::time::Duration;

use bytes::Bytes;
use chitchat::ChitchatHandle;
use chitchat::transport::{Destination, Inbound, TransportReceiver, TransportSender};
use chitchat_conditions::{LinkProfile, Network};
use chitchat_simulation::text_of;
use chitchat_test_support::figure::expect_figure;
use chitchat_test_support::size::skips_in_quick_run;
use chitchat_test_support::wait::soon;
use tokio::time::{Instant, sleep};

const MS: Duration = Duration::from_millis(1);
const VALUE_LEN: usize = 1_000_000;

/// Its queue holds one round trip, and at least 100 ms.
fn link(mbit: u64, round_trip_ms: u32, jitter_ms: u32) -> LinkProfile {
    let buffer = (mbit * 125) as usize * round_trip_ms.max(100) as usize;
    let (delay, jitter) = (MS * round_trip_ms / 2, MS * jitter_ms);
    LinkProfile { rate: Some(mbit * 1_000_000), delay, jitter, buffer, ..LinkProfile::default() }
}

fn node(network: &Network, name: &str, seed: Option<&ChitchatHandle>) -> ChitchatHandle {
    network.add_host().spawn(name, |config| config.seeds(seed.map(|seed| seed.local_addrs()[0])))
}

/// The time until a new node has so many values.
async fn join(link: LinkProfile, values: usize, seed: u64) -> Duration {
    let network = Network::new(link, seed);
    let owner = node(&network, "owner", None);
    owner
        .set_many((0..values).map(|key| (key.to_string(), text_of(VALUE_LEN, key as u64))))
        .unwrap();
    let begin = Instant::now();
    let joiner = node(&network, "joiner", Some(&owner));
    while joiner.snapshot().node("owner").is_none_or(|state| state.num_key_values() < values) {
        assert!(begin.elapsed() < 120_000 * MS, "{link:?}: {:?}", joiner.stats());
        sleep(10 * MS).await;
    }

    // A window that overflows the transport's queue would lose many messages.
    let dropped = owner.stats().transport.dropped_sending;
    expect_figure(dropped <= 2, format!("{dropped} messages were dropped"));
    begin.elapsed()
}

/// The time in which the transport alone carries as many bytes, with its queue always full, on the
/// same link without reordering.
async fn download(link: LinkProfile, values: usize) -> Duration {
    let network = Network::new(LinkProfile { jitter: Duration::ZERO, ..link }, 1);
    let (sender, _keep) = network.add_host().open("a").await;
    let (receiver, mut inbox) = network.add_host().open("b").await;
    let to = Destination::node("b", receiver.local_addrs());
    let message = Bytes::from(vec![0; 62_500]);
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
    let network = Network::new(link(100, 100, 0), 1);
    let owner = node(&network, "owner", None);
    let reader = node(&network, "reader", Some(&owner));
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
