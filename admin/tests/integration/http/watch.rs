//! The stream of changes.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, BodyDataStream};
use axum::http::Request;
use chitchat::ChitchatConfig;
use chitchat::quic::QuicTransport;
use chitchat::tls::{ClusterCa, TlsConfig, TlsMaterial};
use chitchat::transport::memory::{Conditions, MemoryNetwork};
use chitchat_admin::api::{Level, Node, Status, StatusCause, WatchEvent};
use chitchat_admin::{Access, router, router_with};
use chitchat_test_support::text::incompressible;
use chitchat_test_support::wait::soon;
use futures_util::StreamExt;
use tower::ServiceExt;

use crate::http::common::{cluster, error, get, spawn};

/// A client that reads line by line.
struct Client {
    body: BodyDataStream,
    received: Vec<u8>,
}

impl Client {
    async fn new(app: &Router, query: &str) -> Self {
        let request = Request::get(format!("/v1/watch?{query}")).body(Body::empty());
        let response = app.clone().oneshot(request.expect("a request")).await.expect("an answer");
        assert_eq!(response.headers()["content-type"], "application/x-ndjson");
        Self { body: response.into_body().into_data_stream(), received: Vec::new() }
    }

    /// The next event. `None` if the stream has ended.
    async fn next(&mut self) -> Option<WatchEvent> {
        // An hour of virtual time, because some tests wait for grace periods.
        tokio::time::timeout(Duration::from_hours(1), self.read_event()).await.expect("an event")
    }

    async fn read_event(&mut self) -> Option<WatchEvent> {
        let line = loop {
            match self.received.iter().position(|byte| *byte == b'\n') {
                None => self.received.extend(self.body.next().await?.expect("the stream is whole")),
                // Blank lines keep the connection alive.
                Some(0) => self.received = self.received.split_off(1),
                Some(end) => break self.received.drain(..=end).collect(),
            }
        };
        let line = String::from_utf8(line).expect("text");
        Some(serde_json::from_str(&line).unwrap_or_else(|error| panic!("{error}: {line}")))
    }

    /// All events until one satisfies the condition, including that one.
    async fn until(&mut self, holds: impl Fn(&WatchEvent) -> bool) -> Vec<WatchEvent> {
        let mut events = Vec::new();
        loop {
            let event = self.next().await.expect("the stream goes on");
            let ends = holds(&event);
            events.push(event);
            if ends {
                return events;
            }
        }
    }

    async fn snapshot(&mut self) -> Vec<WatchEvent> {
        self.until(|event| *event == WatchEvent::SnapshotEnd).await
    }
}

fn key_set(node_id: &str, key: &str, value: &str) -> impl Fn(&WatchEvent) -> bool {
    move |event| {
        matches!(event, WatchEvent::KeySet { node_id: id, key: k, value: v, .. }
            if id == node_id && k == key && v == value)
    }
}

#[tokio::test(start_paused = true)]
async fn a_watcher_gets_the_present_state_and_then_every_change() {
    let network = MemoryNetwork::new(1);
    let a = spawn(&network, "10.0.0.1", "a", &[("role", "x")]).await;
    let b = spawn(&network, "10.0.0.2", "b", &[]).await;
    soon("they meet", a.live_nodes_watcher().wait_for(|seen| seen.live_nodes().count() == 2))
        .await
        .expect("it runs");
    let mut client = Client::new(&router_with(a.clone(), Access::full()), "").await;
    let snapshot = client.snapshot().await;
    let [
        WatchEvent::Snapshot { node_count: 2, .. },
        WatchEvent::Node(first),
        WatchEvent::Node(_),
        _,
    ] = &snapshot[..]
    else {
        panic!("{snapshot:?}");
    };
    assert_eq!((&*first.node_id, &*first.keys["role"]), ("a", "x"));

    b.set("shard/1", "<ready>").expect("it is set");
    assert_eq!(client.until(key_set("b", "shard/1", "<ready>")).await.len(), 1);
    b.delete("shard/1").expect("it is deleted");
    let deleted = WatchEvent::KeyDeleted { node_id: "b".into(), key: "shard/1".into() };
    assert_eq!(client.next().await, Some(deleted));

    b.abort().await;
    let event = client.next().await;
    let Some(WatchEvent::Status { node_id, status: Status::Dead, reason, cause, .. }) = &event
    else {
        panic!("{event:?}");
    };
    assert_eq!(*cause, Some(StatusCause::Silent));
    let reason = reason.as_deref().unwrap_or_default();
    assert!(node_id == "b" && reason.contains("tolerated"), "{reason}");
    let _b = spawn(&network, "10.0.0.2", "b", &[("role", "y")]).await;
    assert_eq!(
        client.next().await,
        Some(WatchEvent::Removed { node_id: "b".into(), forgotten_by: None })
    );
    let event = client.next().await;
    assert_matches!(&event, Some(WatchEvent::Joined(b)) if b.keys["role"] == "y");
    a.shutdown().await.expect("it stops");
    assert_eq!(client.next().await, None);
}

