//! CA files that contain more than roots: intermediate CAs, cross-signed CAs and nodes.

use std::assert_matches;
use std::time::Duration;

use chitchat_notary::NotaryError;
use chitchat_tls::__internal::ca_summary;
use chitchat_tls::{
    CaOptions, ClusterCa, NodeCertificate, NodeTls, PeerRole, RevocationList,
    RevocationListOptions, TlsConfig, TlsError, TlsMaterial,
};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

use crate::common::{Handshake, ca, days_ago, in_days, now};

/// A name and a key, for which any number of certificates can be issued.
struct Party {
    params: CertificateParams,
    key: KeyPair,
}

impl Party {
    fn new(name: &str) -> Party {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Party { params, key: KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap() }
    }

    /// Returns a CA whose nodes send no intermediate certificates.
    fn signed_by(&self, issuer: &Party, serial: u64) -> ClusterCa {
        let mut params = self.params.clone();
        params.serial_number = Some(serial.into());
        let issuer = Issuer::from_params(&issuer.params, &issuer.key);
        let pem = params.signed_by(&self.key, &issuer).unwrap().pem();
        ClusterCa::from_pem("c", &pem, &self.key.serialize_pem(), CaOptions::default()).unwrap()
    }

    fn self_signed(&self) -> ClusterCa {
        self.signed_by(self, 1)
    }
}

fn below(issuer: &ClusterCa) -> ClusterCa {
    issuer.intermediate(CaOptions::default()).unwrap()
}

fn revocation(issuer: &ClusterCa, revoked: &ClusterCa) -> RevocationList {
    issuer.revoke_with(&[], RevocationListOptions::default().serials([revoked.serial()])).unwrap()
}

fn material(own: &NodeCertificate, file: &[&ClusterCa], lists: &[&RevocationList]) -> TlsMaterial {
    let anchors = file.iter().map(|ca| ca.certificate().clone()).collect();
    let crls = lists.iter().map(|list| list.der().clone()).collect();
    TlsMaterial::new(anchors, own.chain().to_vec(), own.private_key()).with_crls(crls)
}

/// The credentials of node "us", whose certificate is from the first CA of the file.
fn config(file: &[&ClusterCa], lists: &[&RevocationList]) -> TlsConfig {
    TlsConfig::builder().der(material(&file[0].issue("us").unwrap(), file, lists)).build().unwrap()
}

/// Whether a peer is accepted or revoked. Neither its role nor the chain that it sends may matter.
#[track_caller]
fn accepts(us: &NodeTls, peer: &NodeCertificate) -> bool {
    let mut verdicts = Vec::new();
    for len in 1..=peer.chain().len() {
        for role in [PeerRole::Dialler, PeerRole::Listener] {
            let verdict = us.current().authorize(&peer.chain()[..len], role, now(), None);
            verdicts.push(verdict.map_or_else(|error| error.kind(), |_| "accepted"));
        }
    }
    verdicts.dedup();
    assert_matches!(verdicts[..], ["accepted" | "revoked"], "{verdicts:?}");
    verdicts == ["accepted"]
}

/// For each CA of the file, whether its nodes are accepted. The file's order may not matter.
#[track_caller]
fn accepted<const N: usize>(file: [&ClusterCa; N], lists: &[&RevocationList]) -> [bool; N] {
    let mut reversed = file;
    reversed.reverse();
    let [forwards, backwards] = [file, reversed].map(|order| {
        let us = config(&order, lists).bind_unchecked("c", "us").unwrap();
        file.map(|ca| accepts(&us, &ca.issue("peer").unwrap()))
    });
    assert_eq!(forwards, backwards);
    forwards
}

#[track_caller]
fn assert_one_warning(config: &TlsConfig, expected: &str) {
    let warnings = config.warnings();
    assert_matches!(&warnings[..], [only] if only.contains(expected), "{warnings:?}");
}

