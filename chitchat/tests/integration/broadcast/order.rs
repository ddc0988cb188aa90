//! On which broadcast readers end if they skip the late ones.

use chitchat_test_support::size::seeds_to_run;

use super::*;
use crate::common::soon;

const HOUR_MS: i64 = 3_600_000;
/// Stamps are hundredths of a second.
const STAMPS_PER_HOUR: u64 = 360_000;
/// Longer than the time within which stamps decide.
const MUCH_LATER: Duration = Duration::from_secs(4);

fn newest(cluster: &Cluster<Inbox>, node: usize) -> String {
    let inbox = cluster.app(node).lock().unwrap();
    inbox.iter().rfind(|broadcast| !broadcast.is_late).unwrap().text.to_string()
}

async fn until_all_have(cluster: &mut Cluster<Inbox>, text: &str) {
    let all_have = |cluster: &Cluster<Inbox>| {
        let has = |node| cluster.app(node).lock().unwrap().iter().any(|it| *it.text == *text);
        cluster.running().into_iter().all(has)
    };
    cluster.until("all have the broadcast", all_have).await;
}

async fn expect_newest(cluster: &mut Cluster<Inbox>, text: &str) {
    until_all_have(cluster, text).await;
    for node in cluster.running() {
        assert_eq!(newest(cluster, node), text, "at node {node}");
    }
}

/// Sends a broadcast on which all must end, and returns its id.
async fn send_newest(cluster: &mut Cluster<Inbox>, node: usize, text: &str) -> Arc<str> {
    let id = cluster.node(node).broadcast(TOPIC, text, TTL).unwrap();
    expect_newest(cluster, text).await;
    id
}

/// Writes a broadcast with any sequence number, as a malicious member can.
fn write_broadcast(cluster: &Cluster<Inbox>, node: usize, sequence: u64, text: &str) {
    let value = format!("1 1 00000000000000ff {sequence} node-{node}\n{TOPIC}\n{text}");
    cluster.node(node).set_with_ttl(format!("{PREFIX}sent/{sequence}"), value, TTL).unwrap();
}

/// Three nodes, of which the first has a wrong clock.
async fn start_with_wrong_clock(hours: i64) -> Cluster<Inbox> {
    let skew = move |node| if node == 0 { hours * HOUR_MS } else { 0 };
    start(ClusterBuilder::new(1, 3).clock_skew_ms(skew)).await
}

#[test]
fn readers_agree_on_broadcasts_that_are_sent_at_once() {
    for_each_seed(seeds_to_run(4), async |seed| {
        let mut cluster = start(ClusterBuilder::new(seed, 4)).await;
        cluster.node(0).broadcast(TOPIC, "one", TTL).unwrap();
        cluster.node(1).broadcast(TOPIC, "other", TTL).unwrap();
        until_all_have(&mut cluster, "one").await;
        until_all_have(&mut cluster, "other").await;
        let winner = newest(&cluster, 0);
        expect_newest(&mut cluster, &winner).await;
    });
}

#[test]
fn a_reader_that_was_paused_ends_on_the_newest() {
    for_each_seed(seeds_to_run(4), async |seed| {
        let mut cluster = start(ClusterBuilder::new(seed, 4)).await;
        for first in [0, 1] {
            let older = format!("older {first}");
            let newer = format!("newer {first}");
            cluster.pause(2);
            cluster.node(first).broadcast(TOPIC, &older, TTL).unwrap();
            cluster.run_for(Duration::from_millis(400)).await;
            cluster.node(1 - first).broadcast(TOPIC, &newer, TTL).unwrap();
            cluster.run_for(Duration::from_millis(100)).await;
            cluster.resume(2);
            until_all_have(&mut cluster, &older).await;
            expect_newest(&mut cluster, &newer).await;
        }
    });
}

#[tokio::test(start_paused = true)]
async fn a_job_that_sends_before_it_has_joined_is_not_late() {
    let mut cluster = start(ClusterBuilder::new(1, 2)).await;
    for text in ["v1", "v2", "v3"] {
        send_newest(&mut cluster, 0, text).await;
    }
    let job = cluster.add_node().await;
    assert_eq!(cluster.node(job).snapshot().len(), 1);
    send_newest(&mut cluster, job, "v4").await;
}

#[tokio::test(start_paused = true)]
async fn a_burst_does_not_outrank_a_node_that_has_received_it_without_a_reader() {
    let mut cluster = ClusterBuilder::new(1, 2).start().await;
    for number in 0..4_096 {
        cluster.node(0).broadcast(TOPIC, number.to_string(), TTL).unwrap();
    }
    cluster.until_converged().await;
    cluster.node(1).broadcast(TOPIC, "after", TTL).unwrap();
    cluster.until_converged().await;
    let last = unexpired(cluster.node(0)).pop().unwrap();
    assert_eq!(&*last.text, "after");
    assert!(!last.is_late);
}

