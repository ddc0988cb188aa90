//! Requests from pages of other servers.

use axum::body::Body;
use axum::http::{Request, StatusCode};
use chitchat_admin::{Access, control_router, router_with};
use tower::ServiceExt;

use crate::http::common::cluster;

#[tokio::test(start_paused = true)]
async fn requests_for_an_unknown_host_name_are_rejected() {
    let [a, _b] = cluster().await;
    let app = router_with(
        a,
        Access::default().http_hosts(["Cluster.Example.org", "*.svc.test", "*", "port.test:7281"]),
    );
    for (host, allowed) in [
        ("127.0.0.1:7281", true),
        ("[::1]:7281", true),
        ("10.1.2.3", true),
        ("localhost:7281", true),
        ("cluster.example.org:7281", true),
        ("CLUSTER.example.org", true),
        ("a.b.svc.test:7281", true),
        ("a.svc.test.", true),
        ("port.test:7281", true),
        ("svc.test", false),
        ("othersvc.test", false),
        ("example.org", false),
        ("evil.example", false),
        ("localhost.evil.example:7281", false),
        ("127.0.0.1.evil.example", false),
        ("", false),
    ] {
        for path in ["/", "/v1/nodes", "/metrics", "/v1/targets", "/live", "/ready", "/nothing"] {
            let allowed = allowed || ["/live", "/ready"].contains(&path);
            let request = Request::get(path).header("host", host).body(Body::empty());
            let status = app.clone().oneshot(request.expect("a request")).await.unwrap().status();
            assert_eq!(status != StatusCode::FORBIDDEN, allowed, "{host} {path}: {status}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn requests_from_the_pages_of_other_servers_are_rejected_and_get_no_cors_headers() {
    let [a, _b] = cluster().await;
    let app = router_with(a.clone(), Access::full()).merge(control_router(a));
    for (method, path) in [("GET", "/v1/nodes"), ("POST", "/v1/leave"), ("PUT", "/v1/keys/k")] {
        for (host, origin, allowed) in [
            ("127.0.0.1:7281", "http://127.0.0.1:7281", true),
            ("localhost", "https://localhost", true),
            ("localhost:443", "https://localhost", true),
            ("127.0.0.1:7281", "http://127.0.0.1:8080", false),
            ("127.0.0.1:7281", "http://evil.example", false),
            ("127.0.0.1:7281", "null", false),
        ] {
            let request = Request::builder().method(method).uri(path);
            let request = request.header("host", host).header("origin", origin);
            let request = request.body(Body::empty()).expect("a request");
            let response = app.clone().oneshot(request).await.unwrap();
            let status = response.status();
            assert_eq!(status != StatusCode::FORBIDDEN, allowed, "{method} {origin}: {status}");
            let mut names = response.headers().keys().map(|name| name.as_str());
            assert!(!names.any(|name| name.starts_with("access-control")));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn read_only_routes_change_nothing() {
    let [a, _b] = cluster().await;
    let app = router_with(a.clone(), Access::full());
    for (method, path) in [
        ("PUT", "/v1/keys/k"),
        ("DELETE", "/v1/keys/role"),
        ("POST", "/v1/leave"),
        ("POST", "/v1/join"),
        ("POST", "/v1/nodes"),
        ("DELETE", "/v1/nodes/b"),
    ] {
        let request = Request::builder().method(method).uri(path).body(Body::empty());
        let status = app.clone().oneshot(request.expect("a request")).await.unwrap().status();
        let rejected = [StatusCode::NOT_FOUND, StatusCode::METHOD_NOT_ALLOWED];
        assert!(rejected.contains(&status), "{method} {path}: {status}");
    }
    assert_eq!(a.get("role").as_deref(), Some("indexer"));
}
