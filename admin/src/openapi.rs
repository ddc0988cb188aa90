//! Generates `openapi.json` from the types of the API, and checks that it is up to date. To update
//! it:
//!
//! ```text
//! cargo test -p chitchat-admin --lib write_openapi -- --ignored
//! ```

#![allow(dead_code, reason = "the functions carry descriptions, and are never called")]

use axum::body::Body;
use axum::http::{Request, StatusCode};
use chitchat::ChitchatConfig;
use chitchat::transport::memory::MemoryNetwork;
use serde_json::{Value, json};
use tower::ServiceExt;
use utoipa::OpenApi;
use utoipa::openapi::{HeaderBuilder, Object, PathItem, RefOr, Type};

use crate::api::{
    Broadcast, BroadcastSent, Contact, Error, Forgotten, KeyChanges, KeysChanged, Left, Node,
    NodeCondition, Nodes, Seeds, Status, Targets, Transfer, Trust, Values, WatchEvent, WriteResult,
};

#[derive(OpenApi)]
#[openapi(
    info(title = "chitchat", description = "The members of a cluster, as one of them sees it."),
    paths(
        nodes, node, own, watch, stats, seeds, targets, metrics, live, ready, set, delete, forget,
        join, leave, transfers, condition, change, broadcast, broadcasts, values, trust
    ),
    components(schemas(Status, StatusFilter, Condition, TimeToLive))
)]
struct Document;

/// A status that nodes can be selected by.
#[derive(utoipa::ToSchema)]
#[schema(rename_all = "snake_case")]
enum StatusFilter {
    Alive,
    Dead,
    Left,
    ScheduledForDeletion,
    Duplicate,
}

/// KEY=VALUE, once per key, or KEY!=VALUE.
#[derive(utoipa::ToSchema)]
#[schema(pattern = "=")]
struct Condition(String);

/// A time, such as 30s or 1h30m.
#[derive(utoipa::ToSchema)]
#[schema(pattern = "^([1-9][0-9]{0,5}(ms|s|m|h|d)){1,5}$")]
struct TimeToLive(String);

/// Text in UTF-8.
#[derive(utoipa::ToSchema)]
#[schema(value_type = String, format = Binary)]
struct Utf8Bytes(Vec<u8>);

const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/openapi.json");

/// OpenAPI requires a description of each response.
fn meaning(status: &str) -> &'static str {
    match status {
        "200" => "Success",
        "4XX" => "The request is invalid, is not allowed, or names something that does not exist",
        "503" => "No, with the reason",
        "5XX" => "The node is leaving, has stopped, or cannot store the change",
        _ => panic!("describe the status {status}"),
    }
}

fn generated() -> String {
    let retry_after = HeaderBuilder::new()
        .schema(Some(Object::with_type(Type::Integer)))
        .description(Some("With status 429 or 503, the seconds to wait before a retry"))
        .build();

    let mut document = Document::openapi();
    for (path, PathItem { get, put, post, delete, .. }) in &mut document.paths.paths {
        let is_probe = ["/live", "/ready"].contains(&path.as_str());
        let operations = [get, put, post, delete].into_iter().flatten();
        for (status, response) in operations.flat_map(|it| &mut it.responses.responses) {
            if let RefOr::T(response) = response {
                response.description = meaning(status).to_owned();
                if status != "200" && !is_probe {
                    response.headers.insert("Retry-After".to_owned(), retry_after.clone().into());
                }
            }
        }
    }
    let mut document = serde_json::to_value(document).expect("JSON");
    name_events(&mut document["components"]["schemas"]);
    // An empty body is an empty value or text.
    document["paths"]["/v1/keys/{key}"]["put"]["requestBody"]["required"] = false.into();
    document["paths"]["/v1/broadcasts/{topic}"]["post"]["requestBody"]["required"] = false.into();
    // Keys are not empty, and those that begin with NUL are reserved.
    let changes = &mut document["components"]["schemas"]["KeyChanges"]["properties"];
    changes["set"]["propertyNames"]["pattern"] = r"^[^\x00]".into();
    changes["delete"]["items"]["pattern"] = r"^[^\x00]".into();
    document.sort_all_objects();
    format!("{document:#}\n")
}