#[tokio::test(start_paused = true)]
async fn nodes_whose_clocks_are_hours_apart_outrank_each_other_in_turn() {
    for hours in [-5, 5] {
        let mut cluster = start_with_wrong_clock(hours).await;
        for (version, node) in [0, 1, 0, 2, 1, 0].into_iter().enumerate() {
            send_newest(&mut cluster, node, &version.to_string()).await;
        }
        for node in [0, 1] {
            restart(&mut cluster, node).await;
            soon("the node is synced", cluster.node(node).synced()).await.unwrap();
            send_newest(&mut cluster, node, &format!("after the restart of {node}")).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_wrong_clock_does_not_outrank_a_much_later_sender_that_never_saw_its_stamp() {
    for ttl in [Duration::from_secs(2), TTL] {
        for (hours, ahead, behind) in [(5, 0, 1), (-5, 1, 0)] {
            let mut cluster = start_with_wrong_clock(hours).await;
            let mut slow = cluster.node(2).broadcasts(TOPIC).unwrap();
            cluster.node(ahead).broadcast(TOPIC, "v1", ttl).unwrap();
            cluster.run_for(MUCH_LATER).await;
            restart(&mut cluster, behind).await;
            send_newest(&mut cluster, behind, "v2").await;
            for text in ["v1", "v2"] {
                let broadcast = slow.try_next().unwrap();
                assert_eq!((&*broadcast.text, broadcast.is_late), (text, false));
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_restarted_sender_outranks_its_earlier_run_after_a_burst() {
    let mut cluster = start(ClusterBuilder::new(1, 3)).await;
    for _ in 0..4_000 {
        cluster.node(0).broadcast("other", "", TTL).unwrap();
    }
    cluster.until_converged().await;
    for version in ["v1", "v2", "v3"] {
        send_newest(&mut cluster, 1, version).await;
        cluster.run_for(MUCH_LATER).await;
        restart(&mut cluster, 1).await;
    }
}

#[tokio::test(start_paused = true)]
async fn readers_agree_during_and_after_the_jump_of_a_running_clock() {
    const MONTH_MS: i64 = 30 * 24 * HOUR_MS;
    for jump_ms in [MONTH_MS, -MONTH_MS] {
        let mut cluster = start(ClusterBuilder::new(1, 3)).await;
        for (phase, ms) in [("wrong", jump_ms), ("corrected", -jump_ms)] {
            cluster.__jump_clock(0, ms);
            for (version, node) in [0, 1, 0, 2].into_iter().enumerate() {
                send_newest(&mut cluster, node, &format!("{phase} {version}")).await;
            }
            let texts = [0, 1].map(|node| format!("{phase}, at once from {node}"));
            for (node, text) in texts.iter().enumerate() {
                cluster.node(node).broadcast(TOPIC, text, TTL).unwrap();
            }
            for text in &texts {
                until_all_have(&mut cluster, text).await;
            }
            let winner = newest(&cluster, 0);
            expect_newest(&mut cluster, &winner).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn no_stamp_of_a_liar_makes_later_broadcasts_late() {
    /// The highest stamp that counts.
    const LAST: u64 = 1_500_000_000_000;
    let highest = (u64::MAX - 10_u64.pow(18)) / 10_000_000 - 1;
    let stamp_of = |id: &str| {
        let sequence: u64 = id.split_once('-').unwrap().1.parse().unwrap();
        (sequence - 10_u64.pow(18)) / 10_000_000
    };
    let now = stamp_of(&send_newest(&mut start(ClusterBuilder::new(1, 1)).await, 0, "").await);
    let ahead = [1, 7 * 24 - 2, 7 * 24, 8 * 24 - 2, 8 * 24, 100_000]
        .map(|hours| now + hours * STAMPS_PER_HOUR);
    for lie in ahead.into_iter().chain([LAST - 2, LAST, LAST + 1, highest]) {
        let mut cluster = start_with_wrong_clock(-5).await;
        send_newest(&mut cluster, 1, "honest").await;
        write_broadcast(&cluster, 2, 10_u64.pow(18) + lie * 10_000_000 + 120_000, "lie");
        expect_newest(&mut cluster, "lie").await;
        for (version, node) in [0, 1, 0, 1].into_iter().enumerate() {
            send_newest(&mut cluster, node, &format!("{version}, after {lie}")).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_sender_whose_stamps_are_out_of_range_is_ordered_by_age() {
    // The stamp 1, and a time to live of 120 s.
    let sequence = 1_000_000_000_010_120_000;
    let mut cluster = start_with_wrong_clock(5).await;
    send_newest(&mut cluster, 0, "v1").await;
    write_broadcast(&cluster, 2, sequence, "v2");
    expect_newest(&mut cluster, "v2").await;
    cluster.isolate(2);
    write_broadcast(&cluster, 2, sequence + 10_000_000, "v3");
    cluster.run_rounds(2).await;
    cluster.node(1).broadcast(TOPIC, "v4", TTL).unwrap();
    cluster.run_rounds(2).await;
    cluster.heal();
    until_all_have(&mut cluster, "v3").await;
    expect_newest(&mut cluster, "v4").await;
    assert_eq!(unexpired_texts(cluster.node(0)), ["v1", "v2", "v3", "v4"]);
}

#[tokio::test(start_paused = true)]
async fn a_broadcast_outranks_one_that_has_entered_the_state_of_its_sender_in_the_same_instant() {
    let mut cluster = start_with_wrong_clock(5).await;
    cluster.node(0).broadcast(TOPIC, "first", TTL).unwrap();

    // Copying the record delivers it without giving the node's task a chance to run.
    let record = cluster.node(0).get("chitchat:broadcast/sent/0").unwrap();
    cluster.node(1).set_with_ttl(format!("{RELAYED}x"), &*record, TTL).unwrap();
    send_newest(&mut cluster, 1, "second").await;
}
