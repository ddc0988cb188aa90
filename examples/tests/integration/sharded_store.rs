//! Tests of the sharded store, on real sockets.

#[path = "../../sharded_store/client.rs"]
mod client;
#[path = "../../sharded_store/client_cache.rs"]
mod client_cache;
#[path = "../../sharded_store/drain.rs"]
mod drain;
#[path = "../../sharded_store/endpoints.rs"]
mod endpoints;
#[path = "../../sharded_store/handover.rs"]
mod handover;
#[path = "../../sharded_store/server.rs"]
mod server;
#[path = "../../sharded_store/store.rs"]
mod store;
#[path = "../../sharded_store/values.rs"]
mod values;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::http::{Method, StatusCode};
use chitchat::ChitchatConfig;
use chitchat::tls::{ClusterCa, IssueOptions, TlsConfig, generate_secret};
use chitchat_test_support::detector::TOLERANT_PHI;
use chitchat_test_support::wait::soon;
use store::{CLUSTER, Node, Store};
use tokio::sync::watch;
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

    async fn join_at(&mut self, listen: &[&str], name: &str, tls: &TlsConfig) {
        let seeds = self.nodes.first().map(|it| it.gossip.local_addrs()).unwrap_or_default();
        let config = ChitchatConfig::builder(CLUSTER, name).listen(listen).seeds(seeds);
        let config = config.phi_threshold(TOLERANT_PHI).build().unwrap();
        let log = self.log.clone();
        let log = move |line| log.lock().unwrap().push(line);
        self.nodes.push(Node::start(config, tls.clone(), log).await.unwrap());
        for node in &self.nodes {
            soon("all endpoints", node.wait_for_endpoints(self.nodes.len())).await.unwrap();
        }
    }

    fn lines(&self, part: &str) -> Vec<String> {
        self.log.lock().unwrap().iter().filter(|line| line.contains(part)).cloned().collect()
    }

    /// A key for which the nodes rank in this order. It needs escaping in a URI.
    fn key_of(&self, order: &[&str]) -> String {
        let mut keys = (0..).map(|number| format!("key/{number} ?%"));
        let owners = |key: &str| self.nodes[0].store.owners(key).into_iter().map(|it| it.0);
        keys.find(|key| owners(key).zip(order).all(|(owner, name)| owner == *name)).unwrap()
    }

    fn endpoint(&self, node: usize) -> SocketAddr {
        endpoints::endpoints(self.nodes[node].gossip.snapshot().self_state().unwrap())[0]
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
            let is_own = |key: &&String| node.store.owners(key)[0].0 == node.gossip.id().node_id;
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
    let writes = cluster.lines(&format!("c: PUT {key:?} from \"a\" at "));
    assert_eq!(writes.len(), 10);
    // A connection can return to its pool just after the next request has opened a second one.
    assert!(writes.iter().collect::<BTreeSet<_>>().len() <= 3, "{writes:#?}");
    assert_eq!(cluster.lines(&format!("c: GET {key:?} from \"b\"")).len(), 10);

    cluster.nodes.pop().unwrap().crash().await.unwrap();
    cluster.write_and_read(0, 1, &key, "moved").await;
    assert_eq!(cluster.lines(&format!("b: PUT {key:?} from \"a\"")).len(), 1);
}

#[tokio::test]
async fn a_node_at_the_endpoint_of_another_gets_no_request_and_the_next_one_is_tried() {
    let cluster = Cluster::start(&with_secret(&generate_secret().unwrap())).await;
    let key = cluster.key_of(&["c", "a"]);
    let taken = cluster.endpoint(1).port().to_string();
    cluster.nodes[2].gossip.set("port", &*taken).unwrap();
    let mut seen = cluster.nodes[0]
        .gossip
        .watch(|snapshot| snapshot.node("c").and_then(|c| c.get("port")).map(str::to_owned));
    soon("the new port", seen.wait_for(|port| port.as_ref() == Some(&taken))).await.unwrap();
    cluster.write_and_read(0, 0, &key, "value").await;
    let failures = cluster.lines("trying the next node");
    assert_eq!(failures.len(), 2);
    assert!(failures.iter().all(|it| it.contains("issued to another node (chitchat://store/b)")));
    assert_eq!(cluster.lines(" from "), [""; 0]);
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
    assert_eq!(cluster.lines(&format!("a: PUT {key:?} from \"b\" at 127.0.0.1:")).len(), 1);
    assert_eq!(cluster.lines(&format!("a: GET {key:?} from \"c\" at [::1]:")).len(), 1);
    cluster.write_and_read(0, 0, &cluster.key_of(&["c"]), "value").await;
    assert_eq!(cluster.lines("trying the next node"), [""; 0]);
}

#[tokio::test]
async fn the_next_endpoint_of_a_node_is_tried_if_one_fails() {
    let cluster = Cluster::start(&with_secret(&generate_secret().unwrap())).await;
    let (to, endpoints) = ("c".into(), [cluster.endpoint(1), cluster.endpoint(2)]);
    let put = cluster.nodes[0].store.send(&to, &endpoints, Method::PUT, "/local/k", "".into());
    assert_eq!(put.await.unwrap().0, StatusCode::NO_CONTENT);
    assert_eq!(cluster.lines("c: PUT").len(), 1);
}

