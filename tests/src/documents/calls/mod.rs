//! Runs the recipes of `docs/calls.md` for a port of one's own. Those for streams run in the tests `net`.

mod client;
mod client_cache;
mod endpoints;
mod grpc;
mod quic;
mod server;
mod who_am_i;

use std::net::{SocketAddr, TcpListener};
use std::process::Command;
use std::sync::Arc;

use axum::http::StatusCode;
use axum::routing::get;
use axum::{Extension, Router};
use axum_server::Handle;
use chitchat::testing::NodeStateBuilder;
use chitchat::tls::{ClusterCa, IssueOptions, NodeTls, PeerIdentity, TlsConfig, generate_secret};
use chitchat_test_support::process::output;
use client::http_client;
use client_cache::ClientCache;
use grpc::grpc_channel;

/// The credentials of the nodes "client" and "server".
struct Pair {
    secret: String,
    tls: [TlsConfig; 2],
    client: NodeTls,
    server: NodeTls,
}

impl Pair {
    fn new() -> Pair {
        let secret = generate_secret().unwrap();
        let tls = [(); 2].map(|()| TlsConfig::from_secret(&secret).unwrap());
        let client = tls[0].bind("c", "client").unwrap();
        let server = tls[1].bind("c", "server").unwrap();
        Pair { secret, tls, client, server }
    }

    async fn rotate_secret(&self, mut after_reload: impl AsyncFnMut()) {
        let old = &self.secret;
        let new = generate_secret().unwrap();
        for secrets in [format!("{old},{new}"), format!("{new},{old}"), new] {
            for tls in self.tls.iter().rev() {
                tls.reconfigure(TlsConfig::builder().secret(&secrets)).unwrap();
                after_reload().await;
            }
        }
    }
}

fn router() -> Router {
    let name_caller = async |caller: Extension<PeerIdentity>| caller.node_id.to_string();
    tonic::service::Routes::new(who_am_i::Service).into_axum_router().route("/", get(name_caller))
}

fn serve(identity: &NodeTls) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let addr = listener.local_addr().unwrap();
    tokio::spawn(server::serve(listener, identity.clone(), router(), Handle::new()));
    addr
}

#[tokio::test]
async fn a_rotation_fails_a_kept_channel_but_none_from_the_cache() {
    let pair = Pair::new();
    let addr = serve(&pair.server);
    let connect = |identity: &NodeTls| grpc_channel(identity, "server", format!("https://{addr}"));
    let kept = connect(&pair.client).unwrap();
    assert_eq!(who_am_i::call(kept.clone()).await.unwrap(), "client");

    let mut cache = ClientCache::new(pair.client.clone());
    pair.rotate_secret(async || {
        let channel = cache.get(&"server".into(), addr, connect).unwrap();
        assert_eq!(who_am_i::call(channel).await.unwrap(), "client");
    })
    .await;

    let status = who_am_i::call(kept.clone()).await.unwrap_err();
    assert_eq!(status.code(), tonic::Code::PermissionDenied, "{status:?}");
    // The server closes that connection, so the channel recovers.
    let recovered = async { while who_am_i::call(kept.clone()).await.is_err() {} };
    tokio::time::timeout(std::time::Duration::from_secs(60), recovered).await.unwrap();
}

#[tokio::test]
async fn a_call_that_reaches_another_node_blames_the_address() {
    let pair = Pair::new();
    let url = format!("https://{}", serve(&pair.server));
    let http = http_client(&pair.client, "other").unwrap().get(&url).send().await;
    let grpc = who_am_i::call(grpc_channel(&pair.client, "other", url).unwrap()).await;
    for error in [format!("{:?}", http.unwrap_err()), format!("{:?}", grpc.unwrap_err())] {
        assert!(error.contains("a stale address"), "{error}");
    }
}

#[tokio::test]
async fn no_client_speaks_plain_http() {
    let identity = Pair::new().client;
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let anyone = identity.authorize_client(identity.current().chain()).unwrap();
    let service = router().layer(Extension(anyone)).into_make_service();
    tokio::spawn(axum_server::from_tcp(listener).unwrap().serve(service));
    let plain = tonic::transport::Endpoint::from_shared(url.clone()).unwrap().connect_lazy();
    who_am_i::call(plain).await.unwrap();

    http_client(&identity, "server").unwrap().get(&url).send().await.unwrap_err();
    who_am_i::call(grpc_channel(&identity, "server", url).unwrap()).await.unwrap_err();
}