#[test]
fn a_revoked_ca_in_the_ca_file_is_dropped_with_the_cas_below_it() {
    let root = ca();
    let [east, west] = [below(&root), below(&root)];
    let rack = below(&west);
    let file = [&root, &east, &west, &rack];
    assert_eq!(accepted(file, &[]), [true; 4]);
    assert_eq!(accepted(file, &[&root.revoke(&[]).unwrap()]), [true; 4]);
    assert_eq!(accepted(file, &[&revocation(&west, &rack)]), [true, true, true, false]);

    let list = revocation(&root, &west);
    assert_eq!(accepted(file, &[&list]), [true, true, false, false]);
    assert_eq!(accepted(file, &[&list, &west.revoke(&[]).unwrap()]), [true, true, false, false]);
    assert_eq!(accepted([&root, &west, &west], &[&list]), [true, false, false]);
    assert_eq!(accepted([&west, &rack], &[&revocation(&west, &rack)]), [true, false]);
}

#[test]
fn an_outdated_list_still_revokes_exactly_the_cas_that_it_names() {
    let root = ca();
    let [east, west] = [below(&root), below(&root)];
    let outdated = RevocationListOptions::default().updates(days_ago(9), days_ago(2));
    let list = root.revoke_with(&[], outdated.serials([west.serial()])).unwrap();
    assert_eq!(accepted([&root, &east, &west], &[&list]), [true, true, false]);
}

#[test]
fn a_reload_applies_the_revocation_to_known_peers_and_relayed_credentials() {
    let root = ca();
    let west = below(&root);
    let file = [&root, &west];
    let own = root.issue("us").unwrap();
    let config = config(&file, &[]);
    let us = config.bind("c", "us").unwrap();
    let notary = us.notary().unwrap();

    let certificate = west.issue("peer").unwrap();
    let peer = certificate.tls_config().unwrap().bind("c", "peer").unwrap();
    let credential = peer.notary().unwrap().issue(b"claim").unwrap();
    let admit = || notary.admit("peer", b"claim", &credential, Duration::ZERO);
    assert!(accepts(&us, &certificate) && admit().is_ok());
    assert!(Handshake::between(&peer, &us).succeeded());

    config.update(material(&own, &file, &[&revocation(&root, &west)])).unwrap();
    assert!(!accepts(&us, &certificate));
    assert!(Handshake::between(&peer, &us).server.is_err());
    assert!(Handshake::between(&us, &peer).client.is_err());
    // The relaying node may not have the list yet, so this must not count as a forgery.
    assert_matches!(admit(), Err(NotaryError::Untrusted { .. }));
    assert_eq!(us.current().trust_anchors().len(), 1);
    assert_one_warning(&config, "is revoked; remove it");

    config.update(material(&own, &file, &[])).unwrap();
    assert!(accepts(&us, &certificate) && config.warnings().is_empty());
}

#[test]
fn a_node_of_the_revoked_ca_loads_the_list_but_does_not_start_with_it() {
    let [root, west] = ["root", "west"].map(Party::new);
    let [west, root] = [west.signed_by(&root, 2), root.self_signed()];
    let own = west.issue("us").unwrap();
    let config = TlsConfig::builder().der(material(&own, &[&root, &west], &[])).build().unwrap();
    let us = config.bind("c", "us").unwrap();

    config.update(material(&own, &[&root, &west], &[&revocation(&root, &west)])).unwrap();
    assert!(!accepts(&us, &west.issue("peer").unwrap()));
    assert!(config.bind("c", "us").unwrap_err().to_string().contains("has been revoked"));
}

