//! What the socket hands to quinn. Linux delivers on loopback at once, and passes on bundles.

use std::future::poll_fn;
use std::io::IoSliceMut;
use std::sync::Weak;

use chitchat_transport::connections::OpenSockets;
use quinn::AsyncUdpSocket as _;
use quinn::udp::{EcnCodepoint, RecvMeta, Transmit};

use super::*;
use crate::protocol::Observer;
use crate::socket::{BoundSocket, SteadySocket};

fn open() -> SteadySocket {
    let bound = BoundSocket::bind("127.0.0.1:0".parse().unwrap(), 0).unwrap();
    SteadySocket::new(bound, Arc::new(Observer::<Quic>(Weak::new())), &OpenSockets::default())
}

/// The datagrams of the next batch, in eight buffers with room for two each.
async fn batch(socket: &SteadySocket) -> Vec<Vec<u8>> {
    let (mut memory, mut metas) = ([[0; 200]; 8], [RecvMeta::default(); 8]);
    let mut buffers = memory.each_mut().map(|buffer| IoSliceMut::new(buffer));
    let count = poll_fn(|cx| socket.poll_recv(cx, &mut buffers, &mut metas)).await.unwrap();
    let parts = memory.iter().zip(&metas).take(count);
    parts.flat_map(|(part, meta)| part[..meta.len].chunks(meta.stride)).map(Vec::from).collect()
}

#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
#[tokio::test]
async fn waiting_datagrams_come_in_one_batch_and_a_bundle_that_overflows_it_stays_whole() {
    let (sender, receiver) = (Arc::new(open()), open());
    let datagrams: Vec<Vec<u8>> = (0..17).map(|number| vec![number; 100]).collect();
    let (destination, bundle) = (receiver.local_addr().unwrap(), datagrams[6..16].concat());
    let singles = datagrams[..6].iter().map(|datagram| (datagram, None));
    let mut poller = Arc::clone(&sender).create_io_poller();
    poll_fn(|cx| poller.as_mut().poll_writable(cx)).await.unwrap();
    for (contents, segment_size) in singles.chain([(&bundle, Some(100)), (&datagrams[16], None)]) {
        let transmit = Transmit { destination, ecn: None, contents, segment_size, src_ip: None };
        sender.try_send(&transmit).unwrap();
    }
    let mut received = batch(&receiver).await;
    assert!(received.len() >= 8, "{} in the first batch", received.len());
    while received.len() < datagrams.len() {
        received.extend(timeout(GUARD, batch(&receiver)).await.expect("datagrams are lost"));
    }
    assert_eq!(received, datagrams);
}

#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
#[tokio::test]
async fn datagrams_leave_without_the_mark_for_ecn() {
    let sender = Arc::new(open());
    let receiver = open();
    let mut poller = Arc::clone(&sender).create_io_poller();
    poll_fn(|cx| poller.as_mut().poll_writable(cx)).await.unwrap();
    let transmit = Transmit {
        destination: receiver.local_addr().unwrap(),
        ecn: Some(EcnCodepoint::Ect0),
        contents: b"datagram",
        segment_size: None,
        src_ip: None,
    };
    sender.try_send(&transmit).unwrap();

    let mut memory = [0; 200];
    let mut buffers = [IoSliceMut::new(&mut memory)];
    let mut metas = [RecvMeta::default()];
    poll_fn(|cx| receiver.poll_recv(cx, &mut buffers, &mut metas)).await.unwrap();
    assert_eq!(metas[0].len, transmit.contents.len());
    assert_eq!(metas[0].ecn, None);
}
