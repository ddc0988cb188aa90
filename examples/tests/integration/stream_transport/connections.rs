//! Identities, and the life of a connection.

use std::assert_matches;
use std::time::Duration;

use bytes::Bytes;
use chitchat::protocol::wire::encode_unsupported;
use chitchat::tls::{ClusterCa, IssueOptions, TlsConfig};
use chitchat::transport::connections::ConnectionSender;
use chitchat::transport::{
    Destination, Inbound, InboundMessage, Inbox, OpenOptions, Report, Transport, TransportReceiver,
    TransportSender,
};
use chitchat_test_support::clock::in_virtual_time;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::TcpListener;

use super::inspect::{Inspected, Tally};
use super::{ANY_PORT, direct, routing, serve, soon, transport_of};

struct Peer {
    sender: ConnectionSender,
    inbox: Inbox,
}

impl Peer {
    async fn open(cluster_id: &str, node_id: &str, identity: TlsConfig) -> Peer {
        let transport = direct(identity);
        let options = OpenOptions::new(cluster_id, node_id, vec![serve(&transport, ANY_PORT)]);
        let (sender, inbox) = transport.open(options).await.unwrap();
        Peer { sender, inbox }
    }

    async fn of(ca: &ClusterCa, node_id: &str) -> Peer {
        Peer::open("c", node_id, ca.issue(node_id).unwrap().tls_config().unwrap()).await
    }

    fn greet(&self, node_id: &str, at: &Peer) {
        let to = Destination::node(node_id, at.sender.local_addrs());
        self.sender.send(&to, Bytes::from_static(b"hello")).unwrap();
    }

    async fn message(&mut self) -> InboundMessage {
        match soon("a message", self.inbox.recv()).await {
            Some(Inbound::Message(message)) => message,
            other => panic!("{other:?}"),
        }
    }

    /// The next report about a peer. No message may come first.
    async fn report(&mut self) -> Report {
        loop {
            match soon("a report", self.inbox.recv()).await {
                Some(Inbound::Report(Report::Credentials(_))) => {}
                Some(Inbound::Report(report)) => return report,
                other => panic!("{other:?}"),
            }
        }
    }
}

#[test]
fn a_message_has_its_verified_sender_and_keeps_the_connection_without_a_reply() {
    in_virtual_time(async {
        let ca = ClusterCa::generate("c").unwrap();
        let (alice, mut bob) = (Peer::of(&ca, "alice").await, Peer::of(&ca, "bob").await);
        alice.greet("bob", &bob);
        let first = bob.message().await;
        assert_eq!(first.peer.as_deref(), Some("alice"));
        assert_eq!([first.from.remote()], alice.sender.local_addrs()[..]);
        // Longer than the hub waits for an answer.
        tokio::time::sleep(Duration::from_secs(6)).await;
        alice.greet("bob", &bob);
        assert_eq!(bob.message().await.from, first.from, "{:?}", alice.sender.stats());
    });
}

