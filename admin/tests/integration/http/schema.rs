//! The server behaves as `openapi.json` says.

use axum::http::StatusCode;
use chitchat_admin::api::Nodes;
use chitchat_admin::{Access, control_router, router, router_with};
use serde_json::Value;

use crate::http::common::{ask, cluster, error, get};

#[tokio::test(start_paused = true)]
async fn every_rejection_is_documented_and_is_json() {
    let [a, _b] = cluster().await;
    let app = router(a.clone()).merge(control_router(a));
    let document: Value = get(&app, "/openapi.json").await;
    let mut rejections = 0;
    for (path, operations) in document["paths"].as_object().expect("paths") {
        for (method, operation) in operations.as_object().expect("operations") {
            let uri = path.replace("{node_id}", "%FF").replace("{key}", "%FF");
            let uri = uri.replace("{topic}", "%FF") + "?unknown=1";
            let method = method.to_uppercase();
            if ask(&app, &method, &uri, "").await.0.is_client_error() {
                assert_eq!(error(&app, &method, &uri).await.0, StatusCode::BAD_REQUEST);
                assert!(operation["responses"]["4XX"].is_object(), "{method} {path}");
                rejections += 1;
            }
        }
    }
    assert!(rejections > 5);
}

#[tokio::test(start_paused = true)]
async fn the_documented_filters_are_accepted() {
    let [a, _b] = cluster().await;
    let app = router_with(a, Access::default().show(["role", "drain"]));
    let document: Value = get(&app, "/openapi.json").await;
    let schemas = &document["components"]["schemas"];
    let names = async |query: &str| -> String {
        let nodes: Nodes = get(&app, &format!("/v1/nodes?{query}")).await;
        nodes.nodes.into_iter().map(|node| node.node_id).collect()
    };
    let mut all = String::new();
    for status in schemas["StatusFilter"]["enum"].as_array().expect("statuses") {
        all += &names(&format!("status={}", status.as_str().expect("a name"))).await;
    }
    assert_eq!(all, "abc");
    assert_eq!(schemas["Condition"]["pattern"], "=");
    assert_eq!(names("where=role!=indexer").await, "b");
    assert_eq!(names("where=role!=indexer&where=role!=searcher").await, "");
    assert_eq!(names("where=role=indexer&where=drain!=yes").await, "ac");
    assert_eq!(error(&app, "GET", "/v1/nodes?where=token!=x").await.0, StatusCode::FORBIDDEN);
}
