//! Which protocol reaches a peer, and which refusals reach the node.

use chitchat::quic::QuicTransport;
use chitchat::tcp::TlsTcpTransport;
use chitchat::transport::__internal::host;
use chitchat::transport::{Report, UnreachableReason};
use chitchat_test_support::wait::until;
use tokio::net::TcpSocket;

use super::gateway::{Gateway, Udp};
use super::*;

/// "a", and "b" behind a gateway.
async fn pair(udp: Udp) -> (End, End, Gateway) {
    let ca = new_ca();
    let b = End::auto(&ca, "b").await;
    let gateway = Gateway::new(b.addr(), udp).await;
    (End::auto(&ca, "a").await, b, gateway)
}

fn unreachable_because(end: &End, expected: &UnreachableReason) -> bool {
    let is_expected = |inbound: &Inbound| match inbound {
        Inbound::Report(Report::Unreachable { reason, .. }) => reason == expected,
        _ => false,
    };
    end.count(is_expected) > 0
}

#[tokio::test(start_paused = true)]
async fn peers_with_a_single_transport_dial_the_same_port_and_are_dialled() {
    tokio::spawn(pace());
    for does_auto_dial in [true, false] {
        let ca = new_ca();
        let auto = End::auto(&ca, "auto").await;
        let quic = End::open(QuicTransport::new(identity(&ca, QUIC)), QUIC).await;
        let tcp = End::open(TlsTcpTransport::new(identity(&ca, TCP)), TCP).await;
        for (name, peer) in [(QUIC, &quic), (TCP, &tcp)] {
            if !does_auto_dial {
                let to = Destination::addr(auto.addr());
                peer.ask_until(&to, "a reply", || peer.replies() > 0).await;
            }
            auto.reach(name, peer.addr(), name).await;
        }
        assert_eq!(auto.sender.stats().peers_on_fallback, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_connection_fails_over_at_both_ends_and_returns_to_quic() {
    tokio::spawn(pace());
    for fault in [Udp::Drop, Udp::DropReplies] {
        let (a, b, gateway) = pair(Udp::Pass).await;
        a.reach("b", gateway.addr, QUIC).await;
        gateway.set_udp(fault);
        a.reach("b", gateway.addr, TCP).await;
        assert!(b.uses("a", TCP));
        gateway.set_udp(Udp::Pass);
        a.reach("b", gateway.addr, QUIC).await;
        for end in [&a, &b] {
            until("TCP is closed", || end.sender.stats().connections == 1).await;
        }
        assert_eq!(a.refusals(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_dial_falls_back_and_failing_retries_cost_no_message() {
    tokio::spawn(pace());
    let (a, _b, gateway) = pair(Udp::Drop).await;
    let to = Destination::node("b", [gateway.addr]);
    // The cancelled dial sends fewer datagrams than this, so the rest are retries.
    while gateway.datagrams() < 16 {
        let before = a.replies();
        a.sender.send(&to, REQUEST).unwrap();
        until("the reply", || a.replies() > before).await;
        assert!(before < 1_000, "QUIC is not retried");
        sleep(Duration::from_millis(50)).await;
    }
    assert!(a.uses("b", TCP));
    assert_eq!(a.count(|inbound| !matches!(inbound, Inbound::Message(_))), 0);
}

#[tokio::test(start_paused = true)]
async fn a_port_that_begins_to_reject_udp_is_no_crash() {
    tokio::spawn(pace());
    let (a, _b, gateway) = pair(Udp::Pass).await;
    a.reach("b", gateway.addr, QUIC).await;
    gateway.close_udp().await;
    a.reach("b", gateway.addr, TCP).await;
    assert_eq!(a.refusals(), 0);
}

#[tokio::test(start_paused = true)]
async fn silence_behind_a_port_that_forwards_only_udp_is_no_crash() {
    tokio::spawn(pace());
    let (a, _b, mut gateway) = pair(Udp::Pass).await;
    gateway.close_tcp().await;
    a.reach("b", gateway.addr, QUIC).await;
    gateway.set_udp(Udp::Drop);
    let to = Destination::node("b", [gateway.addr]);
    a.ask_until(&to, "a timeout", || unreachable_because(&a, &UnreachableReason::TimedOut)).await;
    assert_eq!(a.refusals(), 0);
    if host::reports_closed_ports() {
        gateway.close_udp().await;
        a.ask_until(&to, "both ports refuse", || a.refusals() > 0).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_crash_is_reported_while_udp_is_blocked() {
    tokio::spawn(pace());
    let (a, _b, mut gateway) = pair(Udp::Drop).await;
    a.reach("b", gateway.addr, TCP).await;
    gateway.close_tcp().await;
    a.ask_until(&Destination::node("b", [gateway.addr]), "a refusal", || a.refusals() > 0).await;
}

#[tokio::test(start_paused = true)]
async fn a_seed_with_one_closed_port_is_not_reported_as_absent() {
    tokio::spawn(pace());
    let (a, _b, mut gateway) = pair(Udp::Drop).await;
    gateway.close_tcp().await;
    let to = Destination::addr(gateway.addr);
    a.ask_until(&to, "a timeout", || unreachable_because(&a, &UnreachableReason::TimedOut)).await;
    assert!(!unreachable_because(&a, &UnreachableReason::PortClosed));
}

#[tokio::test(start_paused = true)]
async fn a_quic_handshake_that_a_middlebox_rejects_falls_back() {
    tokio::spawn(pace());
    let middlebox = End::auto(&new_ca(), "b").await;
    let (a, _b, gateway) = pair(Udp::DivertTo(middlebox.addr())).await;
    a.reach("b", gateway.addr, TCP).await;
    until("the middlebox is dialled", || middlebox.count(|_| true) > 0).await;
    assert_eq!(middlebox.sender.stats().messages_received, 0);
}

/// The gateway acts as a NAT here: "b" never dials.
#[tokio::test(start_paused = true)]
async fn a_node_whose_datagrams_are_dropped_fails_over_although_its_peer_keeps_sending() {
    tokio::spawn(pace());
    let (a, b, gateway) = pair(Udp::Pass).await;
    a.reach("b", gateway.addr, QUIC).await;
    a.sender.send(&Destination::node("b", [gateway.addr]), REPLY).unwrap();
    until("b has a path to a", || b.replies() == 1).await;
    let Some(Inbound::Message(from_a)) = b.received.lock().unwrap().pop() else { panic!() };
    // Until then, an acknowledgement may still be on its way.
    sleep(Duration::from_millis(100)).await;
    gateway.set_udp(Udp::DropRequests);
    let before = a.replies();
    a.sender.send(&Destination::node("b", [gateway.addr]), REQUEST).unwrap();
    for _ in 0..20 {
        b.sender.send(&Destination::reply(from_a.from), REQUEST).unwrap();
        sleep(Duration::from_millis(50)).await;
    }
    assert!(a.uses("b", TCP));
    assert_eq!(a.replies(), before + 1);
}

#[tokio::test(start_paused = true)]
async fn datagrams_that_answer_nothing_do_not_delay_the_fallback_of_a_dial() {
    tokio::spawn(pace());
    let (a, _b, gateway) = pair(Udp::Drop).await;
    a.sender.send(&Destination::node("b", [gateway.addr]), REQUEST).unwrap();
    for _ in 0..10 {
        // A packet of an earlier connection, and the start of the peer's own dial.
        gateway.send_to(&[0x40; 50], a.addr()).await;
        gateway.send_to(&[&[0xc0, 0, 0, 0, 1, 20][..], &[8; 50]].concat(), a.addr()).await;
        sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(a.replies(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_crash_is_reported_although_a_proxy_accepts_tcp() {
    tokio::spawn(pace());
    if !host::reports_closed_ports() {
        return;
    }
    let (a, _b, gateway) = pair(Udp::Pass).await;
    a.reach("b", gateway.addr, QUIC).await;
    let no_backend = TcpSocket::new_v4().unwrap();
    no_backend.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    gateway.set_target(no_backend.local_addr().unwrap());
    gateway.close_udp().await;
    a.sender.send(&Destination::node("b", [gateway.addr]), REQUEST).unwrap();
    sleep(Duration::from_millis(500)).await;
    assert!(a.refusals() > 0);
}
