//! False reports to a node about itself.
//!
//! A node takes a new generation if a peer proves that it once signed a higher version than it has
//! now. Nobody may trigger that without the node's key.

use std::borrow::Cow;
use std::time::Duration;

use chitchat_protocol::Head;
use chitchat_protocol::message::{Proof, SelfReport};
use chitchat_simulation::Puppet;

use super::harness::Harness;

/// A version that the node has not reached.
const REPORTED_VERSION: u64 = 100;

/// Returns a proof that the node has signed this version.
fn genuine_proof(harness: &Harness, version: u64) -> Proof<'static> {
    let incarnation = harness.sim.host(0).running().incarnation();
    let notary = harness.sim.ca.as_ref().expect("a CA").notary("node-0");
    let mut delta = Puppet::delta("node-0", incarnation, 1, version - 1, &[("key", "value")]);
    delta.sign("sim", &*notary).expect("a signature");
    Proof { credential: delta.credential.expect("a credential"), head: Cow::Owned(delta.head) }
}

fn with_head(proof: &Proof<'static>, head: Head) -> Proof<'static> {
    Proof { head: Cow::Owned(head), ..proof.clone() }
}

/// Reports [`REPORTED_VERSION`] to the node, and returns whether it takes a new generation.
fn is_believed(harness: &mut Harness, proof: Option<Proof<'static>>) -> bool {
    let incarnation = harness.sim.host(0).running().incarnation();
    let age = Some(Duration::ZERO);
    harness.mallory.about_you =
        Some(SelfReport { incarnation, heartbeat: 1, age, version: REPORTED_VERSION, proof });

    harness.mallory.beat(&mut harness.sim, 0);
    harness.sim.host(0).running().incarnation() != incarnation
}

#[test]
fn a_report_needs_the_nodes_own_signature_for_the_reported_version() {
    let mut harness = Harness::new();
    let old = genuine_proof(&harness, 1);
    let raised = with_head(&old, Head { version: REPORTED_VERSION, ..*old.head });
    let unsigned = with_head(&old, Head { signature: None, ..*raised.head });

    assert!(!is_believed(&mut harness, None));
    assert!(!is_believed(&mut harness, Some(old)));
    assert!(!is_believed(&mut harness, Some(raised)));
    assert!(!is_believed(&mut harness, Some(unsigned)));

    let genuine = genuine_proof(&harness, REPORTED_VERSION);
    assert!(is_believed(&mut harness, Some(genuine)));
}

#[test]
fn a_flood_of_false_reports_stops_being_verified() {
    let mut harness = Harness::new();
    let old = genuine_proof(&harness, 1);
    let raised = with_head(&old, Head { version: REPORTED_VERSION, ..*old.head });
    let mut total_checks_after = |reports| {
        for _ in 0..reports {
            assert!(!is_believed(&mut harness, Some(raised.clone())));
        }
        harness.sim.ca.as_ref().expect("a CA").checks()
    };

    let after_burst = total_checks_after(500);
    assert_eq!(total_checks_after(10), after_burst);
}
