//! The timing of the fallback, in virtual time, with one scripted peer.

use std::assert_matches;

use bytes::Bytes;
use tokio::time::{sleep, timeout};

use super::*;
use crate::connections::dial::connect;
use crate::connections::schedules::port::Port;
use crate::connections::wire_info::WireInfo;
use crate::connections::{
    ByCarrier, ConnectError, ConnectionConfig, End, Established, OpenSockets, RemoteNode, janitor,
};
use crate::{Destination, Inbound, Inbox, TransportReceiver as _};

use Carrier::{Fallback, Preferred};
use Port::{Busy, Closed, Late, Open, Proxy, Resets, Silent, Slow, Stalls};

const ROUND_TRIP: Duration = Duration::from_millis(10);
const SECOND: Duration = Duration::from_secs(1);

#[derive(Debug)]
struct Scripted {
    /// By carrier.
    ports: Mutex<[Port; 2]>,
    dials: Mutex<[usize; 2]>,
    has_warned: Mutex<bool>,
}

impl Scripted {
    fn port(&self, carrier: Carrier) -> Port {
        self.ports.lock().unwrap()[carrier as usize]
    }
}

fn addr() -> SocketAddr {
    SocketAddr::from(([192, 0, 2, 1], 7))
}

/// An address of the peer at which both ports are always open.
fn direct_addr() -> SocketAddr {
    SocketAddr::from(([192, 0, 2, 2], 7))
}

impl Wire for Carrier {
    fn remote(&self) -> SocketAddr {
        addr()
    }

    fn info(&self) -> WireInfo {
        WireInfo { carrier: *self, ..WireInfo::default() }
    }

    fn is_multiplexed(&self) -> bool {
        *self == Preferred
    }

    fn close(&self, _: CloseCode, _: &str) {}
}

type Dialled = Result<Established<Scripted>, ConnectError>;

async fn dial(hub: &Hub<Scripted>, to: SocketAddr, carrier: Carrier) -> Dialled {
    hub.protocol.dials.lock().unwrap()[carrier as usize] += 1;
    sleep(ROUND_TRIP).await;

    let port = if to == direct_addr() { Open } else { hub.protocol.port(carrier) };
    port.respond(hub, addr(), carrier).await?;
    sleep(port.handshake(ROUND_TRIP)).await;

    let node = RemoteNode::Claimed("peer".into());
    Ok(Established { node, dialled: Some(addr()), wire: carrier, stream: () })
}

impl Protocol for Scripted {
    const NAME: &'static str = "scripted";
    const CARRIER_NAMES: Option<ByCarrier<&'static str>> =
        Some(ByCarrier { preferred: Self::NAME, fallback: Self::NAME });
    type Wire = Carrier;
    type Stream = ();

    async fn dial(hub: Arc<Hub<Self>>, to: SocketAddr, _: Option<Arc<str>>) -> Dialled {
        dial(&hub, to, Preferred).await
    }

    async fn dial_fallback(hub: Arc<Hub<Self>>, to: SocketAddr, _: Option<Arc<str>>) -> Dialled {
        dial(&hub, to, Fallback).await
    }

    fn log_fallback(&self, event: FallbackEvent<'_>) {
        *lock(&self.has_warned) |= matches!(event, FallbackEvent::Lasts { .. });
    }

    /// The peer echoes each message.
    async fn carry(hub: Arc<Hub<Self>>, link: Arc<Link<Carrier>>, (): ()) -> (End, Vec<Bytes>) {
        while !link.is_closing() {
            sleep(ROUND_TRIP).await;
            let Some(message) = link.queue.pop_small() else { continue };
            link.note_sent();
            match (hub.protocol.port(link.wire), link.wire) {
                (Open | Slow | Late | Busy, _) => hub.deliver(&link, message),
                (Closed, Preferred) => hub.refused(addr()),
                (Closed | Resets | Proxy(_), _) => return (End::Lost("reset"), vec![message]),
                (Silent | Stalls, _) => {}
            }
        }
        (End::Orderly, link.queue.close())
    }
}