#[tokio::test]
async fn a_key_or_value_that_fits_no_request_is_rejected_by_every_node() {
    let cluster = Cluster::start(&with_secret(&generate_secret().unwrap())).await;
    for (key, expected) in [("", 400), (".", 400), ("..", 400), (&"?".repeat(30_000), 414)] {
        for node in &cluster.nodes {
            assert_eq!(node.store.request(Method::PUT, key, "".into()).await.0, expected);
        }
    }
    for node in &cluster.nodes {
        let too_large = vec![0; (2 << 20) + 1].into();
        assert_eq!(node.store.request(Method::PUT, "k", too_large).await.0, 413);
    }
    for key in ["../keys/k", "%2e", &"?".repeat(16 << 10)] {
        cluster.write_and_read(0, 1, key, &"v".repeat(100_000)).await;
    }
}

/// Writes to a node until its server stops, like a peer with an outdated view. Returns the writes
/// that were confirmed.
async fn write_until_stopped(
    from: &Store,
    to: &str,
    endpoint: SocketAddr,
) -> Vec<(String, String)> {
    let (to, endpoints) = (to.into(), [endpoint]);
    let mut confirmed = Vec::new();
    loop {
        let key = format!("late-{to}-{}", confirmed.len());
        let path = format!("/local/{key}");
        match from.send(&to, &endpoints, Method::PUT, &path, "late".into()).await {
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

    for (name, tls) in NAMES.iter().zip(&credentials) {
        let endpoint = cluster.endpoint(0);
        let leaving = cluster.nodes.remove(0);
        assert!(!leaving.store.values().keys().is_empty());
        let writes = write_until_stopped(&cluster.nodes[0].store, name, endpoint);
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

/// Steady requests from one node to each endpoint that it knows. None is retried.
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
                for (to, endpoints) in store.owners("any") {
                    let reply =
                        store.send(&to, &endpoints, Method::PUT, &path, "value".into()).await;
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
    for (name, tls) in NAMES.iter().zip(&credentials) {
        wait_for_whole_round(&mut loads).await;
        cluster.nodes.remove(0).leave().await.unwrap();
        loads.remove(0).stop().await;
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

#[tokio::test]
async fn a_revoked_client_is_rejected_on_its_open_connection() {
    let ca = ClusterCa::generate("store").unwrap();
    let [server, client] = ["a", "client"].map(|name| ca.issue(name).unwrap());
    let tls = server.tls_config().unwrap();
    let cluster = Cluster::start(std::slice::from_ref(&tls)).await;
    let identity = client.tls_config().unwrap().bind("store", "client").unwrap();
    let http = client::http_client(&identity, "a").unwrap();
    let get = async || {
        let response = http.get(format!("https://{}/keys/k", cluster.endpoint(0))).send().await?;
        reqwest::Result::Ok((response.status(), response.bytes().await?))
    };
    assert_eq!(get().await.unwrap().0, StatusCode::NOT_FOUND);
    // Lets the connection return to its pool.
    tokio::task::yield_now().await;
    let list = ca.revoke(&[&client]).unwrap();
    tls.reconfigure(server.tls_config_builder().crls([list.der().clone()])).unwrap();
    let (status, reason) = get().await.unwrap();
    assert_eq!(status, StatusCode::FORBIDDEN);
    assert!(String::from_utf8_lossy(&reason).contains("has been revoked"), "{reason:?}");
    assert!(get().await.is_err());
}

#[tokio::test]
#[cfg_attr(windows, ignore = "the curl of Windows reads no keys from PEM files")]
async fn curl_is_served_with_the_files_of_a_node_and_not_without() {
    let ca = ClusterCa::generate("store").unwrap();
    // curl verifies a host name, so the server's certificate needs one besides its URI.
    let options = IssueOptions::new("a").hosts(["a.example.org"]);
    let cluster = Cluster::start(&[ca.issue_with(options).unwrap().tls_config().unwrap()]).await;
    let folder = tempfile::tempdir().unwrap();
    let files = ca.issue("b").unwrap().write_pem_files(folder.path()).unwrap();
    let curl = |has_certificate: bool| {
        let mut curl = tokio::process::Command::new("curl");
        curl.args(["--disable", "--silent", "--show-error", "--fail", "--noproxy", "*"]);
        curl.arg("--connect-to").arg(format!("::{}", cluster.endpoint(0)));
        curl.arg("--cacert").arg(&files.ca).arg("https://a.example.org/local/k");
        if has_certificate {
            curl.arg("--cert").arg(&files.cert).arg("--key").arg(&files.key);
        }
        curl.output()
    };
    cluster.write_and_read(0, 0, "k", "value").await;
    let Ok(served) = curl(true).await else {
        let _ = std::io::Write::write_all(&mut std::io::stderr(), b"skipped: curl is missing\n");
        return;
    };
    assert_eq!(served.stdout, b"value", "{served:?}");
    assert!(!curl(false).await.unwrap().status.success());
    assert_eq!(cluster.lines("GET").len(), 1);
    assert_eq!(cluster.lines("a: GET \"k\" from \"b\"").len(), 1);
}
