//! Certificates expire, are revoked and replaced, and nodes restart and move, while the cluster is
//! running.

use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use chitchat::NodeStatus;
use chitchat::tls::{ClusterCa, TlsConfig};
use chitchat::transport::{
    Destination, Inbound, OpenOptions, Report, Transport, TransportReceiver, TransportSender,
};
use chitchat_test_support::detector::MAX_STALL;
use chitchat_test_support::ports::reserved_addr;
use chitchat_tests::net::Wire;
use tokio::time::{Instant, sleep, timeout};

use super::harness::{CLUSTER, GUARD, Harness, identity, material, start, until};

type SenderOf<W> = <<W as Wire>::Transport as Transport>::Sender;
type ReceiverOf<W> = <<W as Wire>::Transport as Transport>::Receiver;

struct End<W: Wire> {
    sender: SenderOf<W>,
    receiver: ReceiverOf<W>,
}

async fn open<W: Wire>(wire: &W, node_id: &str, identity: TlsConfig, listen: SocketAddr) -> End<W> {
    let options = OpenOptions::new(CLUSTER, node_id, vec![listen]);
    // The port of a killed node becomes free a moment later.
    let begin = Instant::now();
    loop {
        match wire.transport(identity.clone()).open(options.clone()).await {
            Ok((sender, receiver)) => return End { sender, receiver },
            Err(error) => assert!(begin.elapsed() < GUARD, "{error}"),
        }
        sleep(Duration::from_millis(10)).await;
    }
}

fn any() -> SocketAddr {
    "127.0.0.1:0".parse().unwrap()
}

impl<W: Wire> End<W> {
    fn addr(&self) -> SocketAddr {
        self.sender.local_addrs()[0]
    }

    /// Repeats a message until it arrives, like gossip.
    async fn reaches(&self, to: &Destination, other: &mut End<W>, content: &'static str) {
        let arrives = async {
            loop {
                let _ = self.sender.send(to, Bytes::from_static(content.as_bytes()));
                let inbound = timeout(Duration::from_millis(50), other.receiver.recv()).await;
                if let Ok(Some(Inbound::Message(message))) = inbound
                    && message.bytes == content
                {
                    return;
                }
            }
        };
        timeout(GUARD, arrives).await.unwrap_or_else(|_| panic!("{content} does not arrive"));
    }
}

/// When a peer restarts on its port, its first reply reveals that, without a timeout.
pub(crate) async fn a_peer_that_restarts_on_its_port_is_reached_again<W: Wire>(wire: W) {
    let ca = ClusterCa::generate(CLUSTER).unwrap();
    let alice = open(&wire, "alice", identity(&ca, "alice"), any()).await;
    let credentials = identity(&ca, "bob");
    let mut bob = open(&wire, "bob", credentials.clone(), reserved_addr()).await;
    let addr = bob.addr();
    let to = Destination::node("bob", [addr]);
    alice.reaches(&to, &mut bob, "before").await;
    for run in ["after one restart", "after two", "after three"] {
        drop(bob);
        bob = open(&wire, "bob", credentials.clone(), addr).await;
        alice.reaches(&to, &mut bob, run).await;
    }
    let failures = alice.sender.stats().failures;
    assert_eq!(failures.get("unanswered"), None, "it was noticed too late: {failures:?}");
}

pub(crate) async fn a_listener_that_moves_is_reached_at_its_new_address<W: Wire>(wire: W) {
    let ca = ClusterCa::generate(CLUSTER).unwrap();
    let alice = open(&wire, "alice", identity(&ca, "alice"), any()).await;
    let credentials = identity(&ca, "bob");
    let mut bob = open(&wire, "bob", credentials.clone(), reserved_addr()).await;
    let before = bob.addr();
    alice.reaches(&Destination::node("bob", [before]), &mut bob, "before").await;
    bob.sender.close().await;
    let mut bob = open(&wire, "bob", credentials, any()).await;
    let both = Destination::node("bob", [before, bob.addr()]);
    alice.reaches(&both, &mut bob, "at the new address").await;
}

