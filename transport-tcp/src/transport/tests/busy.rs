//! A node that is short of CPU time, on real sockets.

use chitchat_transport::UnreachableReason;

use super::*;

async fn is_turned_away_and_comes_back(client: End, slow: End) {
    let client = (&client.sender, client.receiver);
    crate::overload::is_turned_away_and_comes_back(client, (&slow.hub, slow.receiver)).await;
}

#[tokio::test]
async fn a_client_learns_that_a_node_is_busy_and_connects_when_it_has_time() {
    is_turned_away_and_comes_back(End::open("a").await, End::open("slow").await).await;
}

#[cfg(feature = "tls")]
#[tokio::test]
async fn with_tls_too_a_client_learns_that_a_node_is_busy() {
    let ca = chitchat_tls::ClusterCa::generate("c").unwrap();
    let [client, slow] = ["a", "slow"].map(|node_id| {
        let identity = ca.issue(node_id).unwrap().tls_config().unwrap();
        let security = Security::Tls(identity.bind("c", node_id).unwrap());
        End::open_as(security, ConnectionConfig::default(), node_id, "127.0.0.1:0".parse().unwrap())
    });
    is_turned_away_and_comes_back(client, slow).await;
}

/// A proxy does that while the node behind it is down.
#[tokio::test]
async fn a_peer_that_only_hangs_up_is_not_taken_for_busy() {
    let (mut a, (listener, addr)) = (End::open("a").await, listener().await);
    a.send(&Destination::addr(addr), b"hello");
    drop(listener.accept().await.unwrap());
    let Report::Unreachable { reason, .. } = a.report().await else { panic!("another report") };
    assert_ne!(reason, UnreachableReason::Busy);
}
