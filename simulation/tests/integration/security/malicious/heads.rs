//! Genuine heads in which one part is replaced.
//!
//! A *head* is the signed summary of a state. A node skips the signature of a head that it has
//! already verified, so the tests also send forgeries right after the genuine head.

use std::sync::Arc;
use std::time::Duration;

use chitchat_protocol::{Head, LogDelta, Notary, NotaryError, Notice, PublicKey, Signature};

use super::harness::{Harness, part};
use super::notices;

#[test]
fn a_signature_covers_every_field_of_the_head_and_the_incarnation() {
    let changes: [fn(&mut LogDelta<'_>); 8] = [
        |delta| delta.head.version += 1,
        |delta| delta.head.watermark += 1,
        |delta| delta.head.credential_version += 1,
        |delta| delta.head.entries += 1,
        |delta| delta.head.bytes += 1,
        |delta| delta.head.root[0] ^= 1,
        |delta| delta.incarnation.generation_id += 1,
        |delta| delta.incarnation.boot += 1,
    ];

    for (index, change) in changes.into_iter().enumerate() {
        let mut harness = Harness::new();
        harness.relay([harness.state(2, "old")]);

        let mut delta = harness.state(5, "new");
        change(&mut delta);
        harness.relay([delta]);

        assert!(harness.is_mallory_reported(), "change {index}");
        assert_eq!(harness.value(), Some("old"), "change {index}");
    }
}

#[test]
fn a_state_that_was_signed_for_another_cluster_is_a_forgery() {
    let mut harness = Harness::new();
    harness.owner.cluster_id = "other".to_owned();

    harness.relay([harness.state(5, "real")]);

    assert!(harness.is_mallory_reported());
    assert_eq!(harness.value(), None);
}

#[test]
fn a_state_without_a_signature_or_a_credential_is_ignored() {
    let mut harness = Harness::new();
    let genuine = harness.state(5, "real");
    let unsigned = Head { signature: None, ..genuine.head };

    harness.relay([LogDelta { head: unsigned, ..genuine.clone() }]);
    harness.relay([LogDelta { credential: None, ..genuine.clone() }]);
    assert_eq!(harness.value(), None);

    harness.relay([genuine]);
    assert_eq!(harness.value(), Some("real"));
}

#[test]
fn a_genuine_head_proves_no_other_head_in_its_message() {
    let mut harness = Harness::new();
    let genuine = harness.state(5, "real");
    let forged = harness.forged(6, &genuine);

    harness.relay([genuine, forged]);

    assert_eq!(harness.value(), Some("real"));
}

#[test]
fn a_running_transfer_proves_no_other_head_of_its_version() {
    for received_up_to in [0, 1] {
        let mut harness = Harness::new();
        let genuine = harness.state(5, "real");
        harness.relay([part(&genuine, 0, received_up_to)]);

        harness.relay([harness.forged(5, &genuine)]);

        assert!(harness.is_mallory_reported(), "after version {received_up_to}");
        assert_eq!(harness.value(), None);
    }
}

#[test]
fn a_head_is_verified_again_after_its_credential_was_evicted() {
    let mut harness = Harness::new();
    let genuine = harness.state(9, "real");
    harness.relay([part(&genuine, 0, 0)]);

    // A node keeps only four credentials of each member.
    for credential_version in 2..=5 {
        let mut offer = part(&harness.state(8, "old"), 0, 0);
        offer.head.credential_version = credential_version;
        harness.relay([harness.owner.signed(offer)]);
    }

    harness.owner.notary = Some(harness.sim.ca.as_ref().expect("a CA").another_notary("owner", 1));
    let credential = harness.state(9, "real").credential;
    harness.relay([LogDelta { credential, ..genuine }]);

    assert!(harness.is_mallory_reported());
    assert_eq!(harness.value(), None);
}

#[test]
fn a_forged_second_history_is_blamed_on_its_sender() {
    let mut harness = Harness::new();
    let genuine = harness.state(5, "real");
    let forged = harness.forged(5, &genuine);

    harness.relay([genuine]);
    harness.relay([forged]);

    assert!(harness.is_mallory_reported());
    assert_eq!(notices(&harness.sim, 0, |notice| matches!(notice, Notice::TwoHistories { .. })), 0);
}

#[test]
fn a_forger_cannot_relay_keys_for_an_hour() {
    let mut harness = Harness::new();
    let genuine = harness.state(5, "real");
    harness.relay([harness.forged(5, &genuine)]);

    for (minutes, expected) in [(59, None), (2, Some("real"))] {
        harness.sim.run_for(Duration::from_mins(minutes));
        harness.mallory.beat(&mut harness.sim, 0);
        harness.relay([genuine.clone()]);
        assert_eq!(harness.value(), expected);
    }
}

/// Admits a credential with or without a trailing `+`, as if its key had two valid certificates.
#[derive(Debug)]
struct TwoCertificates(Arc<dyn Notary>);

impl Notary for TwoCertificates {
    fn issue(&self, claim: &[u8]) -> Result<Vec<u8>, NotaryError> {
        self.0.issue(claim)
    }

    fn sign(&self, head: &[u8]) -> Option<Signature> {
        self.0.sign(head)
    }

    fn admit(
        &self,
        node_id: &str,
        claim: &[u8],
        credential: &[u8],
        tolerated_expiry: Duration,
    ) -> Result<PublicKey, NotaryError> {
        let credential = credential.strip_suffix(b"+").unwrap_or(credential);
        self.0.admit(node_id, claim, credential, tolerated_expiry)
    }

    fn verify(&self, key: &PublicKey, head: &[u8], signature: &Signature) -> bool {
        self.0.verify(key, head, signature)
    }
}

/// Otherwise, a relay could tie a state to a certificate that is about to be revoked.
#[test]
fn a_relay_cannot_substitute_another_valid_credential() {
    let mut harness = Harness::new();
    let notary = TwoCertificates(harness.sim.ca.as_ref().expect("a CA").notary("node-0"));
    harness.sim.with(0, |node, now| node.set_notary(Arc::new(notary), now));

    let mut delta = harness.state(5, "real");
    delta.credential.as_mut().expect("a credential").to_mut().push(b'+');
    harness.relay([delta]);

    assert!(harness.is_mallory_reported());
    assert_eq!(harness.value(), None);
}