#[test]
fn a_ca_stays_trusted_while_one_of_its_certificates_is() {
    let [old, new, west, rack] = ["old", "new", "west", "rack"].map(Party::new);
    let [old_root, new_root] = [old.self_signed(), new.self_signed()];
    let revoked = west.signed_by(&old, 2);
    let rack = rack.signed_by(&west, 5);
    let list = revocation(&old_root, &revoked);

    let cross_signed = west.signed_by(&new, 2);
    for other in [&cross_signed, &west.signed_by(&old, 3), &west.self_signed()] {
        let file = [&revoked, other, &rack, &old_root, &new_root];
        assert_eq!(accepted(file, &[&list]), [true; 5]);
        let us = config(&file, &[&list]).bind("c", "us").unwrap().current();
        assert!(us.trust_anchors().contains_key(us.issuer().unwrap()));
    }

    let file = [&revoked, &cross_signed, &rack, &old_root, &new_root];
    let both = [&list, &revocation(&new_root, &cross_signed)];
    assert_eq!(accepted(file, &both), [false, false, false, true, true]);

    // The peer may also supply the valid certificate.
    let us = config(&[&old_root, &new_root, &revoked], &[&list]).bind("c", "us").unwrap();
    let mut chain = revoked.issue("peer").unwrap().chain().to_vec();
    chain.push(cross_signed.certificate().clone());
    us.current().authorize(&chain, PeerRole::Dialler, now(), None).unwrap();
}

#[test]
fn cas_that_sign_each_other_are_trusted_unless_they_depend_on_a_revoked_one() {
    let [root, a, b] = ["root", "a", "b"].map(Party::new);
    let [a_by_b, b_by_a] = [a.signed_by(&b, 2), b.signed_by(&a, 3)];
    assert_eq!(accepted([&a_by_b, &b_by_a], &[&a_by_b.revoke(&[]).unwrap()]), [true, true]);
    assert_eq!(accepted([&a_by_b, &b_by_a], &[&revocation(&a_by_b, &b_by_a)]), [true, false]);

    let a_by_root = a.signed_by(&root, 4);
    let root = root.self_signed();
    let file = [&root, &a_by_root, &a_by_b, &b_by_a];
    assert_eq!(accepted(file, &[&root.revoke(&[]).unwrap()]), [true; 4]);
    assert_eq!(accepted(file, &[&revocation(&root, &a_by_root)]), [true, false, false, false]);
}

#[test]
fn only_the_issuer_can_revoke_a_ca() {
    let named = || ClusterCa::generate_with("c", CaOptions::default().common_name("CA")).unwrap();
    let [root, namesake] = [named(), named()];
    let [east, west] = [below(&root), below(&root)];
    let file = [&root, &namesake, &east, &west];
    for (signer, target, warnings) in
        [(&namesake, &west, 1), (&east, &west, 0), (&west, &root, 0), (&root, &root, 0)]
    {
        let list = revocation(signer, target);
        assert_eq!(accepted(file, &[&list]), [true; 4]);
        assert_eq!(config(&file, &[&list]).warnings().len(), warnings);
    }
    assert_eq!(accepted(file, &[&revocation(&root, &west)]), [true, true, true, false]);

    let forged = revocation(&namesake, &west);
    let material = material(&root.issue("us").unwrap(), &[&root, &west], &[&forged]);
    assert_matches!(TlsConfig::builder().der(material).build(), Err(TlsError::RevocationList(_)));
}

#[test]
fn a_list_from_outside_the_ca_file_revokes_no_ca_and_causes_a_warning() {
    let root = ca();
    let west = below(&root);
    let list = revocation(&root, &west);
    assert_eq!(accepted([&west], &[&list]), [true]);
    assert_one_warning(&config(&[&west], &[&list]), "stays trusted");
    assert!(config(&[&west], &[&root.revoke(&[]).unwrap()]).warnings().is_empty());
}

#[test]
fn a_ca_in_the_ca_file_needs_no_list_from_its_issuer() {
    let root = ca();
    let west = below(&root);
    let list = west.revoke(&[]).unwrap();
    let material = material(&west.issue("us").unwrap(), &[&root, &west], &[&list]);
    let config = TlsConfig::builder().der(material).crl_required(true).build().unwrap();
    assert!(accepts(&config.bind("c", "us").unwrap(), &west.issue("peer").unwrap()));
}