#[test]
fn the_mistakes_that_the_recipes_warn_of_fail_when_run() {
    let tls = || Pair::new().client.client_config("server", &["http/1.1"]).unwrap();
    reqwest::Client::builder().tls_backend_preconfigured(Arc::new(tls())).build().unwrap_err();
    let build = || hyper_rustls::HttpsConnectorBuilder::new().with_tls_config(tls());
    assert!(std::panic::catch_unwind(build).is_err());
}

#[tokio::test]
async fn quinn_connects_to_the_named_node_which_knows_its_caller_until_the_secret_is_dropped() {
    let pair = Pair::new();
    let any_port = "127.0.0.1:0".parse().unwrap();
    let server = quinn::Endpoint::server(quic::server(&pair.server).unwrap(), any_port).unwrap();
    let client = quinn::Endpoint::client(any_port).unwrap();
    let connect = async |node_id| {
        let config = quic::client(&pair.client, node_id).unwrap();
        let dialled = client.connect_with(config, server.local_addr().unwrap(), "any").unwrap();
        tokio::try_join!(dialled, async { server.accept().await.unwrap().await })
    };
    let (_dialled, accepted) = connect("server").await.unwrap();
    assert_eq!(&*quic::caller(&pair.server, &accepted).unwrap().node_id, "client");
    pair.rotate_secret(async || {}).await;
    assert_eq!(quic::caller(&pair.server, &accepted), None);
    let error = connect("other").await.unwrap_err().to_string();
    assert!(error.contains("issued to another node"), "{error}");
}

#[tokio::test]
async fn a_revoked_client_is_rejected_on_its_open_connection() {
    let ca = ClusterCa::generate("c").unwrap();
    let [server, client] = ["server", "client"].map(|name| ca.issue(name).unwrap());
    let tls = server.tls_config().unwrap();
    let url = format!("https://{}", serve(&tls.bind("c", "server").unwrap()));
    let identity = client.tls_config().unwrap().bind("c", "client").unwrap();
    let http = http_client(&identity, "server").unwrap();
    let get = async || {
        let response = http.get(&url).send().await?;
        reqwest::Result::Ok((response.status(), response.bytes().await?))
    };
    assert_eq!(get().await.unwrap(), (StatusCode::OK, "client".into()));
    // Lets the connection return to its pool.
    tokio::task::yield_now().await;

    let list = ca.revoke(&[&client]).unwrap();
    tls.reconfigure(server.tls_config_builder().crls([list.der().clone()])).unwrap();
    let (status, reason) = get().await.unwrap();
    assert_eq!(status, StatusCode::FORBIDDEN);
    assert!(String::from_utf8_lossy(&reason).contains("has been revoked"), "{reason:?}");
    assert!(get().await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[cfg_attr(windows, ignore = "the curl of Windows reads no keys from PEM files")]
async fn curl_is_served_with_the_files_of_a_node_and_not_without() {
    let ca = ClusterCa::generate("c").unwrap();
    // curl verifies a host name, so the server's certificate needs one besides its URI.
    let server = ca.issue_with(IssueOptions::new("a").hosts(["a.example.org"])).unwrap();
    let addr = serve(&server.tls_config().unwrap().bind("c", "a").unwrap());
    let folder = tempfile::tempdir().unwrap();
    let files = ca.issue("b").unwrap().write_pem_files(folder.path()).unwrap();
    let curl = |has_certificate: bool| {
        let mut curl = Command::new("curl");
        curl.args(["--disable", "--silent", "--show-error", "--fail", "--noproxy", "*"]);
        curl.arg("--connect-to").arg(format!("::{addr}"));
        curl.arg("--cacert").arg(&files.ca).arg("https://a.example.org/");
        if has_certificate {
            curl.arg("--cert").arg(&files.cert).arg("--key").arg(&files.key);
        }
        output(&mut curl)
    };

    let Ok(served) = curl(true) else {
        let _ = std::io::Write::write_all(&mut std::io::stderr(), b"skipped: curl is missing\n");
        return;
    };
    assert_eq!(served.stdout, b"b", "{served:?}");
    assert!(!curl(false).unwrap().status.success());
}

#[test]
fn a_node_with_a_port_has_an_endpoint_at_each_address() {
    let addrs = ["10.0.0.1:7280", "[fd00::1]:7280"].map(|addr| addr.parse().unwrap());
    let node = || NodeStateBuilder::new("a").advertise(addrs);
    assert_eq!(endpoints::endpoints(&node().build()), []);

    let found = endpoints::endpoints(&node().key_values([("port", "80")]).build());
    assert_eq!(found, addrs.map(|addr: SocketAddr| SocketAddr::new(addr.ip(), 80)));
}
