//! A server checks the same chain for each request.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use chitchat_tls::{CaOptions, ClusterCa, IssueOptions, PeerRole, TlsConfig, TlsMaterial, Usage};
use rustls::pki_types::{AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm};

use crate::common::{ca, days_ago, in_days, node, now, ring};

/// An algorithm that fits nothing. As a provider's first, it is considered for each signature.
#[derive(Debug)]
struct SignatureCounter(AtomicUsize);

impl SignatureVerificationAlgorithm for SignatureCounter {
    fn verify_signature(&self, _: &[u8], _: &[u8], _: &[u8]) -> Result<(), InvalidSignature> {
        Err(InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.signature_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.0.fetch_add(1, Relaxed);
        AlgorithmIdentifier::from_slice(&[])
    }
}

#[test]
fn a_second_check_looks_at_no_signature_of_a_list_or_of_a_ca() {
    static SIGNATURES: SignatureCounter = SignatureCounter(AtomicUsize::new(0));
    let mut provider = ring();
    let mut algorithms = provider.signature_verification_algorithms.all.to_vec();
    algorithms.insert(0, &SIGNATURES);
    provider.signature_verification_algorithms.all = algorithms.leak();

    let generate = || ClusterCa::generate_with("c", CaOptions::default().common_name("same"));
    let namesake = generate().unwrap();
    let ca = generate().unwrap();
    let [own, good, revoked] = ["us", "good", "revoked"].map(|id| ca.issue(id).unwrap());
    let anchors = vec![namesake.certificate().clone(), ca.certificate().clone()];
    let material = TlsMaterial::new(anchors, own.chain().to_vec(), own.private_key())
        .with_crls(vec![ca.revoke(&[&revoked]).unwrap().der().clone()]);
    let tls = TlsConfig::builder().der(material).crypto_provider(Arc::new(provider));
    let us = tls.build().unwrap().bind("c", "us").unwrap().current();

    let start = now();
    for (peer, later, expected) in [(good, in_days(1), None), (revoked, start, Some("revoked"))] {
        let signatures_at = |time| {
            SIGNATURES.0.store(0, Relaxed);
            let verdict = us.authorize(peer.chain(), PeerRole::Dialler, time, None);
            assert_eq!(verdict.err().map(|error| error.kind()), expected);
            SIGNATURES.0.load(Relaxed)
        };
        assert_ne!(signatures_at(start), 0);
        assert_eq!(signatures_at(later), 0);
    }
}

#[test]
fn an_accepted_chain_vouches_for_no_other_time_role_name_or_chain() {
    let root = ca();
    let issuer = root.intermediate(CaOptions::default().validity(days_ago(2), in_days(2))).unwrap();
    let peer = issuer.issue_with(IssueOptions::new("peer").usages([Usage::ClientAuth])).unwrap();
    let us = node(&root, "us").current();
    let chain = peer.chain();
    let accept = || us.authorize(chain, PeerRole::Dialler, now(), None).unwrap();
    let too_late = accept().not_after + Duration::from_secs(1);
    for (chain, role, time, name, expected) in [
        (chain, PeerRole::Dialler, too_late, None, "expired"),
        (chain, PeerRole::Dialler, days_ago(1), None, "not_yet_valid"),
        (chain, PeerRole::Listener, now(), None, "wrong_purpose"),
        (chain, PeerRole::Dialler, now(), Some("other"), "wrong_node"),
        (&chain[..1], PeerRole::Dialler, now(), None, "unknown_issuer"),
    ] {
        assert_eq!(us.authorize(chain, role, time, name).unwrap_err().kind(), expected);
        accept();
    }
}
