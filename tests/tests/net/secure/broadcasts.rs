//! Broadcasts of members that are revoked.

use std::time::Duration;

use chitchat::ChitchatHandle;
use chitchat::tls::{ClusterCa, TlsConfig};
use chitchat_tests::net::Wire;

use super::harness::{CLUSTER, identity, material, revocation_list, start, until};

/// The texts that a reader gets if it starts now, sorted, each with whether it is relayed.
fn unexpired(node: &ChitchatHandle) -> Vec<(String, bool)> {
    let mut stream = node.broadcasts("topic").unwrap();
    let broadcasts = std::iter::from_fn(|| stream.try_next());
    let mut texts: Vec<_> = broadcasts
        .map(|broadcast| (broadcast.text.to_string(), broadcast.relay.is_some()))
        .collect();
    texts.sort();
    texts
}

pub(crate) async fn nothing_is_relayed_for_a_revoked_member<W: Wire>(wire: W) {
    let ca = ClusterCa::generate(CLUSTER).unwrap();
    let of_bob = ca.issue("bob").unwrap();
    let credentials = TlsConfig::builder().der(material(&ca, "alice", &[])).build().unwrap();
    let alice = start(&wire, "alice", credentials.clone(), &[]).await;
    let seeds = alice.local_addrs().to_vec();
    let run = async |node_id: &str, identity: TlsConfig, text: &str| {
        let node = start(&wire, node_id, identity, &seeds).await;
        node.broadcast("topic", text, Duration::from_mins(10)).unwrap();
        until(text, || unexpired(&alice).contains(&(text.to_owned(), false))).await;
        node.abort().await;
    };
    run("bob", of_bob.tls_config().unwrap(), "bob 1").await;
    run("bob", of_bob.tls_config().unwrap(), "bob 2").await;
    until("alice relays", || unexpired(&alice).contains(&("bob 1".to_owned(), true))).await;

    let revoked = revocation_list(&ca, &[&of_bob], 1);
    credentials.update(material(&ca, "alice", &[]).with_crls(vec![revoked])).unwrap();
    until("bob's broadcasts are gone", || unexpired(&alice).is_empty()).await;
    // Alice's turn for bob would have come before her turn for carol.
    run("carol", identity(&ca, "carol"), "carol 1").await;
    run("carol", identity(&ca, "carol"), "carol 2").await;
    until("alice relays again", || unexpired(&alice).contains(&("carol 1".to_owned(), true))).await;
    assert_eq!(unexpired(&alice), [("carol 1".to_owned(), true), ("carol 2".to_owned(), false)]);
}
