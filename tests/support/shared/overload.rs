//! The test of an overloaded node, for all transports with connections.
//!
//! Their unit tests include this file by path, because the support crate depends on no other crate
//! of the workspace.

use std::assert_matches;
use std::future::pending;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use chitchat_test_support::wait::soon;
use chitchat_transport::connections::{ConnectionSender, Hub, Protocol, Verdict};
use chitchat_transport::{
    Destination, Inbound, Inbox, Report, TransportReceiver, TransportSender, UnreachableReason,
};
use tokio::time::{advance, pause};

/// Gives a node a client that stalls.
fn stall(hub: &Arc<Hub<impl Protocol>>, host: u8) {
    let addr = SocketAddr::from(([192, 0, 2, host], 7));
    let Verdict::Accept(place) = hub.judge(addr, true) else { panic!("not admitted") };
    hub.welcome(addr, place, pending());
}

/// Lets packets and tasks proceed. Tokio's `sleep` would advance a paused clock.
async fn serve_sockets() {
    for _ in 0..4 {
        std::thread::sleep(Duration::from_millis(1));
        tokio::task::yield_now().await;
    }
}

/// Checks that `client` is told that `slow` is busy, and connects once the overload has passed.
pub(crate) async fn is_turned_away_and_comes_back(
    (client, mut client_inbox): (&ConnectionSender, Inbox),
    (slow, mut slow_inbox): (&Arc<Hub<impl Protocol>>, Inbox),
) {
    let (node_id, addr) = (Arc::clone(&slow.own_id), slow.locals[0]);
    let to = Destination::node(Arc::clone(&node_id), [addr]);

    // In real time, a pause of this process would end permits early, or keep the node busy.
    pause();
    (0..20).for_each(|host| stall(slow, host));
    let (mut hosts, mut report) = (20..=u8::MAX, None);
    while report.is_none() {
        let host = hosts.next().expect("the client is never told");
        stall(slow, host);
        serve_sockets().await;
        advance(Duration::from_millis(60)).await;
        if host == 22 {
            client.send(&to, "too early".into()).unwrap();
        }
        report = client_inbox.try_recv();
    }

    let busy =
        Report::Unreachable { node_id: Some(node_id), addr, reason: UnreachableReason::Busy };
    assert_matches!(&report, Some(Inbound::Report(report)) if *report == busy);
    assert_eq!(slow.stats().connections_opened, 0);

    client.send(&to, "later".into()).unwrap();
    let arrival = async {
        loop {
            if let Some(Inbound::Message(message)) = slow_inbox.try_recv() {
                return message;
            }
            serve_sockets().await;
            advance(Duration::from_millis(20)).await;
        }
    };
    assert_eq!(soon("the later message", arrival).await.bytes, "later");
    assert!(client_inbox.try_recv().is_none(), "busy is no closed port");
}
