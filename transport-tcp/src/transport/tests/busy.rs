//! A node that is short of CPU time, on real sockets.

use std::future::pending;

use chitchat_transport::UnreachableReason;
use chitchat_transport::connections::Verdict;

use super::*;

/// Gives a node a client that stalls.
fn stall(end: &End, host: u8) {
    let addr = SocketAddr::from(([192, 0, 2, host], 7));
    let Verdict::Accept(place) = end.hub.judge(addr, true) else { panic!("not admitted") };
    end.hub.welcome(addr, place, pending());
}

/// Lets packets and tasks proceed. Tokio's `sleep` would advance a paused clock.
async fn serve_sockets() {
    for _ in 0..4 {
        std::thread::sleep(Duration::from_millis(1));
        tokio::task::yield_now().await;
    }
}

async fn is_turned_away_and_comes_back(mut client: End, mut slow: End) {
    // In real time, a pause of this process would end permits early, or keep the node busy.
    pause();
    (0..20).for_each(|host| stall(&slow, host));
    let (mut hosts, mut report) = (20..=u8::MAX, None);
    while report.is_none() {
        let host = hosts.next().expect("the client is never told");
        stall(&slow, host);
        serve_sockets().await;
        advance(Duration::from_millis(60)).await;
        if host == 22 {
            client.send(&slow.to("slow"), b"too early");
        }
        report = client.receiver.try_recv();
    }
    let (node_id, reason) = (Some("slow".into()), UnreachableReason::Busy);
    let busy = Report::Unreachable { node_id, addr: slow.addr(), reason };
    assert!(matches!(&report, Some(Inbound::Report(report)) if *report == busy), "{report:?}");
    assert_eq!(slow.sender.stats().connections_opened, 0);

    client.send(&slow.to("slow"), b"later");
    let punctual_clock = async {
        loop {
            serve_sockets().await;
            advance(Duration::from_millis(20)).await;
        }
    };
    let message = tokio::select! {
        message = slow.message() => message,
        never = punctual_clock => never,
    };
    assert_eq!(message.bytes, "later");
    assert!(client.receiver.try_recv().is_none(), "busy is no closed port");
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
