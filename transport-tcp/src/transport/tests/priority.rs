//! Gossip takes priority over bulk data on one connection.

use super::*;

#[tokio::test(start_paused = true)]
async fn a_short_message_overtakes_a_long_one_that_has_begun() {
    let _frozen = freeze();
    let a = End::open("a").await;
    let (listener, addr) = listener().await;
    // Otherwise the kernel could buffer the whole long message.
    socket2::SockRef::from(&listener).set_recv_buffer_size(32 << 10).unwrap();
    let to = Destination::node("b", [addr]);

    let long = vec![7; 1 << 20];
    a.send(&to, &long);
    let mut b = Puppet::accept(&listener, "b").await;
    assert_eq!(b.frame().await, Some(Received::Part { first: true }));
    a.send(&to, b"short");

    let mut lens = Vec::new();
    while lens.len() < 2 {
        if let Received::Message(message) = b.frame().await.expect("the connection is open") {
            lens.push(message.len());
        }
    }
    assert_eq!(lens, [b"short".len(), long.len()]);
}
