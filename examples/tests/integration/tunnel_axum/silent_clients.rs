//! A thousand clients that upgrade, and then send nothing.

#![allow(clippy::print_stdout, reason = "the figure is of interest")]

use std::net::Ipv4Addr;
use std::process::Command;

use axum::Extension;
use axum::extract::ConnectInfo;
use chitchat::Event;
use chitchat_test_support::clock::pace;
use chitchat_test_support::process::output;
use chitchat_test_support::wait::{soon, until};
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use peak_alloc::PeakAlloc;
use tokio::io::{DuplexStream, duplex};
use tokio::time::sleep;

use super::*;

#[global_allocator]
static HEAP: PeakAlloc = PeakAlloc;

const CLIENTS: u32 = 1_000;
/// Includes the buffers of the HTTP server, and both ends of each connection.
const MAX_GROWTH: usize = 24 << 20;

#[test]
fn use_bounded_memory_and_cause_no_false_positive() {
    let mut test = Command::new(std::env::current_exe().unwrap());
    test.args(["silent_clients::in_a_process_of_its_own", "--ignored", "--nocapture"]);
    let output = output(&mut test).unwrap();

    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success() && text.contains("1 passed"), "{text}");
}

/// Upgrades over a pipe, so that each client can have its own address. A low limit on open files
/// lowers that on handshakes, so a client may have to try again.
async fn silent_client(routes: &Router, ip: Ipv4Addr) -> DuplexStream {
    let (mut client, server) = duplex(1_024);
    let routes = routes.clone().layer(Extension(ConnectInfo(SocketAddr::from((ip, 1)))));
    let service = TowerToHyperService::new(routes);
    tokio::spawn(
        http1::Builder::new().serve_connection(TokioIo::new(server), service).with_upgrades(),
    );

    loop {
        match upgrade(&mut client).await {
            101 => return client,
            status => assert_eq!(status, 429),
        }
        sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "the test above runs it"]
async fn in_a_process_of_its_own() {
    tokio::spawn(pace());
    let tls = TlsConfig::from_secret(chitchat::tls::generate_secret().unwrap()).unwrap();
    let (a, routes) = start("a", tls.clone(), &[]).await;
    let (b, _) = start("b", tls.clone(), a.local_addrs()).await;
    let all_see = |count| [&a, &b].iter().all(|node| node.snapshot().live_nodes().count() == count);
    until("a cluster", || all_see(2)).await;
    let events = [a.events().1, b.events().1];

    let before = HEAP.current_usage();
    HEAP.reset_peak_usage();
    let mut clients = Vec::new();
    for number in 0..CLIENTS {
        clients.push(silent_client(&routes, Ipv4Addr::from_bits((10 << 24) + number)).await);
    }

    let _newcomer = start("c", tls, a.local_addrs()).await;
    until("a new node joins", || all_see(3)).await;
    for mut client in clients {
        assert_eq!(soon("the timeout", client.read(&mut [0; 16])).await.unwrap(), 0);
    }

    let growth = HEAP.peak_usage() - before;
    println!("the heap grew by at most {growth} bytes");
    assert!(growth < MAX_GROWTH);
    until("the memory is freed", || HEAP.current_usage() < before + (2 << 20)).await;
    for mut events in events {
        while let Some(event) = events.try_next() {
            assert!(!matches!(event, Ok(Event::Failed { .. }) | Err(_)), "{event:?}");
        }
    }
}
