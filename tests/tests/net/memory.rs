//! Limits the memory that a hostile member can make a node use.

#![allow(clippy::print_stdout, reason = "the figure is of interest")]

use std::env;
use std::process::Command;
use std::time::Duration;

use bytes::Bytes;
use chitchat_test_support::cores::reserve_cpu;
use chitchat_test_support::process::output;
use chitchat_test_support::size::quick_or_full;
use chitchat_tests::net::{Quic, Session, TlsTcp, Wire};
use peak_alloc::PeakAlloc;

use crate::secure::harness::{Harness, credentials};

#[global_allocator]
static HEAP: PeakAlloc = PeakAlloc;

/// 16 MiB of messages to read, 8 MiB for QUIC's flow control window, 4 MiB of partial messages,
/// buffers for datagrams, and the same again for the hostile peer.
const BOUND: usize = 64 << 20;

#[test]
fn floods_and_endless_messages_take_bounded_memory() {
    let _cpu = reserve_cpu(50);
    let mut test = Command::new(env::current_exe().expect("this program"));
    test.args(["--exact", "memory::in_a_process_of_its_own", "--ignored", "--nocapture"]);
    let output = output(&mut test).expect("it runs");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && text.contains("1 passed"), "{text}");
}

/// Measures the heap of the whole process, including the hostile peer. In sequence, because both
/// share it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "the test above runs it"]
async fn in_a_process_of_its_own() {
    take_bounded_memory(Quic).await;
    take_bounded_memory(TlsTcp).await;
}

async fn take_bounded_memory<W: Wire>(wire: W) {
    let mut harness = Harness::in_real_time(wire).await;
    let before = HEAP.current_usage();
    HEAP.reset_peak_usage();
    for round in 0..quick_or_full(1, 3) {
        let name = format!("mallory-{round}");
        let session =
            harness.wire.dial(harness.addr(), Some(credentials(&harness.ca, &name))).await.unwrap();
        session.flood(Duration::from_secs(1)).await;
        session.endless(Duration::from_secs(1)).await;
        let session =
            harness.wire.dial(harness.addr(), Some(credentials(&harness.ca, &name))).await.unwrap();
        // Complete but invalid messages, as fast as possible.
        for _ in 0..200 {
            let _ = session.send(Bytes::from(vec![0xff; 1 << 20])).await;
        }
        harness.still_gossips().await;
    }
    let growth = HEAP.peak_usage().saturating_sub(before);
    println!("{}: the heap grew by at most {growth} bytes (bound {BOUND})", W::NAME);
    assert!(growth < BOUND, "the heap grew by {growth} bytes");
}
