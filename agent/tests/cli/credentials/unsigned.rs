//! Applications whose transport has only one half of signed state: authenticated peers, or a notary.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use chitchat::quic::QuicTransport;
use chitchat::tls::{TlsConfig, generate_secret};
use chitchat::transport::{
    Destination, Notary, OpenError, OpenOptions, SendError, Transport, TransportSender,
    TransportStats,
};
use chitchat::udp::PlainUdpTransport;
use chitchat::{ChitchatConfig, ChitchatHandle, Notice, OperatorNotice};
use chitchat_test_support::wait::{soon, until};

use crate::agent::Agent;
use crate::process::{Running, chitchat, run};

/// Replaces the notary of a transport.
struct WithNotary<T>(T, Option<Arc<dyn Notary>>);

impl<T: Transport> Transport for WithNotary<T> {
    type Sender = WithNotary<T::Sender>;
    type Receiver = T::Receiver;

    async fn open(self, options: OpenOptions) -> Result<(Self::Sender, T::Receiver), OpenError> {
        self.0.open(options).await.map(|(sender, receiver)| (WithNotary(sender, self.1), receiver))
    }
}

impl<S: TransportSender> TransportSender for WithNotary<S> {
    fn send(&self, to: &Destination, message: Bytes) -> Result<(), SendError> {
        self.0.send(to, message)
    }

    fn preferred_message_len(&self) -> usize {
        self.0.preferred_message_len()
    }

    fn max_message_len(&self) -> usize {
        self.0.max_message_len()
    }

    fn local_addrs(&self) -> Vec<SocketAddr> {
        self.0.local_addrs()
    }

    fn notary(&self) -> Option<Arc<dyn Notary>> {
        self.1.clone()
    }

    fn stats(&self) -> TransportStats {
        self.0.stats()
    }

    async fn close(&self) {
        self.0.close().await;
    }
}

/// Serves the node's HTTP API, and returns its URL.
async fn serve(node: ChitchatHandle) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    tokio::spawn(chitchat_admin::serve(
        listener,
        chitchat_admin::router(node),
        std::future::pending(),
    ));
    url
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn both_sides_report_that_signed_state_is_off() {
    let secret = generate_secret().expect("random bytes");
    let config = ChitchatConfig::builder("test", "app").listen(["127.0.0.1:0"]).build();
    let quic = QuicTransport::new(TlsConfig::from_secret(&secret).expect("a secret"));
    let app =
        chitchat::spawn(config.expect("valid"), WithNotary(quic, None)).await.expect("it starts");
    let mut notices = app.notices();

    let folder = crate::short_folder();
    let socket = folder.path().join("socket");
    let mut agent = chitchat(["agent", "--cluster", "test", "--node", "a"]);
    agent.args(["--listen", "127.0.0.1:0", "--seeds", &app.local_addrs()[0].to_string()]);
    let mut agent =
        Running::start(agent.arg("--admin-socket").arg(&socket).env("CHITCHAT_SECRET", secret));

    while !matches!(
        soon("a notice", notices.next()).await.expect("the node runs"),
        Ok(OperatorNotice::Node(Notice::NoNotary))
    ) {}
    let found = run(&mut chitchat(["doctor", "--url", &serve(app.clone()).await]));
    assert!(found.code == Some(1) && found.out.contains("signed state is off"), "{found:?}");
    agent.log_line("peer does not sign its state");
    let found = run(chitchat(["doctor", "--socket"]).arg(socket));
    assert!(found.out.contains("was rejected because it did not sign its state"), "{found:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_notary_without_authenticated_peers_is_reported() {
    let tls = TlsConfig::from_secret(generate_secret().expect("random bytes")).expect("a secret");
    let notary = tls.bind("test", "app").and_then(|tls| tls.notary()).expect("a notary");
    let config = ChitchatConfig::builder("test", "app").listen(["127.0.0.1:0"]).build();
    let transport = WithNotary(PlainUdpTransport::default(), Some(notary));
    let app = chitchat::spawn(config.expect("valid"), transport).await.expect("it starts");
    let mut notices = app.notices();
    let _agent = Agent::start("a", &["--seeds", &app.local_addrs()[0].to_string()]);

    until("a message is dropped", || app.stats().protocol.rejected_identity > 0).await;
    let found = run(&mut chitchat(["doctor", "--url", &serve(app.clone()).await]));
    assert!(found.out.contains("with_peer"), "{found:?}");
    while !matches!(
        soon("a notice", notices.next()).await.expect("the node runs"),
        Ok(OperatorNotice::Node(Notice::NoVerifiedPeer))
    ) {}
}
