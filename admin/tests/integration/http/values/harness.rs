//! A cluster of readers and servers in virtual time, and a client that records its lists.

use std::net::SocketAddr;
use std::ops::Range;
use std::pin::pin;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::http::Request;
use chitchat::__internal::mark_stored_peers;
use chitchat::transport::memory::{Conditions, MemoryNetwork};
use chitchat::{ChitchatConfig, ChitchatHandle};
use chitchat_admin::api::Values;
use chitchat_admin::{Access, router_with};
use futures_util::{Stream, StreamExt as _};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tower::ServiceExt as _;

/// The gossip interval.
pub(super) const T: Duration = Duration::from_millis(500);
/// A wait fails after this virtual time.
const LIMIT: Duration = Duration::from_mins(2);

/// Nodes that are named after their index. The readers come first.
pub(super) struct Cluster {
    pub(super) network: MemoryNetwork,
    pub(super) nodes: Vec<ChitchatHandle>,
    pub(super) servers: Range<usize>,
}

impl Cluster {
    /// Each server has the keys `service/web` and `role`. With a `ttl`, it renews them like `hold`.
    pub(super) async fn start(
        seed: u64,
        readers: usize,
        servers: usize,
        ttl: Option<Duration>,
    ) -> Cluster {
        let network = MemoryNetwork::new(seed);
        let latency = Duration::from_millis(1)..=Duration::from_millis(20);
        network.set_conditions(Conditions::default().with_latency(latency));

        let servers = readers..readers + servers;
        let mut cluster = Cluster { network, nodes: Vec::new(), servers: servers.clone() };
        for index in 0..servers.end {
            let node = cluster.spawn(index, seed, &[addr(0), addr(servers.end - 1)]).await;
            if servers.contains(&index) {
                tokio::spawn(serve(node.clone(), ttl));
            }
            cluster.nodes.push(node);
            // The nodes' rounds and renewals must not coincide.
            sleep(T * 7 / 10).await;
        }
        sleep(T * 30).await;
        cluster
    }

    async fn spawn(&self, index: usize, seed: u64, seeds: &[SocketAddr]) -> ChitchatHandle {
        let config = ChitchatConfig::builder("test", index.to_string())
            .listen([addr(index)])
            .seeds(seeds)
            .gossip_interval(T)
            .tokio_clock()
            .random_seed(seed * 100 + index as u64)
            .build();
        let config = config.expect("the configuration is valid");
        chitchat::spawn(config, self.network.transport()).await.expect("the node starts")
    }

    /// Starts node 0 again after it has stopped, like an agent that has stored all other nodes.
    pub(super) async fn restart_first(&mut self, seed: u64, configured: &[SocketAddr]) {
        let stored = Vec::from_iter((1..self.nodes.len()).map(addr));
        let node = self.spawn(0, seed, &[configured, &stored].concat()).await;

        let texts = |addrs: &[SocketAddr]| Vec::from_iter(addrs.iter().map(ToString::to_string));
        mark_stored_peers(&node, &texts(&stored), &texts(configured));
        self.nodes[0] = node;
    }

    pub(super) fn app(&self, index: usize) -> Router {
        router_with(self.nodes[index].clone(), Access::full())
    }

    pub(super) async fn reader(&self, index: usize, query: &str) -> Reader {
        Reader::open(&self.app(index), &format!("&prefix=service/{query}")).await
    }

    /// Partitions these nodes from all others.
    pub(super) fn cut_off(&self, nodes: Range<usize>) {
        let others = (0..self.nodes.len()).filter(|index| !nodes.contains(index));
        let others = Vec::from_iter(others.map(addr));
        self.network.partition(&Vec::from_iter(nodes.map(addr)), &others);
    }
}

pub(super) fn addr(index: usize) -> SocketAddr {
    ([10, 0, 0, u8::try_from(index + 1).expect("a small cluster")], 7280).into()
}

async fn serve(node: ChitchatHandle, ttl: Option<Duration>) -> Result<(), chitchat::Error> {
    let Some(ttl) = ttl else {
        return node.set_many([("service/web", "up"), ("role", "web")]).map(drop);
    };
    loop {
        node.set_with_ttl("role", "web", ttl)?;
        node.set_with_ttl("service/web", "up", ttl)?;
        sleep(ttl / 3).await;
    }
}

/// The nodes in a list, such as `1 2 stale`.
pub(super) fn summary(list: &Values) -> String {
    let nodes = list.values.iter().map(|entry| entry.node_id.as_str());
    Vec::from_iter(nodes.chain(list.stale.then_some("stale"))).join(" ")
}

/// The lists of a stream, until it ends.
pub(super) async fn stream(app: Router, query: &str) -> impl Stream<Item = Values> + use<> {
    let request = Request::get(format!("/v1/values?watch=true{query}")).body(Body::empty());
    let response = app.oneshot(request.expect("a request")).await.expect("a response");
    assert_eq!(response.headers()["content-type"], "application/x-ndjson");

    // Each of these small lists arrives in one part.
    response.into_body().into_data_stream().filter_map(async |line| {
        let line = line.ok().filter(|line| line != "\n")?;
        Some(serde_json::from_slice(&line).expect("a list"))
    })
}

/// A client of a stream.
pub(super) struct Reader(watch::Receiver<Vec<(Instant, Values)>>);

impl Reader {
    /// Waits for the first list.
    pub(super) async fn open(app: &Router, query: &str) -> Reader {
        let received = stream(app.clone(), query).await;
        let (sender, mut lists) = watch::channel(Vec::new());
        tokio::spawn(async move {
            let mut received = pin!(received);
            while let Some(list) = received.next().await {
                sender.send_modify(|lists| lists.push((Instant::now(), list)));
            }
        });
        timeout(LIMIT, lists.changed()).await.expect("a first list").expect("a stream");
        Reader(lists)
    }

    pub(super) fn lists(&self) -> Vec<(Instant, Values)> {
        self.0.borrow().clone()
    }

    /// The [`summary`] of each list so far.
    pub(super) fn history(&self) -> Vec<String> {
        self.0.borrow().iter().map(|(_, list)| summary(list)).collect()
    }

    /// Waits until the latest list has this [`summary`], and returns when it has arrived.
    pub(super) async fn until(&self, expected: &str) -> Instant {
        let mut lists = self.0.clone();
        let arrival = lists.wait_for(|lists| summary(&lists[lists.len() - 1].1) == expected);
        match timeout(LIMIT, arrival).await {
            Ok(Ok(lists)) => lists[lists.len() - 1].0,
            _ => panic!("no list {expected:?} after {:?}", self.history()),
        }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.0.has_changed().is_err()
    }
}
