//! Dials in virtual time, over a scripted network.

mod shutdown;

use std::collections::HashMap;
use std::future::pending;
use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::sleep;

use super::*;
use crate::connections::temporary::{EXPLORE_FOR, MAX_KEPT};
use crate::connections::{
    CloseCode, ConnectionConfig, End, Link, Links, OpenSockets, RemoteNode, Verdict, Wire, janitor,
};
use crate::{Destination, Inbound, Inbox, TransportReceiver as _};

const MOMENT: Duration = Duration::from_millis(10);
const SECOND: Duration = Duration::from_secs(1);

/// The node at each port, and the round trip to it. All other ports are silent.
#[derive(Debug, Default)]
struct Scripted(Mutex<HashMap<u16, (&'static str, Duration)>>);

#[derive(Debug)]
struct NoWire {
    remote: SocketAddr,
    /// Set this to end the connection from the other side.
    end: Mutex<Option<End>>,
}

impl Wire for NoWire {
    fn remote(&self) -> SocketAddr {
        self.remote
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
        expected: Option<Arc<str>>,
    ) -> Result<Established<Self>, ConnectError> {
        let found = hub.protocol.0.lock().unwrap().get(&addr.port()).copied();
        let Some((node_id, round_trip)) = found else { return pending().await };
        assert_ne!(node_id, "panics in the dial");
        sleep(round_trip).await;
        hub.dial_answered(addr);
        sleep(round_trip * 3).await;
        if expected.is_some_and(|expected| *expected != *node_id) {
            return Err(ConnectError::AnotherNode(node_id.into()));
        }
        Ok(established(node_id, Some(addr)))
    }

    async fn carry(_: Arc<Hub<Self>>, link: Arc<Link<NoWire>>, (): ()) -> (End, Vec<Bytes>) {
        assert_ne!(&**link.node_id(), "panics when connected");
        while !link.is_closing() {
            sleep(MOMENT * 10).await;
            if let Some(end) = link.wire.end.lock().unwrap().take() {
                return (end, link.queue.close());
            }
        }
        (End::Orderly, Vec::new())
    }

    fn look_after(_: &Hub<Self>, _: &Links<NoWire>, _: Instant) {}
}

fn established(node_id: &str, dialled: Option<SocketAddr>) -> Established<Scripted> {
    let wire = NoWire { remote: dialled.unwrap_or(addr(0)), end: Mutex::default() };
    Established { node: RemoteNode::Claimed(node_id.into()), dialled, wire, stream: () }
}

fn addr(port: u16) -> SocketAddr {
    SocketAddr::from(([192, 0, 2, 1], port))
}

struct Harness {
    hub: Arc<Hub<Scripted>>,
    inbox: Inbox,
}

impl Harness {
    fn new() -> Harness {
        let config = ConnectionConfig { max_handshakes: 100, ..ConnectionConfig::default() };
        let sockets = OpenSockets::default();
        let (hub, inbox) =
            Hub::new(Scripted::default(), config, "us".into(), vec![addr(1)], sockets, 64);
        hub.spawn(janitor::run(Arc::clone(&hub)));
        Harness { hub, inbox }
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

    /// Sends a request to a node that is connected at port 0 or 7, and also listens at port 8.
    async fn ask(&self, node_id: &str) -> Arc<Link<NoWire>> {
        let link = self.link(node_id).unwrap();
        self.send([Destination::node(node_id, [link.remote(), addr(8)])]).await;
        link.queue.pop_small().unwrap();
        link.note_sent();
        link
    }

    /// Ends the connection to a node from the other side.
    async fn end(&self, node_id: &str, end: End) {
        *self.link(node_id).unwrap().wire.end.lock().unwrap() = Some(end);
        sleep(MOMENT * 11).await;
    }

    fn given_up(&self) -> u64 {
        self.hub.stats().dropped_sending
    }

    fn has_reported_or_counted_a_failure(&mut self) -> bool {
        self.inbox.try_recv().is_some() || !self.hub.stats().failures.is_empty()
    }
}

#[tokio::test(start_paused = true)]
async fn silent_addresses_delay_no_dial_and_their_number_is_bounded() {
    let harness = Harness::new();
    harness.place(7, "good", Duration::ZERO);
    harness.dial(1_000..1_500).await;
    assert_eq!(harness.given_up(), 400);
    harness.dial([7]).await;
    assert!(harness.link("good").is_some());
    sleep(SECOND * 3 + SECOND / 10).await;
    assert_eq!(harness.given_up(), 500);
}

#[tokio::test(start_paused = true)]
async fn hopeless_dials_do_not_displace_a_slow_one() {
    let harness = Harness::new();
    harness.place(7, "far", SECOND * 2);
    harness.dial(1_000..1_200).await;
    sleep(SECOND * 5).await;
    harness.dial([7]).await;
    // The new attempt evicts those that have failed before. Once it has an answer, it evicts any.
    harness.dial(1_000..1_200).await;
    sleep(SECOND * 2).await;
    harness.dial(2_000..2_200).await;
    sleep(SECOND * 6).await;
    assert!(harness.link("far").is_some());
}

#[tokio::test(start_paused = true)]
async fn a_handshake_that_was_answered_has_a_limit_too() {
    let harness = Harness::new();
    harness.place(7, "stalls", Duration::from_millis(2_900));
    harness.dial([7]).await;
    sleep(SECOND * 11).await;
    assert_eq!(harness.given_up(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_distant_peer_has_more_time_to_reply() {
    let harness = Harness::new();
    harness.place(7, "near", Duration::ZERO);
    harness.place(8, "far", SECOND * 2);
    harness.dial([7, 8]).await;
    sleep(SECOND * 8).await;
    for node_id in ["near", "far"] {
        harness.link(node_id).unwrap().note_sent();
    }
    sleep(SECOND * 4).await;
    assert!(harness.link("near").is_none() && harness.link("far").is_some());
    sleep(SECOND * 2).await;
    assert!(harness.link("far").is_none());
}

#[tokio::test(start_paused = true)]
async fn a_full_hub_keeps_every_spoke_beside_failing_dials_and_duplicates() {
    let harness = Harness::new();
    let spokes = 0..harness.hub.config.max_connections;
    let spokes: Vec<String> = spokes.map(|number| format!("spoke-{number}")).collect();
    for spoke in spokes.iter().chain(&spokes[200..]) {
        assert!(harness.hub.admit(established(spoke, None)));
        sleep(MOMENT).await;
    }
    harness.dial(1_000..1_500).await;
    sleep(SECOND * 30).await;
    assert!(spokes.iter().all(|spoke| harness.link(spoke).is_some()));
}

#[tokio::test(start_paused = true)]
async fn busy_connections_are_closed_only_above_twice_the_limit() {
    let harness = Harness::new();
    let limit = harness.hub.config.max_connections;
    let peers: Vec<String> = (0..2 * limit + 10).map(|number| format!("peer-{number}")).collect();
    for peer in &peers {
        assert!(harness.hub.admit(established(peer, None)));
    }

    for _ in 0..4 {
        for link in peers.iter().filter_map(|peer| harness.link(peer)) {
            harness.hub.deliver(&link, Bytes::from_static(b"message"));
        }
        sleep(SECOND / 2).await;
    }
    assert_eq!(peers.iter().filter_map(|peer| harness.link(peer)).count(), 2 * limit);
}

#[tokio::test(start_paused = true)]
async fn the_failures_of_an_address_are_forgotten_once_it_is_no_longer_dialled() {
    let harness = Harness::new();
    let failures = || harness.hub.connections().backoffs.in_a_row(addr(7));
    harness.dial([7]).await;

    sleep(SECOND * 60).await;
    assert_eq!(failures(), 1);
    sleep(SECOND * 70).await;
    assert_eq!(failures(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_fresh_dial_finds_another_node_and_replaces_no_connection() {
    let harness = Harness::new();
    let fresh = Destination::addr(addr(7)).with_fresh_dial(true);
    harness.place(7, "first", Duration::ZERO);
    harness.dial([7]).await;
    let first = harness.link("first").unwrap();
    first.confirm();
    harness.send([fresh.clone()]).await;
    assert_eq!(std::iter::from_fn(|| first.queue.pop_small()).count(), 2);

    harness.place(7, "second", Duration::ZERO);
    harness.dial([7]).await;
    assert!(harness.link("second").is_none(), "other messages reuse the connection");
    harness.send([fresh]).await;
    assert!(harness.link("second").unwrap().queue.pop_small().is_some());
    sleep(EXPLORE_FOR + SECOND).await;
    assert!(harness.link("second").is_none() && !first.is_closing());
}

#[tokio::test(start_paused = true)]
async fn few_temporary_connections_are_kept_and_only_while_their_address_is_silent() {
    let harness = Harness::new();
    for (port, node_id) in (10..).zip(["a", "b", "c", "d", "e", "f", "g", "h", "i", "j"]) {
        harness.hub.connections().backoffs.unreachable(addr(port), Instant::now());
        harness.place(port, node_id, Duration::ZERO);
        harness.send([Destination::addr(addr(port)).with_fresh_dial(true)]).await;
        sleep(SECOND / 5).await;
    }

    harness.hub.protocol.0.lock().unwrap().clear();
    sleep(EXPLORE_FOR + SECOND).await;
    assert_eq!(harness.hub.stats().connections, MAX_KEPT);

    harness.place(10, "behind the same balancer", Duration::ZERO);
    sleep(EXPLORE_FOR * 2).await;
    assert!(harness.link("a").is_none() && harness.link("b").is_some());
}

#[tokio::test(start_paused = true)]
async fn a_fresh_dial_that_reaches_this_node_itself_keeps_its_connection() {
    let harness = Harness::new();
    harness.place(7, "us", MOMENT);
    harness.send([Destination::addr(addr(7)).with_fresh_dial(true)]).await;
    let accepted_end = harness.hub.add_link(established("us", None), None, MOMENT).unwrap();
    sleep(SECOND).await;
    assert!(accepted_end.queue.pop_small().is_none());
    assert!(harness.link("us").unwrap().queue.pop_small().is_some());
}

#[tokio::test(start_paused = true)]
async fn an_unanswered_request_is_repeated_at_another_address_whoever_has_dialled() {
    // Of two connections in opposite directions, the one dialled by the smaller id usually wins.
    for (node_id, dialled) in [("a", None), ("a", Some(addr(7))), ("z", None)] {
        let harness = Harness::new();
        harness.place(8, node_id, MOMENT);
        harness.hub.admit(established(node_id, dialled));
        let old = harness.ask(node_id).await;
        sleep(SECOND / 2).await;
        let new = harness.link(node_id).unwrap();
        assert_eq!(new.remote(), addr(8));
        assert_eq!(new.queue.pop_small().unwrap(), "message");
        assert!(!old.is_closing(), "it may only be slow");
        sleep(SECOND * 20).await;
        assert!(old.is_closing() && !new.is_closing());
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_connection_outlives_its_replacement_and_gets_more_time() {
    let harness = Harness::new();
    harness.place(8, "slow", MOMENT);
    harness.hub.admit(established("slow", Some(addr(7))));
    for _ in 0..20 {
        let old = harness.ask("slow").await;
        sleep(SECOND).await;
        harness.hub.deliver(&old, Bytes::from_static(b"reply"));
        sleep(SECOND).await;
        assert_eq!(harness.link("slow").unwrap().token, old.token);
    }
    assert!(harness.hub.stats().connections_opened <= 3, "at most two false alarms");
}

#[tokio::test(start_paused = true)]
async fn a_long_round_trip_is_not_taken_for_a_broken_path() {
    let harness = Harness::new();
    let round_trip = Duration::from_millis(600);
    harness.place(7, "far", round_trip);
    harness.place(8, "far", Duration::ZERO);
    harness.dial([7]).await;
    sleep(round_trip * 4).await;
    for _ in 0..20 {
        let link = harness.ask("far").await;
        sleep(round_trip * 2).await;
        harness.hub.deliver(&link, Bytes::from_static(b"reply"));
    }
    assert_eq!(harness.hub.stats().connections_opened, 1);
}

#[tokio::test(start_paused = true)]
async fn a_message_for_an_address_goes_there_although_its_node_has_another_connection() {
    let harness = Harness::new();
    harness.place(8, "a", Duration::ZERO);
    harness.hub.admit(established("a", None));
    harness.dial([8]).await;
    let links = harness.hub.connections().open();
    let used = links.iter().filter(|(link, _)| !link.queue.is_empty());
    assert_eq!(used.map(|(link, _)| link.remote()).collect::<Vec<_>>(), [addr(8)]);
}

#[tokio::test(start_paused = true)]
async fn an_address_that_another_node_has_taken_rests_until_the_missing_one_is_back() {
    let harness = Harness::new();
    let missing = Destination::node("missing", [addr(0)]);
    harness.place(0, "successor", Duration::ZERO);
    for _ in 0..300 {
        harness.send([missing.clone()]).await;
        sleep(SECOND).await;
    }
    let dials = harness.hub.stats().identities_rejected["wrong_node"];
    assert!(dials <= 12, "{dials} dials in five minutes");
    harness.hub.admit(established("missing", None));
    let rests =
        harness.hub.connections().backoffs.not_before(addr(0), missing.node_id(), Instant::now());
    assert_eq!(rests, None);
}

#[tokio::test(start_paused = true)]
async fn a_slow_handshake_does_not_slow_the_failover_for_good() {
    let harness = Harness::new();
    harness.place(7, "was-busy", SECOND);
    harness.place(8, "was-busy", Duration::ZERO);
    harness.dial([7]).await;
    sleep(SECOND * 4).await;
    for _ in 0..6 {
        let link = harness.ask("was-busy").await;
        harness.hub.deliver(&link, Bytes::from_static(b"reply"));
        sleep(MOMENT).await;
    }
    harness.ask("was-busy").await;
    sleep(SECOND / 2).await;
    assert_eq!(harness.link("was-busy").unwrap().remote(), addr(8));
}

#[tokio::test(start_paused = true)]
async fn a_slow_node_begins_only_the_handshakes_that_end_while_their_clients_wait() {
    let harness = Harness::new();
    let begin = Instant::now();
    let ends = Arc::new(Mutex::new(Vec::new()));
    for host in 0..100 {
        let (client, ends) = (SocketAddr::from(([198, 51, 100, host], 7)), Arc::clone(&ends));
        let Verdict::Accept(place) = harness.hub.judge(client, true) else {
            panic!("not admitted")
        };
        harness.hub.welcome(client, place, async move {
            // Each of its two steps takes the whole process.
            for _ in 0..2 {
                tokio::time::advance(MOMENT * 5).await;
            }
            ends.lock().unwrap().push(begin.elapsed());
            Ok(established(&format!("n{host}"), None))
        });
    }
    sleep(SECOND * 20).await;
    let ends = ends.lock().unwrap();
    assert!(ends.len() >= 10 && ends.iter().all(|end| *end < SECOND * 3), "{ends:?}");
    let failures = [("too busy for a handshake".into(), 100 - ends.len() as u64)];
    assert_eq!(harness.hub.stats().failures, failures.into());
}

#[tokio::test(start_paused = true)]
async fn a_fresh_dial_waits_until_the_last_one_has_brought_an_answer() {
    let harness = Harness::new();
    harness.place(7, "slow", Duration::ZERO);
    let fresh = || [Destination::addr(addr(7)).with_fresh_dial(true)];
    harness.dial([7]).await;
    harness.place(7, "another", Duration::ZERO);
    harness.send(fresh()).await;
    assert!(harness.link("another").is_none());
    harness.link("slow").unwrap().confirm();
    harness.send(fresh()).await;
    assert!(harness.link("another").is_some());
}

#[tokio::test(start_paused = true)]
async fn a_seed_that_refuses_is_reported_at_once_and_its_dial_goes_on() {
    let mut harness = Harness::new();
    harness.place(7, "seed", SECOND);
    harness.dial([7]).await;
    harness.hub.refused(addr(7));
    let reason = UnreachableReason::PortClosed;
    let Some(Inbound::Report(report)) = harness.inbox.try_recv() else { panic!("no report") };
    assert_eq!(report, Report::Unreachable { node_id: None, addr: addr(7), reason });
    sleep(SECOND * 5).await;
    assert!(harness.link("seed").is_some());
}

#[tokio::test(start_paused = true)]
async fn an_address_whose_task_has_panicked_is_dialled_again() {
    for node_id in ["panics in the dial", "panics when connected"] {
        for is_fresh in [false, true] {
            let harness = Harness::new();
            harness.place(7, node_id, Duration::ZERO);
            harness.send([Destination::addr(addr(7)).with_fresh_dial(is_fresh)]).await;
            harness.place(7, "good", Duration::ZERO);
            sleep(SECOND).await;
            harness.dial([7]).await;
            assert!(harness.link("good").is_some(), "{node_id}, {is_fresh}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_transport_closes_when_an_essential_task_panics() {
    let mut harness = Harness::new();
    harness.place(7, "good", Duration::ZERO);
    harness.dial([7]).await;
    harness.hub.spawn_essential(async { panic!("on purpose") });
    assert!(tokio::time::timeout(SECOND, harness.inbox.recv()).await.unwrap().is_none());
}

#[tokio::test(start_paused = true)]
async fn a_refusal_from_before_an_answer_causes_no_later_failover() {
    let harness = Harness::new();
    harness.hub.admit(established("a", Some(addr(7))));
    let link = harness.ask("a").await;
    // The first refusal starts a dial, and the second arrives during it.
    for _ in 0..2 {
        harness.hub.refused(addr(7));
        sleep(MOMENT).await;
    }
    harness.hub.deliver(&link, Bytes::from_static(b"reply"));
    sleep(SECOND).await;

    harness.place(8, "a", Duration::ZERO);
    link.note_sent();
    harness.ask("a").await;
    assert_eq!(harness.hub.stats().connections_opened, 1);
}

#[tokio::test(start_paused = true)]
async fn a_stalled_handshake_is_told_apart_from_a_silent_port() {
    let stalled = "the port is open, but the handshake stalled; ";
    for (ends_after, has_responded, expected) in [
        (SECOND * 60, false, "timed out"),
        (SECOND * 60, true, stalled),
        // The peer's timeout is shorter than ours.
        (SECOND * 5, true, stalled),
        (MOMENT, true, "connection lost"),
    ] {
        let Harness { hub, mut inbox } = Harness::new();
        let dial = Box::pin(async {
            if has_responded {
                hub.dial_answered(addr(7));
            }
            sleep(ends_after).await;
            Err(ConnectError::Gone)
        });
        let error = attempt(&hub, addr(7), Owner::Seed, dial).await.unwrap_err();
        record_failure(&hub, addr(7), None, error);

        let Some(Inbound::Report(Report::Unreachable { reason, .. })) = inbox.try_recv() else {
            panic!("no report")
        };
        assert!(reason.to_string().starts_with(expected), "{reason}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_connection_is_reported_and_redialled_unless_it_leads_to_this_node() {
    for (node_id, is_peer) in [("peer", true), ("us", false)] {
        let mut harness = Harness::new();
        harness.place(7, node_id, Duration::ZERO);
        harness.dial([7]).await;

        harness.end(node_id, End::Lost("timed out")).await;
        sleep(SECOND).await;

        assert_eq!(harness.has_reported_or_counted_a_failure(), is_peer, "{node_id}");
        assert_eq!(harness.link(node_id).is_some(), is_peer, "{node_id}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_unanswered_connection_is_a_failure_unless_it_leads_to_this_node() {
    for (node_id, is_peer) in [("peer", true), ("us", false)] {
        let mut harness = Harness::new();
        harness.hub.admit(established(node_id, Some(addr(7))));

        // The failover would dial a silent address.
        let link = harness.ask(node_id).await;
        sleep(SECOND).await;
        let has_failed_over = !harness.hub.attempts.waiting_for(addr(8)).is_empty();
        sleep(SECOND * 5).await;

        assert!(link.is_closing(), "{node_id}");
        assert_eq!(has_failed_over, is_peer, "{node_id}");
        assert_eq!(harness.has_reported_or_counted_a_failure(), is_peer, "{node_id}");
    }
}

#[tokio::test(start_paused = true)]
async fn too_many_connections_are_dropped_and_are_a_failure_unless_they_come_from_this_node() {
    for (node_id, is_peer) in [("peer", true), ("us", false)] {
        let mut harness = Harness::new();

        let admitted = (0..50).map(|_| harness.hub.admit(established(node_id, None)));

        assert_eq!(admitted.filter(|is_admitted| *is_admitted).count(), 32, "{node_id}");
        assert_eq!(harness.has_reported_or_counted_a_failure(), is_peer, "{node_id}");
    }
}
