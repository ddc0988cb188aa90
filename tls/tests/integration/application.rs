//! The configurations for an application's own traffic, over TCP, with each provider.

use std::assert_matches;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use chitchat_tls::{
    ClusterCa, IssueOptions, NodeCertificate, NodeTls, TlsConfig, TlsConfigBuilder, TlsError,
    generate_secret,
};
use rustls::crypto::CryptoProvider;
use rustls::{
    ClientConfig, ClientConnection, HandshakeKind, ServerConfig, ServerConnection, StreamOwned,
};
use tempfile::TempDir;

use crate::common::{AcceptAll, Handshake, ca, days_ago, node, ring};

const HTTP: &[&str] = &["http/1.1"];

type Provider = Arc<CryptoProvider>;

fn providers() -> Vec<Provider> {
    vec![
        #[cfg(feature = "aws-lc-rs")]
        Arc::new(rustls::crypto::aws_lc_rs::default_provider()),
        Arc::new(ring()),
    ]
}

/// A node whose server configuration was made at its start.
struct Service {
    tls: TlsConfig,
    node: NodeTls,
    server: Arc<ServerConfig>,
}

impl Service {
    fn new(provider: &Provider, builder: TlsConfigBuilder, cluster: &str, id: &str) -> Service {
        let tls = builder.crypto_provider(provider.clone()).build().unwrap();
        let node = tls.bind_unchecked(cluster, id).unwrap();
        Service { server: Arc::new(node.server_config(HTTP).unwrap()), tls, node }
    }

    fn with_secret(provider: &Provider, secret: &str, id: &str) -> Service {
        Service::new(provider, TlsConfig::builder().secret(secret), "c", id)
    }

    fn with_certificate(provider: &Provider, issued: &NodeCertificate) -> Service {
        Service::new(provider, issued.tls_config_builder(), issued.cluster_id(), issued.node_id())
    }

    fn client_for(&self, id: &str) -> Arc<ClientConfig> {
        Arc::new(self.node.client_config(id, HTTP).unwrap())
    }

    /// Answers one request with the name of the client.
    fn serve(&self, socket: TcpStream) -> io::Result<()> {
        let connection = ServerConnection::new(self.server.clone()).unwrap();
        let mut stream = StreamOwned::new(connection, socket);
        let served = stream.read_exact(&mut [0]).and_then(|()| {
            assert_eq!(stream.conn.handshake_kind(), Some(HandshakeKind::Full));
            assert_eq!(stream.conn.alpn_protocol(), Some(&b"http/1.1"[..]));
            let client = self.node.authorize_client(stream.conn.peer_certificates().unwrap());
            stream.write_all(client.map_err(io::Error::other)?.node_id.as_bytes())?;
            stream.conn.send_close_notify();
            stream.flush()
        });
        // Closing with unread bytes would reset the connection, and could discard an alert.
        let _ = stream.sock.shutdown(std::net::Shutdown::Write);
        let _ = io::copy(&mut stream.sock, &mut io::sink());
        served
    }

    /// One request on a new connection. Returns the reply, or the errors of client and server.
    fn call_with(&self, client: &Arc<ClientConfig>) -> Result<String, [String; 2]> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let socket = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let accepted = listener.accept().unwrap().0;
        [&socket, &accepted].iter().for_each(|socket| socket.set_nodelay(true).unwrap());
        thread::scope(|scope| {
            let served = scope.spawn(|| self.serve(accepted));
            let name = "any.example.org".try_into().unwrap();
            let mut stream =
                StreamOwned::new(ClientConnection::new(client.clone(), name).unwrap(), socket);
            let mut reply = String::new();
            let called = stream.write_all(b"?").and_then(|()| stream.read_to_string(&mut reply));
            drop(stream);
            match (called, served.join().unwrap()) {
                (Ok(_), Ok(())) => Ok(reply),
                (called, served) => Err([called.err(), served.err()]
                    .map(|error| error.map(|error| error.to_string()).unwrap_or_default())),
            }
        })
    }
}

