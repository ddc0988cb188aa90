//! Tests of the sharded store, on real sockets.

#[path = "../../sharded_store/drain.rs"]
mod drain;
#[path = "../../sharded_store/handover.rs"]
mod handover;
#[path = "../../sharded_store/store.rs"]
mod store;
#[path = "../../sharded_store/values.rs"]
mod values;

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::http::{Method, StatusCode};
use chitchat::quic::QuicTransport;
use chitchat::tls::{TlsConfig, generate_secret};
use chitchat::{ChitchatConfig, ChitchatHandle};
use chitchat_test_support::detector::TOLERANT_PHI;
use chitchat_test_support::size::quick_or_full;
use chitchat_test_support::wait::{soon, until};
use store::{Node, Store};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use values::{Value, Values};

const NAMES: [&str; 3] = ["a", "b", "c"];

struct Cluster {
    nodes: Vec<Node>,
    log: Arc<Mutex<Vec<String>>>,
}

impl Cluster {
    async fn start(credentials: &[TlsConfig]) -> Cluster {
        let mut cluster = Cluster { nodes: Vec::new(), log: Arc::default() };
        for (name, tls) in NAMES.iter().zip(credentials) {
            cluster.join(name, tls).await;
        }
        cluster
    }

    async fn join(&mut self, name: &str, tls: &TlsConfig) {
        self.join_at(&["127.0.0.1:0"], name, tls).await;
    }

    async fn spawn(&self, listen: &[&str], name: &str, tls: &TlsConfig) -> ChitchatHandle {
        let seeds = self.nodes.first().map(|it| it.gossip.local_addrs()).unwrap_or_default();
        let config = ChitchatConfig::builder("store", name).listen(listen).seeds(seeds);
        let config = config.phi_threshold(TOLERANT_PHI).build().unwrap();
        chitchat::spawn(config, QuicTransport::new(tls.clone())).await.unwrap()
    }

    async fn join_at(&mut self, listen: &[&str], name: &str, tls: &TlsConfig) {
        let gossip = self.spawn(listen, name, tls).await;
        let log = self.log.clone();
        let log = move |line| log.lock().unwrap().push(line);
        self.nodes.push(Node::start(gossip, log).await.unwrap());
        for node in &self.nodes {
            soon("all are ready", node.wait_for_ready_nodes(self.nodes.len())).await.unwrap();
        }
    }

    fn lines(&self, part: &str) -> Vec<String> {
        self.log.lock().unwrap().iter().filter(|line| line.contains(part)).cloned().collect()
    }

    /// A key for which the nodes rank in this order. It needs escaping in a URI.
    fn key_of(&self, order: &[&str]) -> String {
        let mut keys = (0..).map(|number| format!("key/{number} ?%"));
        let owners = |key: &str| self.nodes[0].store.owners(key).into_iter();
        keys.find(|key| owners(key).zip(order).all(|(owner, name)| owner == *name)).unwrap()
    }

    async fn write_and_read(&self, writer: usize, reader: usize, key: &str, value: &str) {
        let put = self.nodes[writer].store.request(Method::PUT, key, value.to_owned().into());
        assert_eq!(put.await.0, StatusCode::NO_CONTENT);
        let (status, body) = self.nodes[reader].store.request(Method::GET, key, "".into()).await;
        assert_eq!((status, &*body), (StatusCode::OK, value.as_bytes()));
    }

