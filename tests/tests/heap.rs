//! A test that watches the allocator. It is shared by the process, so the test has its own.

use std::time::Duration;

use bytes::Bytes;
use chitchat::transport::{Destination, TransportReceiver as _, TransportSender as _};
use chitchat_conditions::{LinkProfile, Network};
use peak_alloc::PeakAlloc;
use tokio::time::sleep;

#[global_allocator]
static HEAP: PeakAlloc = PeakAlloc;

#[tokio::test(start_paused = true)]
async fn quic_messages_that_expire_leave_nothing_behind() {
    let working = LinkProfile { delay: Duration::from_millis(5), ..LinkProfile::default() };
    let network = Network::new(working, 0);
    let (sender, _sender_inbox) = network.add_host().open("a").await;
    let (receiver, mut inbox) = network.add_host().open("b").await;
    let to = Destination::node("b", receiver.local_addrs());
    tokio::spawn(async move { while inbox.recv().await.is_some() {} });

    let outages = async |count| {
        for _ in 0..count {
            for loss in [0.0, 1.0] {
                network.set_uplinks(LinkProfile { loss, ..working });
                for _ in 0..30 {
                    sender.send(&to, Bytes::from_static(b"gossip")).unwrap();
                    sleep(Duration::from_millis(15)).await;
                }
                sleep(Duration::from_millis(1_100)).await;
            }
            network.set_uplinks(working);
        }
        sleep(Duration::from_secs(5)).await;
        (HEAP.current_usage(), sender.stats().dropped_sending)
    };

    let (heap_before, expired_before) = outages(10).await;
    let (heap_after, expired_after) = outages(30).await;

    assert!(expired_after - expired_before > 500, "{expired_before}, then {expired_after}");
    assert_eq!(sender.stats().connections_opened, 1);
    // A leak of 16 bytes per message would exceed this.
    assert!(heap_after < heap_before + 8_000, "{heap_before} bytes, then {heap_after}");
}