#[track_caller]
fn assert_rejected(outcome: Result<String, [String; 2]>, at_client: &str, at_server: &str) {
    let [client, server] = outcome.unwrap_err();
    assert!(!client.is_empty() && client.contains(at_client), "client: {client}");
    assert!(!server.is_empty() && server.contains(at_server), "server: {server}");
}

/// The same client, but it accepts any server, so that the server gets to judge it.
fn trusting(client: Arc<ClientConfig>) -> Arc<ClientConfig> {
    let mut client = Arc::unwrap_or_clone(client);
    client.dangerous().set_certificate_verifier(Arc::new(AcceptAll));
    Arc::new(client)
}

/// With each provider, the nodes "one" and "two" of a secret and of a CA.
fn pairs() -> Vec<[Service; 2]> {
    let (secret, ca) = (generate_secret().unwrap(), ca());
    let pairs = providers().into_iter().flat_map(|provider| {
        [
            ["one", "two"].map(|id| Service::with_secret(&provider, &secret, id)),
            ["one", "two"].map(|id| Service::with_certificate(&provider, &ca.issue(id).unwrap())),
        ]
    });
    pairs.collect()
}

#[test]
fn a_member_is_served_and_named_and_no_session_is_resumed() {
    for [one, two] in pairs() {
        let mut client = Arc::unwrap_or_clone(one.client_for("two"));
        client.resumption = rustls::client::Resumption::default();
        let client = Arc::new(client);
        for _ in 0..2 {
            assert_eq!(two.call_with(&client).unwrap(), "one");
        }
    }
}

#[test]
fn a_client_rejects_every_node_but_its_own() {
    for [one, two] in pairs() {
        let reason = "issued to another node (chitchat://c/two), expected chitchat://c/three";
        assert_rejected(two.call_with(&one.client_for("three")), reason, "alert");
        assert_rejected(two.call_with(&one.client_for("")), "issued to another node", "alert");
        assert_rejected(two.call_with(&one.client_for("three")), "a stale address", "alert");
    }
}

#[test]
fn a_client_without_a_certificate_is_rejected() {
    let client = ClientConfig::builder_with_provider(Arc::new(ring()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AcceptAll))
        .with_no_client_auth();
    let client = Arc::new(client);
    for [_, two] in pairs() {
        assert_rejected(two.call_with(&client), "CertificateRequired", "no certificates");
    }
}

#[test]
fn strangers_are_rejected_on_both_sides() {
    for provider in providers() {
        let with_secret = Service::with_secret(&provider, &generate_secret().unwrap(), "two");
        let with_ca = Service::with_certificate(&provider, &ca().issue("two").unwrap());
        for (stranger, reason) in [(with_secret, "wrong secret"), (with_ca, "not issued by a CA")] {
            for [one, _] in pairs() {
                assert_rejected(stranger.call_with(&one.client_for("two")), reason, "alert");
                let outcome = one.call_with(&trusting(stranger.client_for("one")));
                assert_rejected(outcome, "UnknownCA", "UnknownIssuer");
            }
        }
    }
}

#[test]
fn nodes_of_another_cluster_are_rejected_on_both_sides() {
    let (secret, ca) = (generate_secret().unwrap(), ca());
    for provider in providers() {
        let us = Service::with_certificate(&provider, &ca.issue("us").unwrap());
        let issued = ca.issue_with(IssueOptions::new("two").cluster_id("d")).unwrap();
        let other = Service::with_certificate(&provider, &issued);
        let reason = "issued for another cluster (chitchat://d/two)";
        assert_rejected(other.call_with(&us.client_for("two")), reason, "alert");
        assert_rejected(us.call_with(&trusting(other.client_for("us"))), "alert", reason);

        let us = Service::with_secret(&provider, &secret, "us");
        let other = Service::new(&provider, TlsConfig::builder().secret(&secret), "d", "two");
        assert_rejected(other.call_with(&us.client_for("two")), "or cluster id", "alert");
        let outcome = us.call_with(&trusting(other.client_for("us")));
        assert_rejected(outcome, "UnknownCA", "UnknownIssuer");
    }
}