fn expired() -> CaOptions {
    CaOptions::default().validity(days_ago(9), days_ago(2))
}

#[test]
fn an_expired_ca_in_the_ca_file_is_ignored() {
    let root = ca();
    let old_root = ClusterCa::generate_with("c", expired()).unwrap();
    // Its issuer's list no longer has to name it.
    let once_revoked = root.intermediate(expired()).unwrap();

    for old in [old_root, once_revoked] {
        let config = config(&[&root, &old], &[&root.revoke(&[]).unwrap()]);
        let us = config.bind("c", "us").unwrap();
        let certificate = old.issue("peer").unwrap();
        assert_eq!(us.authorize_client(certificate.chain()).unwrap_err().kind(), "expired");
        assert_eq!(us.authorize_client(&certificate.chain()[..1]).unwrap_err().kind(), "expired");
        assert_one_warning(&config, "is ignored, because it expired at");

        let peer = TlsConfig::builder().der(material(&certificate, &[&root, &old], &[]));
        let peer = peer.build().unwrap().bind("c", "peer").unwrap();
        assert!(Handshake::between(&peer, &us).server.is_err());
        assert!(Handshake::between(&us, &peer).client.is_err());

        let credential = peer.notary().unwrap().issue(b"claim").unwrap();
        let admitted = us.notary().unwrap().admit("peer", b"claim", &credential, Duration::ZERO);
        assert_matches!(admitted, Err(NotaryError::Untrusted { .. }));
    }
}

#[test]
fn an_accepted_peer_is_rejected_from_the_second_after_its_ca_expires() {
    let options = CaOptions::default().validity(days_ago(9), in_days(2));
    let old = ClusterCa::generate_with("c", options).unwrap();
    let us = config(&[&ca(), &old], &[]).bind("c", "us").unwrap().current();
    let peer = old.issue("peer").unwrap();
    let authorize = |at| us.authorize(peer.chain(), PeerRole::Dialler, at, None);

    // Open connections are verified again after this time.
    let end = authorize(now()).unwrap().not_after;
    assert!((in_days(1)..in_days(3)).contains(&end));

    assert!(authorize(end).is_ok());
    assert_eq!(authorize(end + Duration::from_secs(1)).unwrap_err().kind(), "expired");
}

#[test]
fn a_nodes_own_ca_stays_trusted_after_its_expiry_and_is_reported() {
    let root = ca();
    let old_root = ClusterCa::generate_with("c", expired()).unwrap();

    for own in [old_root, root.intermediate(expired()).unwrap()] {
        let file = [&own, &root];
        let certificate = own.issue("us").unwrap();
        let config = TlsConfig::builder().der(material(&certificate, &file, &[])).build().unwrap();
        let us = config.bind("c", "us").unwrap();
        assert!(accepts(&us, &own.issue("peer").unwrap()));
        assert!(config.not_after() < days_ago(1) && us.current().not_after() < days_ago(1));
        assert_one_warning(&config, "renew or replace the CA");

        config.update(material(&certificate, &[&own, &root, &ca()], &[])).unwrap();
        config.update(material(&root.issue("us").unwrap(), &file, &[])).unwrap();
        assert!(us.authorize_client(own.issue("peer").unwrap().chain()).is_err());
    }
}

#[test]
fn a_renewed_ca_outlasts_its_expired_certificate() {
    let [root, mut west] = ["root", "west"].map(Party::new);
    let renewed = west.signed_by(&root, 2);
    west.params.not_after = days_ago(2).into();
    let old = west.signed_by(&root, 3);
    let root = root.self_signed();
    assert_eq!(accepted([&root, &old, &renewed], &[]), [true; 3]);

    // Only the chain has the renewed certificate.
    let own = renewed.issue("us").unwrap();
    let chain = vec![own.chain()[0].clone(), renewed.certificate().clone()];
    let file = vec![old.certificate().clone(), root.certificate().clone()];
    let material = TlsMaterial::new(file, chain, own.private_key());
    let config = TlsConfig::builder().der(material).build().unwrap();
    config.bind("c", "us").unwrap();
    assert!(config.not_after() > now());
}

