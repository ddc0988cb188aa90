//! Streams from their dial to their close, on real sockets.

use std::assert_matches;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use chitchat::StreamError;
use chitchat::tcp::{PlainTcpTransport, TlsTcpTransport};
use chitchat::tls::ClusterCa;
use chitchat_test_support::clock::pace;
use chitchat_tests::net::{TlsTcp, Wire as _};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;

use super::harness::{Kind, call, meet, open, read_error, serve_echo};
use crate::secure::harness::{CLUSTER, config, credentials, identity, until};

super::on_each_transport! {
    a_hundred_concurrent_callers_all_succeed
    a_dropped_stream_delivers_all_that_was_written_and_then_an_error
    a_shutdown_closes_streams_that_nobody_polls
    nodes_reach_each_other_wherever_they_share_a_family
}

async fn a_hundred_concurrent_callers_all_succeed(kind: Kind) {
    let (alice, bob) = kind.pair().await;
    let opened_for_gossip = alice.stats().transport.connections_opened;
    assert_matches!(bob.connect("alice", "none").await, Err(StreamError::NoSuchService { .. }));
    serve_echo(&alice);

    let mut callers = JoinSet::new();
    for bob in vec![bob.clone(); 100] {
        callers.spawn(async move { call(&bob, "alice").await });
    }
    callers.join_all().await;

    until("all are closed", || alice.stats().streams.open + bob.stats().streams.open == 0).await;
    let stats = alice.stats();
    assert_eq!(stats.streams.opened, 100);
    assert_eq!(stats.streams.failures.into_iter().collect::<Vec<_>>(), [("refused".into(), 1)]);
    // Both nodes may still have dialled each other once.
    assert!(stats.transport.connections_opened <= opened_for_gossip + 2);
}

async fn a_dropped_stream_delivers_all_that_was_written_and_then_an_error(kind: Kind) {
    let (alice, bob) = kind.pair().await;
    let (mut caller, mut callee) = open(&bob, &alice).await;
    // Closing a socket with this unread would send a reset.
    callee.write_all(b"never read").await.unwrap();

    let bytes: Vec<u8> = (0..500_000_u32).map(|index| (index % 251) as u8).collect();
    let written = bytes.clone();
    tokio::spawn(async move { caller.write_all(&written).await });

    let mut received = Vec::new();
    let error = callee.read_to_end(&mut received).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionReset);
    assert!(received == bytes, "{} bytes have arrived", received.len());
}

async fn a_shutdown_closes_streams_that_nobody_polls(kind: Kind) {
    let (alice, bob) = kind.pair().await;
    let (mut of_unfinished, mut unfinished) = open(&bob, &alice).await;
    let (mut of_finished, mut finished) = open(&bob, &alice).await;
    unfinished.write_all(b"a part").await.unwrap();
    finished.write_all(&[7; 200_000]).await.unwrap();
    finished.shutdown().await.unwrap();
    drop(finished);

    let (mut part, mut all) = (Vec::new(), Vec::new());
    let (stopped, of_part, of_all) = tokio::join!(
        alice.shutdown(),
        of_unfinished.read_to_end(&mut part),
        of_finished.read_to_end(&mut all),
    );
    stopped.unwrap();
    assert_eq!((of_part.unwrap_err().kind(), &*part), (ErrorKind::ConnectionReset, &b"a part"[..]));
    assert_eq!(of_all.unwrap(), 200_000);
    assert_eq!(alice.stats().streams.open, 0);
    assert_eq!(read_error(&mut unfinished).await, ErrorKind::ConnectionAborted);
}

#[allow(clippy::print_stdout, reason = "it says what is skipped")]
async fn nodes_reach_each_other_wherever_they_share_a_family(kind: Kind) {
    let (v4, v6): (SocketAddr, SocketAddr) =
        ((Ipv4Addr::LOCALHOST, 0).into(), (Ipv6Addr::LOCALHOST, 0).into());
    if UdpSocket::bind(v6).is_err() {
        return println!("skipped: this host has no IPv6");
    }

    let ca = ClusterCa::generate(CLUSTER).unwrap();
    let both = kind.spawn(config("both"), identity(&ca, "both"), &[v4, v6]).await;
    let start = async |node_id, addr, seed| {
        kind.spawn(config(node_id).seeds([seed]), identity(&ca, node_id), &[addr]).await
    };
    let four = start("four", v4, both.local_addrs()[0]).await;
    let six = start("six", v6, both.local_addrs()[1]).await;
    for (node, next) in [(&both, &four), (&four, &six), (&six, &both)] {
        serve_echo(node);
        meet(node, next).await;
    }

    for (node, node_id) in [(&four, "four"), (&six, "six")] {
        call(node, "both").await;
        call(&both, node_id).await;
    }
    let error = four.connect("six", "echo").await.unwrap_err();
    assert_matches!(&error, StreamError::Unreachable { reason, .. } if reason.contains("family"));
}

#[tokio::test(start_paused = true)]
async fn plain_tcp_has_no_streams() {
    let config = config("alice").build().unwrap();
    let node = chitchat::spawn(config, PlainTcpTransport::new()).await.unwrap();
    assert_matches!(node.listen("echo"), Err(StreamError::UnsupportedTransport));
}

/// The listener at the advertised address offers only the ALPN protocol of gossip.
#[tokio::test(start_paused = true)]
async fn a_peer_without_streams_is_recognised_over_tcp() {
    tokio::spawn(pace());
    let ca = ClusterCa::generate(CLUSTER).unwrap();
    let alice = Kind::Tcp.start("alice", identity(&ca, "alice"), None).await;
    let listener = TlsTcp.listen(credentials(&ca, "old")).await.unwrap();
    let config = config("old").advertise([listener.addr]).seeds(alice.local_addrs());
    let transport = TlsTcpTransport::new(identity(&ca, "old"));
    let old = chitchat::spawn(config.build().unwrap(), transport).await.unwrap();
    meet(&alice, &old).await;

    assert_matches!(alice.connect("old", "echo").await, Err(StreamError::UnsupportedByPeer { .. }));
}
