//! Runs the recipes of `docs/calls.md`. Those for HTTP, and the guide's for leaving, are modules of
//! the example `sharded_store`, whose tests run them in a cluster.

#[path = "../../../../examples/sharded_store/client.rs"]
mod client;
#[path = "../../../../examples/sharded_store/client_cache.rs"]
mod client_cache;
mod grpc;
mod quic;
#[path = "../../../../examples/sharded_store/server.rs"]
mod server;
mod who_am_i;

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;

use axum::Router;
use axum_server::Handle;
use chitchat::tls::{NodeTls, TlsConfig, generate_secret};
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

    fn serve(&self) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = listener.local_addr().unwrap();
        tokio::spawn(server::serve(listener, self.server.clone(), router(), Handle::new()));
        addr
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
    tonic::service::Routes::new(who_am_i::Service).into_axum_router()
}

#[test]
fn the_manual_shows_the_code_that_is_tested() {
    let calls = include_str!("../../../../docs/calls.md");
    let guide = include_str!("../../../../docs/guide.md");
    for (page, file) in [
        (calls, include_str!("grpc.rs")),
        (calls, include_str!("quic.rs")),
        (guide, include_str!("../../../../examples/sharded_store/drain.rs")),
        (guide, include_str!("../../../../examples/sharded_store/endpoints.rs")),
    ] {
        let page: Vec<_> = page.lines().collect();
        let is_header = |line: &&str| line.is_empty() || line.starts_with("//!");
        let code: Vec<_> = file.lines().skip_while(is_header).collect();
        assert!(page.windows(code.len()).any(|lines| lines == code), "the manual lacks:\n{file}");
    }
}

#[tokio::test]
async fn a_rotation_fails_a_kept_channel_but_none_from_the_cache() {
    let pair = Pair::new();
    let addr = pair.serve();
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
    let url = format!("https://{}", pair.serve());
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
    let service = router().layer(axum::Extension(anyone)).into_make_service();
    tokio::spawn(axum_server::from_tcp(listener).unwrap().serve(service));
    let plain = tonic::transport::Endpoint::from_shared(url.clone()).unwrap().connect_lazy();
    who_am_i::call(plain).await.unwrap();

    http_client(&identity, "server").unwrap().get(&url).send().await.unwrap_err();
    who_am_i::call(grpc_channel(&identity, "server", url).unwrap()).await.unwrap_err();
}

#[test]
fn the_mistakes_that_the_manual_warns_of_fail_when_run() {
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
