//! Nodes over QUIC, through the public API.

#![allow(clippy::print_stderr, reason = "a skipped test says so")]

use std::assert_matches;
use std::net::{Ipv6Addr, UdpSocket};
use std::time::{Duration, SystemTime};

use chitchat::quic::QuicTransport;
use chitchat::tls::{ClusterCa, IssueOptions, TlsConfig};
use chitchat::transport::{CredentialsReport, Report};
use chitchat::udp::PlainUdpTransport;
use chitchat::{ChitchatConfig, ChitchatHandle, Error, OperatorNotice, SpawnError, WriteError};
use chitchat_test_support::detector::TOLERANT_PHI;
use chitchat_test_support::text::incompressible;
use chitchat_test_support::wait::until;
use tokio::time::timeout;

/// Timeout for tests that hang. Nothing takes nearly this long.
const GUARD: Duration = Duration::from_mins(1);

fn config(node_id: &str, listen: &[&str], seeds: &[String]) -> ChitchatConfig {
    ChitchatConfig::builder("values", node_id)
        .listen(listen)
        .seeds(seeds)
        .gossip_interval(Duration::from_millis(100))
        .phi_threshold(TOLERANT_PHI)
        .build()
        .unwrap()
}

async fn spawn(ca: &ClusterCa, node_id: &str, listen: &[&str], seeds: &[String]) -> ChitchatHandle {
    let identity = ca.issue(node_id).unwrap().tls_config().unwrap();
    chitchat::spawn(config(node_id, listen, seeds), QuicTransport::new(identity)).await.unwrap()
}

fn addrs(node: &ChitchatHandle) -> Vec<String> {
    node.local_addrs().iter().map(ToString::to_string).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_value_of_a_mebibyte_replicates_over_quic_and_is_rejected_over_udp() {
    let ca = ClusterCa::generate("values").unwrap();
    let writer = spawn(&ca, "writer", &["127.0.0.1:0"], &[]).await;
    let reader = spawn(&ca, "reader", &["127.0.0.1:0"], &addrs(&writer)).await;
    let value = incompressible(1 << 20);
    writer.set("large", &value).unwrap();
    writer.set("small", "y").unwrap();
    until("the value", || {
        let state = reader.snapshot();
        let writer = state.node("writer");
        writer
            .is_some_and(|node| node.get("large") == Some(&value) && node.get("small") == Some("y"))
    })
    .await;
    // One byte more exceeds the protocol's limit.
    let rejected = writer.set("larger", "x".repeat((1 << 20) + 1)).unwrap_err();
    assert_matches!(rejected, Error::Rejected(WriteError::ValueTooLong { .. }));

    let over_udp = config("plain", &["127.0.0.1:0"], &[]);
    let over_udp = chitchat::spawn(over_udp, PlainUdpTransport::new()).await.unwrap();
    let rejected = over_udp.set("large", &value).unwrap_err();
    let Error::Rejected(WriteError::ValueTooLong { limit, .. }) = rejected else {
        panic!("{rejected:?}")
    };
    assert!(limit < 65_507, "the limit is that of a datagram: {limit}");
    assert_eq!(over_udp.get("large"), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_with_one_family_each_meet_through_a_node_with_both() {
    if UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).is_err() {
        eprintln!("SKIPPED: no IPv6 on this host");
        return;
    }
    let ca = ClusterCa::generate("values").unwrap();
    let both = spawn(&ca, "both", &["127.0.0.1:0", "[::1]:0"], &[]).await;
    let seeds = addrs(&both);
    let v4 = spawn(&ca, "v4", &["127.0.0.1:0"], &seeds).await;
    let v6 = spawn(&ca, "v6", &["[::1]:0"], &seeds).await;
    v4.set("from", "v4").unwrap();
    v6.set("from", "v6").unwrap();
    for node in [&both, &v4, &v6] {
        until("all see all", || {
            let state = node.snapshot();
            let from = |id: &str| state.node(id).and_then(|node| node.get("from")) == Some(id);
            state.live_nodes().count() == 3 && from("v4") && from("v6")
        })
        .await;
    }
    let failures = |node: &ChitchatHandle| node.stats().transport.failures;
    for node in [&both, &v4, &v6] {
        assert_eq!(failures(node).get("EAFNOSUPPORT"), None);
    }
}

#[tokio::test]
async fn a_certificate_for_another_node_is_rejected_when_the_node_is_started() {
    let ca = ClusterCa::generate("values").unwrap();
    let identity = ca.issue("somebody-else").unwrap().tls_config().unwrap();
    let config = config("node", &["127.0.0.1:0"], &[]);
    let error = chitchat::spawn(config, QuicTransport::new(identity)).await.unwrap_err();
    assert_matches!(error, SpawnError::Open(_));
    let text = error.to_string();
    assert!(text.contains("chitchat://values/somebody-else"), "{text}");
    assert!(text.contains("chitchat://values/node"), "{text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_user_knows_when_the_certificate_expires_and_that_it_was_replaced() {
    let ca = ClusterCa::generate("values").unwrap();
    let now = SystemTime::now();
    let soon = now + Duration::from_hours(1);
    let issue = |until: SystemTime| {
        let options = IssueOptions::new("node").validity(now - Duration::from_mins(1), until);
        ca.issue_with(options).unwrap()
    };
    let identity = TlsConfig::builder()
        .der(issue(soon).material())
        .warn_before_expiry(Duration::from_hours(2))
        .build()
        .unwrap();
    let transport = QuicTransport::new(identity.clone());
    let node = chitchat::spawn(config("node", &["127.0.0.1:0"], &[]), transport).await.unwrap();
    let mut notices = node.notices();
    let seconds = |at: SystemTime| at.duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs();
    let expires = || node.stats().transport.credentials_expire_at.map(seconds);
    assert_eq!(expires(), Some(seconds(soon)));

    let late = now + Duration::from_hours(24);
    identity.update(issue(late).material()).unwrap();
    assert_eq!(expires(), Some(seconds(late)));
    let mut reported = Vec::new();
    let reloaded = async {
        while let Some(Ok(notice)) = notices.next().await {
            let OperatorNotice::Transport(Report::Credentials(report)) = notice else { continue };
            reported.push(report.clone());
            if matches!(report, CredentialsReport::Reloaded { .. }) {
                return;
            }
        }
    };
    timeout(GUARD, reloaded).await.unwrap_or_else(|_| panic!("only {reported:?} was reported"));
    until("it is counted", || node.stats().reports.credentials >= 1).await;
}

#[tokio::test]
async fn a_contact_with_another_secret_says_so_instead_of_advising_on_firewalls() {
    let start = async |node_id: &str, secret: &str| {
        let tls = TlsConfig::from_secret(secret).unwrap();
        let config = config(node_id, &["127.0.0.1:0"], &[]);
        chitchat::spawn(config, QuicTransport::new(tls)).await.unwrap()
    };
    let ours = start("ours", "kVx0b1Yl3m8o2xq7QeJ5uTzR9cWn4HsAaD6fGp0LiEw=").await;
    let theirs = start("theirs", "Zr4Nq8Tb2Kc6Vm0Xs9Hd3Jw7Fy1Lp5GaUe8Oi2Cn6Bk=").await;
    let error = ours.contact(theirs.local_addrs()[0]).await.unwrap_err();
    assert_matches!(error, Error::Unreachable { .. });
    let text = error.to_string();
    assert!(text.contains("wrong secret") && !text.contains("firewall"), "{text}");
}
