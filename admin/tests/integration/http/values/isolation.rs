//! What begins and ends the time in which a reader keeps entries.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::harness::{Cluster, Reader, T, addr, summary};
use crate::http::common::get;

const MINUTE: Duration = Duration::from_mins(1);
const RECOVERY: Duration = Duration::from_secs(10);

/// Node 0 has been cut off from three servers for a minute.
async fn isolated(ttl: Option<Duration>, query: &str) -> (Cluster, Reader) {
    let cluster = Cluster::start(1, 1, 3, ttl).await;
    let reader = cluster.reader(0, query).await;
    cluster.cut_off(0..1);
    sleep(MINUTE).await;

    assert_eq!(cluster.nodes[0].snapshot().live_nodes().count(), 1);
    assert_eq!(reader.history(), ["1 2 3", "1 2 3 stale"]);
    (cluster, reader)
}

#[tokio::test(start_paused = true)]
async fn entries_stay_although_their_node_is_dead_or_their_condition_has_expired() {
    for (ttl, query) in [(None, ""), (Some(T * 6), "&where=role=web")] {
        let (cluster, reader) = isolated(ttl, query).await;
        cluster.network.heal();
        sleep(MINUTE).await;
        assert_eq!(reader.history(), ["1 2 3", "1 2 3 stale", "1 2 3"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_single_read_gets_what_the_node_sees_and_a_new_stream_the_last_list() {
    let (cluster, _) = isolated(Some(T * 6), "").await;
    assert_eq!(summary(&get(&cluster.app(0), "/v1/values?prefix=service/").await), "stale");

    let reader = cluster.reader(0, "").await;
    sleep(MINUTE).await;
    cluster.network.heal();
    reader.until("1 2 3").await;
    assert_eq!(reader.history(), ["1 2 3 stale", "1 2 3"]);
}

#[tokio::test(start_paused = true)]
async fn a_new_stream_omits_what_was_gone_before_the_isolation() {
    let cluster = Cluster::start(1, 1, 4, None).await;
    cluster.nodes[1].abort().await;
    cluster.nodes[2].delete("service/web").expect("deleted");
    sleep(RECOVERY).await;
    cluster.cut_off(0..1);
    sleep(RECOVERY).await;

    assert_eq!(cluster.reader(0, "").await.history(), ["3 4 stale"]);
}

#[tokio::test(start_paused = true)]
async fn servers_that_are_lost_one_by_one_are_no_isolation() {
    let cluster = Cluster::start(1, 1, 3, None).await;
    let reader = cluster.reader(0, "").await;
    for server in cluster.servers.clone() {
        cluster.nodes[server].abort().await;
        sleep(MINUTE).await;
    }

    assert_eq!(reader.history(), ["1 2 3", "2 3", "3", ""]);
    assert_eq!(summary(&get(&cluster.app(0), "/v1/values?prefix=service/").await), "");
}

#[tokio::test(start_paused = true)]
async fn servers_whose_ports_are_closed_are_not_silent() {
    let cluster = Cluster::start(1, 1, 3, None).await;
    let reader = cluster.reader(0, "").await;
    for server in cluster.servers.clone() {
        cluster.nodes[server].abort().await;
        cluster.network.refuse_at(addr(server));
    }
    reader.until("").await;
}

#[tokio::test(start_paused = true)]
async fn servers_that_have_announced_their_stop_are_not_silent() {
    let cluster = Cluster::start(1, 1, 2, None).await;
    let reader = cluster.reader(0, "").await;
    for server in cluster.servers.clone() {
        cluster.nodes[server].shutdown().await.expect("it stops");
    }

    reader.until("").await;
    assert_eq!(cluster.reader(0, "").await.history(), [""]);
}

#[tokio::test(start_paused = true)]
async fn the_closed_port_of_a_hub_does_not_release_the_servers_behind_it() {
    for (ttl, silence) in [(None, T * 8), (Some(T * 6), T * 8), (Some(T * 6), Duration::ZERO)] {
        let cluster = Cluster::start(1, 1, 3, ttl).await;
        let reader = cluster.reader(0, "").await;
        cluster.network.partition(&[addr(0)], &[addr(1), addr(2)]);
        sleep(RECOVERY).await;

        cluster.nodes[3].abort().await;
        sleep(silence).await;
        cluster.network.refuse_at(addr(3));
        sleep(MINUTE).await;

        let history = reader.history();
        assert!(history.iter().all(|list| list.starts_with("1 2")), "{history:?}");
        reader.until("1 2 stale").await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_listed_reader_keeps_silent_servers_only_while_it_hears_no_peer() {
    let cluster = Cluster::start(1, 2, 2, None).await;
    cluster.nodes[0].set("service/web", "here").expect("set");
    let reader = cluster.reader(0, "").await;

    cluster.cut_off(0..1);
    sleep(MINUTE).await;
    cluster.network.heal();
    sleep(MINUTE).await;
    assert_eq!(reader.history(), ["0 2 3", "0 2 3 stale", "0 2 3"]);

    cluster.cut_off(0..2);
    reader.until("0").await;
    assert!(reader.lists()[3..].iter().all(|(_, list)| !list.stale), "{:?}", reader.history());
    assert_eq!(cluster.reader(0, "").await.history(), ["0"]);
}

#[tokio::test(start_paused = true)]
async fn a_key_that_was_deleted_meanwhile_is_released_with_its_log() {
    let (cluster, reader) = isolated(None, "").await;
    cluster.nodes[2].delete("service/web").expect("deleted");

    let healed_at = Instant::now();
    cluster.network.heal();
    assert!(reader.until("1 3").await < healed_at + RECOVERY);
}

#[tokio::test(start_paused = true)]
async fn servers_that_do_not_return_are_released_ten_seconds_after_the_first_one() {
    let (cluster, reader) = isolated(None, "").await;
    cluster.nodes[1].abort().await;
    cluster.nodes[2].abort().await;
    // The one that returns is not even in the list any more.
    cluster.nodes[3].delete("service/web").expect("deleted");
    sleep(MINUTE).await;

    cluster.network.heal();
    let heard_at = reader.until("1 2 stale").await;
    let waited = reader.until("").await - heard_at;
    assert!((RECOVERY - T..RECOVERY + T).contains(&waited), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn a_forgotten_node_is_released_and_the_others_stay() {
    let (cluster, reader) = isolated(None, "").await;
    cluster.nodes[0].forget("1").expect("forgotten");
    cluster.nodes[0].forget("2").expect("forgotten");
    sleep(MINUTE).await;
    reader.until("3 stale").await;
}

#[tokio::test(start_paused = true)]
async fn the_readers_own_keys_still_change() {
    let (cluster, reader) = isolated(None, "").await;
    cluster.nodes[0].set_with_ttl("service/web", "here", T * 6).expect("set");
    reader.until("0 1 2 3 stale").await;
    reader.until("1 2 3 stale").await;
}

#[tokio::test(start_paused = true)]
async fn an_expired_key_of_a_node_that_is_heard_waits_for_its_renewal() {
    let cluster = Cluster::start(1, 1, 1, None).await;
    let reader = cluster.reader(0, "").await;
    let renew = || cluster.nodes[1].set_with_ttl("service/web", "up", T * 6).expect("set");
    renew();

    sleep(T * 59 / 10).await;
    cluster.cut_off(0..1);
    renew();
    sleep(T / 5).await;
    assert_eq!(cluster.nodes[0].snapshot().node("1").expect("known").get("service/web"), None);

    cluster.network.heal();
    sleep(T * 4).await;
    assert_eq!(reader.history(), ["1"]);
}

/// Twelve readers and two servers. In a cluster of this size, heartbeats are often late.
async fn large_cluster() -> (Cluster, Vec<Reader>) {
    let cluster = Cluster::start(1, 12, 2, None).await;
    let mut readers = Vec::new();
    for index in 0..cluster.servers.start {
        readers.push(cluster.reader(index, "").await);
    }
    sleep(T * 6).await;
    (cluster, readers)
}

#[tokio::test(start_paused = true)]
async fn late_heartbeats_of_one_server_do_not_keep_a_lost_one() {
    let (cluster, readers) = large_cluster().await;
    let cut_at = Instant::now();
    cluster.cut_off(12..13);

    for reader in readers {
        let waited = reader.until("13").await - cut_at;
        assert!(waited < T * 14, "{waited:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn late_heartbeats_do_not_keep_a_server_that_was_lost_during_isolation() {
    let (cluster, readers) = large_cluster().await;
    cluster.cut_off(0..6);
    sleep(RECOVERY).await;
    cluster.nodes[12].abort().await;

    let healed_at = Instant::now();
    cluster.network.heal();
    // The last heartbeat of the lost server may arrive after the heal, and make it seem to return.
    for reader in &readers[..6] {
        let waited = reader.until("13").await - healed_at;
        assert!(waited < RECOVERY * 2 + T * 10, "{waited:?}");
    }
}
