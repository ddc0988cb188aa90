//! The QUIC transport on links that lose packets, on the in-memory network.
//!
//! The simulation assumes that a connection retransmits every message. These tests check that the
//! real transport does, apart from small messages during an outage or on a slow path, and that
//! retransmissions do no harm.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use chitchat::transport::connections::ConnectionSender;
use chitchat::transport::{
    Destination, Inbound, Inbox, TransportReceiver as _, TransportSender as _,
};
use chitchat::{ChitchatHandle, Event};
use chitchat_conditions::{Host, LinkProfile, Network};
use chitchat_test_support::figure::expect_figure;
use chitchat_test_support::size::quick_or_full;
use chitchat_test_support::text::incompressible;
use chitchat_test_support::wait::{soon, until};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

fn link(round_trip_ms: u32, loss: f64) -> LinkProfile {
    LinkProfile { delay: MS * round_trip_ms / 2, loss, ..LinkProfile::default() }
}

/// A connection on which one transport sends numbered messages to another.
struct Pair {
    sender: ConnectionSender,
    to: Destination,
    network: Network,
    receiver: ConnectionSender,
    inbox: Inbox,
    sender_inbox: Inbox,
}

impl Pair {
    async fn connect(link: LinkProfile, seed: u64) -> Pair {
        let network = Network::new(LinkProfile { loss: 0.0, ..link }, seed);
        let (sender, sender_inbox) = network.add_host().open("a").await;
        let (receiver, inbox) = network.add_host().open("b").await;

        let to = Destination::node("b", receiver.local_addrs());
        let mut pair = Pair { sender, to, network, receiver, inbox, sender_inbox };
        pair.send(0, 4);
        pair.receive().await;
        sleep(link.delay * 4).await;

        pair.network.set_uplinks(link);
        pair
    }

    fn send(&self, number: u32, len: usize) {
        let mut message = vec![0; len];
        message[..4].copy_from_slice(&number.to_be_bytes());
        self.sender.send(&self.to, Bytes::from(message)).unwrap();
    }

    /// Returns the number of the next message.
    async fn receive(&mut self) -> u32 {
        loop {
            if let Some(Inbound::Message(message)) = soon("a message", self.inbox.recv()).await {
                return u32::from_be_bytes(message.bytes[..4].try_into().unwrap());
            }
        }
    }

    /// Sends a small message, and returns how long it takes to arrive. Others are discarded.
    async fn latency(&mut self, number: u32) -> Duration {
        let sent_at = Instant::now();
        self.send(number, 200);
        while self.receive().await != number {}
        sent_at.elapsed()
    }

    /// Returns how long a message of this length takes to arrive.
    async fn transfer(&mut self, len: usize) -> Duration {
        let sent_at = Instant::now();
        self.send(u32::MAX, len);
        while self.receive().await != u32::MAX {}
        sent_at.elapsed()
    }

    /// Returns the round trip that the sender's transport reports with a message from its peer.
    async fn loaded_round_trip(&mut self) -> Duration {
        let to_sender = Destination::node("a", self.sender.local_addrs());
        self.receiver.send(&to_sender, Bytes::from_static(b"ping")).unwrap();
        loop {
            if let Some(Inbound::Message(message)) = soon("a ping", self.sender_inbox.recv()).await
            {
                return message.loaded_round_trip.unwrap();
            }
        }
    }

