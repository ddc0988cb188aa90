//! A node that is short of CPU time, on real sockets.

use std::assert_matches;

use super::*;
use crate::busy::{Action, InitialFilter};

async fn is_turned_away_and_comes_back(client: End, slow: End) {
    let client = (&client.sender, client.receiver);
    crate::overload::is_turned_away_and_comes_back(client, (&slow.hub, slow.receiver)).await;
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
    assert_matches!(answers[..], [Action::TurnAway(_)], "{answers:?}");
}
