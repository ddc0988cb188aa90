//! Two gossiping nodes, which a hostile peer must not affect.

use std::net::SocketAddr;
use std::ops::Range;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use chitchat::tls::{
    ClusterCa, IssueOptions, NodeCertificate, RevocationListOptions, TlsConfig, TlsMaterial,
};
use chitchat::transport::Report;
use chitchat::{
    ChitchatConfig, ChitchatConfigBuilder, ChitchatHandle, Event, EventStream,
    FailureDetectorConfig, NoticeStream, OperatorNotice,
};
use chitchat_protocol::{Config, LinkLimits, Node, Timestamp};
use chitchat_test_support::detector::TOLERANT_PHI;
pub(crate) use chitchat_test_support::wait::until;
use chitchat_tests::net::{Credentials, Session, Wire};
use rustls::pki_types::CertificateRevocationListDer;
use tokio::time::timeout;

/// Timeout for tests that hang. Nothing takes nearly this long.
pub(crate) const GUARD: Duration = Duration::from_mins(1);
pub(crate) const CLUSTER: &str = "secure";
pub(crate) const INTERVAL: Duration = Duration::from_millis(100);

/// Two honest nodes in one cluster, "alice" and "bob".
pub(crate) struct Harness<W: Wire> {
    pub(crate) wire: W,
    pub(crate) ca: ClusterCa,
    pub(crate) alice: ChitchatHandle,
    pub(crate) bob: ChitchatHandle,
    pub(crate) notices: NoticeStream,
    events: [EventStream; 2],
    rounds: u32,
}

/// A node on a free port of 127.0.0.1.
pub(crate) fn config(node_id: &str) -> ChitchatConfigBuilder {
    crate::provide_descriptors();
    let config = ChitchatConfig::builder(CLUSTER, node_id).listen(["127.0.0.1:0"]);
    config.gossip_interval(INTERVAL).tokio_clock()
}

pub(crate) async fn start<W: Wire>(
    wire: &W,
    node_id: &str,
    identity: TlsConfig,
    seeds: &[SocketAddr],
) -> ChitchatHandle {
    let config = config(node_id).seeds(seeds).build().unwrap();
    chitchat::spawn(config, wire.transport(identity)).await.unwrap()
}

/// Issues credentials for a hostile peer.
pub(crate) fn credentials(ca: &ClusterCa, node_id: &str) -> Credentials {
    credentials_of(node_id, &ca.issue(node_id).unwrap())
}

fn credentials_of(name: &str, certificate: &NodeCertificate) -> Credentials {
    let (chain, key) = (certificate.chain().to_vec(), certificate.private_key());
    Credentials { name: name.to_owned(), chain, key }
}

/// Issues credentials for a node that trusts the issuing CA and `others`.
pub(crate) fn material(ca: &ClusterCa, node_id: &str, others: &[&ClusterCa]) -> TlsMaterial {
    let certificate = ca.issue(node_id).unwrap();
    let anchors = [ca].into_iter().chain(others.iter().copied());
    let anchors = anchors.map(|ca| ca.trust_anchor().clone()).collect();
    TlsMaterial::new(anchors, certificate.chain().to_vec(), certificate.private_key())
}

/// Creates a revocation list with this number.
pub(crate) fn revocation_list(
    ca: &ClusterCa,
    revoked: &[&NodeCertificate],
    number: u64,
) -> CertificateRevocationListDer<'static> {
    let options = RevocationListOptions::default().number(number);
    ca.revoke_with(revoked, options).unwrap().der().clone()
}

/// Issues a certificate that expires soon.
pub(crate) fn brief_identity(ca: &ClusterCa, node_id: &str, validity: Duration) -> TlsConfig {
    let now = SystemTime::now();
    let options = IssueOptions::new(node_id).validity(now - Duration::from_mins(1), now + validity);
    ca.issue_with(options).unwrap().tls_config().unwrap()
}

pub(crate) fn identity(ca: &ClusterCa, node_id: &str) -> TlsConfig {
    ca.issue(node_id).unwrap().tls_config().unwrap()
}

impl<W: Wire> Harness<W> {
    pub(crate) async fn new(wire: W) -> Self {
        Self::with_phi(wire, FailureDetectorConfig::default().phi_threshold).await
    }

    pub(crate) async fn in_real_time(wire: W) -> Self {
        Self::with_phi(wire, TOLERANT_PHI).await
    }

    async fn with_phi(wire: W, phi: f64) -> Self {
        let ca = ClusterCa::generate(CLUSTER).unwrap();
        let start = async |node_id: &str, seeds: &[SocketAddr]| {
            let config = config(node_id).seeds(seeds).phi_threshold(phi).build().unwrap();
            chitchat::spawn(config, wire.transport(identity(&ca, node_id))).await.unwrap()
        };
        let alice = start("alice", &[]).await;
        let notices = alice.notices();
        let seeds = alice.local_addrs().to_vec();
        let bob = start("bob", &seeds).await;
        alice.set("secret", "of alice").unwrap();
        bob.set("secret", "of bob").unwrap();
        let events = [&alice, &bob].map(|node| node.events().1);
        let mut harness = Self { wire, ca, alice, bob, notices, events, rounds: 0 };
        harness.still_gossips().await;
        harness
    }

