//! Hostile peers without valid credentials, and hostile members.

use std::time::Duration;

use bytes::Bytes;
use chitchat::tls::ClusterCa;
use chitchat::{Notice, OperatorNotice};
use chitchat_tests::net::{Session, Wire};
use tokio::time::timeout;

use super::harness::{CLUSTER, GUARD, Harness, credentials, first_message, identity, start, until};

pub(crate) async fn a_stranger_without_a_certificate_is_rejected<W: Wire>(wire: W) {
    let mut harness = Harness::new(wire).await;
    let words = harness.rejects(None, "no_certificate").await;
    assert!(words.to_lowercase().contains("certificate"), "{words}");
    let (presented, _) = harness.rejection().await;
    assert_eq!(presented, None);
}

pub(crate) async fn a_certificate_of_an_unknown_ca_is_rejected<W: Wire>(wire: W) {
    let mut harness = Harness::new(wire).await;
    let other = ClusterCa::generate(CLUSTER).unwrap();
    harness.rejects(Some(credentials(&other, "mallory")), "unknown_issuer").await;
    let (presented, reason) = harness.rejection().await;
    assert_eq!(presented.as_deref(), Some("chitchat://secure/mallory"));
    assert!(reason.contains("trust"), "{reason}");
}

pub(crate) async fn a_certificate_for_another_cluster_is_rejected<W: Wire>(wire: W) {
    let mut harness = Harness::new(wire).await;
    let words = harness
        .rejects(Some(harness.credentials_for_san("chitchat://other/mallory")), "wrong_cluster");
    let words = words.await;
    assert!(words.contains("chitchat://other/mallory"), "{words}");
    assert!(words.contains(CLUSTER), "it says what was expected: {words}");
    let (presented, _) = harness.rejection().await;
    assert_eq!(presented.as_deref(), Some("chitchat://other/mallory"));
}

pub(crate) async fn a_certificate_without_a_node_name_is_rejected<W: Wire>(wire: W) {
    let mut harness = Harness::new(wire).await;
    harness
        .rejects(Some(harness.credentials_for_san("https://example.org/mallory")), "bad_san")
        .await;
}

pub(crate) async fn an_expired_certificate_is_rejected<W: Wire>(wire: W) {
    let mut harness = Harness::new(wire).await;
    harness.rejects(Some(harness.credentials_valid(-7_200..-3_600)), "expired").await;
    let (presented, reason) = harness.rejection().await;
    assert_eq!(presented.as_deref(), Some("chitchat://secure/mallory"));
    assert!(reason.contains("expired"), "{reason}");
}

pub(crate) async fn a_certificate_that_is_not_valid_yet_is_rejected<W: Wire>(wire: W) {
    let mut harness = Harness::new(wire).await;
    harness.rejects(Some(harness.credentials_valid(3_600..7_200)), "not_yet_valid").await;
}

/// The certificate is mallory's, but the message claims to be from bob.
pub(crate) async fn a_request_in_the_name_of_another_changes_nothing<W: Wire>(wire: W) {
    let mut harness = Harness::new(wire).await;
    let session =
        harness.wire.dial(harness.addr(), Some(credentials(&harness.ca, "mallory"))).await.unwrap();
    let mismatch = async {
        loop {
            session.send(first_message("bob", CLUSTER)).await.unwrap();
            let notice = timeout(Duration::from_millis(50), harness.notices.next()).await;
            let Ok(Some(Ok(OperatorNotice::Node(Notice::IdentityMismatch { claimed, verified })))) =
                notice
            else {
                continue;
            };
            return (claimed.to_string(), verified.to_string());
        }
    };
    let (claimed, verified) = timeout(GUARD, mismatch).await.expect("no notice");
    assert_eq!((claimed.as_str(), verified.as_str()), ("bob", "mallory"));
    assert!(harness.alice.stats().protocol.rejected_identity > 0);
    harness.still_gossips().await;
}