#[test]
fn a_trusted_certificate_that_is_neither_a_ca_nor_a_node_can_issue_and_causes_one_warning() {
    let [mut unmarked, mut wrong_usage] = ["n", "n"].map(Party::new);
    unmarked.params.is_ca = IsCa::NoCa;
    wrong_usage.params.key_usages = vec![rcgen::KeyUsagePurpose::DigitalSignature];

    for party in [unmarked, wrong_usage] {
        let node = party.self_signed();
        assert_eq!(accepted([&node], &[]), [true]);
        assert_one_warning(&config(&[&ca(), &node], &[]), "not marked as a CA (\"CN=n\")");
        assert_one_warning(&config(&[&node; 5], &[]), "and 2 more");
    }
}

#[test]
fn a_trusted_certificate_that_denies_being_a_ca_cannot_issue() {
    let mut denied = Party::new("n");
    denied.params.is_ca = IsCa::ExplicitNoCa;
    let denied = denied.self_signed();
    let us = config(&[&ca(), &denied], &[]).bind("c", "us").unwrap();

    let error = us.authorize_client(denied.issue("peer").unwrap().chain()).unwrap_err();

    assert_eq!(error.kind(), "not_allowed");
}

#[test]
fn the_advice_for_a_ca_with_a_new_key_is_to_trust_both() {
    let old = Party::new("CA").self_signed();
    let us = config(&[&old], &[]).bind("c", "us").unwrap();

    for algorithm in [&rcgen::PKCS_ECDSA_P256_SHA256, &rcgen::PKCS_ED25519] {
        let key = KeyPair::generate_for(algorithm).unwrap();
        let new = Party { key, ..Party::new("CA") }.self_signed();
        let error = us.authorize_client(new.issue("peer").unwrap().chain()).unwrap_err();
        assert_eq!(error.kind(), "bad_signature");
        assert!(error.to_string().contains("trust both the old and the new CA"), "{error}");
        assert_eq!(accepted([&old, &new], &[]), [true, true]);
    }
}

#[test]
fn an_intermediate_ca_depends_on_the_cas_above_it_and_on_only_one_certificate_of_a_renewed_root() {
    let [root, west] = ["root", "west"].map(Party::new);
    let (west, renewed, root) = (west.signed_by(&root, 2), root.self_signed(), root.self_signed());
    let (rack, other) = (below(&west), ca());

    let us =
        config(&[&rack, &west, &root, &renewed, &other], &[]).bind("c", "us").unwrap().current();

    let ancestors = &ca_summary(&us).ancestors;
    assert_eq!((ancestors.len(), ancestors[us.issuer().unwrap()].len()), (2, 2), "{ancestors:?}");
}

#[test]
fn an_expired_ca_is_not_listed_as_trusted_unless_it_is_the_nodes_own() {
    let expiring_at = |end| {
        ClusterCa::generate_with("c", CaOptions::default().validity(days_ago(9), end)).unwrap()
    };
    let listed =
        |config: &TlsConfig| config.bind("c", "us").unwrap().current().trust_anchors().len();
    let (valid, expired) = (ca(), expiring_at(days_ago(1)));
    assert_eq!(listed(&config(&[&valid, &expired], &[])), 1);
    assert_eq!(listed(&config(&[&expired, &valid], &[])), 2);

    // The same credentials are loaded again once a CA has expired.
    let end = std::time::SystemTime::now() + Duration::from_secs(2);
    let expiring = expiring_at(end);
    let material = material(&valid.issue("us").unwrap(), &[&valid, &expiring], &[]);
    let config = TlsConfig::builder().der(material.clone()).build().unwrap();
    while end.elapsed().is_err() {
        std::thread::sleep(Duration::from_millis(100));
    }
    config.update(material).unwrap();
    assert_eq!(listed(&config), 1);
}