/// Both nodes dial at the same time and send immediately. No message may be lost, and one
/// connection must remain.
pub(crate) async fn simultaneous_open_loses_nothing<W: Wire>(wire: W) {
    const MESSAGES: u8 = 40;
    let ca = ClusterCa::generate(CLUSTER).unwrap();
    for round in 0..6 {
        let mut alice = open(&wire, "alice", identity(&ca, "alice"), any()).await;
        let mut bob = open(&wire, "bob", identity(&ca, "bob"), any()).await;
        let to_bob = Destination::node("bob", [bob.addr()]);
        let to_alice = Destination::node("alice", [alice.addr()]);
        for number in 0..MESSAGES {
            alice.sender.send(&to_bob, Bytes::from(vec![number; 100])).unwrap();
            bob.sender.send(&to_alice, Bytes::from(vec![number; 100])).unwrap();
            // Spread over the duration of the handshakes and the closing of one connection.
            sleep(Duration::from_millis(u64::from(number) * round / 2)).await;
        }
        for end in [&mut alice, &mut bob] {
            let mut missing: Vec<u8> = (0..MESSAGES).collect();
            let all = async {
                while !missing.is_empty() {
                    if let Some(Inbound::Message(message)) = end.receiver.recv().await {
                        missing.retain(|number| *number != message.bytes[0]);
                    }
                }
            };
            let arrived = timeout(GUARD, all).await;
            assert!(arrived.is_ok(), "round {round}: lost {missing:?}");
        }
        until("one connection is left", || {
            alice.sender.stats().connections == 1 && bob.sender.stats().connections == 1
        })
        .await;
        alice.reaches(&to_bob, &mut bob, "still there").await;
    }
}

/// Alice does not trust the CA of carol's certificate. Carol trusts both CAs.
pub(crate) async fn the_dialler_learns_why_it_was_rejected<W: Wire>(wire: W) {
    let mut harness = Harness::new(wire).await;
    let other = ClusterCa::generate(CLUSTER).unwrap();
    let credentials =
        TlsConfig::builder().der(material(&other, "carol", &[&harness.ca])).build().unwrap();
    let mut carol = open(&harness.wire, "carol", credentials, any()).await;
    let to = Destination::addr(harness.addr());
    let learns = async {
        loop {
            let _ = carol.sender.send(&to, Bytes::from_static(b"let me in"));
            let inbound = timeout(Duration::from_millis(50), carol.receiver.recv()).await;
            if let Ok(Some(Inbound::Report(Report::RejectedByPeer { addr, reason, .. }))) = inbound
            {
                return (addr, reason);
            }
        }
    };
    let (addr, reason) = timeout(GUARD, learns).await.expect("it has the reason");
    assert_eq!(addr, harness.addr());
    assert!(reason.contains("does not trust the CA"), "{reason}");
    harness.rejected("unknown_issuer").await;
    harness.still_gossips().await;
}

pub(crate) async fn a_revoked_member_is_cut_off_by_a_reload<W: Wire>(wire: W) {
    let ca = ClusterCa::generate(CLUSTER).unwrap();
    let of_bob = ca.issue("bob").unwrap();
    let credentials = TlsConfig::builder().der(material(&ca, "alice", &[])).build().unwrap();
    let alice = start(&wire, "alice", credentials.clone(), &[]).await;
    let seeds = alice.local_addrs().to_vec();
    let bob = start(&wire, "bob", of_bob.tls_config().unwrap(), &seeds).await;
    let carol = start(&wire, "carol", identity(&ca, "carol"), &seeds).await;
    for node in [&alice, &bob, &carol] {
        until("all see all", || node.snapshot().live_nodes().count() == 3).await;
    }
    let revoked = super::harness::revocation_list(&ca, &[&of_bob], 1);
    credentials.update(material(&ca, "alice", &[]).with_crls(vec![revoked])).unwrap();
    until("bob is rejected", || {
        alice.stats().transport.identities_rejected.get("revoked").is_some_and(|count| *count > 0)
    })
    .await;
    // Bob still gossips with carol, so alice continues to receive his state.
    let before = alice.stats().transport.identities_rejected.get("revoked").copied();
    until("bob is rejected again", || {
        alice.stats().transport.identities_rejected.get("revoked").copied() > before
    })
    .await;
    // She must not list him, although carol does.
    until("bob is gone for alice", || alice.snapshot().node("bob").is_none()).await;
    assert!(carol.snapshot().node("bob").is_some(), "who trusts him lists him");
}