#[test]
fn an_expired_node_is_rejected_on_both_sides() {
    let ca = ca();
    let expired = ca.issue_with(IssueOptions::new("old").validity(days_ago(2), days_ago(1)));
    for provider in providers() {
        let us = Service::with_certificate(&provider, &ca.issue("us").unwrap());
        let old = Service::with_certificate(&provider, expired.as_ref().unwrap());
        assert_rejected(old.call_with(&us.client_for("old")), "expired at", "alert");
        assert_rejected(us.call_with(&old.client_for("us")), "CertificateExpired", "Expired");
    }
}

#[test]
fn a_revocation_applies_to_configurations_that_were_made_before_it() {
    let ca = ca();
    let [ours, theirs] = ["us", "bad"].map(|id| ca.issue(id).unwrap());
    let list = ca.revoke(&[&theirs]).unwrap();
    for provider in providers() {
        let [us, bad] = [&ours, &theirs].map(|it| Service::with_certificate(&provider, it));
        let (to_bad, to_us) = (us.client_for("bad"), bad.client_for("us"));
        assert_eq!(bad.call_with(&to_bad).unwrap(), "us");
        assert_eq!(us.call_with(&to_us).unwrap(), "bad");

        us.tls.reconfigure(ours.tls_config_builder().crls([list.der().clone()])).unwrap();
        assert_rejected(bad.call_with(&to_bad), "has been revoked", "alert");
        assert_rejected(us.call_with(&to_us), "CertificateRevoked", "Revoked");
        // This is how a server checks a connection that is still open.
        assert_eq!(us.node.authorize_client(theirs.chain()).unwrap_err().kind(), "revoked");
    }
}

/// Applies each step to both nodes in turn, while they call each other on new connections.
fn rotate_under_requests(nodes: &[Service; 2], steps: usize, apply: impl Fn(usize, &Service)) {
    let [one, two] = nodes;
    let (to_one, to_two) = (two.client_for("one"), one.client_for("two"));
    let rounds = AtomicUsize::new(0);
    thread::scope(|scope| {
        let (stop, stopped) = std::sync::mpsc::channel::<()>();
        let (rounds, to_one, to_two) = (&rounds, &to_one, &to_two);
        let caller = scope.spawn(move || {
            while stopped.try_recv() == Err(std::sync::mpsc::TryRecvError::Empty) {
                assert_eq!(one.call_with(to_one).unwrap(), "two");
                assert_eq!(two.call_with(to_two).unwrap(), "one");
                rounds.fetch_add(1, Ordering::SeqCst);
            }
        });
        for (step, node) in (0..steps).flat_map(|step| nodes.iter().map(move |it| (step, it))) {
            apply(step, node);
            // A whole round runs between two changes.
            let due = rounds.load(Ordering::SeqCst) + 2;
            while rounds.load(Ordering::SeqCst) < due && !caller.is_finished() {
                thread::sleep(std::time::Duration::from_millis(1));
            }
        }
        drop(stop);
    });
}

#[test]
fn a_secret_is_replaced_under_running_requests() {
    let [old, new] = [(); 2].map(|()| generate_secret().unwrap());
    let steps = [format!("{old},{new}"), format!("{new},{old}"), new.clone()];
    for provider in providers() {
        let nodes = ["one", "two"].map(|id| Service::with_secret(&provider, &old, id));
        rotate_under_requests(&nodes, steps.len(), |step, node| {
            node.tls.reconfigure(TlsConfig::builder().secret(&steps[step])).unwrap();
        });
        let [former, newcomer] = [&old, &new].map(|it| Service::with_secret(&provider, it, "x"));
        assert_eq!(nodes[0].call_with(&newcomer.client_for("one")).unwrap(), "x");
        let outcome = nodes[0].call_with(&trusting(former.client_for("one")));
        assert_rejected(outcome, "UnknownCA", "UnknownIssuer");
    }
}

