//! An application whose wrapper of the transport does not forward `notary()`.

use std::net::SocketAddr;

use bytes::Bytes;
use chitchat::quic::QuicTransport;
use chitchat::tls::{TlsConfig, generate_secret};
use chitchat::transport::{
    Destination, OpenError, OpenOptions, SendError, Transport, TransportSender, TransportStats,
};
use chitchat::{ChitchatConfig, ChitchatHandle, Notice, OperatorNotice};

use crate::process::{Running, chitchat, run};

struct Forgetful<T>(T);

impl<T: Transport> Transport for Forgetful<T> {
    type Sender = Forgetful<T::Sender>;
    type Receiver = T::Receiver;

    async fn open(self, options: OpenOptions) -> Result<(Self::Sender, T::Receiver), OpenError> {
        self.0.open(options).await.map(|(sender, receiver)| (Forgetful(sender), receiver))
    }
}

impl<S: TransportSender> TransportSender for Forgetful<S> {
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
    let app = chitchat::spawn(config.expect("valid"), Forgetful(quic)).await.expect("it starts");
    let mut notices = app.notices();

    let folder = crate::short_folder();
    let socket = folder.path().join("socket");
    let mut agent = chitchat(["agent", "--cluster", "test", "--node", "a"]);
    agent.args(["--listen", "127.0.0.1:0", "--seeds", &app.local_addrs()[0].to_string()]);
    let mut agent =
        Running::start(agent.arg("--admin-socket").arg(&socket).env("CHITCHAT_SECRET", secret));

    while !matches!(
        notices.next().await.expect("the node runs"),
        Ok(OperatorNotice::Node(Notice::NoNotary))
    ) {}
    let found = run(&mut chitchat(["doctor", "--url", &serve(app.clone()).await]));
    assert!(found.code == Some(1) && found.out.contains("signed state is off"), "{found:?}");
    agent.log_line("peer does not sign its state");
    let found = run(chitchat(["doctor", "--socket"]).arg(socket));
    assert!(found.out.contains("a peer did not sign its state"), "{found:?}");
}