struct Harness {
    hub: Arc<Hub<Scripted>>,
    inbox: Inbox,
}

#[derive(Debug, PartialEq)]
enum Outcome {
    Reply,
    Refusal,
    Nothing,
}

impl Harness {
    fn new(ports: [Port; 2]) -> Self {
        let protocol =
            Scripted { ports: ports.into(), dials: Mutex::default(), has_warned: false.into() };
        let config = ConnectionConfig::default();
        let (hub, inbox) =
            Hub::new(protocol, config, "us".into(), vec![addr()], OpenSockets::default(), 64);
        hub.spawn(janitor::run(Arc::clone(&hub)));
        Self { hub, inbox }
    }

    fn set(&self, ports: [Port; 2]) {
        *self.hub.protocol.ports.lock().unwrap() = ports;
    }

    /// Sends one request, and returns the first outcome within that time.
    async fn ask(&mut self, within: Duration) -> Outcome {
        self.hub.send(&Destination::node("peer", [addr()]), "request".into()).unwrap();
        sleep(within).await;
        let received: Vec<_> = std::iter::from_fn(|| self.inbox.try_recv()).collect();
        let outcome = received.iter().find_map(|inbound| match inbound {
            Inbound::Message(_) => Some(Outcome::Reply),
            Inbound::Refused { .. } => Some(Outcome::Refusal),
            _ => None,
        });
        outcome.unwrap_or(Outcome::Nothing)
    }

    /// The peer connects.
    fn accept(&self, wire: Carrier, handshake: Duration) {
        let node = RemoteNode::Claimed("peer".into());
        self.hub.add_link(Established { node, dialled: None, wire, stream: () }, None, handshake);
    }

    fn dials(&self) -> [usize; 2] {
        *self.hub.protocol.dials.lock().unwrap()
    }

