//! Tests of the sharded store, on real sockets.

#[path = "../../sharded_store/https.rs"]
mod https;
#[path = "../../sharded_store/store.rs"]
mod store;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use axum::body::Body;
use axum::http::{Method, Request, StatusCode};
use chitchat::tls::{ClusterCa, IssueOptions, TlsConfig, generate_secret};
use store::Node;

const NAMES: [&str; 3] = ["a", "b", "c"];

struct Cluster {
    nodes: Vec<Node>,
    log: Arc<Mutex<Vec<String>>>,
}

impl Cluster {
    async fn start(credentials: &[TlsConfig]) -> Cluster {
        let mut cluster = Cluster { nodes: Vec::new(), log: Arc::default() };
        for (name, tls) in NAMES.iter().zip(credentials) {
            let seeds = cluster.nodes.first().map(|it| it.gossip.local_addrs()).unwrap_or_default();
            let log = cluster.log.clone();
            let log = move |line| log.lock().unwrap().push(line);
            cluster.nodes.push(Node::start(name, seeds, tls.clone(), log).await.unwrap());
        }
        for node in &cluster.nodes {
            node.wait_for_endpoints(credentials.len()).await.unwrap();
        }
        cluster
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
        self.nodes[node].gossip.get("endpoint").unwrap().parse().unwrap()
    }

    async fn write_and_read(&self, writer: usize, reader: usize, key: &str, value: &str) {
        let put = self.nodes[writer].store.request(Method::PUT, key, value.to_owned().into());
        assert_eq!(put.await.0, StatusCode::NO_CONTENT);
        let (status, body) = self.nodes[reader].store.request(Method::GET, key, "".into()).await;
        assert_eq!((status, &*body), (StatusCode::OK, value.as_bytes()));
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
    let taken = cluster.endpoint(1).to_string();
    cluster.nodes[2].gossip.set("endpoint", &*taken).unwrap();
    let mut seen = cluster.nodes[0]
        .gossip
        .watch(|snapshot| snapshot.node("c").and_then(|c| c.get("endpoint")).map(str::to_owned));
    seen.wait_for(|endpoint| endpoint.as_ref() == Some(&taken)).await.unwrap();
    cluster.write_and_read(0, 0, &key, "value").await;
    assert_eq!(cluster.lines("chitchat://store/b is of another node").len(), 2);
    assert_eq!(cluster.lines(" from "), [""; 0]);
}

#[tokio::test]
async fn no_request_fails_while_the_secret_is_replaced() {
    let [old, new] = [(); 2].map(|()| generate_secret().unwrap());
    let credentials = with_secret(&old);
    let cluster = Cluster::start(&credentials).await;
    let keys = NAMES.map(|name| cluster.key_of(&[name]));
    let requests = async || {
        for (key, writer) in keys.iter().flat_map(|key| (0..3).map(move |node| (key, node))) {
            cluster.write_and_read(writer, (writer + 1) % 3, key, "value").await;
        }
    };
    for secrets in [format!("{old},{new}"), format!("{new},{old}"), new] {
        for tls in &credentials {
            let reload = async {
                tokio::task::yield_now().await;
                tls.reconfigure(TlsConfig::builder().secret(&secrets)).unwrap();
            };
            tokio::join!(requests(), reload);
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
        while !cluster.nodes.iter().all(|it| it.gossip.snapshot().nodes().all(|it| is_done(it))) {
            requests().await;
        }
    }
    requests().await;
    assert_eq!(cluster.lines("trying the next node"), [""; 0]);
}

#[tokio::test]
async fn a_revoked_client_is_rejected_on_its_open_connection() {
    let ca = ClusterCa::generate("store").unwrap();
    let [server, client] = ["a", "client"].map(|name| ca.issue(name).unwrap());
    let tls = server.tls_config().unwrap();
    let cluster = Cluster::start(std::slice::from_ref(&tls)).await;
    let peers = https::Peers::new(client.tls_config().unwrap().bind("store", "client").unwrap());
    let get = async || {
        let request = Request::get(format!("https://{}/keys/k", cluster.endpoint(0)));
        peers.send(&cluster.nodes[0].gossip.id().node_id, request.body(Body::empty())?).await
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
async fn curl_is_served_with_the_files_of_a_node_and_not_without() {
    let ca = ClusterCa::generate("store").unwrap();
    // curl verifies a host name, so the server's certificate needs one besides its URI.
    let options = IssueOptions::new("a").sans(["chitchat://store/a", "DNS:a.example.org"]);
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