    /// Sends small messages at a steady rate.
    async fn send_for(&self, duration: Duration, period: Duration) {
        let begin = Instant::now();
        while begin.elapsed() < duration {
            self.send(0, 200);
            sleep(period).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn every_accepted_message_arrives_while_its_connection_lasts() {
    const LENS: [usize; 7] = [4, 100, 1_100, 1_300, 300, 5_000, 20_000];

    for seed in 0..quick_or_full(1, 8) {
        let mut pair = Pair::connect(link(50, 0.1), seed).await;
        // The bursts are larger than the peer's limit on streams.
        for (number, len) in (0..210).zip(LENS.into_iter().cycle()) {
            pair.send(number, len);
            if number % 70 == 0 {
                sleep(SECOND).await;
            }
        }

        let mut missing: BTreeSet<u32> = (0..210).collect();
        while !missing.is_empty() {
            let number = pair.receive().await;
            assert!(missing.remove(&number), "seed {seed}: {number} has arrived twice");
        }
        assert_eq!(pair.sender.stats().connections_opened, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn only_unacknowledged_pushes_add_to_the_loaded_round_trip() {
    let mut pair = Pair::connect(link(50, 0.0), 0).await;
    (0..60).for_each(|_| pair.send(0, 5_000));
    assert!(pair.loaded_round_trip().await > MS * 200, "behind a backlog");

    let mut pair = Pair::connect(link(50, 0.0), 0).await;
    for _ in 0..60 {
        pair.transfer(5_000).await;
    }
    assert!(pair.loaded_round_trip().await < MS * 80, "after acknowledged pushes");

    pair.send(0, 1_000_000);
    assert!(pair.loaded_round_trip().await < MS * 80, "behind bulk data");
}

#[tokio::test(start_paused = true)]
async fn past_outages_do_not_slow_down_a_large_message() {
    let working = link(100, 0.0);
    let on_new_connection = Pair::connect(working, 0).await.transfer(300_000).await;

    // The second rate keeps several packets in flight at all times.
    for period in [MS * 250, MS * 20] {
        let mut pair = Pair::connect(working, 0).await;
        for _ in 0..4 {
            pair.network.set_uplinks(link(100, 1.0));
            pair.send_for(SECOND, period).await;
            pair.network.set_uplinks(working);
            pair.send_for(SECOND * 2, period).await;
        }
        pair.send_for(SECOND * 8, period).await;

        let took = pair.transfer(300_000).await;

        assert_eq!(pair.sender.stats().connections_opened, 1);
        assert!(took <= on_new_connection + MS * 50, "{took:?} instead of {on_new_connection:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn small_messages_overtake_a_large_transfer_on_a_long_lossy_link() {
    // A transfer consists of bulk, or on a slow link of a window of smaller parts.
    for (parts, len) in [(100, 20_000), (20, 16_000)] {
        let slow = LinkProfile { rate: Some(300_000), buffer: 12_000, ..link(300, 0.02) };
        let mut latencies = Vec::new();
        let mut dropped = 0;
        for seed in 0..10 {
            let mut pair = Pair::connect(slow, seed).await;
            (0..parts).for_each(|_| pair.send(0, len));
            sleep(SECOND * 2).await;

            for number in 1..=5 {
                let Ok(latency) = timeout(SECOND * 5, pair.latency(number)).await else {
                    // On such a path, the sender may give up on a small message.
                    assert!(
                        pair.sender.stats().dropped_sending > 0,
                        "seed {seed}: {number} is late"
                    );
                    dropped += 1;
                    break;
                };
                latencies.push(latency);

                let is_running = pair.receiver.stats().messages_received < parts + 6;
                assert!(is_running, "seed {seed}: {latencies:?} is the time of the whole transfer");
            }
        }

        // The path and its full queue take 470 ms. Some messages also need retransmissions.
        latencies.sort();
        let median = latencies[latencies.len() / 2];
        expect_figure(median < SECOND, format!("{parts} parts: {latencies:?}"));
        expect_figure(dropped <= 2, format!("{parts} parts: {dropped} of up to 50 were dropped"));
    }
}

#[tokio::test(start_paused = true)]
async fn frequent_small_messages_do_not_queue_up_on_a_long_link() {
    let mut pair = Pair::connect(link(1_500, 0.0), 0).await;

    // Up to 80 changes per second, a node pushes to a member whatever the state of its path.
    pair.send_for(SECOND * 12, MS * 12).await;

    let latency = pair.latency(1).await;
    assert!(latency < MS * 800, "{latency:?}");
}

/// A queue on the receiver's uplink delays its acknowledgements, and the streams that it grants.
#[tokio::test(start_paused = true)]
async fn a_sudden_queue_holds_up_no_small_message_and_retransmissions_resume_after_it() {
    for period in [MS * 50, MS * 20] {
        let mut pair = Pair::connect(link(50, 0.0), 0).await;
        let begin = Instant::now();
        let now_ms = || u32::try_from(begin.elapsed().as_millis()).unwrap();

        pair.network.set_uplinks(link(2_000, 0.0));
        let mut missing = BTreeSet::new();
        while now_ms() < 6_000 || !missing.is_empty() {
            if now_ms() < 6_000 {
                missing.insert(now_ms());
                pair.send(now_ms(), 200);
            }

            let next = Instant::now() + period;
            while let Ok(sent_at) = timeout_at(next, pair.receive()).await {
                missing.remove(&sent_at);
            }
            let wait = missing.first().map_or(0, |sent_at| now_ms() - sent_at);
            assert!(wait < 1_100, "{period:?}: a message took over {wait} ms, and its path 1,000");
        }

        pair.network.set_uplinks(link(50, 0.0));
        pair.send_for(SECOND * 4, period).await;
        pair.network.set_uplinks(link(50, 0.1));
        for number in 1..=30 {
            pair.latency(number).await;
        }
        assert_eq!(pair.sender.stats().connections_opened, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_only_sends_datagrams_keeps_granting_spare_streams() {
    let mut pair = Pair::connect(link(50, 0.0), 0).await;
    let back = Destination::node("a", []);

    // This keeps using up the 12 spare streams, but is too slow to raise the limit of 20.
    for (round_trip, messages) in [(50, 5), (1_000, 40)] {
        pair.network.set_uplinks(link(round_trip, 0.0));
        for _ in 0..messages {
            pair.transfer(1_300).await;
            pair.receiver.send(&back, Bytes::from_static(b"gossip")).unwrap();
            sleep(SECOND).await;
        }
    }

    // A message counts as sent once it has a stream.
    let sent_before = pair.sender.stats().messages_sent;
    (0..28).for_each(|number| pair.send(number, 1_300));
    sleep(MS * 10).await;

    assert_eq!(pair.sender.stats().messages_sent - sent_before, 28);
    assert_eq!(pair.receiver.stats().connections_opened, 1);
}

#[tokio::test(start_paused = true)]
async fn the_backlog_of_an_outage_neither_arrives_late_nor_delays_current_messages() {
    // The second rate is a node's highest, and uses up all streams. The third also fills the
    // congestion window so early that quinn's next probe comes after the connection's timeout.
    for (period, connections) in [(MS * 250, 1), (MS * 12, 1), (MS * 10, 2)] {
        let working = link(50, 0.0);
        let mut pair = Pair::connect(working, 0).await;
        let begin = Instant::now();
        let now_ms = || u32::try_from(begin.elapsed().as_millis()).unwrap();

        pair.network.set_uplinks(link(50, 1.0));
        while now_ms() < 2_700 {
            pair.send(now_ms(), 200);
            sleep(period).await;
        }
        pair.network.set_uplinks(working);
        let restored_at = now_ms();

        let mut current_latency = None;
        while now_ms() < restored_at + 3_000 {
            pair.send(now_ms(), 200);
            while let Ok(sent_at) = timeout(MS * 20, pair.receive()).await {
                let latency = now_ms() - sent_at;
                assert!(latency < 2_000, "{period:?}: a message was {latency} ms late");
                if sent_at >= restored_at {
                    current_latency.get_or_insert(now_ms() - restored_at);
                }
            }
            sleep(MS * 80).await;
        }

        // With a full window, the first message waits for that probe.
        let limit = if period > MS * 100 { 150 } else { 1_000 };
        assert!(current_latency.is_some_and(|ms| ms < limit), "{period:?}: {current_latency:?}");
        assert_eq!(pair.sender.stats().connections_opened, connections, "{period:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_peer_above_its_message_rate_is_slowed_down_and_loses_nothing() {
    // The excess over the allowed burst takes less time than a small message's lifetime.
    let count = 4_000;
    let mut pair = Pair::connect(link(2, 0.0), 0).await;
    (0..count).for_each(|number| pair.send(number, 100));

    let mut missing: BTreeSet<u32> = (0..count).collect();
    while !missing.is_empty() {
        missing.remove(&pair.receive().await);
    }

    assert_eq!(pair.sender.stats().connections_opened, 1);
}

#[tokio::test(start_paused = true)]
async fn a_dead_peer_does_not_hold_up_the_shutdown() {
    // The peer has just died, or so long ago that the messages have used up all streams.
    for (silence, period) in [(MS * 100, MS * 20), (SECOND * 2, MS * 500), (SECOND * 2, MS * 20)] {
        let pair = Pair::connect(link(50, 0.0), 0).await;
        pair.network.set_uplinks(link(50, 1.0));
        pair.send_for(silence, period).await;
        pair.send(1, 200);

        let begin = Instant::now();
        pair.sender.close().await;

        // The close itself is repeated for 300 ms.
        assert!(begin.elapsed() < MS * 330, "{silence:?}, {period:?}: {:?}", begin.elapsed());
    }
}

/// quinn keeps a task and all buffers for at least three round trips after the close.
#[tokio::test(start_paused = true)]
async fn a_slow_peer_does_not_keep_a_closed_connection_in_memory() {
    let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
    let network = Network::new(link(1_200, 0.0), 0);
    let (sender, _sender_inbox) = network.add_host().open("a").await;
    let tasks_without_peer = tasks();

    let (peer, _peer_inbox) = network.add_host().open("b").await;
    sender.send(&Destination::node("b", peer.local_addrs()), Bytes::from_static(b"hi")).unwrap();
    sleep(SECOND * 5).await;
    assert_eq!(peer.stats().messages_received, 1);

    let close_arrives_at = Instant::now() + MS * 600;
    peer.close().await;

    sleep_until(close_arrives_at + MS * 990).await;
    assert_eq!(tasks(), tasks_without_peer + 1);
    sleep_until(close_arrives_at + MS * 1_010).await;
    assert_eq!(tasks(), tasks_without_peer);
}

#[tokio::test(start_paused = true)]
async fn a_burst_just_before_the_shutdown_is_delivered() {
    for (count, len) in [(1, 100), (10, 1_100), (60, 1_000), (100, 10)] {
        let mut pair = Pair::connect(link(100, 0.0), 0).await;
        (0..count).for_each(|number| pair.send(number, len));

        pair.sender.close().await;

        for _ in 0..count {
            pair.receive().await;
        }
    }
}

pub(crate) async fn cluster(network: &Network, names: &[&str]) -> Vec<(ChitchatHandle, Host)> {
    let mut nodes: Vec<(ChitchatHandle, Host)> = Vec::new();
    for name in names {
        let host = network.add_host();
        let first = nodes.first().map_or(host.addr(), |(_, host)| host.addr());
        nodes.push((host.spawn(name, |config| config.seeds([first])), host));
    }

    let sees_all = |node: &ChitchatHandle| node.snapshot().live_nodes().count() == names.len();
    until("all see all", || nodes.iter().all(|(node, _)| sees_all(node))).await;
    nodes
}

#[tokio::test(start_paused = true)]
async fn gossip_that_an_outage_has_delayed_revives_no_node_and_is_not_rejected() {
    let working = link(50, 0.0);
    for seed in 0..quick_or_full(2, 10) {
        let network = Network::new(working, seed);
        let mut nodes = cluster(&network, &["a", "b", "c", "d"]).await;
        sleep(SECOND * 15).await;
        let streams: Vec<_> = nodes[..3].iter().map(|(node, _)| node.events().1).collect();

        // The last heartbeats of "d" wait in connections among the others, until those time out.
        nodes[..3].iter().for_each(|(_, host)| host.set_uplink(link(50, 1.0)));
        sleep(MS * 600).await;
        nodes.pop().unwrap().1.silence();
        sleep(MS * (1_000 + 200 * u32::try_from(seed).unwrap())).await;
        nodes.iter().for_each(|(_, host)| host.set_uplink(working));
        sleep(SECOND * 15).await;

        for ((node, _), mut events) in nodes.iter().zip(streams) {
            let events: Vec<_> = std::iter::from_fn(|| events.try_next()).collect();
            let is_crash = matches!(&events[..], [Ok(Event::Failed { id })] if &*id.node_id == "d");
            assert!(is_crash, "seed {seed}: {events:?}");
            assert_eq!(node.stats().protocol.rejected_unsolicited, 0, "seed {seed}");
        }
    }
}

/// Replies that were retransmitted look as if they had waited in a queue.
#[tokio::test(start_paused = true)]
async fn a_large_write_is_pushed_again_soon_after_an_outage() {
    let working = link(100, 0.0);
    let network = Network::new(working, 0);
    let nodes = cluster(&network, &["a", "b"]).await;
    sleep(SECOND * 5).await;
    network.set_uplinks(link(100, 1.0));
    sleep(MS * 1_500).await;
    network.set_uplinks(working);
    sleep(SECOND * 6).await;

    let begin = Instant::now();
    nodes[0].0.set("large", incompressible(30_000)).unwrap();
    let has_arrived = || nodes[1].0.snapshot().node("a").unwrap().get("large").is_some();
    until("the write arrives", has_arrived).await;

    // A pull would add a round trip to the 50 ms that the data takes.
    assert!(begin.elapsed() < MS * 150, "{:?}", begin.elapsed());
}

/// Returns the latency of each write from the first node to the second, in ms.
async fn time_writes(
    nodes: &[(ChitchatHandle, Host)],
    len: usize,
    count: usize,
    pause: Duration,
) -> Vec<u128> {
    let mut latencies = Vec::new();
    for number in 0..count {
        sleep(pause).await;

        let key = format!("{len}-{number}");
        let begin = Instant::now();
        nodes[0].0.set(&*key, incompressible(len)).unwrap();
        let has_arrived = || nodes[1].0.snapshot().node("a").unwrap().get(&key).is_some();
        until("the write arrives", has_arrived).await;
        latencies.push(begin.elapsed().as_millis());
    }
    latencies
}

/// A request or reply that was retransmitted is as late as one that has waited in a queue.
#[tokio::test(start_paused = true)]
async fn lost_packets_do_not_stop_later_writes_from_being_pushed() {
    for seed in 0..quick_or_full(1, 10) {
        let network = Network::new(link(150, 0.0), seed);
        let nodes = cluster(&network, &["a", "b"]).await;
        sleep(SECOND * 5).await;
        network.set_uplinks(link(150, 0.1));
        sleep(SECOND * 15).await;
        network.set_uplinks(link(150, 0.0));

        let latencies = time_writes(&nodes, 5_000, 3, SECOND).await;

        // A pull would add a round trip to the 75 ms that the data takes.
        expect_figure(latencies.iter().all(|ms| *ms < 225), format!("seed {seed}: {latencies:?}"));
    }
}

#[tokio::test(start_paused = true)]
async fn an_occasional_write_does_not_overflow_a_short_queue_again() {
    let slow = LinkProfile { rate: Some(1_000_000), buffer: 3_750, ..link(50, 0.0) };
    let network = Network::new(slow, 0);
    let nodes = cluster(&network, &["a", "b"]).await;

    let latencies = time_writes(&nodes, 20_000, 10, SECOND * 5).await;

    // The first ones overflow it, and take about 560 ms.
    let mean = latencies[4..].iter().sum::<u128>() / 6;
    assert!(mean < 420, "{latencies:?}");
}
