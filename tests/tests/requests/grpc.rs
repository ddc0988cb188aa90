//! gRPC's deadlines and status codes, with the calls that tonic generates.

use std::convert::Infallible;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::routing::post;
use chitchat::http::{self, Client};
use futures_util::{StreamExt as _, stream};
use tokio::time::sleep;
use tonic::client::Grpc;
use tonic::{Code, Request, Response, Status, Streaming};
use tower::service_fn;

use crate::service::*;
use crate::who_am_i::RawCodec;

/// `/Slow` replies after a minute. `/Echo` repeats each message, and never ends by itself.
fn methods() -> Router {
    let slow = service_fn(async |_: Request<Bytes>| {
        sleep(SECOND * 60).await;
        Ok(Response::new(Bytes::new()))
    });
    let echo = service_fn(async |request: Request<Streaming<Bytes>>| {
        Ok(Response::new(request.into_inner().chain(stream::pending())))
    });

    let server = || tonic::server::Grpc::new(RawCodec);
    let slow = move |it| async move { Ok::<_, Infallible>(server().unary(slow, it).await) };
    let echo = move |it| async move { Ok::<_, Infallible>(server().streaming(echo, it).await) };
    Router::new().route_service("/Slow", service_fn(slow)).route_service("/Echo", service_fn(echo))
}

fn serve(pair: &Pair) -> Client {
    pair.cluster.node(1).serve("grpc", methods()).unwrap();
    pair.cluster.node(0).http_client("grpc")
}

/// This server ignores deadlines.
fn serve_with_axum(pair: &Pair) -> Client {
    let listener = pair.cluster.node(1).listen("axum").unwrap();
    tokio::spawn(axum::serve(listener, methods()).into_future());
    pair.cluster.node(0).http_client("axum")
}

fn with_timeout<T>(message: T, timeout: Duration) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(timeout);
    request
}

async fn call_slow(client: &Client, timeout: Duration) -> Result<Response<Bytes>, Status> {
    let mut grpc = Grpc::with_origin(client.clone(), http::uri(SERVER, "/").unwrap());
    grpc.unary(with_timeout(Bytes::new(), timeout), "/Slow".parse().unwrap(), RawCodec).await
}

/// Starts a call that streams in both directions, and checks the first echo.
async fn call_echo(client: &Client, timeout: Duration) -> Streaming<Bytes> {
    let mut grpc = Grpc::with_origin(client.clone(), http::uri(SERVER, "/").unwrap());
    let messages = stream::iter([Bytes::from("first")]).chain(stream::pending());
    let call = grpc.streaming(with_timeout(messages, timeout), "/Echo".parse().unwrap(), RawCodec);

    let mut echoes = call.await.unwrap().into_inner();
    assert_eq!(echoes.message().await.unwrap().unwrap(), "first");
    echoes
}

fn may_have_run(status: &Status) -> &str {
    status.metadata().get("chitchat-may-have-run").unwrap().to_str().unwrap()
}

#[test]
fn a_client_ends_a_call_at_its_deadline_even_while_it_streams() {
    with_cold_pair(async |pair| {
        let client = serve_with_axum(&pair);
        let (reply, took) = timed(call_slow(&client, SECOND)).await;
        assert_eq!((reply.unwrap_err().code(), took), (Code::DeadlineExceeded, SECOND));

        let (end, took) = timed(async { call_echo(&client, SECOND).await.message().await }).await;
        assert_eq!((end.unwrap_err().code(), took), (Code::DeadlineExceeded, SECOND));
    });
}

#[test]
fn a_server_ends_the_calls_of_a_lost_client_at_their_deadline() {
    with_cold_pair(async |mut pair| {
        let server = pair.cluster.node(1).serve("grpc", methods()).unwrap();
        let client = pair.cluster.node(0).http_client("grpc");
        let _echoes = call_echo(&client, SECOND * 3).await;
        tokio::spawn(async move { call_slow(&client, SECOND * 3).await });
        sleep(SECOND).await;

        pair.cluster.crash(0);
        assert!(server.drain(SECOND * 10).await, "no handler is left");
    });
}

#[test]
fn a_failure_is_unavailable_and_says_whether_the_call_may_have_run() {
    with_cold_pair(async |mut pair| {
        let client = serve(&pair);
        let mut echoes = call_echo(&client, SECOND * 100).await;
        pair.cluster.crash_process(1);

        let status = echoes.message().await.unwrap_err();
        assert_eq!((status.code(), may_have_run(&status)), (Code::Unavailable, "true"));
        let status = call_slow(&client, SECOND * 100).await.unwrap_err();
        assert_eq!((status.code(), may_have_run(&status)), (Code::Unavailable, "false"));
        assert!(status.message().contains(SERVER), "{status}");
    });
}

#[test]
fn a_call_that_meets_its_deadline_succeeds() {
    with_cold_pair(async |pair| {
        call_slow(&serve(&pair), SECOND * 61).await.unwrap();
    });
}

#[test]
fn a_handler_that_passes_on_the_status_of_an_unsent_call_has_still_run() {
    with_cold_pair(async |pair| {
        let missing = pair.cluster.node(0).http_client("missing");
        let unsent = call_slow(&missing, SECOND).await.unwrap_err();
        assert_eq!(may_have_run(&unsent), "false");

        let in_headers = unsent.clone();
        let in_trailers = move |_: Request<Streaming<Bytes>>| {
            let messages = stream::iter([Ok(Bytes::from("first")), Err(unsent.clone())]);
            async { Ok(Response::new(messages)) }
        };
        let echo = async move |request: axum::extract::Request| {
            tonic::server::Grpc::new(RawCodec).streaming(service_fn(in_trailers), request).await
        };
        let methods = Router::new()
            .route("/Slow", post(async move || in_headers.into_http::<Body>()))
            .route("/Echo", post(echo));
        tokio::spawn(axum::serve(pair.cluster.node(1).listen("x").unwrap(), methods).into_future());

        let client = pair.cluster.node(0).http_client("x");
        assert_eq!(may_have_run(&call_slow(&client, SECOND).await.unwrap_err()), "true");
        let end = call_echo(&client, SECOND).await.message().await;
        assert_eq!(may_have_run(&end.unwrap_err()), "true");
    });
}
