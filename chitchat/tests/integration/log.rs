//! The content of the log.

use std::assert_matches;
use std::time::Duration;

use bytes::Bytes;
use chitchat::transport::memory::{Conditions, MemoryNetwork};
use chitchat::transport::{
    Destination, Inbound, OpenOptions, Transport, TransportReceiver, TransportSender,
};
use chitchat::{ChitchatConfig, ChitchatConfigBuilder, Limits};
use chitchat_test_support::log::Log;
use chitchat_test_support::size::quick_or_full;
use tracing::Level;

use crate::common::{live, noise, soon, spawn_at, until, virtual_node};

fn record() -> Log {
    Log::start("", Level::INFO)
}

/// Starts a node, and returns how many warnings advise the option `tokio_clock`.
async fn warnings_about_the_clock(config: ChitchatConfigBuilder) -> usize {
    let lines = record();
    let _node = spawn_at(&MemoryNetwork::new(1), "10.0.0.1", config).await;

    let warnings = lines.take().into_iter().filter(|(level, _)| *level == Level::WARN);
    warnings.filter(|(_, line)| line.contains("`tokio_clock()`")).count()
}

#[tokio::test(start_paused = true)]
async fn a_node_that_ignores_paused_time_warns_at_its_start() {
    let config = ChitchatConfig::builder("test", "a");
    assert_eq!(warnings_about_the_clock(config.clone()).await, 1);
    assert_eq!(warnings_about_the_clock(config.tokio_clock()).await, 0);
}

