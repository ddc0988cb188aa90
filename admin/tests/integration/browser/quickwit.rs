//! A cluster with names and keys as Kubernetes and Quickwit produce them.

use axum::Router;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::response::Json;
use axum::routing::get;
use serde_json::{Value, json};

use crate::browser::chromium::Browser;
use crate::browser::harness::{Harness, node};

/// The node with 3,000 tasks.
pub(crate) const BUSY: &str = "quickwit-indexer-7d9f8b6c5-m8n1q";

pub(crate) fn task(number: usize) -> String {
    format!("indexer.task:otel-logs-v0_7:ingest-source:01HQ8Z3V5K7M9P2R4T{number:04}")
}

fn member(number: usize, name: &str, service: &str) -> Value {
    let ip = format!("10.42.17.{}", 100 + number);
    let mut member = node(name, &ip, "");
    member["keys"] = json!({
        "enabled_services": service, "grpc_advertise_addr": format!("{ip}:7281"),
        "readiness": "READY", "zone": format!("eu-{}", number % 12),
    });
    member["key_count"] = json!(4);
    member
}

/// 35 nodes, of which the first serves the page.
pub(crate) fn members() -> Vec<Value> {
    let mut members = vec![member(0, BUSY, "indexer")];
    for number in 0..3_000 {
        members[0]["keys"][task(number)] = json!(format!("shard-{number}"));
    }
    members[0]["key_count"] = json!(3_004);

    members.push(member(1, "quickwit-control-plane-5c8d7b9f64-x2k9p", "control_plane"));
    members.extend((2..35).map(|number| match number % 2 {
        0 => member(number, &format!("quickwit-indexer-7d9f8b6c5-m8n{number:02}"), "indexer"),
        _ => member(number, &format!("quickwit-searcher-{number}"), "searcher"),
    }));
    members
}

/// Opens the page of a cluster with these members, on a desktop.
pub(crate) async fn visit(browser: &Browser, members: Vec<Value>) -> Harness {
    let served = members.clone();
    let details = async move |Path(node_id): Path<String>| {
        let member = served.iter().find(|member| member["node_id"] == node_id);
        member.cloned().map(Json).ok_or(StatusCode::NOT_FOUND)
    };
    let harness = Harness::open(Router::new().route("/v1/nodes/{node_id}", get(details))).await;
    harness.begin(&members, json!([]));
    browser.show("light", 1_280, 800).await;
    browser.open(&format!("http://{}/", harness.addr)).await;
    browser.until("document.querySelector('.row')").await;
    harness
}
