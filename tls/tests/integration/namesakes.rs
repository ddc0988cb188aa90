//! A revocation list applies only to the CA that has signed it, and not to another CA of that name.

use chitchat_tls::{CaOptions, ClusterCa, PeerRole, TlsConfig, TlsMaterial};

use crate::common::now;

/// Returns whether a peer is accepted although its CA's namesake lists the peer's serial number.
fn is_accepted(requires_lists: bool, issuer_has_list: bool) -> bool {
    let generate = || ClusterCa::generate_with("c", CaOptions::default().common_name("same"));
    let issuer = generate().unwrap();
    let namesake = generate().unwrap();
    let peer = issuer.issue("peer").unwrap();

    let mut lists = vec![namesake.revoke(&[&peer]).unwrap().der().clone()];
    if issuer_has_list {
        lists.push(issuer.revoke(&[]).unwrap().der().clone());
    }

    let own = namesake.issue("us").unwrap();
    let anchors = vec![issuer.certificate().clone(), namesake.certificate().clone()];
    let material = TlsMaterial::new(anchors, own.chain().to_vec(), own.private_key());
    let tls = TlsConfig::builder().der(material.with_crls(lists)).crl_required(requires_lists);
    let us = tls.build().unwrap().bind("c", "us").unwrap();

    us.current().authorize(peer.chain(), PeerRole::Dialler, now(), None).is_ok()
}

#[test]
fn the_list_of_a_namesake_neither_revokes_a_peer_nor_counts_as_its_required_list() {
    for requires_lists in [false, true] {
        for issuer_has_list in [false, true] {
            let expected = issuer_has_list || !requires_lists;
            assert_eq!(is_accepted(requires_lists, issuer_has_list), expected);
        }
    }
}