/// Names the variants of `WatchEvent`, which generators would otherwise number. Some omit the whole
/// union unless its maps, and the variants that extend another schema, are schemas of their own.
fn name_events(schemas: &mut Value) {
    let reference = |name: &str| json!([{ "$ref": format!("#/components/schemas/{name}") }]);
    let mut variants = schemas["WatchEvent"]["oneOf"].take();
    for variant in variants.as_array_mut().expect("variants") {
        let tagged = variant.pointer("/allOf/1").unwrap_or(variant);
        let tag = tagged["properties"]["type"]["enum"][0].as_str().expect("a tag");
        let words = tag.split('_').chain(["event"]);
        let name: String = words.map(|word| word[..1].to_uppercase() + &word[1..]).collect();
        if variant.get("allOf").is_some() {
            schemas[&name] = variant.clone();
            variant["oneOf"] = reference(&name);
        } else {
            variant["title"] = name.into();
        }
        if let Some(silent) = variant.pointer_mut("/properties/silent") {
            schemas["SilentNodes"] = silent.take();
            *silent = json!({ "type": "object", "allOf": reference("SilentNodes") });
        }
    }
    schemas["WatchEvent"]["oneOf"] = variants;
}

/// The members of the cluster.
#[utoipa::path(
    get,
    path = "/v1/nodes",
    params(
        ("status" = Option<Vec<StatusFilter>>, Query, description = "Only nodes with one of these statuses"),
        ("where" = Option<Vec<Condition>>, Query, description = "Only nodes that meet all of these"),
        ("prefix" = Option<String>, Query, description = "Only keys with this prefix"),
        ("wait" = Option<bool>, Query, description = "Whether to wait briefly for the node to catch up, instead of responding with a partial view. Default: true"),
    ),
    responses(
        (status = 200, body = Nodes),
        (status = "4XX", body = Error),
        (status = 503, description = "The node has not caught up with its cluster", body = Error),
    )
)]
fn nodes() {}

/// One member.
#[utoipa::path(
    get,
    path = "/v1/nodes/{node_id}",
    params(
        ("node_id" = String, Path),
        ("prefix" = Option<String>, Query, description = "Only keys with this prefix"),
        ("wait" = Option<bool>, Query, description = "Whether to wait briefly for the node to catch up, instead of responding with a partial view. Default: true"),
    ),
    responses(
        (status = 200, body = Node),
        (status = "4XX", body = Error),
        (status = 503, description = "The node has not caught up with its cluster", body = Error),
    )
)]
fn node() {}

/// The responding member.
#[utoipa::path(
    get,
    path = "/v1/self",
    params(("prefix" = Option<String>, Query, description = "Only keys with this prefix")),
    responses((status = 200, body = Node), (status = "4XX", body = Error))
)]
fn own() {}

/// The keys of the live nodes as one list, once or whenever it changes.
#[utoipa::path(
    get,
    path = "/v1/values",
    params(
        ("prefix" = Option<String>, Query, description = "Only keys with this prefix"),
        ("where" = Option<Vec<Condition>>, Query, description = "Only nodes that meet all of these"),
        ("watch" = Option<bool>, Query, description = "Whether to stream the list whenever it changes. Default: false"),
    ),
    responses(
        (status = 200, content(
            (Values = "application/json"),
            (Values = "application/x-ndjson"),
            (Values = "text/event-stream"),
        )),
        (status = "4XX", body = Error),
        (status = 503, description = "The node has not caught up with its cluster, or has too many streams", body = Error),
    )
)]
fn values() {}

/// The current state, followed by every change, as lines of JSON.
#[utoipa::path(
    get,
    path = "/v1/watch",
    params(
        ("prefix" = Option<String>, Query, description = "Only keys with this prefix"),
        ("batches" = Option<bool>, Query, description = "Whether a batch_end event follows each atomic group of changes. Default: false"),
        ("monitor" = Option<bool>, Query, description = "Also history, timeline and vitals"),
        ("wait" = Option<bool>, Query, description = "Whether the snapshot waits until the node has caught up. Default: yes, unless monitor is true"),
    ),
    responses(
        (status = 200, content(
            (WatchEvent = "application/x-ndjson"),
            (WatchEvent = "text/event-stream"),
        )),
        (status = "4XX", body = Error),
        (status = 503, description = "The server has too many streams", body = Error),
    )
)]
fn watch() {}