#[test]
fn a_spare_connection_ends_without_a_failure() {
    in_virtual_time(async {
        let ca = ClusterCa::generate("c").unwrap();
        let (mut alice, mut bob) = (Peer::of(&ca, "alice").await, Peer::of(&ca, "bob").await);
        alice.greet("bob", &bob);
        bob.message().await;
        // A peer that has not answered yet gets no second connection.
        bob.greet("alice", &alice);
        alice.message().await;
        let seed = Destination::addr(bob.sender.local_addrs()[0]).with_fresh_dial(true);
        alice.sender.send(&seed, Bytes::new()).unwrap();
        bob.message().await;
        let has_ended = async {
            while bob.sender.stats().connections > 1 {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        soon("its end", has_ended).await;
        let stats = bob.sender.stats();
        assert!(stats.connections_opened == 2 && stats.failures.is_empty(), "{stats:?}");
    });
}

#[tokio::test]
async fn another_node_at_the_address_gets_no_message() {
    let ca = ClusterCa::generate("c").unwrap();
    let (mut alice, carol) = (Peer::of(&ca, "alice").await, Peer::of(&ca, "carol").await);
    alice.greet("bob", &carol);
    let report = alice.report().await;
    assert_matches!(report, Report::AnotherNode { presented: Some(_), .. });
    assert_eq!(carol.sender.stats().messages_received, 0);
}

#[tokio::test]
async fn a_client_with_another_ca_is_rejected_and_learns_why() {
    let (ca, other_ca) = (ClusterCa::generate("c").unwrap(), ClusterCa::generate("c").unwrap());
    let mut bob = Peer::of(&ca, "bob").await;
    // It trusts the cluster, so it is the server that rejects.
    let certificate = other_ca.issue("stranger").unwrap();
    let anchors = vec![ca.trust_anchor().clone(), other_ca.trust_anchor().clone()];
    let identity =
        TlsConfig::from_der(anchors, certificate.chain().to_vec(), certificate.private_key());
    let mut stranger = Peer::open("c", "stranger", identity.unwrap()).await;
    stranger.greet("bob", &bob);
    let report = stranger.report().await;
    assert!(format!("{report:?}").contains("TLS alert"), "{report:?}");
    assert_matches!(bob.report().await, Report::IdentityRejected { .. });
}

#[tokio::test]
async fn a_node_of_another_cluster_is_rejected_despite_the_same_ca() {
    let ca = ClusterCa::generate("c").unwrap();
    let mut alice = Peer::of(&ca, "alice").await;
    let certificate = ca.issue_with(IssueOptions::new("bob").cluster_id("other")).unwrap();
    let bob = Peer::open("other", "bob", certificate.tls_config().unwrap()).await;
    alice.greet("bob", &bob);
    assert_matches!(alice.report().await, Report::IdentityRejected { .. });
    assert_eq!(bob.sender.stats().messages_received, 0);
}

#[tokio::test]
async fn a_revocation_closes_the_connection_and_the_peer_learns_why() {
    let ca = ClusterCa::generate("c").unwrap();
    let (of_alice, of_bob) = (ca.issue("alice").unwrap(), ca.issue("bob").unwrap());
    let identity = of_bob.tls_config().unwrap();
    let mut alice = Peer::open("c", "alice", of_alice.tls_config().unwrap()).await;
    let mut bob = Peer::open("c", "bob", identity.clone()).await;
    alice.greet("bob", &bob);
    bob.message().await;
    let list = ca.revoke(&[&of_alice]).unwrap();
    identity.update(of_bob.material().with_crls(vec![list.der().clone()])).unwrap();
    let report = alice.report().await;
    assert!(format!("{report:?}").contains("certificate revoked"), "{report:?}");
}

#[tokio::test]
async fn a_seed_is_dialled_by_name_and_a_member_by_address() {
    let ingress = TcpListener::bind(ANY_PORT).await.unwrap();
    let member = TcpListener::bind(ANY_PORT).await.unwrap();
    let [ingress_addr, member_addr] = [&ingress, &member].map(|it| it.local_addr().unwrap());
    let name = format!("localhost:{}", ingress_addr.port());

    let tls = TlsConfig::from_secret(chitchat::tls::generate_secret().unwrap()).unwrap();
    let transport = routing::seed_at(format!("ws://{name}/chitchat"), tls);
    let options = OpenOptions::new("c", "web-0.prod", vec!["0.0.0.0:8080".parse().unwrap()]);
    let (sender, _inbox) = transport.open(options).await.unwrap();

    for (to, server, host) in [
        (Destination::addr(ingress_addr), ingress, name),
        (Destination::node("web-1.prod", [member_addr]), member, member_addr.to_string()),
    ] {
        sender.send(&to, Bytes::new()).unwrap();
        let (stream, _) = soon("a dial", server.accept()).await.unwrap();
        let mut lines = BufReader::new(stream).lines();
        while lines.next_line().await.unwrap().expect("the header") != format!("Host: {host}") {}
    }
}

#[tokio::test]
async fn port_0_is_rejected() {
    let transport = transport_of(&ClusterCa::generate("c").unwrap(), "n");
    let options = OpenOptions::new("c", "n", vec![ANY_PORT.parse().unwrap()]);
    let error = transport.open(options).await.unwrap_err().to_string();
    assert!(error.contains("bind your server first"), "{error}");
}

#[tokio::test]
async fn the_wrapper_counts_what_is_no_gossip() {
    let (network, tally) = (chitchat::transport::memory::MemoryNetwork::new(1), Tally::default());
    let open = |node_id| {
        let options = OpenOptions::new("c", node_id, vec![ANY_PORT.parse().unwrap()]);
        Inspected::new(network.transport(), &tally).open(options)
    };
    let ((one, _), (other, mut inbox)) = (open("one").await.unwrap(), open("other").await.unwrap());
    for bytes in [encode_unsupported(1, 2), b"something else".to_vec()] {
        one.send(&Destination::node("other", other.local_addrs()), bytes.clone().into()).unwrap();
        let inbound = soon("a message", inbox.recv()).await;
        assert_matches!(inbound, Some(Inbound::Message(it)) if it.bytes == bytes);
    }
    let counts = tally.counts();
    assert_eq!(counts.sent, [("not a message", 1), ("unsupported", 1)].into());
    assert_eq!(counts.received, counts.sent);
}
