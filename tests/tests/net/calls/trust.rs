//! What changes of the credentials do to streams.

use std::assert_matches;
use std::io::ErrorKind;
use std::time::{Duration, SystemTime};

use chitchat::StreamError;
use chitchat::tls::{ClusterCa, TlsConfig, TlsMaterial};
use chitchat_test_support::clock::pace;
use chitchat_test_support::detector::MAX_STALL;
use tokio::io::AsyncWriteExt;
use tokio::time::timeout;

use super::harness::{Kind, exchange, open, read_error};
use crate::secure::harness::{CLUSTER, brief_identity, identity, material, revocation_list, until};

const SECOND: Duration = Duration::from_secs(1);

super::on_each_transport! {
    a_revoked_caller_loses_its_open_and_queued_streams_and_gets_no_new_one
    a_stream_closes_when_the_ca_of_its_callee_is_dropped
    a_renewal_at_either_end_supersedes_a_stream_but_does_not_cut_it
}

fn reloadable(material: TlsMaterial) -> TlsConfig {
    TlsConfig::builder().der(material).build().unwrap()
}

async fn a_revoked_caller_loses_its_open_and_queued_streams_and_gets_no_new_one(kind: Kind) {
    let ca = ClusterCa::generate(CLUSTER).unwrap();
    let (of_alice, of_bob) = (reloadable(material(&ca, "alice", &[])), ca.issue("bob").unwrap());
    let alice = kind.start("alice", of_alice.clone(), None).await;
    let bob = kind.start("bob", of_bob.tls_config().unwrap(), Some(&alice)).await;
    let (mut caller, mut callee) = open(&bob, &alice).await;
    caller.write_all(b"written before the revocation").await.unwrap();
    let mut listener = alice.listen("api").unwrap();
    let mut queued = bob.connect("alice", "api").await.unwrap();

    let revoked = revocation_list(&ca, &[&of_bob], 1);
    of_alice.update(material(&ca, "alice", &[]).with_crls(vec![revoked])).unwrap();

    // Alice's application polls neither stream.
    let closed = async { [read_error(&mut caller).await, read_error(&mut queued).await] };
    assert_eq!(timeout(SECOND, closed).await.unwrap(), [ErrorKind::ConnectionReset; 2]);
    assert_eq!(read_error(&mut callee).await, ErrorKind::PermissionDenied);
    assert_eq!(alice.stats().streams.failures["untrusted"], 2);

    let error = bob.connect("alice", "api").await.unwrap_err();
    assert_matches!(&error, StreamError::Rejected { reason, .. } if reason.contains("revoked"));
    assert!(timeout(SECOND / 10, listener.accept()).await.is_err(), "a stream of bob is accepted");
}

async fn a_stream_closes_when_the_ca_of_its_callee_is_dropped(kind: Kind) {
    let [old, new] = [(); 2].map(|()| ClusterCa::generate(CLUSTER).unwrap());
    let alice = kind.start("alice", reloadable(material(&old, "alice", &[&new])), None).await;
    let of_bob = reloadable(material(&new, "bob", &[&old]));
    let bob = kind.start("bob", of_bob.clone(), Some(&alice)).await;
    let (mut caller, mut callee) = open(&bob, &alice).await;
    let connecting = bob.connect("alice", "api");

    of_bob.update(material(&new, "bob", &[])).unwrap();

    let closed = async { [read_error(&mut callee).await, read_error(&mut caller).await] };
    let kinds = timeout(SECOND, closed).await.unwrap();
    assert_eq!(kinds, [ErrorKind::ConnectionReset, ErrorKind::PermissionDenied]);
    assert_matches!(connecting.await, Err(StreamError::Rejected { .. }));
}

async fn a_renewal_at_either_end_supersedes_a_stream_but_does_not_cut_it(kind: Kind) {
    let ca = ClusterCa::generate(CLUSTER).unwrap();
    let identities = ["alice", "bob"].map(|name| (name, reloadable(material(&ca, name, &[]))));
    let alice = kind.start("alice", identities[0].1.clone(), None).await;
    let bob = kind.start("bob", identities[1].1.clone(), Some(&alice)).await;

    for (node_id, identity) in identities {
        let (mut caller, mut callee) = open(&bob, &alice).await;
        exchange(&mut caller, &mut callee).await;
        assert!(!caller.is_superseded() && !callee.is_superseded());
        let superseded = [caller.superseded(), callee.superseded()];

        identity.update(material(&ca, node_id, &[])).unwrap();
        until("one end has renewed", || caller.is_superseded() || callee.is_superseded()).await;

        exchange(&mut caller, &mut callee).await;
        assert!(caller.is_superseded() && callee.is_superseded());
        for superseded in superseded {
            superseded.await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_stream_closes_when_the_certificate_of_its_peer_expires() {
    tokio::spawn(pace());
    let ca = ClusterCa::generate(CLUSTER).unwrap();
    let alice = Kind::Tcp.start("alice", identity(&ca, "alice"), None).await;
    let brief = brief_identity(&ca, "bob", MAX_STALL);
    let expired_at = SystemTime::now() + MAX_STALL + SECOND;
    let bob = Kind::Tcp.start("bob", brief, Some(&alice)).await;
    let (_caller, mut callee) = open(&bob, &alice).await;

    // Certificates follow real time.
    std::thread::sleep(expired_at.duration_since(SystemTime::now()).unwrap_or_default());
    let kind = timeout(SECOND * 2, read_error(&mut callee)).await.unwrap();
    assert_eq!(kind, ErrorKind::PermissionDenied);
}
