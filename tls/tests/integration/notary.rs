//! Genuine credentials and signatures in which one part is replaced.
//!
//! A *credential* binds the key with which a node signs its state to the node's certificate, and to
//! a *claim* that names its incarnation. `Forged` bans the peer that relayed a credential, so a
//! credential that another honest node might accept must only be `Untrusted`.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use chitchat_notary::{Notary, NotaryError, PublicKey};
use chitchat_tls::{ClusterCa, IssueOptions, NodeCertificate};
use rustls::SignatureScheme;

use crate::common::{DAY, ca, days_ago, node, ring};

const CLAIM: &[u8] = b"claim";
const KEY: PublicKey = [7; 32];

/// A non-canonical Ed25519 key. Crypto providers disagree on whether such keys are valid.
const AMBIGUOUS_KEY: PublicKey = [0xff; 32];

/// The parts of a credential.
struct Credential {
    key: PublicKey,
    scheme: SignatureScheme,
    signature: Vec<u8>,
    certificate: Vec<u8>,
}

impl Credential {
    /// Signs [`CLAIM`] and `key` independently of the notary.
    fn new(certificate: &NodeCertificate, key: PublicKey) -> Credential {
        let schemes = ring().signature_verification_algorithms.supported_schemes();
        let private_key = ring().key_provider.load_private_key(certificate.private_key()).unwrap();
        let signer = private_key.choose_scheme(&schemes).unwrap();

        let signed = [&[b' '; 64][..], b"chitchat credential v1\0", CLAIM, &key].concat();
        Credential {
            key,
            scheme: signer.scheme(),
            signature: signer.sign(&signed).unwrap(),
            certificate: certificate.chain()[0].to_vec(),
        }
    }

    fn encode(&self) -> Vec<u8> {
        let scheme = u16::from(self.scheme).to_le_bytes();
        let mut bytes = Vec::new();
        for part in [&self.key[..], &scheme, &self.signature, &self.certificate] {
            bytes.extend(u32::try_from(part.len()).unwrap().to_le_bytes());
            bytes.extend(part);
        }
        bytes
    }

    /// Presents the credential as that of "peer" to a node that trusts `ca`.
    fn present(&self, ca: &ClusterCa) -> Result<PublicKey, NotaryError> {
        notary(ca, "us").admit("peer", CLAIM, &self.encode(), Duration::ZERO)
    }
}

fn notary(ca: &ClusterCa, node_id: &str) -> Arc<dyn Notary> {
    node(ca, node_id).notary().unwrap()
}

#[test]
fn a_credential_is_valid_only_for_its_node_its_claim_and_its_key() {
    let ca = ca();
    let us = notary(&ca, "us");
    let mut credential = notary(&ca, "peer").issue(CLAIM).unwrap();
    let admit = |node_id, claim, bytes: &[u8]| us.admit(node_id, claim, bytes, Duration::ZERO);
    admit("peer", CLAIM, &credential).unwrap();

    assert_eq!(admit("other", CLAIM, &credential), Err(NotaryError::Forged));
    assert_eq!(admit("peer", b"other claim", &credential), Err(NotaryError::Forged));

    // The public key comes first, after its length.
    credential[4..36].copy_from_slice(&KEY);
    assert_eq!(admit("peer", CLAIM, &credential), Err(NotaryError::Forged));
}

#[test]
fn an_expired_credential_is_admitted_only_within_the_tolerance() {
    let issuer = ca();
    let options = IssueOptions::new("peer").validity(days_ago(9), days_ago(2));
    let expired = Credential::new(&issuer.issue_with(options).unwrap(), KEY).encode();
    let us = notary(&issuer, "us");

    assert_eq!(us.admit("peer", CLAIM, &expired, DAY * 3), Ok(KEY));
    us.admit("peer", CLAIM, &expired, DAY).unwrap_err();

    // The tolerance excuses neither a wrong name nor an unknown CA.
    us.admit("other", CLAIM, &expired, DAY * 3).unwrap_err();
    notary(&ca(), "us").admit("peer", CLAIM, &expired, DAY * 3).unwrap_err();
}

#[test]
fn a_signature_is_valid_only_for_its_head_and_its_signer() {
    let ca = ca();
    let [us, peer, other] = ["us", "peer", "other"].map(|node_id| notary(&ca, node_id));
    let key = us.admit("peer", CLAIM, &peer.issue(CLAIM).unwrap(), Duration::ZERO).unwrap();

    assert!(us.verify(&key, b"head", &peer.sign(b"head").unwrap()));
    assert!(!us.verify(&key, b"head", &peer.sign(b"other head").unwrap()));
    assert!(!us.verify(&key, b"head", &other.sign(b"head").unwrap()));
}

#[test]
fn a_credential_for_an_ambiguous_key_is_rejected() {
    let ca = ca();
    let certificate = ca.issue("peer").unwrap();

    assert_eq!(Credential::new(&certificate, KEY).present(&ca), Ok(KEY));
    assert_eq!(Credential::new(&certificate, AMBIGUOUS_KEY).present(&ca), Err(NotaryError::Forged));
}

#[test]
fn an_unsupported_signature_scheme_is_not_a_forgery() {
    let ca = ca();
    let mut credential = Credential::new(&ca.issue("peer").unwrap(), KEY);
    credential.scheme = SignatureScheme::ED448;

    let verdict = credential.present(&ca);
    assert_matches!(verdict, Err(NotaryError::Untrusted { .. }));
}

#[test]
fn at_most_ten_certificates_are_decoded() {
    let ca = ca();
    let credential = Credential::new(&ca.issue("peer").unwrap(), KEY);
    let len = u32::try_from(credential.certificate.len()).unwrap();
    let certificate = [&len.to_le_bytes()[..], &credential.certificate].concat();
    let verdict_for = |count: usize| {
        let bytes = [credential.encode(), certificate.repeat(count - 1)].concat();
        notary(&ca, "us").admit("peer", CLAIM, &bytes, Duration::ZERO)
    };

    assert_matches!(verdict_for(10), Err(NotaryError::Untrusted { .. }));
    assert_eq!(verdict_for(11), Err(NotaryError::Forged));
}

struct Ed25519Key(PublicKey);

impl rcgen::PublicKeyData for Ed25519Key {
    fn der_bytes(&self) -> &[u8] {
        &self.0
    }

    fn algorithm(&self) -> &'static rcgen::SignatureAlgorithm {
        &rcgen::PKCS_ED25519
    }
}

#[test]
fn a_bad_signature_is_not_a_forgery_if_the_certificate_has_an_ambiguous_key() {
    let ca = ca();
    let ca_key = rcgen::KeyPair::from_pem(&ca.key_pem()).unwrap();
    let issuer = rcgen::Issuer::from_ca_cert_der(ca.certificate(), ca_key).unwrap();
    let mut params = rcgen::CertificateParams::default();
    params.subject_alt_names = vec![rcgen::SanType::URI("chitchat://c/peer".try_into().unwrap())];

    let verdict_for = |certified_key| {
        let certificate = params.signed_by(&Ed25519Key(certified_key), &issuer).unwrap();
        let credential = Credential {
            key: KEY,
            scheme: SignatureScheme::ED25519,
            signature: vec![1; 64],
            certificate: certificate.der().to_vec(),
        };
        credential.present(&ca)
    };

    assert_eq!(verdict_for(KEY), Err(NotaryError::Forged));
    assert_matches!(verdict_for(AMBIGUOUS_KEY), Err(NotaryError::Untrusted { .. }));
}
