//! A fallback is no downgrade.

use chitchat::quic::{QuicConfig, QuicTransport};
use chitchat::tcp::{PlainTcpTransport, TlsTcpTransport};
use chitchat::tls::TlsConfig;
use chitchat::transport::{CredentialsReport, Report};
use chitchat_test_support::wait::until;
use tokio::net::TcpStream;

use super::gateway::{Gateway, Udp};
use super::*;
use crate::secure::harness::{material, revocation_list};

#[tokio::test(start_paused = true)]
async fn nothing_is_exchanged_in_plaintext_or_with_another_ca() {
    tokio::spawn(pace());
    let strangers = [
        End::open(PlainTcpTransport::new(), "b").await,
        End::open(TlsTcpTransport::new(identity(&new_ca(), "b")), "b").await,
        End::open(QuicTransport::new(identity(&new_ca(), "b")), "b").await,
    ];
    for stranger in strangers {
        let auto = End::auto(&new_ca(), "a").await;
        for (from, to) in [(&auto, &stranger), (&stranger, &auto)] {
            from.sender.send(&Destination::addr(to.addr()), REQUEST).unwrap();
            until("the dial fails", || from.sender.stats().dropped_sending > 0).await;
            assert_eq!(to.sender.stats().messages_received, 0);
        }
        assert_eq!(auto.sender.stats().connections_opened, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_is_revoked_on_tcp_gets_in_over_neither_protocol() {
    tokio::spawn(pace());
    let ca = new_ca();
    let credentials = TlsConfig::builder().der(material(&ca, "a", &[])).build().unwrap();
    let a = End::open(AutoTransport::new(credentials.clone()), "a").await;
    let gateway = Gateway::new(a.addr(), Udp::Drop).await;
    let of_b = ca.issue("b").unwrap();
    let b = End::open(AutoTransport::new(of_b.tls_config().unwrap()), "b").await;
    b.reach("a", gateway.addr, TCP).await;

    let revoked = revocation_list(&ca, &[&of_b], 1);
    credentials.update(material(&ca, "a", &[]).with_crls(vec![revoked])).unwrap();
    until("b is disconnected", || a.sender.stats().connections == 0).await;
    let opened = a.sender.stats().connections_opened;
    let rejections = || a.sender.stats().identities_rejected["revoked"];
    for udp in [Udp::Drop, Udp::Pass] {
        gateway.set_udp(udp);
        let before = rejections();
        let to = Destination::node("a", [gateway.addr]);
        b.ask_until(&to, "another rejection", || rejections() > before).await;
    }
    assert_eq!(a.sender.stats().connections_opened, opened);
    let reloads = a.count(|inbound| {
        matches!(inbound, Inbound::Report(Report::Credentials(CredentialsReport::Reloaded { .. })))
    });
    assert_eq!(reloads, 1);
}

#[tokio::test(start_paused = true)]
async fn both_listeners_present_a_rotated_certificate() {
    tokio::spawn(pace());
    let old_ca = new_ca();
    let next_ca = new_ca();
    let credentials = TlsConfig::builder().der(material(&old_ca, "a", &[])).build().unwrap();
    let a = End::open(AutoTransport::new(credentials.clone()), "a").await;
    credentials.update(material(&next_ca, "a", &[])).unwrap();
    for (udp, transport) in [(Udp::Pass, QUIC), (Udp::Drop, TCP)] {
        let gateway = Gateway::new(a.addr(), udp).await;
        End::auto(&next_ca, transport).await.reach("a", gateway.addr, transport).await;
    }
}

#[tokio::test(start_paused = true)]
async fn both_listeners_share_the_limit_on_handshakes() {
    tokio::spawn(pace());
    let ca = new_ca();
    let mut config = QuicConfig::default();
    config.connections.max_handshakes_per_network = 1;
    let a = End::open(AutoTransport::with_config(identity(&ca, "a"), config).unwrap(), "a").await;
    let over_limit = || a.sender.stats().failures.get("too many handshakes").copied();
    let _stalled =
        [TcpStream::connect(a.addr()).await.unwrap(), TcpStream::connect(a.addr()).await.unwrap()];
    until("the second client exceeds the limit", || over_limit() == Some(1)).await;
    // A QUIC client has to wait for the TCP client's place, and then evicts it.
    let b = End::open(QuicTransport::new(identity(&ca, "b")), "b").await;
    b.ask_until(&Destination::addr(a.addr()), "a reply", || b.replies() > 0).await;
    assert!(over_limit() > Some(1));
}
