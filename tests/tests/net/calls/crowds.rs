//! A thousand callers that retry in a loop do not lock gossip out.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use chitchat::tls::ClusterCa;
use chitchat::transport::{Destination, TransportSender as _};
use chitchat::{Event, StreamError};
use chitchat_conditions::LinkProfile;
use chitchat_test_support::size::quick_or_full;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::harness::{Kind, Simulated};
use crate::secure::harness::{CLUSTER, identity, until};

const CALLERS: usize = 1_000;
const DELAY: Duration = Duration::from_millis(5);

/// Returns how long a new gossip connection from bob's address to alice takes.
async fn time_of_a_new_connection(nodes: &Simulated) -> Duration {
    let opened = || nodes.alice.stats().transport.connections_opened;
    let (before, begun) = (opened(), Instant::now());
    let (neighbour, _inbox) = nodes.hosts[1].open_on_port("neighbour", 0).await;
    neighbour.send(&Destination::addr(nodes.hosts[0].addr()), Bytes::new()).unwrap();
    until("alice has a new connection", || opened() > before).await;
    begun.elapsed()
}

/// Lets bob's callers loop against alice.
async fn gossip_is_unaffected(nodes: Simulated, is_expected: fn(&StreamError) -> bool) {
    let usual = time_of_a_new_connection(&nodes).await;
    let usual_tasks = Handle::current().metrics().num_alive_tasks();
    let events = [&nodes.alice, &nodes.bob].map(|node| node.events().1);

    let calls = Arc::new(AtomicUsize::new(0));
    let mut callers = JoinSet::new();
    for _ in 0..CALLERS {
        let (bob, calls) = (nodes.bob.clone(), Arc::clone(&calls));
        callers.spawn(async move {
            loop {
                if let Err(error) = bob.connect("alice", "api").await {
                    assert!(is_expected(&error), "{error}");
                }
                calls.fetch_add(1, Ordering::Relaxed);
            }
        });
    }

    for _ in 0..quick_or_full(3, 20) {
        sleep(Duration::from_millis(700)).await;
        let took = time_of_a_new_connection(&nodes).await;
        assert!(took <= usual + DELAY, "{took:?} instead of {usual:?}");

        // Each connection has a task in quinn, and each stream one more, at both ends.
        let tasks =
            Handle::current().metrics().num_alive_tasks().saturating_sub(usual_tasks + CALLERS);
        assert!(tasks < 700, "{tasks} more tasks");
    }

    assert!(callers.try_join_next().is_none(), "a caller has panicked");
    assert!(calls.load(Ordering::Relaxed) > CALLERS * 10);
    for mut events in events {
        while let Some(event) = events.try_next() {
            assert!(!matches!(event, Ok(Event::Failed { .. }) | Err(_)), "{event:?}");
        }
    }
}

fn link() -> LinkProfile {
    LinkProfile { delay: DELAY, ..LinkProfile::default() }
}

#[tokio::test(start_paused = true)]
async fn against_a_peer_without_streams() {
    let nodes = Simulated::with_alice(link(), 0, |host| host.spawn_without_streams("alice")).await;
    let is_expected = |error: &_| matches!(error, StreamError::UnsupportedByPeer { .. });
    gossip_is_unaffected(nodes, is_expected).await;
}

#[tokio::test(start_paused = true)]
async fn against_a_missing_service() {
    let is_expected = |error: &_| matches!(error, StreamError::NoSuchService { .. });
    gossip_is_unaffected(Simulated::new(link(), 0).await, is_expected).await;
}

#[tokio::test(start_paused = true)]
async fn against_a_listener_that_never_accepts() {
    let nodes = Simulated::new(link(), 0).await;
    let _listener = nodes.alice.listen("api").unwrap();
    let is_expected = |error: &_| matches!(error, StreamError::Busy { .. });
    gossip_is_unaffected(nodes, is_expected).await;
}

super::on_each_transport!(a_node_joins_from_the_address_of_the_callers);

async fn a_node_joins_from_the_address_of_the_callers(kind: Kind) {
    let ca = ClusterCa::generate(CLUSTER).unwrap();
    let alice = kind.start("alice", identity(&ca, "alice"), None).await;
    let bob = kind.start("bob", identity(&ca, "bob"), Some(&alice)).await;
    let _listener = alice.listen("api").unwrap();

    let mut callers = JoinSet::new();
    for bob in vec![bob.clone(); CALLERS] {
        callers.spawn(async move {
            loop {
                let _ = bob.connect("alice", "api").await;
            }
        });
    }
    until("the queue is full", || bob.stats().streams.failures.contains_key("busy")).await;

    kind.start("carol", identity(&ca, "carol"), Some(&alice)).await;
    let stats = alice.stats();
    assert!(!stats.transport.failures.contains_key("too many handshakes"), "{stats:?}");
    // Each stream is at most one descriptor at each end.
    assert_eq!(stats.streams.opened, 128);
}