    /// Waits until each key is on its owner and on no other node, and then reads it.
    async fn expect_on_owners(&self, expected: &BTreeMap<String, String>) {
        let is_settled = |node: &Node| {
            let is_own = |key: &&String| node.store.owners(key)[0] == node.gossip.id().node_id;
            let mut held = node.store.values().keys();
            // A write that was not confirmed may have been stored too.
            held.retain(|key| expected.contains_key(key));
            held.sort();
            held.iter().eq(expected.keys().filter(is_own))
        };
        soon("each value is on its owner", async {
            while !self.nodes.iter().all(is_settled) {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        })
        .await;

        for (key, value) in expected {
            let reply = self.nodes[0].store.request(Method::GET, key, "".into()).await;
            assert_eq!(reply, (StatusCode::OK, value.clone().into()), "{key}");
        }
    }
}

fn with_secret(secret: &str) -> [TlsConfig; 3] {
    NAMES.map(|_| TlsConfig::from_secret(secret).unwrap())
}

#[tokio::test]
async fn the_owner_names_its_callers_who_reuse_connections_and_move_on_after_a_crash() {
    let mut cluster = Cluster::start(&with_secret(&generate_secret().unwrap())).await;
    let key = cluster.key_of(&["c", "b"]);
    for round in 0..10 {
        cluster.write_and_read(0, 1, &key, &round.to_string()).await;
    }
    assert_eq!(cluster.lines(&format!("c: PUT {key:?} from a")).len(), 10);
    assert_eq!(cluster.lines(&format!("c: GET {key:?} from b")).len(), 10);
    assert_eq!(cluster.nodes[0].gossip.stats().streams.opened, 1);

    cluster.nodes.pop().unwrap().crash().await.unwrap();
    // A write that enters the connection while it closes may have run, and would not move on.
    until("the connection ends", || cluster.nodes[0].gossip.stats().streams.open == 0).await;
    cluster.write_and_read(0, 1, &key, "moved").await;
    assert_eq!(cluster.lines(&format!("b: PUT {key:?} from a")).len(), 1);
}

#[tokio::test]
async fn a_write_moves_on_only_if_it_has_not_run_and_a_read_always_does() {
    let [a, b, _] = with_secret(&generate_secret().unwrap());
    let cluster = Cluster::start(&[a]).await;
    let store = &cluster.nodes[0].store;

    // The owner starts each request, and never finishes one.
    let owner = cluster.spawn(&["127.0.0.1:0"], "b", &b).await;
    let (report_start, mut starts) = mpsc::unbounded_channel();
    let router = Router::new().fallback(async move || {
        report_start.send(()).unwrap();
        pending::<()>().await;
    });
    let server = owner.serve("store", router).unwrap();
    owner.set(store::READY, "true").unwrap();
    soon("both are ready", cluster.nodes[0].wait_for_ready_nodes(2)).await.unwrap();

    let key = cluster.key_of(&["b", "a"]);
    let request = |method| store.request(method, &key, "value".into());
    let interrupt = async {
        for _ in 0..2 {
            soon("a request starts", starts.recv()).await;
        }
        server.drain(Duration::ZERO).await
    };
    let (write, read, _) = tokio::join!(request(Method::PUT), request(Method::GET), interrupt);
    assert_eq!((write.0, read.0), (StatusCode::BAD_GATEWAY, StatusCode::NOT_FOUND));
    assert!(store.values().get(&key).is_none());

    until("the connection ends", || store.gossip.stats().streams.open == 0).await;
    assert_eq!(request(Method::PUT).await.0, StatusCode::NO_CONTENT);
    assert!(store.values().get(&key).is_some());
}

#[tokio::test]
async fn an_ipv4_only_and_an_ipv6_only_node_call_the_same_owner() {
    if std::net::UdpSocket::bind("[::1]:0").is_err() {
        let _ =
            std::io::Write::write_all(&mut std::io::stderr(), b"skipped: this host has no IPv6\n");
        return;
    }
    let [a, b, c] = with_secret(&generate_secret().unwrap());
    let mut cluster = Cluster::start(&[]).await;
    cluster.join_at(&["127.0.0.1:0", "[::1]:0"], "a", &a).await;
    cluster.join_at(&["127.0.0.1:0"], "b", &b).await;
    cluster.join_at(&["[::1]:0"], "c", &c).await;

    let key = cluster.key_of(&["a"]);
    cluster.write_and_read(1, 2, &key, "value").await;
    assert_eq!(cluster.lines(&format!("a: PUT {key:?} from b")).len(), 1);
    assert_eq!(cluster.lines(&format!("a: GET {key:?} from c")).len(), 1);
    cluster.write_and_read(0, 0, &cluster.key_of(&["c"]), "value").await;
    assert_eq!(cluster.lines("trying the next node"), [""; 0]);
}

#[tokio::test]
async fn a_key_or_value_that_fits_no_request_is_rejected_by_every_node() {
    let cluster = Cluster::start(&with_secret(&generate_secret().unwrap())).await;
    for (key, expected) in [("", 400), (&"?".repeat((4 << 10) + 1), 414)] {
        for node in &cluster.nodes {
            assert_eq!(node.store.request(Method::PUT, key, "".into()).await.0, expected);
        }
    }
    for node in &cluster.nodes {
        let too_large = vec![0; (2 << 20) + 1].into();
        assert_eq!(node.store.request(Method::PUT, "k", too_large).await.0, 413);
    }
    for key in [".", "..", "../keys/k", "%2e", &"?".repeat(4 << 10)] {
        cluster.write_and_read(0, 1, key, &"v".repeat(100_000)).await;
    }
    assert_eq!(cluster.lines("trying the next node"), [""; 0]);
}

/// Writes to a node until its server stops, like a peer with an outdated view. Returns the writes
/// that were confirmed.
async fn write_until_stopped(from: &Store, to: &str) -> Vec<(String, String)> {
    let to = to.into();
    let mut confirmed = Vec::new();
    loop {
        let key = format!("late-{to}-{}", confirmed.len());
        let path = format!("/local/{key}");
        match from.send(&to, Method::PUT, &path, "late".into()).await {
            Ok((StatusCode::NO_CONTENT, _)) => confirmed.push((key, "late".to_owned())),
            _ => return confirmed,
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test]
async fn a_rolling_restart_loses_no_value() {
    let credentials = with_secret(&generate_secret().unwrap());
    let mut cluster = Cluster::start(&credentials).await;
    let mut expected = BTreeMap::new();
    for number in 0..30 {
        let (key, value) = (format!("key/{number} ?%"), number.to_string());
        cluster.write_and_read(0, 1, &key, &value).await;
        expected.insert(key, value);
    }

    for (name, tls) in NAMES.iter().zip(&credentials).take(quick_or_full(2, NAMES.len())) {
        let leaving = cluster.nodes.remove(0);
        assert!(!leaving.store.values().keys().is_empty());
        let writes = write_until_stopped(&cluster.nodes[0].store, name);
        let (left, late) = tokio::join!(Box::pin(leaving.leave()), soon("the stop", writes));
        left.unwrap();
        expected.extend(late);
        cluster.expect_on_owners(&expected).await;

        cluster.join(name, tls).await;
        cluster.expect_on_owners(&expected).await;
    }
    assert_eq!(cluster.lines("are lost"), [""; 0]);
}

#[tokio::test]
async fn a_write_to_a_former_owner_is_handed_over() {
    let cluster = Cluster::start(&with_secret(&generate_secret().unwrap())).await;
    let key = cluster.key_of(&["c"]);
    cluster.write_and_read(0, 0, &key, "old").await;
    cluster.nodes[1].store.values().write(&key, "new".into());
    cluster.expect_on_owners(&[(key, "new".to_owned())].into()).await;
}

#[test]
fn a_handover_replaces_no_newer_value_and_blocks_no_later_write() {
    let mut values = Values::default();
    values.write("k", "new".into());
    values.merge("k", Value { version: 1, bytes: "old".into() });
    assert_eq!(values.get("k").unwrap().bytes, "new");

    values.merge("k", Value { version: u128::MAX / 2, bytes: "from a fast clock".into() });
    values.write("k", "latest".into());
    assert_eq!(values.get("k").unwrap().bytes, "latest");
}

#[test]
fn a_value_that_is_handed_back_during_its_handover_is_kept() {
    let mut values = Values::default();
    values.write("k", "value".into());
    let sent = values.get("k").unwrap();
    values.merge("k", Value { version: sent.version, bytes: sent.bytes.clone() });
    values.release("k", &sent);

    let kept = values.get("k").unwrap();
    values.release("k", &kept);
    assert!(values.get("k").is_none());
}

/// Steady requests from one node to each node that is ready. None is retried.
struct Load {
    rounds: watch::Receiver<u64>,
    task: JoinHandle<()>,
}

impl Load {
    fn start(store: Arc<Store>) -> Load {
        let (counter, rounds) = watch::channel(0);
        let task = tokio::spawn(async move {
            for round in (0..).take_while(|round| counter.send(*round).is_ok()) {
                let path = format!("/keys/{round}");
                for to in store.owners("any") {
                    let reply = store.send(&to, Method::PUT, &path, "value".into()).await;
                    assert_eq!(reply.unwrap(), (StatusCode::NO_CONTENT, "".into()));
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        });
        Load { rounds, task }
    }

    async fn stop(self) {
        drop(self.rounds);
        self.task.await.expect("no request fails");
    }
}

async fn wait_for_whole_round(loads: &mut [Load]) {
    for load in loads {
        let due = *load.rounds.borrow() + 2;
        soon("a round of requests", load.rounds.wait_for(|rounds| *rounds >= due))
            .await
            .expect("no request fails");
    }
}

#[tokio::test]
async fn no_request_fails_while_each_node_leaves_and_returns_and_the_secret_is_replaced() {
    let [old, new] = [(); 2].map(|()| generate_secret().unwrap());
    let credentials = with_secret(&old);
    let mut cluster = Cluster::start(&credentials).await;
    let mut loads: Vec<_> = cluster.nodes.iter().map(|it| Load::start(it.store.clone())).collect();
    for (name, tls) in NAMES.iter().zip(&credentials).take(quick_or_full(1, NAMES.len())) {
        wait_for_whole_round(&mut loads).await;
        // A node's own requests cannot outlive it.
        loads.remove(0).stop().await;
        cluster.nodes.remove(0).leave().await.unwrap();
        cluster.join(name, tls).await;
        loads.push(Load::start(cluster.nodes[2].store.clone()));
    }
    for secrets in [format!("{old},{new}"), format!("{new},{old}"), new] {
        for tls in &credentials {
            tls.reconfigure(TlsConfig::builder().secret(&secrets)).unwrap();
            wait_for_whole_round(&mut loads).await;
        }
        // As in any rotation, gossip must finish a step before the next begins. Otherwise a node
        // drops a member whose state is still signed under the old secret.
        let identity = credentials[0].bind("store", "a").unwrap().current();
        let is_done = |state: &chitchat::NodeState| {
            state.certificate().is_some_and(|it| {
                it.trust_anchors.keys().eq(identity.trust_anchors().keys())
                    && it.issuer.as_deref() == identity.issuer()
            })
        };
        soon("all have the new certificates", async {
            while !cluster.nodes.iter().all(|it| it.gossip.snapshot().nodes().all(|it| is_done(it)))
            {
                wait_for_whole_round(&mut loads).await;
            }
        })
        .await;
    }
    for load in loads {
        load.stop().await;
    }
    for name in NAMES {
        assert!(!cluster.lines(&format!("{name}: PUT")).is_empty());
    }
    // Nor did a node have to retry what it forwarded.
    assert_eq!(cluster.lines("trying the next node"), [""; 0]);
}
