//! Tests what is logged, and how often.

use std::net::SocketAddr;

use bytes::Bytes;
use chitchat_test_support::log::Log;
use chitchat_transport::{Destination, TransportSender};
use rustix::io::Errno;
use tracing::Level;

use super::tests::{faulty, flows, sound};

/// Single-threaded, so that this thread's log is that of the tasks.
#[tokio::test]
async fn many_failures_are_one_line_and_no_line_names_an_unknown_family() {
    let log = Log::start("chitchat", Level::TRACE);
    let ((sender, receiver), faults) = faulty();
    let mut node = (sender, receiver);
    let mut peer = sound().await;

    let unusable: Vec<SocketAddr> =
        (1..=50).map(|n| SocketAddr::from(([192, 0, 2, n], 9))).collect();
    faults.send.lock().unwrap().push_back(Errno::AFNOSUPPORT.raw_os_error());
    for addr in &unusable {
        // After the first failure, the transport knows that the family does not work, and rejects
        // the other messages itself.
        let _ = node.0.send(&Destination::addr(*addr), Bytes::new());
        tokio::task::yield_now().await;
    }
    faults.recv.lock().unwrap().extend([Errno::NOBUFS.raw_os_error(); 5]);
    flows(&peer.0, &mut node, "in").await;
    faults.send.lock().unwrap().extend([Errno::PERM.raw_os_error(); 20]);
    flows(&node.0, &mut peer, "out").await;

    assert!(node.0.stats().failures.values().sum::<u64>() > 20);
    let all = log.take();
    let lines_at = |level| -> Vec<&String> {
        all.iter().filter(|(of, _)| *of == level).map(|(_, line)| line).collect()
    };
    let warnings = lines_at(Level::WARN);
    assert_eq!(warnings.len(), 1, "{warnings:?}");
    assert!(warnings[0].contains("x ENOBUFS") || warnings[0].contains("x EPERM"));
    let infos = lines_at(Level::INFO);
    assert_eq!(infos.len(), 1, "{infos:?}");
    assert!(infos[0].contains("IPv4"));
    assert!(all.iter().all(|(_, line)| !line.contains("EAFNOSUPPORT")), "{all:?}");
    let above_debug = all.iter().filter(|(level, _)| *level < Level::DEBUG).count();
    assert_eq!(above_debug, 2, "{all:?}");
}