#[tokio::test(start_paused = true)]
async fn a_watcher_sees_only_the_keys_that_are_shown_and_begin_with_its_prefix() {
    let [a, b] = cluster().await;
    let app = router_with(a, Access::default().show(["role", "zone"]));
    let mut all = Client::new(&app, "").await;
    let mut zones = Client::new(&app, "prefix=z").await;
    for client in [&mut all, &mut zones] {
        let snapshot = format!("{:?}", client.snapshot().await);
        assert!(!snapshot.contains("secret"), "{snapshot}");
    }
    b.set_many([("token", "secret"), ("role", "new"), ("zone", "here")]).expect("they are set");
    assert_eq!(all.until(key_set("b", "zone", "here")).await.len(), 2);
    assert_eq!(zones.until(key_set("b", "zone", "here")).await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_shown_value_is_sent_whole_however_large_it_is() {
    let [a, b] = cluster().await;
    let app = router_with(a, Access::default().show(["role", "zone"]));
    let mut client = Client::new(&app, "").await;
    client.snapshot().await;
    let large = "é\"\n€".repeat(7_000);

    b.set_many([("role", &*large), ("zone", "")]).expect("they are set");

    assert!(key_set("b", "role", &large)(&client.next().await.expect("an event")));
    let node: Node = get(&app, "/v1/nodes/b").await;
    assert_eq!(Vec::from_iter(node.keys.values()), [&large, ""]);
    let snapshot = Client::new(&app, "").await.snapshot().await;
    assert_matches!(&snapshot[2], WatchEvent::Node(b) if b.keys == node.keys);
}

#[tokio::test(start_paused = true)]
async fn a_prefix_that_selects_only_hidden_keys_is_refused() {
    let [a, _b] = cluster().await;
    a.set("odd/", "a real key").expect("it is set");
    let app = router_with(a, Access::default().show(["role", "web/", "db/*", "odd/"]));
    let status = async |uri: String| {
        let request = Request::get(uri).body(Body::empty()).expect("a request");
        app.clone().oneshot(request).await.expect("a response").status().as_u16()
    };

    for path in ["/v1/watch", "/v1/nodes", "/v1/nodes/b", "/v1/self"] {
        for prefix in ["token", "role/", "web/", "web", "db/"] {
            assert_eq!(status(format!("{path}?prefix={prefix}")).await, 403, "{path} {prefix}");
        }
        for prefix in ["", "ro", "role", "odd/"] {
            assert_eq!(status(format!("{path}?prefix={prefix}")).await, 200, "{path} {prefix}");
        }
    }
}

/// Over sockets, because nodes on an in-memory network have no certificates.
#[tokio::test]
async fn a_watcher_learns_when_certificates_expire_and_which_cas_the_nodes_trust() {
    let [old, new] = [(); 2].map(|()| ClusterCa::generate("test").expect("a CA"));
    let material = |cas: &[&ClusterCa]| {
        let own = old.issue("a").expect("a certificate");
        let trusted = cas.iter().map(|ca| ca.trust_anchor().clone()).collect();
        TlsMaterial::new(trusted, own.chain().to_vec(), own.private_key())
    };
    let tls = TlsConfig::builder().der(material(&[&old])).build().expect("a certificate");
    let config = ChitchatConfig::builder("test", "a").listen(["127.0.0.1:0"]).build();
    let transport = QuicTransport::new(tls.clone());
    let node = chitchat::spawn(config.expect("a configuration"), transport).await;
    let mut client = Client::new(&router(node.expect("the node starts")), "").await;
    let snapshot = client.snapshot().await;
    let [_, WatchEvent::Node(node), _] = &snapshot[..] else { panic!("{snapshot:?}") };
    let before = node.certificate.as_ref().expect("it has one");
    let end = tls.not_after().duration_since(before.not_after).expect("to the second");
    assert!(end < Duration::from_secs(1), "{end:?}");
    let issuer = before.issuer.as_ref().expect("it is known");
    assert_eq!(before.trusted_cas.keys().collect::<Vec<_>>(), [issuer]);

    tls.update(material(&[&old, &new])).expect("it is valid");
    let events = client.until(|event| matches!(event, WatchEvent::Certificate { .. })).await;
    let Some(WatchEvent::Certificate { node_id, certificate: Some(after) }) = events.last() else {
        panic!("{events:?}");
    };
    assert_eq!((&**node_id, after.trusted_cas.len(), &after.issuer), ("a", 2, &before.issuer));
}

#[tokio::test(start_paused = true)]
async fn only_batches_with_visible_changes_are_marked() {
    let [a, _b] = cluster().await;
    let app = router_with(a.clone(), Access::default().show(["x", "y"]));
    let mut client = Client::new(&app, "batches=true").await;
    client.snapshot().await;
    a.set("hidden", "1").expect("it is set");
    tokio::time::sleep(Duration::from_secs(1)).await;
    for key in ["x", "y"] {
        a.set(key, "1").expect("it is set");
    }
    let batch = client.until(|event| *event == WatchEvent::BatchEnd).await;
    assert_matches!(
        batch[..],
        [WatchEvent::KeySet { .. }, WatchEvent::KeySet { .. }, _],
        "{batch:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn browsers_get_server_sent_events() {
    let [a, _b] = cluster().await;
    let request = Request::get("/v1/watch").header("accept", "text/event-stream");
    let response = router(a).oneshot(request.body(Body::empty()).expect("a request")).await;
    let response = response.expect("an answer");
    assert_eq!(response.headers()["content-type"], "text/event-stream");
    let mut body = response.into_body().into_data_stream();
    let first = soon("the snapshot", body.next()).await.expect("an event").expect("bytes");
    assert!(first.starts_with(b"data: {\"type\":\"snapshot\""), "{first:?}");
    assert!(first.ends_with(b"\n\n"), "{first:?}");
}

#[tokio::test(start_paused = true)]
async fn the_history_has_earlier_events_with_their_reasons() {
    let network = MemoryNetwork::new(1);
    let a = spawn(&network, "10.0.0.1", "a", &[]).await;
    let app = router(a.clone());
    let b = spawn(&network, "10.0.0.2", "b", &[]).await;
    let mut watcher = a.live_nodes_watcher();
    soon("b joins", watcher.wait_for(|seen| seen.live_nodes().count() == 2))
        .await
        .expect("it runs");
    b.abort().await;
    soon("b is dead", watcher.wait_for(|seen| seen.dead_nodes().count() == 1))
        .await
        .expect("it runs");
    tokio::time::sleep(Duration::from_mins(1)).await;

    let mut client = Client::new(&app, "monitor=true").await;
    client.snapshot().await;
    let Some(WatchEvent::History { timeline, traffic, .. }) = client.next().await else {
        panic!("no history");
    };
    let about_b = timeline.iter().filter(|entry| entry.node_id.as_deref() == Some("b"));
    let texts: Vec<_> = about_b.map(|entry| (entry.level, &*entry.text)).collect();
    assert_eq!(texts[0], (Level::Good, "joined"));
    let dead = texts.iter().find(|(level, _)| *level == Level::Bad).expect("a death");
    assert!(dead.1.contains("tolerated"), "{dead:?}");
    assert!(traffic.len() >= 10, "{} samples in a minute", traffic.len());

    let event = client.next().await;
    let Some(WatchEvent::Vitals { traffic: now, .. }) = event else { panic!("{event:?}") };
    assert!(now.messages_sent >= traffic[0].messages_sent, "{now:?}");
    let _c = spawn(&network, "10.0.0.3", "c", &[]).await;
    client.until(|event| matches!(event, WatchEvent::Timeline(it) if it.text == "joined")).await;
    a.forget("b").expect("it is dead");
    let text = "removed: a was asked to forget it";
    client.until(|event| matches!(event, WatchEvent::Timeline(it) if it.text == text)).await;
}

#[tokio::test(start_paused = true)]
async fn a_restart_is_one_entry_in_the_timeline_even_if_the_new_state_takes_a_while() {
    let network = MemoryNetwork::new(1);
    let a = spawn(&network, "10.0.0.1", "a", &[]).await;
    let b = spawn(&network, "10.0.0.2", "b", &[]).await;
    let mut client = Client::new(&router(a), "monitor=true").await;
    client.until(|event| matches!(event, WatchEvent::Timeline(it) if it.text == "joined")).await;
    tokio::time::sleep(Duration::from_secs(1)).await;

    b.abort().await;
    network.set_conditions(Conditions::default().with_rate(20_000));
    let _b = spawn(&network, "10.0.0.2", "b", &[("large", &incompressible(50_000))]).await;
    let mut events = client.until(|event| matches!(event, WatchEvent::Joined(_))).await;
    for _ in 0..2 {
        events.extend(client.until(|event| matches!(event, WatchEvent::Vitals { .. })).await);
    }

    let texts = events.iter().filter_map(|event| match event {
        WatchEvent::Timeline(entry) => Some(&*entry.text),
        _ => None,
    });
    assert_eq!(Vec::from_iter(texts), ["restarted"]);
}

#[tokio::test(start_paused = true)]
async fn a_client_that_stalls_is_disconnected_and_one_that_is_slow_gets_the_last_of_several_changes()
 {
    let [a, _b] = cluster().await;
    let app = router_with(a.clone(), Access::full());
    let mut slow = Client::new(&app, "").await;
    slow.snapshot().await;
    for value in 0..1_000 {
        a.set("counter", value.to_string()).expect("it is set");
        tokio::task::yield_now().await;
    }
    let events = slow.until(key_set("a", "counter", "999")).await;
    assert!(events.len() < 100, "{} events waited", events.len());

    let mut stalled = Client::new(&app, "").await;
    stalled.snapshot().await;
    for value in 0..100 {
        a.set("counter", value.to_string()).expect("it is set");
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    while let Some(event) = stalled.next().await {
        assert!(!key_set("a", "counter", "99")(&event), "it is still connected");
    }
}

/// What has been replaced may be secret, and takes memory. Of each client, it could be another state.
#[tokio::test(start_paused = true)]
async fn a_client_that_reads_slowly_keeps_no_old_snapshot() {
    let network = MemoryNetwork::new(1);
    let mut nodes = Vec::new();
    for number in 1..=22 {
        nodes.push(spawn(&network, &format!("10.0.0.{number}"), &number.to_string(), &[]).await);
    }
    let mut watcher = nodes[0].watcher();
    soon("they meet", watcher.wait_for(|seen| seen.live_nodes().count() == 22))
        .await
        .expect("it runs");
    let app = router_with(nodes[0].clone(), Access::full());
    // One is slow with the first state, the other one with changes.
    for with_changes in [false, true] {
        let mut client = Client::new(&app, "").await;
        if with_changes {
            client.snapshot().await;
            let keys = (0..40).map(|key| (key.to_string(), "new"));
            nodes[0].set_many(keys).expect("they are set");
        }
        tokio::time::sleep(Duration::from_secs(2)).await;
        let old = Arc::downgrade(&nodes[0].snapshot());
        nodes[0].set("k", with_changes.to_string()).expect("it is set");
        for _ in 0..4 {
            tokio::time::sleep(Duration::from_secs(20)).await;
            client.next().await.expect("an event");
        }
        assert!(old.upgrade().is_none(), "with changes: {with_changes}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_history_keeps_no_old_snapshot() {
    let node = spawn(&MemoryNetwork::new(1), "10.0.0.1", "a", &[]).await;
    let _app = router(node.clone());
    tokio::time::sleep(Duration::from_secs(2)).await;
    let old = Arc::downgrade(&node.snapshot());
    node.set("k", "v").expect("it is set");
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(old.upgrade().is_none(), "it is still in memory");
}

#[tokio::test(start_paused = true)]
async fn an_unknown_parameter_is_an_error() {
    let [a, _b] = cluster().await;
    for query in ["monitor=yes", "prefx=a"] {
        let (status, error) = error(&router(a.clone()), "GET", &format!("/v1/watch?{query}")).await;
        assert!(status.is_client_error(), "{query}: {error}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_snapshot_waits_until_the_node_has_caught_up_unless_the_client_opts_out() {
    let network = MemoryNetwork::new(1);
    let app = router(spawn(&network, "10.0.0.2", "b", &[]).await);
    let count = |events: Vec<WatchEvent>| events.len() - 2;
    for query in ["wait=false", "monitor=true"] {
        assert_eq!(count(Client::new(&app, query).await.snapshot().await), 1);
    }
    let mut client = Client::new(&app, "").await;
    assert!(tokio::time::timeout(Duration::from_mins(10), client.next()).await.is_err());
    let _seed = spawn(&network, "10.0.0.1", "a", &[("large", &incompressible(40_000))]).await;
    assert_eq!(count(client.snapshot().await), 2);
}

#[tokio::test(start_paused = true)]
async fn every_stream_asks_proxies_not_to_buffer_it() {
    let [a, _b] = cluster().await;
    let app = router_with(a, Access::full());
    for path in ["/v1/watch", "/v1/broadcasts/t"] {
        for accept in ["application/json", "text/event-stream"] {
            let request = Request::get(path).header("accept", accept).body(Body::empty());
            let response = app.clone().oneshot(request.expect("a request")).await;
            assert_eq!(response.expect("a response").headers()["x-accel-buffering"], "no");
        }
    }
}
