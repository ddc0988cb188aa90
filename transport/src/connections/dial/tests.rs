//! Dials in virtual time, over a scripted network.

use std::collections::HashMap;
use std::future::pending;
use std::sync::Mutex;

use bytes::Bytes;
use tokio::time::sleep;

use super::*;
use crate::connections::{
    CloseCode, ConnectionConfig, End, Link, Links, OpenSockets, RemoteNode, Wire, janitor,
};
use crate::{Destination, Inbox};

const MOMENT: Duration = Duration::from_millis(10);
const SECOND: Duration = Duration::from_secs(1);

/// The node at each port, and the round trip to it. All other ports are silent.
#[derive(Debug, Default)]
struct Scripted(Mutex<HashMap<u16, (&'static str, Duration)>>);

#[derive(Debug)]
struct NoWire;

impl Wire for NoWire {
    fn remote(&self) -> SocketAddr {
        addr(0)
    }

    fn is_flushed(&self) -> bool {
        true
    }

    fn close(&self, _: CloseCode, _: &str) {}
}

impl Protocol for Scripted {
    const NAME: &'static str = "scripted";
    type Wire = NoWire;
    type Stream = ();

    /// Takes four round trips.
    async fn dial(
        hub: Arc<Hub<Self>>,
        addr: SocketAddr,
        _: Option<Arc<str>>,
    ) -> Result<Established<Self>, ConnectError> {
        let found = hub.protocol.0.lock().unwrap().get(&addr.port()).copied();
        let Some((node_id, round_trip)) = found else { return pending().await };
        sleep(round_trip).await;
        hub.dial_answered(addr);
        sleep(round_trip * 3).await;
        Ok(established(node_id, Some(addr)))
    }

    async fn carry(_: Arc<Hub<Self>>, _: Arc<Link<NoWire>>, (): ()) -> (End, Vec<Bytes>) {
        pending().await
    }

    fn look_after(_: &Hub<Self>, _: &Links<NoWire>, _: Instant) {}
}

fn established(node_id: &str, dialled: Option<SocketAddr>) -> Established<Scripted> {
    Established { node: RemoteNode::Claimed(node_id.into()), dialled, wire: NoWire, stream: () }
}

fn addr(port: u16) -> SocketAddr {
    SocketAddr::from(([192, 0, 2, 1], port))
}

struct Stage {
    hub: Arc<Hub<Scripted>>,
    _inbox: Inbox,
}

impl Stage {
    fn new() -> Stage {
        let config = ConnectionConfig { max_handshakes: 100, ..ConnectionConfig::default() };
        let sockets = OpenSockets::default();
        let (hub, _inbox) =
            Hub::new(Scripted::default(), config, "us".into(), vec![addr(1)], sockets, 64);
        hub.spawn(janitor::tend(Arc::clone(&hub)));
        Stage { hub, _inbox }
    }

    fn place(&self, port: u16, node_id: &'static str, round_trip: Duration) {
        self.hub.protocol.0.lock().unwrap().insert(port, (node_id, round_trip));
    }

    async fn send(&self, to: impl IntoIterator<Item = Destination>) {
        for to in to {
            self.hub.send(&to, Bytes::from_static(b"message")).unwrap();
        }
        sleep(MOMENT).await;
    }

    async fn dial(&self, ports: impl IntoIterator<Item = u16>) {
        self.send(ports.into_iter().map(addr).map(Destination::addr)).await;
    }

    fn link(&self, node_id: &str) -> Option<Arc<Link<NoWire>>> {
        self.hub.connections().of_node(node_id).filter(|link| !link.is_closing()).cloned()
    }

    fn given_up(&self) -> u64 {
        self.hub.stats().dropped_sending
    }
}

#[tokio::test(start_paused = true)]
async fn silent_addresses_delay_no_dial_and_their_number_is_bounded() {
    let stage = Stage::new();
    stage.place(7, "good", Duration::ZERO);
    stage.dial(1_000..1_500).await;
    assert_eq!(stage.given_up(), 400);
    stage.dial([7]).await;
    assert!(stage.link("good").is_some());
    sleep(SECOND * 3 + SECOND / 10).await;
    assert_eq!(stage.given_up(), 500);
}

#[tokio::test(start_paused = true)]
async fn hopeless_dials_do_not_displace_a_slow_one() {
    let stage = Stage::new();
    stage.place(7, "far", SECOND * 2);
    stage.dial(1_000..1_200).await;
    sleep(SECOND * 5).await;
    stage.dial([7]).await;
    // Those that have failed before give way to it, and once it has answered, all do.
    stage.dial(1_000..1_200).await;
    sleep(SECOND * 2).await;
    stage.dial(2_000..2_200).await;
    sleep(SECOND * 6).await;
    assert!(stage.link("far").is_some());
}

#[tokio::test(start_paused = true)]
async fn a_handshake_that_was_answered_has_a_limit_too() {
    let stage = Stage::new();
    stage.place(7, "stalls", Duration::from_millis(2_900));
    stage.dial([7]).await;
    sleep(SECOND * 11).await;
    assert_eq!(stage.given_up(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_distant_peer_has_more_time_to_reply() {
    let stage = Stage::new();
    stage.place(7, "near", Duration::ZERO);
    stage.place(8, "far", SECOND * 2);
    stage.dial([7, 8]).await;
    sleep(SECOND * 8).await;
    for node_id in ["near", "far"] {
        stage.link(node_id).unwrap().note_sent();
    }
    sleep(SECOND * 4).await;
    assert!(stage.link("near").is_none() && stage.link("far").is_some());
    sleep(SECOND * 2).await;
    assert!(stage.link("far").is_none());
}

#[tokio::test(start_paused = true)]
async fn a_full_hub_keeps_every_spoke_beside_failing_dials_and_duplicates() {
    let stage = Stage::new();
    let spokes = 0..stage.hub.config.max_connections;
    let spokes: Vec<String> = spokes.map(|number| format!("spoke-{number}")).collect();
    for spoke in spokes.iter().chain(&spokes[200..]) {
        assert!(stage.hub.admit(established(spoke, None), None));
        sleep(MOMENT).await;
    }
    stage.dial(1_000..1_500).await;
    sleep(SECOND * 30).await;
    assert!(spokes.iter().all(|spoke| stage.link(spoke).is_some()));
}

#[tokio::test(start_paused = true)]
async fn a_fresh_dial_finds_another_node_and_replaces_no_connection() {
    let stage = Stage::new();
    let fresh = Destination::addr(addr(7)).with_fresh_dial(true);
    stage.place(7, "first", Duration::ZERO);
    stage.dial([7]).await;
    let first = stage.link("first").unwrap();
    stage.send([fresh.clone()]).await;
    assert_eq!(std::iter::from_fn(|| first.queue.pop_small()).count(), 2);

    stage.place(7, "second", Duration::ZERO);
    stage.dial([7]).await;
    assert!(stage.link("second").is_none(), "other messages reuse the connection");
    stage.send([fresh]).await;
    assert!(stage.link("second").unwrap().queue.pop_small().is_some());
    sleep(EXPLORE_FOR + SECOND).await;
    assert!(stage.link("second").is_none() && !first.is_closing());
}