#[tokio::test]
async fn a_node_in_real_time_does_not_warn_about_its_clock() {
    assert_eq!(warnings_about_the_clock(ChitchatConfig::builder("test", "a")).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_stays_down_is_one_warning_per_state_change() {
    let lines = record();
    let network = MemoryNetwork::new(1);
    let a = spawn_at(&network, "10.0.0.1", virtual_node("a")).await;
    let b = virtual_node("b").seeds(["10.0.0.1:7280"]);
    let b = spawn_at(&network, "10.0.0.2", b).await;
    let c = virtual_node("c").seeds(["10.0.0.1:7280", "10.0.0.2:7280"]);
    let c = spawn_at(&network, "10.0.0.3", c).await;
    for node in [&a, &b, &c] {
        until(node, "all live", |now| live(now) == 3).await;
    }
    let joined = lines.take();
    assert_eq!(joined.iter().filter(|(_, line)| line.contains("node joined")).count(), 6);
    assert!(joined.iter().all(|(level, _)| *level == Level::INFO), "{joined:#?}");

    c.abort().await;
    tokio::time::sleep(Duration::from_secs(quick_or_full(400, 3_600))).await;
    let down = lines.take();
    let warnings: Vec<_> = down.iter().filter(|(level, _)| *level == Level::WARN).collect();
    assert_eq!(warnings.len(), 2, "one by each of the others: {down:#?}");
    let is_right = |line: &str| line.contains("marked dead: no heartbeat for ");
    assert!(warnings.iter().all(|(_, line)| is_right(line)), "{down:#?}");
    assert!(down.len() <= 4, "{down:#?}");

    let c = virtual_node("c").seeds(["10.0.0.1:7280"]);
    let _c = spawn_at(&network, "10.0.0.3", c).await;
    until(&a, "c is back", |now| live(now) == 3).await;
    until(&b, "c is back", |now| live(now) == 3).await;
    let back = lines.take();
    assert!(back.iter().all(|(level, _)| *level == Level::INFO), "{back:#?}");
}

#[tokio::test(start_paused = true)]
async fn a_member_that_restarts_all_the_time_neither_fills_the_log_nor_hides_others() {
    let lines = record();
    let network = MemoryNetwork::new(1);
    let a = spawn_at(&network, "10.0.0.1", virtual_node("a")).await;
    let start = async |name: &str, ip: &str, generation: u64| {
        let config = virtual_node(name).seeds(["10.0.0.1:7280"]).generation_id(generation);
        let node = spawn_at(&network, ip, config).await;
        let id = node.id();
        until(&a, "it is known", |now| now.node(name).is_some_and(|it| *it.id() == id)).await;
        node.abort().await;
    };
    for generation in 1..=100 {
        start("restless", "10.0.0.2", generation).await;
    }
    let logged = lines.take();
    let joined = |(_, line): &&(Level, String)| line.contains("node joined node=restless ");
    assert_eq!(logged.iter().filter(joined).count(), 16, "{logged:#?}");
    start("other", "10.0.0.3", 1).await;
    tokio::time::sleep(Duration::from_mins(1)).await;
    start("restless", "10.0.0.2", 101).await;
    let logged = lines.take();
    assert!(logged.iter().any(|(_, line)| line.contains("joined node=other ")), "{logged:#?}");
    assert!(logged.iter().any(|(_, line)| line.ends_with("suppressed=84")), "{logged:#?}");
}

#[tokio::test(start_paused = true)]
async fn garbage_is_counted_and_logged_at_most_once_a_minute() {
    let lines = record();
    let network = MemoryNetwork::new(2);
    let a = spawn_at(&network, "10.0.0.1", virtual_node("a")).await;
    let b = spawn_at(&network, "10.0.0.2", virtual_node("b").seeds(["10.0.0.1:7280"])).await;
    until(&a, "all live", |now| live(now) == 2).await;
    lines.take();

    let addr = "10.0.0.9:7280".parse().unwrap();
    let options = OpenOptions::new("none", "stranger", vec![addr]);
    let (stranger, _receiver) = network.transport().open(options).await.unwrap();
    let target = Destination::addr("10.0.0.1:7280".parse().unwrap());
    for number in 0..1_200_u32 {
        let garbage = Bytes::from(number.to_le_bytes().repeat(30));
        stranger.send(&target, garbage).unwrap();
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let logged = lines.take();
    let warnings: Vec<_> = logged.iter().filter(|(_, line)| line.contains("malformed")).collect();
    assert!((1..=3).contains(&warnings.len()), "in two minutes: {logged:#?}");
    assert_eq!(logged.len(), warnings.len(), "nothing else is logged: {logged:#?}");
    assert_eq!(a.stats().protocol.rejected_malformed, 1_200);
    assert_eq!(live(&a.snapshot()), 2);
    assert_eq!(live(&b.snapshot()), 2);
}

#[test]
fn returning_from_main_with_a_running_node_is_no_error() {
    let lines = record();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let _node = runtime
        .block_on(async { spawn_at(&MemoryNetwork::new(1), "10.0.0.1", virtual_node("a")).await });
    lines.take();
    drop(runtime);
    assert_matches!(lines.take()[..], [(Level::INFO, _)]);
}

#[tokio::test(start_paused = true)]
async fn unsolicited_replies_are_logged_unless_they_may_be_for_the_previous_process() {
    let lines = record();
    let network = MemoryNetwork::new(1);
    let [a_addr, b_addr] = ["10.0.0.1:7280", "10.0.0.2:7280"].map(|addr| addr.parse().unwrap());
    let options = OpenOptions::new("test", "relay", vec!["10.0.0.9:7280".parse().unwrap()]);
    let (relay, mut inbox) = network.transport().open(options).await.unwrap();
    let mut next_from = async |addr| loop {
        if let Some(Inbound::Message(message)) = inbox.recv().await
            && message.from.remote() == addr
        {
            break message.bytes;
        }
    };

    // The relay holds back a reply until its recipient has restarted.
    let _a = spawn_at(&network, "10.0.0.1", virtual_node("a")).await;
    let b = spawn_at(&network, "10.0.0.2", virtual_node("b").seeds(["10.0.0.9:7280"])).await;
    relay.send(&Destination::addr(a_addr), soon("b asks", next_from(b_addr)).await).unwrap();
    let reply = soon("a replies", next_from(a_addr)).await;
    b.abort().await;
    let b = spawn_at(&network, "10.0.0.2", virtual_node("b")).await;

    for is_logged in [false, true] {
        relay.send(&Destination::addr(b_addr), reply.clone()).unwrap();
        tokio::time::sleep(Duration::from_secs(15)).await;
        let logged = lines.take();
        let has_line = logged.iter().any(|(_, line)| line.contains("1 x unsolicited replies"));
        assert_eq!(has_line, is_logged, "{logged:#?}");
    }
    assert_eq!(b.stats().protocol.rejected_unsolicited, 2);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_not_synced_after_a_minute_says_once_what_it_is_waiting_for() {
    let lines = record();
    let network = MemoryNetwork::new(1);
    let large = virtual_node("large").initial_key_values([("key", noise(1, 20_000))]);
    let _large = spawn_at(&network, "10.0.0.1", large).await;
    let _lost = spawn_at(&network, "10.0.0.2", virtual_node("lost").seeds(["10.0.0.9:7280"])).await;

    let mut limits = Limits::default();
    limits.max_bytes_per_node = 5_000;
    let small = virtual_node("small").seeds(["10.0.0.1:7280"]).limits(limits);
    let _small = spawn_at(&network, "10.0.0.3", small).await;

    let reports_after = async |seconds| {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        let lines = lines.take().into_iter().map(|(_, line)| line);
        lines.filter(|line| line.contains("not synced after a minute")).collect::<Vec<_>>()
    };
    assert_eq!(reports_after(59).await, [""; 0]);

    let reports = reports_after(120).await;
    assert_eq!(reports.len(), 2, "{reports:#?}");
    assert!(reports.iter().any(|line| line.contains("a reply from a seed")), "{reports:#?}");
    let names_state = |line: &String| line.contains("exceed the limits") && line.contains("large");
    assert!(reports.iter().any(names_state), "{reports:#?}");
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_warns_only_if_it_gives_up_on_its_last_write() {
    let clear = Conditions::default();
    let cases = [
        ("a clear link", clear.clone(), 0),
        ("the time is up", clear.clone().with_rate(20_000), 1),
        ("the peer is marked dead", clear.with_loss(1.0), 1),
    ];

    for (case, conditions, expected) in cases {
        let lines = record();
        let network = MemoryNetwork::new(1);
        let _a = spawn_at(&network, "10.0.0.1", virtual_node("a")).await;
        let b = spawn_at(&network, "10.0.0.2", virtual_node("b").seeds(["10.0.0.1:7280"])).await;
        b.synced().await.unwrap();

        network.set_conditions(conditions);
        b.set_many((0..60).map(|key| (key.to_string(), noise(key, 10_000)))).unwrap();
        b.shutdown().await.unwrap();

        let logged = lines.take();
        let is_warning = |(level, line): &&(Level, String)| {
            *level == Level::WARN && line.contains("no peer has confirmed the last writes")
        };
        assert_eq!(logged.iter().filter(is_warning).count(), expected, "{case}: {logged:#?}");
    }
}
