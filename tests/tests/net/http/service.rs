//! The service, which is the same on all transports.

use std::time::Duration;

use axum::BoxError;
use axum::body::{Body, Bytes, to_bytes};
use axum::extract::{ConnectInfo, Request};
use axum::routing::{get, post};
use chitchat::http::{self, Client};
use chitchat::{ChitchatHandle, PeerStream, StreamPeer};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tonic::client::Grpc;
use tonic::service::Routes;
use tonic::transport::Endpoint;

use super::who_am_i;

pub(super) const API: &str = "api";
const ECHO: &str = "echo";
/// How long the route `/slow` takes.
pub(super) const SLOW: Duration = Duration::from_millis(100);

/// Starts to serve HTTP, and returns a future that serves the raw streams until the node stops.
pub(super) fn serve(node: &ChitchatHandle) -> impl Future<Output = ()> + Send + use<> {
    let own_id = node.id().node_id;
    let hello =
        async move |caller: ConnectInfo<StreamPeer>| format!("{own_id} greets {}", caller.node_id);
    let router = Routes::new(who_am_i::Service)
        .into_axum_router()
        .route("/hello", get(hello))
        .route("/echo", post(async |body: Bytes| body))
        .route("/slow", get(async || tokio::time::sleep(SLOW).await));

    node.serve(API, router).unwrap();

    let mut listener = node.listen(ECHO).unwrap();
    async move {
        while let Ok(stream) = listener.accept().await {
            tokio::spawn(echo(stream));
        }
    }
}

/// Replies with the name of the caller, and all that it has sent.
async fn echo(mut stream: PeerStream) -> std::io::Result<()> {
    let mut reply = stream.peer().node_id.as_bytes().to_vec();
    stream.read_to_end(&mut reply).await?;
    stream.write_all(&reply).await?;
    stream.shutdown().await
}

pub(super) fn request(to: &str, path: &str) -> Request {
    Request::get(http::uri(to, path).unwrap()).body(Body::empty()).unwrap()
}

pub(super) async fn get_text(client: &Client, to: &str, path: &str) -> Result<String, BoxError> {
    let response = client.request(request(to, path)).await?;
    assert_eq!(response.status(), 200);
    Ok(String::from_utf8(to_bytes(response.into_body(), 1_000).await?.into())?)
}

/// Calls `to` in every way, and checks that it replies and identifies the caller.
pub(super) async fn expect_all_calls(node: &ChitchatHandle, client: &Client, to: &str) {
    let from = node.id().node_id;
    assert_eq!(get_text(client, to, "/hello").await.unwrap(), format!("{to} greets {from}"));

    let large: Vec<u8> = (0..100_000_u32).map(|index| (index % 251) as u8).collect();
    let post = Request::post(http::uri(to, "/echo").unwrap()).body(Body::from(large.clone()));
    let response = client.request(post.unwrap()).await.unwrap();
    assert!(to_bytes(response.into_body(), usize::MAX).await.unwrap() == large);

    let grpc = Grpc::with_origin(client.clone(), http::uri(to, "/").unwrap());
    assert_eq!(who_am_i::call_with(grpc).await.unwrap(), *from);
    let any_host = Endpoint::from_static("http://ignored");
    let channel = any_host.connect_with_connector_lazy(node.connector(API).to(to));
    assert_eq!(who_am_i::call(channel).await.unwrap(), *from);

    let mut stream = node.connect(to, ECHO).await.unwrap();
    stream.write_all(b" calls").await.unwrap();
    stream.shutdown().await.unwrap();
    let mut reply = String::new();
    stream.read_to_string(&mut reply).await.unwrap();
    assert_eq!(reply, format!("{from} calls"));
}
