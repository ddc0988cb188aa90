//! Neither a cached verdict nor an earlier session may replace the verification of a certificate.

use chitchat_tls::{CaOptions, PeerRole};
use rustls::client::Resumption;
use rustls::pki_types::CertificateDer;
use rustls::server::ServerSessionMemoryCache;
use rustls::{ClientConfig, HandshakeKind, ServerConfig};

use crate::common::{ALPN, Handshake, ca, node, now};

#[test]
fn a_cached_chain_does_not_vouch_for_a_modified_copy() {
    let root = ca();
    let peer = root.intermediate(CaOptions::default()).unwrap().issue("peer").unwrap();
    let us = node(&root, "us").current();
    let is_accepted = |leaf: &[u8], issuer: &[u8]| {
        let chain = [leaf, issuer].map(CertificateDer::from);
        us.authorize(&chain, PeerRole::Dialler, now(), None).is_ok()
    };
    let [leaf, issuer] = peer.chain() else { panic!("expected two certificates") };
    assert!(is_accepted(leaf, issuer));

    let mut renamed = leaf.to_vec();
    let name_at = leaf.windows(5).position(|bytes| bytes == b"/peer").unwrap();
    renamed[name_at..][..5].copy_from_slice(b"/boss");
    assert!(!is_accepted(&renamed, issuer), "another name");

    let mut badly_signed = leaf.to_vec();
    *badly_signed.last_mut().unwrap() ^= 1;
    assert!(!is_accepted(&badly_signed, issuer), "another signature");

    let (first_half, second_half) = issuer.split_at(issuer.len() / 2);
    let split = [&leaf[..], first_half, second_half].map(CertificateDer::from);
    us.authorize(&split, PeerRole::Dialler, now(), None).expect_err("the same bytes, split up");
}

/// Connects twice, and returns the kind of the second handshake.
fn reconnect(client: &ClientConfig, server: &ServerConfig) -> HandshakeKind {
    assert!(Handshake::with(client.clone(), server.clone()).succeeded());
    Handshake::with(client.clone(), server.clone()).dialler.handshake_kind().unwrap()
}

#[test]
fn no_session_is_resumed_even_if_the_peer_is_willing() {
    let ca = ca();
    let client = node(&ca, "client").current().client_config(ALPN);
    let server = node(&ca, "server").current().server_config(ALPN);

    let mut willing_client = client.clone();
    willing_client.resumption = Resumption::default();
    let mut willing_server = server.clone();
    willing_server.session_storage = ServerSessionMemoryCache::new(16);
    willing_server.send_tls13_tickets = 1;

    assert_eq!(reconnect(&willing_client, &server), HandshakeKind::Full);
    assert_eq!(reconnect(&client, &willing_server), HandshakeKind::Full);
    assert_eq!(reconnect(&willing_client, &willing_server), HandshakeKind::Resumed);
}
