//! A member can forge a relayed broadcast under any sender's name, and honest nodes take it over when
//! that member restarts. Revoking the member must remove those copies too.

use std::time::Duration;

use chitchat::tls::{ClusterCa, TlsConfig};
use chitchat_test_support::clock::in_virtual_time;
use chitchat_test_support::wait::until;
use chitchat_tests::net::TlsTcp;

use crate::secure::harness::{CLUSTER, material, revocation_list, start};

/// The entry with which a node relays a broadcast that "bob" has sent on "topic".
const RELAYED_KEY: &str = "chitchat:broadcast/relayed/forged";
const RELAYED_VALUE: &str = "1 1 1 1 bob\ntopic\ntext";

#[test]
fn broadcasts_that_a_revoked_member_has_relayed_are_withdrawn() {
    in_virtual_time(async {
        let ca = ClusterCa::generate(CLUSTER).unwrap();
        let tls = TlsConfig::builder().der(material(&ca, "alice", &[])).build().unwrap();
        let alice = start(&TlsTcp, "alice", tls.clone(), &[]).await;
        let has_broadcast = || alice.broadcasts("topic").unwrap().try_next().is_some();

        let certificate = ca.issue("mallory").unwrap();
        let seeds = alice.local_addrs().to_vec();
        let start_mallory = || start(&TlsTcp, "mallory", certificate.tls_config().unwrap(), &seeds);
        let mallory = start_mallory().await;
        mallory.set_with_ttl(RELAYED_KEY, RELAYED_VALUE, Duration::from_mins(10)).unwrap();
        until("the forgery arrives", has_broadcast).await;

        mallory.abort().await;
        let _restarted = start_mallory().await;
        until("alice relays the forgery", || alice.stats().broadcasts.relayed == 1).await;

        let list = revocation_list(&ca, &[&certificate], 1);
        tls.update(material(&ca, "alice", &[]).with_crls(vec![list])).unwrap();
        until("the forgery is gone", || !has_broadcast()).await;
    });
}