#[test]
fn certificates_and_their_ca_are_replaced_under_running_requests() {
    let (old, new) = (ca(), ca());
    let steps: [(&ClusterCa, &[&ClusterCa]); 3] =
        [(&old, &[&old, &new]), (&new, &[&old, &new]), (&new, &[&new])];
    for provider in providers() {
        let issue =
            |ca: &ClusterCa, id| Service::with_certificate(&provider, &ca.issue(id).unwrap());
        let nodes = ["one", "two"].map(|id| issue(&old, id));
        rotate_under_requests(&nodes, steps.len(), |step, node| {
            let (issuer, trusted) = steps[step];
            let issued = issuer.issue(node.node.node_id()).unwrap();
            let anchors = trusted.iter().map(|ca| ca.certificate().clone()).collect();
            let (chain, key) = (issued.chain().to_vec(), issued.private_key());
            node.tls.update(chitchat_tls::TlsMaterial::new(anchors, chain, key)).unwrap();
        });
        assert_eq!(nodes[0].call_with(&issue(&new, "x").client_for("one")).unwrap(), "x");
        let outcome = nodes[0].call_with(&trusting(issue(&old, "x").client_for("one")));
        assert_rejected(outcome, "UnknownCA", "UnknownIssuer");
    }
}

#[test]
fn gossip_and_the_application_do_not_connect_to_each_other() {
    let ca = ca();
    let (one, two) = (node(&ca, "one"), node(&ca, "two"));
    let gossip = b"chitchat/1";
    for (client, server) in [
        (one.client_config("two", HTTP).unwrap(), two.current().server_config(gossip)),
        (one.current().client_config(gossip), two.server_config(HTTP).unwrap()),
    ] {
        let outcome = Handshake::with(client, server).server;
        assert_eq!(outcome, Err(rustls::Error::NoApplicationProtocol));
    }
    let long = "a".repeat(256);
    for alpn in [&[][..], &[""], &[&long], &["h2", "chitchat/1"]] {
        assert_matches!(one.server_config(alpn), Err(TlsError::BadAlpn { .. }), "{alpn:?}");
        assert_matches!(one.client_config("two", alpn), Err(TlsError::BadAlpn { .. }));
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_warns_of_each_kind_of_rejected_client_once_a_minute() {
    let stranger = node(&ca(), "stranger");
    let ca = ca();
    let expired = ca.issue_with(IssueOptions::new("old").validity(days_ago(2), days_ago(1)));
    let expired = expired.unwrap().tls_config().unwrap().bind_unchecked("c", "old").unwrap();
    let us = node(&ca, "us");
    let connect = |client: &NodeTls, server: &ServerConfig| {
        let client = trusting(Arc::new(client.client_config("us", HTTP).unwrap()));
        Handshake::with(Arc::unwrap_or_clone(client), server.clone()).succeeded()
    };
    // With a single subscriber, tracing asks only the thread that first reaches a log line whether
    // the line is wanted, and that may be another test's. With two, it asks both subscribers.
    let silent = tracing_subscriber::fmt().with_max_level(tracing::level_filters::LevelFilter::OFF);
    let _second = tracing::Dispatch::new(silent.finish());
    let folder = TempDir::new().unwrap();
    let path = folder.path().join("log");
    let subscriber = tracing_subscriber::fmt().with_writer(std::fs::File::create(&path).unwrap());
    let _guard = tracing::subscriber::set_default(subscriber.with_ansi(false).finish());

    let of_another_thread = || connect(&stranger, &us.server_config(HTTP).unwrap());
    assert!(!std::thread::scope(|scope| scope.spawn(of_another_thread).join().unwrap()));

    let server = us.server_config(HTTP).unwrap();
    for _ in 0..3 {
        assert!(connect(&us, &server));
        assert!(!connect(&stranger, &server));
        assert!(!connect(&expired, &server));
        tokio::time::advance(std::time::Duration::from_secs(20)).await;
    }
    assert!(!connect(&stranger, &server));

    let log = std::fs::read_to_string(path).unwrap();
    let expected = ["c/stranger was not issued by a CA", "expired at", "suppressed=2"];
    assert_eq!(log.lines().count(), expected.len(), "{log}");
    for (line, part) in log.lines().zip(expected) {
        assert!(line.contains("WARN") && line.contains(part), "{line}");
    }
}
