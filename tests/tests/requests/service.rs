//! The service of these tests, and a cluster that runs it.

use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use axum::extract::{DefaultBodyLimit, Path, Request};
use axum::routing::{get, post};
use axum::{BoxError, Router};
use chitchat::http::{self, Client, Server};
use chitchat::testing::{Cluster, ClusterBuilder, for_each_seed};
use chitchat::transport::memory::Conditions;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use tokio::task::{JoinHandle, coop};
use tokio::time::{Instant, sleep, timeout};

pub(crate) const API: &str = "api";
pub(crate) const SERVER: &str = "node-1";
pub(crate) const ROUND_TRIP: Duration = Duration::from_millis(50);
pub(crate) const SECOND: Duration = Duration::from_secs(1);
pub(crate) const MIB: usize = 1 << 20;
static ZEROS: [u8; 64 << 10] = [0; _];

/// Node 0 calls node 1.
pub(crate) struct Pair {
    pub(crate) cluster: Cluster,
    pub(crate) client: Client,
    pub(crate) server: Option<Server>,
    pub(crate) parked: Parked,
}

/// The uploads that the route `/park` has received, and not read.
pub(crate) type Parked = Arc<Mutex<Vec<Body>>>;

/// Runs a test whose client has no connection yet.
pub(crate) fn with_cold_pair(test: impl AsyncFn(Pair)) {
    for_each_seed(1, async |seed| {
        let cluster = start(seed, 2).await;
        let parked = Parked::default();
        let server = cluster.node(1).serve(API, router(&parked)).ok();
        let client = cluster.node(0).http_client(API);

        let test = Box::pin(test(Pair { cluster, client, server, parked }));
        timeout(SECOND * 1_000, test).await.expect("the test does not hang");
    });
}

pub(crate) fn with_pair(test: impl AsyncFn(Pair)) {
    with_cold_pair(async |pair| {
        fetch(&pair.client, request("/hello")).await.unwrap();
        test(pair).await;
    });
}

pub(crate) fn builder(seed: u64, nodes: usize) -> ClusterBuilder {
    ClusterBuilder::new(seed, nodes)
        .transport(|_, transport| transport.with_connections())
        .conditions(Conditions::default().with_latency(ROUND_TRIP / 2..=ROUND_TRIP / 2))
}

pub(crate) async fn start(seed: u64, nodes: usize) -> Cluster {
    let mut cluster = builder(seed, nodes).start().await;
    cluster.until_converged().await;
    cluster
}

pub(crate) fn router(parked: &Parked) -> Router {
    let parked = Arc::clone(parked);
    let park = async move |body: Body| {
        parked.lock().unwrap().push(body);
        std::future::pending::<()>().await;
    };

    Router::new()
        .route("/hello", get(async || "hello"))
        .route("/sleep/{ms}", get(async |Path(ms)| sleep(Duration::from_millis(ms)).await))
        .route("/watch", get(async || silence()))
        .route("/chunks/{count}/{len}", get(async |Path((count, len))| chunks(count, len)))
        .route("/echo", post(async |body: Body| body))
        .route("/count", post(async |body: Bytes| body.len().to_string()))
        .route("/park", post(park))
        .layer(DefaultBodyLimit::disable())
}

/// Returns a body that never has anything to send.
pub(crate) fn silence() -> Body {
    Body::from_stream(stream::pending::<Result<Bytes, Infallible>>())
}

pub(crate) fn chunks(count: usize, len: usize) -> Body {
    let chunk = Bytes::from_static(&ZEROS[..len]);
    Body::from_stream(stream::repeat(Ok::<_, Infallible>(chunk)).take(count))
}

pub(crate) fn large(mib: usize) -> Body {
    chunks(mib * MIB / ZEROS.len(), ZEROS.len())
}

pub(crate) fn request(path: &str) -> Request {
    Request::get(http::uri(SERVER, path).unwrap()).body(Body::empty()).unwrap()
}

pub(crate) fn download(mib: usize) -> Request {
    request(&format!("/chunks/{}/{}", mib * MIB / ZEROS.len(), ZEROS.len()))
}

pub(crate) fn upload(path: &str, body: impl Into<Body>) -> Request {
    Request::post(http::uri(SERVER, path).unwrap()).body(body.into()).unwrap()
}

/// Reads a body, and returns its size.
pub(crate) async fn read(body: Body) -> Result<usize, BoxError> {
    let (mut data, mut len) = (body.into_data_stream(), 0);
    while let Some(chunk) = data.next().await {
        len += chunk?.len();
    }
    Ok(len)
}

/// Returns how many bytes the bodies have without waiting for more.
pub(crate) fn buffered(bodies: impl IntoIterator<Item = Body>) -> usize {
    let buffered = |body: Body| {
        let mut data = body.into_data_stream();
        let next = || coop::unconstrained(data.next()).now_or_never()??.ok();
        std::iter::from_fn(next).map(|chunk| chunk.len()).sum::<usize>()
    };
    bodies.into_iter().map(buffered).sum()
}

pub(crate) async fn text(body: Body) -> String {
    String::from_utf8(to_bytes(body, MIB).await.unwrap().into()).unwrap()
}

/// Sends a request, and returns the size of its response.
pub(crate) fn fetch(
    client: &Client,
    request: Request,
) -> impl Future<Output = Result<usize, BoxError>> + Send + use<> {
    let response = client.request(request);
    async { read(response.await?.into_body()).await }
}

/// Returns the output of a future, and the virtual time that it took.
pub(crate) async fn timed<T>(future: impl Future<Output = T>) -> (T, Duration) {
    let begun = Instant::now();
    (future.await, begun.elapsed())
}

impl Pair {
    /// Starts a request that takes 20 s, and waits until it has arrived.
    pub(crate) async fn bystander(&self) -> JoinHandle<Result<usize, BoxError>> {
        let long = tokio::spawn(fetch(&self.client, request("/sleep/20000")));
        sleep(ROUND_TRIP * 2).await;
        long
    }

    pub(crate) fn streams_opened(&self) -> u64 {
        self.cluster.node(0).stats().streams.opened
    }

    /// Checks that requests with bodies in both directions still work, without delay.
    pub(crate) async fn expect_prompt_calls(&self) {
        let (echoed, took) = timed(fetch(&self.client, upload("/echo", chunks(1, 5_000)))).await;
        assert_eq!(echoed.unwrap(), 5_000);
        assert!(took <= ROUND_TRIP * 2, "{took:?}");
    }
}