    fn carriers(&self) -> Vec<Carrier> {
        self.hub.connections().iter().map(|(link, _)| link.wire).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_answers_is_not_dialled_twice() {
    for port in [Open, Slow, Busy] {
        let mut harness = Harness::new([port, Open]);
        harness.ask(SECOND * 10).await;
        assert_eq!(harness.dials(), [1, 0], "{port:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_overloaded_node_gives_a_longer_head_start() {
    let mut harness = Harness::new([Silent, Open]);
    harness.ask(ROUND_TRIP).await;
    for _ in 0..5 {
        tokio::time::advance(SECOND / 5).await;
    }
    assert_eq!(harness.dials(), [1, 0]);
    assert_eq!(harness.ask(SECOND / 10).await, Outcome::Reply);
}

#[tokio::test(start_paused = true)]
async fn a_refusal_ends_the_head_start_and_the_loser_is_cancelled() {
    for (port, early) in [(Silent, Outcome::Nothing), (Closed, Outcome::Reply)] {
        let mut harness = Harness::new([port, Open]);
        assert_eq!(harness.ask(SECOND / 5).await, early);
        assert_eq!(harness.ask(SECOND / 5).await, Outcome::Reply);
        assert!(harness.hub.attempts.waiting_for(addr()).is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn a_middlebox_that_always_answers_busy_only_delays_the_fallback() {
    let mut harness = Harness::new([Busy, Open]);
    for _ in 0..5 {
        harness.ask(SECOND).await;
    }
    assert_eq!(harness.carriers(), [Fallback]);
}

#[tokio::test(start_paused = true)]
async fn a_refusal_counts_if_both_refuse_or_the_one_in_use_does_and_the_other_is_silent() {
    for (before, after, outcome) in [
        ([Open, Open], [Closed, Closed], Outcome::Refusal),
        ([Open, Silent], [Closed, Silent], Outcome::Refusal),
        ([Silent, Open], [Silent, Closed], Outcome::Refusal),
        ([Open, Open], [Closed, Proxy(ROUND_TRIP)], Outcome::Refusal),
        ([Open, Open], [Closed, Proxy(SECOND)], Outcome::Refusal),
        ([Closed, Open], [Closed, Proxy(ROUND_TRIP)], Outcome::Nothing),
        ([Open, Open], [Closed, Busy], Outcome::Nothing),
        ([Open, Closed], [Silent, Closed], Outcome::Nothing),
        ([Closed, Open], [Closed, Silent], Outcome::Nothing),
        ([Open, Open], [Closed, Slow], Outcome::Reply),
        ([Open, Open], [Silent, Open], Outcome::Reply),
        ([Silent, Open], [Open, Silent], Outcome::Reply),
        ([Silent, Open], [Slow, Closed], Outcome::Reply),
    ] {
        let mut harness = Harness::new(before);
        assert_eq!(harness.ask(SECOND).await, Outcome::Reply);
        harness.set(after);
        assert_eq!(harness.ask(SECOND * 2).await, outcome, "{before:?}, then {after:?}");
    }
}

/// A peer without a fallback refuses it at every address. Until its late response arrives, that looks
/// the same as a crash at an address where the preferred carrier is filtered.
#[tokio::test(start_paused = true)]
async fn a_refused_fallback_does_not_count_at_a_second_address() {
    let mut harness = Harness::new([Open, Closed]);
    assert_eq!(harness.ask(SECOND).await, Outcome::Reply);

    harness.set([Late, Closed]);
    let second_addr = "[2001:db8::1]:7".parse().unwrap();
    let peer = "peer".into();
    let dial = connect(&harness.hub, vec![second_addr], Some(&peer));
    assert!(timeout(SECOND * 2, dial).await.unwrap().is_some());

    assert!(harness.dials()[Fallback as usize] > 0);
    let reported = harness.inbox.try_recv();
    assert!(reported.is_none(), "{reported:?}");
}

#[tokio::test(start_paused = true)]
async fn a_proxy_that_closes_the_connection_does_not_delay_a_refusal() {
    let mut harness = Harness::new([Open, Open]);
    harness.ask(SECOND).await;
    harness.set([Closed, Proxy(ROUND_TRIP)]);
    assert_eq!(harness.ask(SECOND / 10).await, Outcome::Refusal);
}

#[tokio::test(start_paused = true)]
async fn a_crash_is_reported_while_the_replaced_connection_is_still_open() {
    // The result must not depend on when the janitor runs.
    for tenths in 1..=10 {
        let mut harness = Harness::new([Open, Open]);
        harness.ask(SECOND * tenths / 10).await;
        harness.accept(Fallback, ROUND_TRIP);
        harness.set([Silent, Closed]);
        let outcomes = [harness.ask(SECOND / 10).await, harness.ask(SECOND).await];
        assert!(outcomes.contains(&Outcome::Refusal), "{tenths}: {outcomes:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_fallback_is_repeated_without_waiting_for_the_silent_carrier() {
    for (then, outcome) in [(Closed, Outcome::Refusal), (Open, Outcome::Reply)] {
        let mut harness = Harness::new([Silent, Open]);
        harness.ask(SECOND * 2).await;
        harness.set([Silent, Resets]);
        assert_eq!(harness.ask(SECOND / 10).await, Outcome::Nothing);
        harness.set([Silent, then]);
        assert_eq!(harness.ask(SECOND).await, outcome);
    }
}

#[tokio::test(start_paused = true)]
async fn retries_back_off_and_delay_no_message_and_never_end() {
    let mut harness = Harness::new([Silent, Open]);
    harness.ask(SECOND).await;
    for _ in 0..600 {
        assert_eq!(harness.ask(ROUND_TRIP * 2).await, Outcome::Reply);
        sleep(SECOND).await;
    }
    assert_matches!(harness.dials(), [20..50, 1], "{:?}", harness.dials());
    harness.set([Open, Open]);
    for _ in 0..40 {
        assert_eq!(harness.ask(SECOND).await, Outcome::Reply);
    }
    assert_eq!(harness.carriers(), [Preferred]);
}

#[tokio::test(start_paused = true)]
async fn a_handshake_that_leads_nowhere_neither_blocks_a_join_nor_resets_the_backoff() {
    let mut harness = Harness::new([Stalls, Open]);
    // A node repeats its request to a seed in each round.
    for _ in 0..2 {
        harness.hub.send(&Destination::addr(addr()), "request".into()).unwrap();
        sleep(SECOND / 2).await;
    }
    assert_matches!(harness.inbox.try_recv(), Some(Inbound::Message(_)));
    for _ in 0..300 {
        assert_eq!(harness.ask(SECOND).await, Outcome::Reply);
    }
    assert_matches!(harness.dials(), [10..30, _], "{:?}", harness.dials());
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_is_no_longer_used_is_forgotten() {
    let mut harness = Harness::new([Silent, Open]);
    harness.ask(SECOND).await;
    let is_known = || lock(&harness.hub.fallback).is_in_use("peer", Fallback, Instant::now());
    assert!(is_known());
    sleep(SECOND * 100).await;
    assert!(!is_known());
    let dials = harness.dials();
    sleep(SECOND * 100).await;
    assert_eq!(harness.dials(), dials);
}

#[tokio::test(start_paused = true)]
async fn a_dial_from_before_a_restart_does_not_replace_the_connection_that_the_peer_opens() {
    // The peer's handshake ends before ours, or after it.
    for handshake in [ROUND_TRIP, SECOND / 2] {
        let mut harness = Harness::new([Closed, Closed]);
        harness.ask(SECOND / 10).await;
        harness.set([Open, Open]);
        sleep(handshake).await;
        harness.accept(Preferred, handshake);
        sleep(SECOND / 2).await;
        assert_eq!(harness.carriers(), [Preferred], "{handshake:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_downtime_of_a_peer_does_not_delay_the_first_retry() {
    let mut harness = Harness::new([Closed, Closed]);
    harness.ask(SECOND * 2).await;
    harness.set([Open, Open]);
    for _ in 0..8 {
        assert_eq!(harness.ask(SECOND / 2).await, Outcome::Reply);
    }
    assert_eq!(harness.hub.stats().peers_on_fallback, 0);
}

#[tokio::test(start_paused = true)]
async fn the_warning_requires_a_retry_that_does_not_help() {
    for (then, warns) in [(Open, false), (Silent, true), (Stalls, true)] {
        let mut harness = Harness::new([Silent, Slow]);
        for _ in 0..25 {
            harness.ask(SECOND * 2).await;
            harness.set([then, Slow]);
        }
        assert_eq!(*lock(&harness.hub.protocol.has_warned), warns, "{then:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_end_that_has_accepted_warns_only_when_its_peer_must_have_retried() {
    let harness = Harness::new([Silent, Open]);
    harness.accept(Fallback, ROUND_TRIP);
    sleep(SECOND * 30).await;
    assert!(!*lock(&harness.hub.protocol.has_warned));
    sleep(SECOND * 10).await;
    assert!(*lock(&harness.hub.protocol.has_warned));
}

#[tokio::test(start_paused = true)]
async fn a_slow_handshake_delays_the_retry_only_for_a_new_peer() {
    for (before, on_fallback) in [(Open, 0), (Silent, 1)] {
        let mut harness = Harness::new([before, Slow]);
        harness.ask(SECOND).await;
        harness.set([Silent, Slow]);
        harness.ask(SECOND * 2).await;
        harness.set([Open, Slow]);
        harness.ask(SECOND * 3).await;
        assert_eq!(harness.hub.stats().peers_on_fallback, on_fallback, "{before:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_retry_uses_the_advertised_addresses_of_a_peer_behind_a_tcp_balancer() {
    let harness = Harness::new([Silent, Open]);
    harness.hub.send(&Destination::addr(addr()), "to the seed".into()).unwrap();
    sleep(SECOND / 2).await;
    harness.hub.send(&Destination::node("peer", [direct_addr()]), "request".into()).unwrap();
    sleep(SECOND / 2).await;
    assert_eq!(harness.carriers(), [Fallback]);

    sleep(SECOND * 10).await;
    assert_eq!(harness.carriers(), [Preferred]);
}

#[tokio::test(start_paused = true)]
async fn a_message_says_whether_its_connection_is_multiplexed() {
    for (port, is_multiplexed) in [(Open, true), (Silent, false)] {
        let mut harness = Harness::new([port, Open]);
        harness.hub.send(&Destination::addr(addr()), "request".into()).unwrap();
        sleep(SECOND).await;
        let Some(Inbound::Message(reply)) = harness.inbox.try_recv() else { panic!("no reply") };
        assert_eq!(reply.is_multiplexed(), is_multiplexed);
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_connection_over_the_other_carrier_wins_whichever_end_has_dialled() {
    // Otherwise the connection from "peer" would win, because its id is the smaller one.
    let harness = Harness::new([Open, Open]);
    harness.accept(Fallback, ROUND_TRIP);
    sleep(SECOND).await;

    let established = connect(&harness.hub, vec![addr()], None).await.unwrap();
    harness.hub.admit(established);
    assert_eq!(harness.hub.connections().of_node("peer").unwrap().wire, Preferred);
}

#[tokio::test(start_paused = true)]
async fn a_refusal_on_an_idle_connection_makes_the_node_probe_its_peer() {
    let mut harness = Harness::new([Open, Open]);
    harness.ask(SECOND).await;
    harness.hub.refused(addr());
    assert_matches!(harness.inbox.try_recv(), Some(Inbound::ConnectionLost { .. }));
}

#[tokio::test(start_paused = true)]
async fn a_stray_answer_over_the_preferred_carrier_does_not_undo_a_failover() {
    let mut harness = Harness::new([Open, Open]);
    harness.ask(SECOND).await;
    let old = harness.hub.connections().of_node("peer").cloned().unwrap();
    harness.set([Silent, Open]);
    assert_eq!(harness.ask(SECOND / 2).await, Outcome::Reply);

    harness.hub.deliver(&old, "late reply".into());
    sleep(SECOND / 5).await;
    assert_eq!(harness.hub.stats().peers_on_fallback, 1);
}

#[tokio::test(start_paused = true)]
async fn a_refused_retry_is_not_reported() {
    let mut harness = Harness::new([Closed, Open]);
    assert_eq!(harness.ask(SECOND / 2).await, Outcome::Reply);
    sleep(SECOND * 10).await;

    assert!(harness.dials()[Preferred as usize] > 1);
    let reported = harness.inbox.try_recv();
    assert!(reported.is_none(), "{reported:?}");
}

#[tokio::test(start_paused = true)]
async fn a_crash_of_an_unconnected_node_is_reported_if_other_peers_use_the_fallback() {
    let mut harness = Harness::new([Silent, Open]);
    harness.ask(SECOND).await;
    harness.set([Silent, Closed]);

    harness.hub.send(&Destination::node("other", [addr()]), "request".into()).unwrap();
    sleep(SECOND).await;
    assert_matches!(harness.inbox.try_recv(), Some(Inbound::Refused { .. }));
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_waits_for_a_dial_unless_both_ports_are_closed() {
    for (fallback, is_awaited) in [(Late, true), (Closed, false)] {
        let mut harness = Harness::new([Closed, fallback]);
        harness.ask(ROUND_TRIP * 3).await;

        let begun = Instant::now();
        harness.hub.close_gracefully().await;

        assert_eq!(begun.elapsed() > Duration::ZERO, is_awaited, "{fallback:?}");
    }
}