    pub(crate) fn addr(&self) -> SocketAddr {
        self.alice.local_addrs()[0]
    }

    /// Checks that the two exchange changes, know no other nodes, and have not marked each other
    /// dead.
    pub(crate) async fn still_gossips(&mut self) {
        self.rounds += 1;
        let value = self.rounds.to_string();
        for (from, to) in [(&self.alice, &self.bob), (&self.bob, &self.alice)] {
            from.set("round", &value).unwrap();
            let node_id = from.id().node_id;
            until("round", || {
                let state = to.snapshot();
                state.node(&node_id).is_some_and(|state| state.get("round") == Some(&value))
            })
            .await;
        }
        for node in [&self.alice, &self.bob] {
            let state = node.snapshot();
            let known: Vec<_> = state.nodes().map(|node| node.id().node_id.to_string()).collect();
            assert_eq!(known, ["alice", "bob"]);
            assert_eq!(state.live_nodes().count(), 2);
        }
        for events in &mut self.events {
            while let Some(event) = events.try_next() {
                assert!(!matches!(event, Ok(Event::Failed { .. }) | Err(_)), "{event:?}");
            }
        }
    }

    /// Issues a certificate with this SAN.
    pub(crate) fn credentials_for_san(&self, san: &str) -> Credentials {
        credentials_of(
            "mallory",
            &self.ca.issue_with(IssueOptions::new("mallory").sans([san])).unwrap(),
        )
    }

    /// Issues a certificate for mallory with this validity, in seconds from now.
    pub(crate) fn credentials_valid(&self, seconds: Range<i64>) -> Credentials {
        let at = |seconds: i64| {
            let away = Duration::from_secs(seconds.unsigned_abs());
            let now = SystemTime::now();
            if seconds < 0 { now - away } else { now + away }
        };
        let options = IssueOptions::new("mallory").validity(at(seconds.start), at(seconds.end));
        credentials_of("mallory", &self.ca.issue_with(options).unwrap())
    }

    /// Waits until alice has rejected a peer for this reason.
    pub(crate) async fn rejected(&self, kind: &'static str) {
        let alice = &self.alice;
        until(kind, || {
            alice.stats().transport.identities_rejected.get(kind).is_some_and(|count| *count > 0)
        })
        .await;
    }

    /// The reported name and reason of the latest rejection.
    pub(crate) async fn rejection(&mut self) -> (Option<String>, String) {
        let report = async {
            loop {
                let notice = self.notices.next().await.unwrap();
                if let Ok(OperatorNotice::Transport(Report::IdentityRejected {
                    presented,
                    reason,
                    ..
                })) = notice
                {
                    return (presented.map(|name| name.to_string()), reason.to_string());
                }
            }
        };
        timeout(GUARD, report).await.expect("no report of a rejection")
    }

    /// Checks that alice rejects dialling peers with these credentials, reports their name and the
    /// reason, and ignores their messages. Returns the last message that the peer received.
    pub(crate) async fn rejects(
        &mut self,
        credentials: Option<Credentials>,
        kind: &'static str,
    ) -> String {
        let wire = self.wire.clone();
        let addr = self.addr();
        // A task, as in the transports, reads the reason when it arrives. The test's own thread may
        // be later than the reset that can follow, with which quinn overwrites the reason.
        let stranger = tokio::spawn(async move {
            let session = match wire.dial(addr, credentials).await {
                Err(words) => return words,
                Ok(session) => session,
            };
            // The handshake may appear complete before the other side rejects it.
            let _ = session.send(first_message("mallory", CLUSTER)).await;
            let received = timeout(GUARD, session.recv()).await.expect("it is not closed");
            assert_eq!(received, None, "a stranger got a message");
            session.closed().await
        });
        let words = stranger.await.unwrap();
        self.rejected(kind).await;
        self.still_gossips().await;
        words
    }
}

/// A node's first message.
pub(crate) fn first_message(node_id: &str, cluster_id: &str) -> Bytes {
    let mut config = Config::new(cluster_id, node_id);
    config.wall_clock_ms = 1_700_000_000_000;
    config.initial_key_values = vec![("from".to_owned(), "mallory".to_owned())];
    let link = LinkLimits::new(65_536, 1 << 20);
    let mut node = Node::new(config, link, 7, Timestamp::ZERO).unwrap();
    node.set_seed_addrs(vec!["192.0.2.1:7".parse().unwrap()]);
    node.handle_timeout(Timestamp::ZERO);
    Bytes::from(node.poll_transmit().expect("a request to the seed").bytes)
}

#[test]
#[should_panic(expected = "Failed")]
fn the_stage_reports_a_node_that_was_dead_in_between() {
    chitchat_test_support::clock::in_virtual_time(async {
        let mut harness = Harness::new(chitchat_tests::net::Quic).await;
        harness.bob.abort().await;
        until("bob is dead", || harness.alice.snapshot().live_nodes().count() == 1).await;
        harness.bob =
            start(&harness.wire, "bob", identity(&harness.ca, "bob"), &[harness.addr()]).await;
        harness.still_gossips().await;
    });
}