/// webpki uses the first list of an issuer, so the order must not matter.
pub(crate) async fn of_two_revocation_lists_the_newer_counts_in_any_order<W: Wire>(wire: W) {
    let mut harness = Harness::new(wire).await;
    let of_mallory = harness.ca.issue("mallory").unwrap();
    let older = super::harness::revocation_list(&harness.ca, &[], 1);
    let newer = super::harness::revocation_list(&harness.ca, &[&of_mallory], 2);
    for lists in [vec![older.clone(), newer.clone()], vec![newer, older]] {
        let credentials = TlsConfig::builder()
            .der(material(&harness.ca, "carol", &[]).with_crls(lists))
            .build()
            .unwrap();
        let carol = start(&harness.wire, "carol", credentials, &[]).await;
        let mallory = open(&harness.wire, "mallory", of_mallory.tls_config().unwrap(), any());
        let mallory = mallory.await;
        let to = Destination::addr(carol.local_addrs()[0]);
        until("mallory is rejected", || {
            let _ = mallory.sender.send(&to, Bytes::from_static(b"let me in"));
            let rejected = carol.stats().transport.identities_rejected;
            rejected.get("revoked").is_some_and(|count| *count > 0)
        })
        .await;
        carol.shutdown().await.unwrap();
    }
    harness.still_gossips().await;
}

pub(crate) async fn a_connection_ends_when_the_certificate_of_its_peer_expires<W: Wire>(wire: W) {
    let harness = Harness::new(wire).await;
    let seeds = [harness.addr()];
    let live = || {
        let state = harness.alice.snapshot();
        state.node("carol").is_some_and(|state| state.status() == NodeStatus::Alive)
    };
    let brief = super::harness::brief_identity(&harness.ca, "carol", MAX_STALL);
    let expired_at = SystemTime::now() + MAX_STALL + Duration::from_secs(1);
    let carol = start(&harness.wire, "carol", brief, &seeds).await;
    until("carol is live", live).await;
    // Certificates follow real time. Virtual time stands still, so the connection stays open.
    std::thread::sleep(expired_at.duration_since(SystemTime::now()).unwrap_or_default());
    harness.rejected("expired").await;
    until("carol is dead", || !live()).await;
    drop(carol);
}

/// Operators check this before they remove an old CA.
pub(crate) async fn all_know_when_a_certificate_expires_and_which_cas_its_node_trusts<W: Wire>(
    wire: W,
) {
    let (old, new) = (ClusterCa::generate(CLUSTER).unwrap(), ClusterCa::generate(CLUSTER).unwrap());
    let alice = start(&wire, "alice", identity(&old, "alice"), &[]).await;
    let credentials = TlsConfig::builder().der(material(&old, "bob", &[])).build().unwrap();
    let bob = start(&wire, "bob", credentials.clone(), alice.local_addrs()).await;
    let seen = || alice.snapshot().node("bob").and_then(|bob| bob.certificate());
    until("bob is seen", || seen().is_some()).await;
    let before = seen().unwrap();
    assert_eq!(before.not_after, credentials.not_after());
    assert_eq!(before.trust_anchors, bob.stats().transport.trust_anchors);
    assert_eq!(before.trust_anchors.keys().collect::<Vec<_>>(), [before.issuer.as_ref().unwrap()]);
    assert_eq!(
        alice.snapshot().self_state().unwrap().certificate().unwrap().trust_anchors.len(),
        1
    );

    credentials.update(material(&old, "bob", &[&new])).unwrap();
    until("bob accepts both", || seen().unwrap().trust_anchors.len() == 2).await;
    assert_eq!(seen().unwrap().issuer, before.issuer);
}
