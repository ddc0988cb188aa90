//! A node that is short of CPU time, on real sockets.

use std::future::pending;

use chitchat_transport::UnreachableReason;
use chitchat_transport::connections::Verdict;

use super::*;
use crate::busy::{Action, InitialFilter};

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
    let ca = ClusterCa::generate("c").unwrap();
    is_turned_away_and_comes_back(End::open(&ca, "a").await, End::open(&ca, "slow").await).await;
}

#[tokio::test(start_paused = true)]
async fn a_dial_repeats_first_packets_that_the_filter_recognises() {
    tokio::spawn(pace());
    let client = End::open(&ClusterCa::generate("c").unwrap(), "a").await;
    let silent = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    client.send(&Destination::addr(silent.local_addr().unwrap()), b"hello");
    let mut datagram = [0; 1_500];
    let mut answers = Vec::new();
    // A flight has at most two, so the fifth comes from a timer that was reset.
    for _ in 0..5 {
        let len = timeout(GUARD, silent.recv(&mut datagram)).await.unwrap().unwrap();
        answers.push(InitialFilter::default().check(&datagram[..len], |_| true));
    }
    answers.dedup();
    assert!(matches!(answers[..], [Action::TurnAway(_)]), "{answers:?}");
}
