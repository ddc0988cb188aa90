//! What a sender over QUIC can rely on when it ends a stream, or stops its node.

use std::io::ErrorKind;
use std::pin::pin;
use std::time::Duration;

use chitchat_conditions::LinkProfile;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::harness::{Simulated, link, open, slow_link};

#[tokio::test(start_paused = true)]
async fn a_sender_may_exit_as_soon_as_its_shutdown_returns() {
    for len in [4, 200_000] {
        let Simulated { network: _network, hosts, alice, bob } =
            Simulated::new(slow_link(), 0).await;
        let (mut sender, mut reader) = open(&bob, &alice).await;

        sender.write_all(&vec![7; len]).await.unwrap();
        sender.shutdown().await.unwrap();
        hosts[1].silence();

        assert_eq!(reader.read_to_end(&mut Vec::new()).await.unwrap(), len);
    }
}

/// The wait relies on a lowered send window, which a ping must not raise.
#[tokio::test(start_paused = true)]
async fn a_shutdown_waits_through_an_outage_that_outlasts_a_ping() {
    let Simulated { network, hosts, alice, bob } = Simulated::new(link(), 0).await;
    let (mut sender, mut reader) = open(&bob, &alice).await;

    network.set_uplinks(LinkProfile { loss: 1.0, ..link() });
    sender.write_all(b"data").await.unwrap();
    let mut shutdown = pin!(sender.shutdown());
    let early = timeout(Duration::from_secs(12), &mut shutdown).await;
    assert!(early.is_err(), "the shutdown has returned {early:?} during the outage");

    network.set_uplinks(link());
    shutdown.await.unwrap();
    hosts[1].silence();
    assert_eq!(reader.read_to_end(&mut Vec::new()).await.unwrap(), 4);
}

#[tokio::test(start_paused = true)]
async fn the_shutdown_of_a_reply_fails_if_the_caller_has_crashed() {
    let Simulated { network: _network, hosts, alice, bob } = Simulated::new(link(), 0).await;
    let (mut caller, mut callee) = open(&bob, &alice).await;
    caller.shutdown().await.unwrap();
    callee.read_to_end(&mut Vec::new()).await.unwrap();

    hosts[1].crash();
    bob.abort().await;
    let _bob = hosts[1].spawn("bob", |config| config.seeds([hosts[0].addr()]));

    callee.write_all(b"reply").await.unwrap();
    assert_eq!(callee.shutdown().await.unwrap_err().kind(), ErrorKind::ConnectionReset);
}

#[tokio::test(start_paused = true)]
async fn the_shutdown_of_a_reply_succeeds_if_the_caller_has_read_it_and_stopped() {
    let Simulated { network: _network, alice, bob, .. } = Simulated::new(link(), 0).await;
    let (mut caller, mut callee) = open(&bob, &alice).await;
    callee.write_u8(1).await.unwrap();
    caller.read_u8().await.unwrap();

    drop(caller);
    bob.shutdown().await.unwrap();

    callee.shutdown().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_stopping_node_waits_while_its_bytes_cross_a_slow_link() {
    let Simulated { network: _network, alice, bob, .. } = Simulated::new(slow_link(), 0).await;
    let (mut sender, mut reader) = open(&bob, &alice).await;
    sender.write_all(&vec![7; 180_000]).await.unwrap();

    bob.shutdown().await.unwrap();

    let mut bytes = Vec::new();
    reader.read_to_end(&mut bytes).await.unwrap_err();
    assert_eq!(bytes.len(), 180_000);
}
