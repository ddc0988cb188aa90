//! The list of the live nodes' values.

mod harness;
mod isolation;
mod properties;

use std::time::Duration;

use axum::http::StatusCode;
use chitchat::ChitchatConfig;
use chitchat::transport::memory::MemoryNetwork;
use chitchat_admin::api::Values;
use chitchat_admin::{Access, router_with};
use chitchat_test_support::size::quick_or_full;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use self::harness::{Cluster, Reader, T, addr};
use crate::http::common::{cluster, error, get, spawn};

fn entries(list: &Values) -> Vec<String> {
    list.values.iter().map(|it| format!("{} {}={}", it.node_id, it.key, it.value)).collect()
}

#[tokio::test(start_paused = true)]
async fn the_list_has_the_keys_of_live_nodes_sorted_by_key_and_node() {
    let [a, _b] = cluster().await;
    a.set("role\"", "\n").expect("set");
    let app = router_with(a, Access::full());

    let expected = json!({"stale": false, "values": [
        {"node_id": "a", "key": "role", "value": "indexer"},
        {"node_id": "b", "key": "role", "value": "searcher"},
        {"node_id": "a", "key": "role\"", "value": "\n"},
    ]});
    assert_eq!(get::<Value>(&app, "/v1/values?prefix=ro").await, expected);

    for (query, expected) in [
        ("where=role=searcher", &["b role=searcher"][..]),
        ("where=token!=secret", &["b role=searcher"]),
        ("prefix=t&where=role=indexer", &["a token=secret"]),
        ("prefix=x", &[]),
    ] {
        assert_eq!(entries(&get(&app, &format!("/v1/values?{query}")).await), expected);
    }
    for query in ["status=dead", "where=role", "watch=yes", "prefix=a&prefix=b"] {
        let (status, _) = error(&app, "GET", &format!("/v1/values?{query}")).await;
        assert_eq!(status, StatusCode::BAD_REQUEST, "{query}");
    }
}

#[tokio::test(start_paused = true)]
async fn hidden_keys_are_neither_listed_nor_revealed() {
    let [a, _b] = cluster().await;
    let app = router_with(a.clone(), Access::default().show(["role"]));

    let shown = ["a role=indexer", "b role=searcher"];
    assert_eq!(entries(&get(&app, "/v1/values").await), shown);
    for query in ["prefix=token", "where=token=secret", "where=token!=secret&watch=true"] {
        let (status, _) = error(&app, "GET", &format!("/v1/values?{query}")).await;
        assert_eq!(status, StatusCode::FORBIDDEN, "{query}");
    }

    let reader = Reader::open(&app, "").await;
    a.set("token", "another").expect("set");
    sleep(T * 10).await;
    assert_eq!(Vec::from_iter(reader.lists().iter().map(|(_, list)| entries(list))), [shown]);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_not_caught_up_gives_no_list() {
    let network = MemoryNetwork::new(1);
    let app = router_with(spawn(&network, "10.0.0.2", "b", &[]).await, Access::full());
    assert_eq!(error(&app, "GET", "/v1/values").await.0, StatusCode::SERVICE_UNAVAILABLE);

    let (reader, _a) = tokio::join!(Reader::open(&app, ""), async {
        sleep(T * 10).await;
        spawn(&network, "10.0.0.1", "a", &[("k", "v")]).await
    });
    assert_eq!(entries(&reader.lists()[0].1), ["a k=v"]);
}

#[tokio::test(start_paused = true)]
async fn a_stream_follows_changes_and_conditions_but_not_renewals_or_other_keys() {
    let cluster = Cluster::start(1, 1, 2, Some(T * 6)).await;
    let reader = cluster.reader(0, "&where=drain!=yes").await;
    cluster.nodes[1].set("load", "1").expect("set");
    sleep(T * 20).await;
    assert_eq!(reader.history(), ["1 2"]);

    cluster.nodes[1].set("drain", "yes").expect("set");
    reader.until("2").await;
    cluster.nodes[1].delete("drain").expect("deleted");
    reader.until("1 2").await;

    sleep(Duration::from_millis(100)).await;
    let set_at = Instant::now();
    cluster.nodes[0].set("service/web", "here").expect("set");
    assert_eq!(reader.until("0 1 2").await, set_at, "a change is not delayed");

    cluster.nodes[2].leave().await.expect("it leaves");
    reader.until("0 1").await;
    assert_eq!(reader.history(), ["1 2", "2", "1 2", "0 1 2", "0 1"]);
}

/// No key is renewed here, so nothing else makes the stream look at that node.
#[tokio::test(start_paused = true)]
async fn a_stream_follows_a_change_that_only_affects_its_conditions() {
    for (query, key, value) in
        [("&where=drain!=yes", "drain", "yes"), ("&where=role=web", "role", "db")]
    {
        let cluster = Cluster::start(1, 1, 2, None).await;
        let reader = cluster.reader(0, query).await;

        cluster.nodes[1].set(key, value).expect("set");
        reader.until("2").await;
        cluster.nodes[1].set(key, "web").expect("set");
        reader.until("1 2").await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_flood_of_other_keys_causes_no_list_and_hardly_delays_a_change() {
    let cluster = Cluster::start(1, 1, 2, Some(T * 20)).await;
    let (node, keys) = (&cluster.nodes[0], quick_or_full(2_000, 50_000));
    node.set_many((0..keys).map(|index| (format!("other/{index}"), "0"))).expect("set");
    let reader = cluster.reader(0, "").await;

    for index in 0..quick_or_full(500, 4_000) {
        node.set(format!("other/{}", index * 7 % keys), "1").expect("set");
        if index % 2 == 0 {
            sleep(Duration::from_millis(1)).await;
        }
    }
    assert_eq!(reader.history(), ["1 2"]);

    let set_at = Instant::now();
    node.set("service/web", "here").expect("set");
    assert!(reader.until("0 1 2").await - set_at <= Duration::from_millis(50));
}

#[tokio::test(start_paused = true)]
async fn a_short_gossip_interval_does_not_delay_changes() {
    let config = ChitchatConfig::builder("test", "0").listen([addr(0)]).tokio_clock();
    let config = config.gossip_interval(Duration::from_millis(50)).build().expect("valid");
    let node = chitchat::spawn(config, MemoryNetwork::new(1).transport()).await.expect("it starts");
    let reader = Reader::open(&router_with(node.clone(), Access::full()), "").await;
    sleep(Duration::from_millis(5_010)).await;

    let set_at = Instant::now();
    node.set("service/web", "here").expect("set");
    assert_eq!(reader.until("0").await, set_at);
}

#[tokio::test(start_paused = true)]
async fn a_key_that_is_no_longer_renewed_disappears_on_time() {
    let cluster = Cluster::start(1, 1, 2, None).await;
    let reader = cluster.reader(0, "").await;

    let expires_at = Instant::now() + T * 6;
    cluster.nodes[1].set_with_ttl("service/web", "1", T * 6).expect("set");
    let removed_at = reader.until("2").await;
    assert!((expires_at..expires_at + T).contains(&removed_at));
}

#[tokio::test(start_paused = true)]
async fn a_stream_ends_with_its_node() {
    let cluster = Cluster::start(1, 1, 0, None).await;
    let reader = cluster.reader(0, "").await;
    cluster.nodes[0].abort().await;
    sleep(T).await;
    assert!(reader.has_ended());
}