/// How the node is doing, with the reason and the remedy of each problem.
#[utoipa::path(
    get,
    path = "/v1/condition",
    responses((status = 200, body = NodeCondition), (status = "4XX", body = Error))
)]
fn condition() {}

/// Which CAs and secrets the live members trust and use.
#[utoipa::path(
    get,
    path = "/v1/trust",
    params(("wait" = Option<bool>, Query, description = "Whether to wait briefly until the node has caught up. Default: true")),
    responses(
        (status = 200, body = Trust),
        (status = "4XX", body = Error),
        (status = 503, description = "The node has not caught up with its cluster", body = Error),
    )
)]
fn trust() {}

/// The node's counters since its start.
#[utoipa::path(
    get,
    path = "/v1/stats",
    responses((status = 200, body = Object), (status = "4XX", body = Error))
)]
fn stats() {}

/// The states of other members that are on their way, stalled ones first.
#[utoipa::path(
    get,
    path = "/v1/transfers",
    responses((status = 200, body = Vec<Transfer>), (status = "4XX", body = Error))
)]
fn transfers() {}

/// The node's seeds, and whether it has joined.
#[utoipa::path(
    get,
    path = "/v1/seeds",
    responses((status = 200, body = Seeds), (status = "4XX", body = Error))
)]
fn seeds() {}

/// The metrics endpoints of all members, for Prometheus service discovery.
#[utoipa::path(
    get,
    path = "/v1/targets",
    params(
        ("port-key" = String, Query, description = "The key with each node's metrics port"),
        ("status" = Option<Vec<StatusFilter>>, Query, description = "Only nodes with one of these statuses"),
        ("where" = Option<Vec<Condition>>, Query, description = "Only nodes that meet all of these"),
    ),
    responses(
        (status = 200, body = Vec<Targets>),
        (status = "4XX", body = Error),
        (status = 503, description = "The node has not caught up with its cluster", body = Error),
    )
)]
fn targets() {}

/// The node's metrics, for Prometheus.
#[utoipa::path(
    get,
    path = "/metrics",
    responses((status = 200, body = String), (status = "4XX", body = Error))
)]
fn metrics() {}

/// Whether the node is running.
#[utoipa::path(
    get,
    path = "/live",
    responses((status = 200, body = String), (status = 503, body = Error))
)]
fn live() {}

/// Whether the node has the state of its cluster, or is the first member.
#[utoipa::path(
    get,
    path = "/ready",
    responses((status = 200, body = String), (status = 503, body = Error))
)]
fn ready() {}

/// Sets a key of the node. Only on a Unix socket.
#[utoipa::path(
    put,
    path = "/v1/keys/{key}",
    params(
        ("key" = String, Path, description = "May contain slashes"),
        ("ttl" = Option<TimeToLive>, Query, description = "Time to live: 30s, 5m"),
    ),
    // Some generators know no text bodies.
    request_body(description = "The value, in UTF-8", content(
        (String = "text/plain"),
        (Utf8Bytes = "application/octet-stream"),
    )),
    responses(
        (status = 200, body = WriteResult),
        (status = "4XX", body = Error),
        (status = "5XX", body = Error),
    )
)]
fn set() {}

/// Sets and deletes several keys of the node, all or none. Only on a Unix socket.
#[utoipa::path(
    post,
    path = "/v1/keys",
    params(("ttl" = Option<TimeToLive>, Query, description = "Time to live of the keys that are set: 30s, 5m")),
    request_body = KeyChanges,
    responses(
        (status = 200, body = KeysChanged),
        (status = "4XX", body = Error),
        (status = "5XX", body = Error),
    )
)]
fn change() {}

/// Deletes a key of the node. Only on a Unix socket.
#[utoipa::path(
    delete,
    path = "/v1/keys/{key}",
    params(
        ("key" = String, Path, description = "May contain slashes"),
        ("ttl" = Option<TimeToLive>, Query, description = "Delete after this time: 30s, 5m"),
    ),
    responses(
        (status = 200, body = WriteResult),
        (status = "4XX", body = Error),
        (status = "5XX", body = Error),
    )
)]
fn delete() {}

