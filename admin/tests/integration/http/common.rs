//! Helpers for all tests.

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::{Request, StatusCode};
use chitchat::transport::memory::MemoryNetwork;
use chitchat::{ChitchatConfig, ChitchatHandle};
use chitchat_test_support::wait::soon;
use serde::de::DeserializeOwned;
use tower::ServiceExt;

/// Starts a node of the cluster `test`, in virtual time and in memory.
pub(crate) async fn spawn(
    network: &MemoryNetwork,
    ip: &str,
    name: &str,
    key_values: &[(&str, &str)],
) -> ChitchatHandle {
    let config = ChitchatConfig::builder("test", name)
        .listen([format!("{ip}:7280")])
        .seeds(["10.0.0.1:7280"])
        .tokio_clock()
        .random_seed(name.bytes().map(u64::from).sum())
        .initial_key_values(key_values.iter().copied())
        .build()
        .expect("the configuration is valid");
    chitchat::spawn(config, network.transport()).await.expect("the node starts")
}

/// Two live nodes and a dead one.
pub(crate) async fn cluster() -> [ChitchatHandle; 2] {
    let network = MemoryNetwork::new(1);
    let a = spawn(&network, "10.0.0.1", "a", &[("role", "indexer"), ("token", "secret")]).await;
    let b = spawn(&network, "10.0.0.2", "b", &[("role", "searcher")]).await;
    let c = spawn(&network, "10.0.0.3", "c", &[("role", "indexer")]).await;
    let mut watcher = a.live_nodes_watcher();
    soon("they meet", watcher.wait_for(|seen| seen.live_nodes().count() == 3))
        .await
        .expect("it runs");
    c.abort().await;
    soon("c is dead", watcher.wait_for(|seen| seen.dead_nodes().count() == 1))
        .await
        .expect("it runs");
    [a, b]
}

/// Sends a request, and returns the response.
pub(crate) async fn ask(app: &Router, method: &str, uri: &str, body: &str) -> (StatusCode, String) {
    let request = Request::builder().method(method).uri(uri).body(Body::from(body.to_owned()));
    let response = app.clone().oneshot(request.expect("a request")).await.expect("it answers");
    let status = response.status();
    let body = to_bytes(response.into_body(), usize::MAX).await.expect("a body");
    (status, String::from_utf8(body.into()).expect("text"))
}

/// Returns the body of a successful response.
#[track_caller]
pub(crate) fn get<T: DeserializeOwned>(app: &Router, uri: &str) -> impl Future<Output = T> {
    let (app, uri) = (app.clone(), uri.to_owned());
    async move {
        let (status, body) = ask(&app, "GET", &uri, "").await;
        assert_eq!(status, StatusCode::OK, "{uri}: {body}");
        serde_json::from_str(&body).unwrap_or_else(|error| panic!("{uri}: {error}: {body}"))
    }
}

/// Returns the error of a failed request.
pub(crate) async fn error(app: &Router, method: &str, uri: &str) -> (StatusCode, String) {
    let (status, body) = ask(app, method, uri, "").await;
    let error: chitchat_admin::api::Error = serde_json::from_str(&body).expect("an error");
    (status, error.error)
}