/// Bob's address leads to mallory.
pub(crate) async fn a_listener_with_the_name_of_another_gets_no_message<W: Wire>(wire: W) {
    let mut harness = Harness::new(wire).await;
    let mut rogue = harness.wire.listen(credentials(&harness.ca, "mallory")).await.unwrap();
    // Carol believes that bob has moved to mallory's address.
    let to = chitchat::transport::Destination::node("bob", [rogue.addr]);
    let (sender, mut receiver) = open(&harness.wire, identity(&harness.ca, "carol")).await;
    use chitchat::transport::{Inbound, Report, TransportReceiver as _, TransportSender as _};
    let rejected = async {
        loop {
            sender.send(&to, Bytes::from_static(b"for bob only")).unwrap();
            let inbound = timeout(Duration::from_millis(50), receiver.recv()).await;
            if let Ok(Some(Inbound::Report(Report::AnotherNode { expected, presented, .. }))) =
                inbound
            {
                return (expected, presented);
            }
        }
    };
    let (expected, presented) = timeout(GUARD, rejected).await.expect("no report");
    assert_eq!(&*expected, "bob");
    assert_eq!(presented.as_deref(), Some("chitchat://secure/mallory"));
    while let Ok(session) = rogue.sessions.try_recv() {
        let received = timeout(GUARD, session.recv()).await.expect("it is not closed");
        assert_eq!(received, None, "mallory got what was for bob");
    }
    harness.still_gossips().await;
}

async fn open<W: Wire>(
    wire: &W,
    identity: chitchat::tls::TlsConfig,
) -> (
    <W::Transport as chitchat::transport::Transport>::Sender,
    <W::Transport as chitchat::transport::Transport>::Receiver,
) {
    use chitchat::transport::{OpenOptions, Transport};
    let options = OpenOptions::new(CLUSTER, "carol", vec!["127.0.0.1:0".parse().unwrap()]);
    wire.transport(identity).open(options).await.unwrap()
}

/// Alice sends a request to an address, and mallory replies as bob.
pub(crate) async fn a_reply_in_the_name_of_another_changes_nothing<W: Wire>(wire: W) {
    let harness = Harness::new(wire).await;
    let mut rogue = harness.wire.listen(credentials(&harness.ca, "mallory")).await.unwrap();
    let carol = start(&harness.wire, "carol", identity(&harness.ca, "carol"), &[rogue.addr]).await;
    let session = timeout(GUARD, rogue.sessions.recv()).await.unwrap().unwrap();
    timeout(GUARD, session.recv()).await.unwrap().expect("a request to the seed");
    let carol_stats = || carol.stats().protocol;
    let answers = async {
        while carol_stats().rejected_identity == 0 {
            // Any message, because only its sender matters.
            session.send(first_message("bob", CLUSTER)).await.unwrap();
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(GUARD, answers).await.expect("it was not rejected");
    assert_eq!(carol.snapshot().nodes().count(), 1, "carol knows only herself");
}

pub(crate) async fn garbage_on_the_port_does_nothing<W: Wire>(wire: W) {
    let mut harness = Harness::new(wire).await;
    let plaintext = first_message("mallory", CLUSTER);
    let garbage: [&[u8]; 6] = [
        b"",
        b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n",
        &[0; 1_200],
        &[0xff; 9_000],
        b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03",
        &plaintext,
    ];
    for bytes in garbage {
        harness.wire.garbage(harness.addr(), bytes).await;
    }
    harness.still_gossips().await;
}

pub(crate) async fn a_flood_from_one_member_delays_no_other<W: Wire>(wire: W) {
    let mut harness = Harness::new(wire).await;
    let session =
        harness.wire.dial(harness.addr(), Some(credentials(&harness.ca, "mallory"))).await.unwrap();
    let flooding = tokio::spawn({
        let session = session.clone();
        async move { session.flood(Duration::from_secs(3)).await }
    });
    for _ in 0..10 {
        harness.still_gossips().await;
    }
    let held = harness.alice.stats().transport.receive_queue_bytes;
    assert!(held <= 16 << 20, "{held} bytes wait");
    flooding.await.unwrap();
    harness.still_gossips().await;
}

pub(crate) async fn an_endless_message_is_cut_off<W: Wire>(wire: W) {
    let mut harness = Harness::new(wire).await;
    let session =
        harness.wire.dial(harness.addr(), Some(credentials(&harness.ca, "mallory"))).await.unwrap();
    let endless = tokio::spawn({
        let session = session.clone();
        async move { session.endless(GUARD).await }
    });
    for _ in 0..10 {
        harness.still_gossips().await;
    }
    let alice = &harness.alice;
    until("it is counted", || alice.stats().transport.dropped_malformed > 0).await;
    endless.abort();
    harness.still_gossips().await;
}

pub(crate) async fn a_silent_peer_gets_no_digest_and_delays_nobody<W: Wire>(wire: W) {
    let mut harness = Harness::new(wire).await;
    let session =
        harness.wire.dial(harness.addr(), Some(credentials(&harness.ca, "mallory"))).await.unwrap();
    for _ in 0..10 {
        harness.still_gossips().await;
    }
    // It has sent nothing, so it is not a member and receives nothing.
    let received = timeout(Duration::from_millis(300), session.recv()).await;
    assert!(received.is_err(), "it received {received:?}");
}