/// Sends a text to all members. Only on a Unix socket.
#[utoipa::path(
    post,
    path = "/v1/broadcasts/{topic}",
    params(
        ("topic" = String, Path, description = "Up to 255 bytes; may contain slashes"),
        ("ttl" = Option<TimeToLive>, Query, description = "Time to live, up to 1h. Default: 1m"),
    ),
    request_body(description = "The text, up to 32 KiB of UTF-8", content(
        (String = "text/plain"),
        (Utf8Bytes = "application/octet-stream"),
    )),
    responses(
        (status = 200, body = BroadcastSent),
        (status = "4XX", body = Error),
        (status = "5XX", body = Error),
    )
)]
fn broadcast() {}

/// The unexpired broadcasts of a topic, oldest first, followed by each new one. Only on a Unix socket.
#[utoipa::path(
    get,
    path = "/v1/broadcasts/{topic}",
    params(
        ("topic" = String, Path, description = "Up to 255 bytes; may contain slashes"),
        ("new" = Option<bool>, Query, description = "Only those sent from now on. Default: false"),
    ),
    responses(
        (status = 200, content(
            (Broadcast = "application/x-ndjson"),
            (Broadcast = "text/event-stream"),
        )),
        (status = "4XX", body = Error),
        (status = 503, description = "The server has too many streams", body = Error),
    )
)]
fn broadcasts() {}

/// Removes a dead node from the whole cluster. Only on a Unix socket.
#[utoipa::path(
    post,
    path = "/v1/forget/{node_id}",
    params(("node_id" = String, Path)),
    responses(
        (status = 200, body = Forgotten),
        (status = "4XX", body = Error),
        (status = "5XX", body = Error),
    )
)]
fn forget() {}

/// Leaves the cluster for good. Only on a Unix socket.
#[utoipa::path(
    post,
    path = "/v1/leave",
    responses(
        (status = 200, body = Left),
        (status = "4XX", body = Error),
        (status = "5XX", body = Error),
    )
)]
fn leave() {}

/// Contacts other nodes once, and reports which have replied. Only on a Unix socket.
#[utoipa::path(
    post,
    path = "/v1/join",
    params(("address" = Vec<String>, Query, min_items = 1, max_items = 64, description = "HOST:PORT")),
    responses((status = 200, body = Vec<Contact>), (status = "4XX", body = Error))
)]
fn join() {}

#[test]
fn openapi_json_matches_the_types() {
    let written = std::fs::read_to_string(PATH).expect("openapi.json");
    assert!(
        written == generated(),
        "openapi.json is out of date: cargo test -p chitchat-admin --lib write_openapi -- --ignored"
    );
}

#[test]
#[ignore = "writes openapi.json"]
fn write_openapi() {
    std::fs::write(PATH, generated()).expect("openapi.json can be written");
}

#[tokio::test(start_paused = true)]
async fn every_route_of_openapi_json_exists() {
    let config = ChitchatConfig::builder("test", "a").listen(["10.0.0.1:7280"]).build();
    let network = MemoryNetwork::new(1);
    let node = chitchat::spawn(config.expect("a configuration"), network.transport()).await;
    let node = node.expect("the node starts");
    let app = crate::router(node.clone()).merge(crate::control_router(node));
    let paths = Document::openapi().paths.paths;
    assert_eq!(paths.len(), 20);
    for (path, PathItem { get, put, post, delete, .. }) in paths {
        let methods = [("GET", get), ("PUT", put), ("POST", post), ("DELETE", delete)];
        for (method, _) in methods.into_iter().filter(|(_, operation)| operation.is_some()) {
            let uri = path.replace("{node_id}", "a").replace("{key}", "k").replace("{topic}", "t");
            let request = Request::builder().method(method).uri(&uri).body(Body::empty());
            let response = app.clone().oneshot(request.expect("a request")).await;
            let status = response.expect("an answer").status();
            let missing = [StatusCode::NOT_FOUND, StatusCode::METHOD_NOT_ALLOWED];
            assert!(!missing.contains(&status), "{method} {path}: {status}");
        }
    }
}
