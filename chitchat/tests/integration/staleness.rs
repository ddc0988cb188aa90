//! What a node reports about a member whose writes arrive late.

use std::time::Duration;

use chitchat::ChitchatHandle;
use chitchat::transport::memory::{Conditions, MemoryNetwork};
use chitchat_test_support::log::Log;
use chitchat_test_support::text::incompressible;
use tokio::time::{advance, sleep};
use tracing::Level;

use crate::common::{live, spawn_at, until, virtual_node};

/// Returns a writer and a reader, while a write is on its way that takes over a minute.
async fn during_a_slow_write() -> [ChitchatHandle; 2] {
    let network = MemoryNetwork::new(1);
    let writer = spawn_at(&network, "10.0.0.1", virtual_node("writer")).await;
    let reader = virtual_node("reader").seeds(["10.0.0.1:7280"]);
    let reader = spawn_at(&network, "10.0.0.2", reader).await;
    until(&reader, "they meet", |now| live(now) == 2).await;
    sleep(Duration::from_secs(10)).await;
    assert_eq!(lag(&reader), Duration::ZERO);

    network.set_conditions(Conditions::default().with_rate(5_000));
    let text = incompressible(600_000);
    let part = |start: usize| (start.to_string(), &text[start..start + 60_000]);
    writer.set_many((0..text.len()).step_by(60_000).map(part)).unwrap();
    [writer, reader]
}

fn lag(reader: &ChitchatHandle) -> Duration {
    reader.node_health("writer").unwrap().unwrap().replica_lag
}

fn warnings(log: &Log) -> Vec<String> {
    let lines = log.take().into_iter().map(|(_, line)| line);
    lines.filter(|line| line.contains("keep arriving late")).collect()
}

#[tokio::test(start_paused = true)]
async fn a_lagging_replica_is_logged_once_and_shows_in_the_members_health() {
    let log = Log::start("", Level::INFO);
    let [_writer, reader] = during_a_slow_write().await;

    sleep(Duration::from_secs(40)).await;
    assert!((30..=40).contains(&lag(&reader).as_secs()), "{:?}", lag(&reader));

    sleep(Duration::from_mins(10)).await;
    assert_eq!(lag(&reader), Duration::ZERO);
    let warnings = warnings(&log);
    let [warning] = &warnings[..] else { panic!("{warnings:?}") };
    assert!(warning.contains("node=writer") && warning.contains("bandwidth"), "{warning}");
}

#[tokio::test(start_paused = true)]
async fn an_overloaded_reader_does_not_blame_the_link() {
    let log = Log::start("", Level::INFO);
    let _nodes = during_a_slow_write().await;

    // Unlike `sleep`, this makes the timers late.
    for _ in 0..120 {
        advance(Duration::from_millis(370)).await;
        sleep(Duration::from_millis(1)).await;
    }

    let warnings = warnings(&log);
    let blames_the_cpu = |line: &String| line.contains("CPU") && !line.contains("bandwidth");
    assert!(!warnings.is_empty() && warnings.iter().all(blames_the_cpu), "{warnings:?}");
}
