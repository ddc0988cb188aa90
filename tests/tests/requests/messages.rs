//! What HTTP requires of a client and a server.

use std::io;
use std::sync::Arc;

use axum::Router;
use axum::body::{Body, Bytes, HttpBody as _};
use axum::extract::{ConnectInfo, Request};
use axum::http::{HeaderMap, Method};
use axum::routing::{get, post};
use chitchat::StreamPeer;
use futures_util::{StreamExt as _, stream};
use tokio::time::{sleep, timeout};

use crate::service::*;

/// Returns a body that fails after a part.
fn failing() -> Body {
    let failure = stream::once(async {
        sleep(SECOND).await;
        Err(io::Error::other("the disk is gone"))
    });
    Body::from_stream(stream::iter([Ok(Bytes::from("a part"))]).chain(failure))
}

fn serve(pair: &Pair, router: Router) -> chitchat::http::Client {
    pair.cluster.node(1).serve("other", router).unwrap();
    pair.cluster.node(0).http_client("other")
}

#[test]
fn headers_of_http1_are_dropped_and_lengths_are_announced() {
    with_cold_pair(async |pair| {
        let names = async |headers: HeaderMap| ([("connection", "close")], format!("{headers:?}"));
        let client = serve(&pair, Router::new().route("/", post(names)));

        let mut request = upload("/", "four");
        for (name, value) in [("connection", "close"), ("keep-alive", "5"), ("te", "gzip")] {
            request.headers_mut().insert(name, value.try_into().unwrap());
        }
        let body = client.request(request).await.unwrap().into_body();
        assert_eq!(body.size_hint().exact(), Some(23));
        assert_eq!(text(body).await, r#"{"content-length": "4"}"#);
    });
}

#[test]
fn a_head_request_gets_the_length_without_the_body() {
    with_pair(async |pair| {
        let mut request = request("/hello");
        *request.method_mut() = Method::HEAD;

        let response = pair.client.request(request).await.unwrap();
        assert_eq!(response.headers()["content-length"], "5");
        assert_eq!(text(response.into_body()).await, "");
    });
}

#[test]
fn a_body_that_fails_never_looks_complete() {
    with_pair(async |pair| {
        let client = serve(&pair, Router::new().route("/", get(async || failing())));
        fetch(&client, request("/")).await.unwrap_err();

        let error = pair.client.request(upload("/park", failing())).await.unwrap_err();
        assert!(error.to_string().contains("the disk is gone"), "{error}");
        let parked = pair.parked.lock().unwrap().remove(0);
        read(parked).await.unwrap_err();
    });
}

#[test]
fn an_early_response_ends_the_upload() {
    with_pair(async |pair| {
        let response = pair.client.request(upload("/missing", large(1_000))).await.unwrap();
        assert_eq!(response.status(), 404);

        sleep(SECOND * 100).await;
        assert_eq!(pair.cluster.node(0).stats().streams.open, 0);
    });
}

#[test]
fn an_upload_continues_after_the_response() {
    with_cold_pair(async |pair| {
        let (sender, mut bodies) = tokio::sync::mpsc::channel(1);
        let accept = async move |request: Request| {
            sender.send(request.into_body()).await.unwrap();
            "accepted"
        };
        let client = serve(&pair, Router::new().route("/", post(accept)));

        let unread = client.request(upload("/", large(10))).await.unwrap();
        sleep(SECOND).await;
        drop((unread, client));
        assert_eq!(read(bodies.recv().await.unwrap()).await.unwrap(), 10 * MIB);
    });
}

#[test]
fn dropping_an_unfinished_response_cancels_its_upload() {
    with_pair(async |mut pair| {
        for body in [large(100), silence()] {
            timeout(ROUND_TRIP * 3, fetch(&pair.client, upload("/echo", body))).await.unwrap_err();
        }
        assert!(pair.server.take().unwrap().drain(SECOND * 10).await, "no request is left");
    });
}

#[test]
fn a_handler_is_cancelled_with_its_request() {
    with_cold_pair(async |pair| {
        let running = Arc::new(());
        let weak = Arc::downgrade(&running);
        let hang = async move || {
            let _running = weak.upgrade();
            std::future::pending::<()>().await;
        };
        let client = serve(&pair, Router::new().route("/", post(hang)));

        for body in [Body::empty(), silence()] {
            let call = tokio::spawn(timeout(SECOND * 2, client.request(upload("/", body))));
            sleep(SECOND).await;
            assert_eq!(Arc::strong_count(&running), 2);

            call.await.unwrap().unwrap_err();
            sleep(ROUND_TRIP).await;
            assert_eq!(Arc::strong_count(&running), 1);
        }
    });
}

#[test]
fn axum_can_serve_a_listener() {
    with_cold_pair(async |pair| {
        let listener = pair.cluster.node(1).listen("axum").unwrap();
        let name = async |caller: ConnectInfo<StreamPeer>| caller.node_id.to_string();
        let router = router(&pair.parked).route("/name", get(name));
        let service = router.into_make_service_with_connect_info::<StreamPeer>();
        tokio::spawn(axum::serve(listener, service).into_future());

        let client = pair.cluster.node(0).http_client("axum");
        let name = client.request(request("/name")).await.unwrap().into_body();
        assert_eq!(text(name).await, "node-0");

        let echoes = (0..300).map(|_| fetch(&client, upload("/echo", chunks(2, 50_000))));
        for echoed in futures_util::future::join_all(echoes).await {
            assert_eq!(echoed.unwrap(), 100_000);
        }
    });
}
