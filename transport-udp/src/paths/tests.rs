use std::net::Ipv4Addr;
use std::time::Duration;

use chitchat_transport::{Destination, ReplyPath};
use tokio::time::Instant;

use super::*;

const V4: &str = "192.0.2.1:7280";
const V6: &str = "[2001:db8::1]:7280";

fn addr(text: &str) -> SocketAddr {
    text.parse().unwrap()
}

fn table(locals: &[&str]) -> PathTable {
    PathTable::new(locals.iter().map(|local| addr(local)).collect())
}

fn dual_stack() -> PathTable {
    table(&["0.0.0.0:1", "[::]:1"])
}

fn peer() -> Destination {
    Destination::node("peer", [addr(V4), addr(V6)])
}

fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

impl PathTable {
    fn pick(&mut self, to: &Destination, now: Instant) -> Option<SocketAddr> {
        self.choose(to, now).map(|path| path.addr)
    }
}

#[test]
fn only_a_family_that_has_a_socket_is_used() {
    let now = Instant::now();
    assert_eq!(table(&["[::]:1"]).pick(&peer(), now), Some(addr(V6)));
    assert_eq!(table(&["0.0.0.0:1"]).pick(&peer(), now), Some(addr(V4)));
    assert_eq!(table(&["[::]:1"]).choose(&Destination::addr(addr(V4)), now), None);
    assert_eq!(table(&["[::]:1"]).choose(&Destination::node("nowhere", []), now), None);
}

#[test]
fn loopback_goes_by_the_loopback_socket() {
    let mut table = table(&["127.0.0.1:1", "192.0.2.9:1"]);
    let now = Instant::now();
    let to = |text| Destination::addr(addr(text));
    assert_eq!(table.choose(&to("127.0.0.1:5"), now).unwrap().socket, 0);
    assert_eq!(table.choose(&to("192.0.2.1:5"), now).unwrap().socket, 1);
}

#[test]
fn an_answer_goes_back_by_the_socket_that_the_question_came_to() {
    let mut table = table(&["0.0.0.0:1", "0.0.0.0:2"]);
    let remote = addr("198.51.100.7:999");
    let to = peer().with_reply(ReplyPath::new(remote, 1));
    assert_eq!(
        table.choose(&to, Instant::now()),
        Some(Path { socket: 1, addr: remote, source: None })
    );
    let stale = peer().with_reply(ReplyPath::new(remote, 9));
    assert_eq!(table.pick(&stale, Instant::now()), Some(addr(V4)), "falls back on the addresses");
    table.failed(remote, Instant::now());
    assert_eq!(table.pick(&to, Instant::now()), Some(addr(V4)), "also when the path is dead");
}

#[test]
fn a_quiet_address_gives_way_to_the_next_and_back() {
    let mut table = dual_stack();
    let start = Instant::now();
    let mut picked = Vec::new();
    for second in 0..8 {
        picked.push(table.pick(&peer(), start + secs(second)).unwrap());
    }
    let (v4, v6) = (addr(V4), addr(V6));
    assert_eq!(picked, [v4, v4, v4, v6, v6, v6, v4, v4]);
}

#[test]
fn few_messages_or_little_time_do_not_make_an_address_quiet() {
    let mut table = dual_stack();
    let start = Instant::now();
    for _ in 0..100 {
        assert_eq!(table.pick(&peer(), start), Some(addr(V4)), "a burst");
    }
    let mut table = dual_stack();
    for minute in 0..3 {
        let now = start + secs(60 * minute);
        assert_eq!(table.pick(&peer(), now), Some(addr(V4)), "seldom");
    }
}

#[test]
fn an_address_that_answers_is_kept() {
    let mut table = dual_stack();
    let start = Instant::now();
    for second in 0..100 {
        let now = start + secs(second);
        assert_eq!(table.pick(&peer(), now), Some(addr(V4)));
        table.heard(addr(V4), now);
    }
}

#[test]
fn the_address_last_heard_from_is_preferred() {
    let mut table = dual_stack();
    let now = Instant::now();
    table.choose(&Destination::addr(addr(V6)), now);
    table.heard(addr(V6), now);
    assert_eq!(table.pick(&peer(), now), Some(addr(V6)), "of a peer not sent to before");

    let mut table = dual_stack();
    assert_eq!(table.pick(&peer(), now), Some(addr(V4)));
    table.choose(&Destination::addr(addr(V6)), now);
    table.heard(addr(V6), now);
    assert_eq!(table.pick(&peer(), now), Some(addr(V6)), "of a peer that was silent on the other");
}

#[test]
fn a_peer_that_gains_a_second_family_keeps_its_working_address() {
    for (first, tested) in [(V4, V6), (V6, V4)] {
        let mut table = dual_stack();
        let now = Instant::now();
        table.choose(&Destination::node("peer", [addr(first)]), now);
        table.heard(addr(first), now);

        let later = now + secs(1);
        table.choose(&Destination::addr(addr(tested)), later);
        table.heard(addr(tested), later);
        assert_eq!(table.pick(&peer(), later), Some(addr(first)));
    }
}

#[test]
fn an_unreachable_address_gives_way_at_once_and_is_reported_once() {
    let mut table = dual_stack();
    let now = Instant::now();
    assert_eq!(table.pick(&peer(), now), Some(addr(V4)));
    let node_id = Some("peer".into());
    assert_eq!(table.failed(addr(V4), now), Unreachable { node_id: node_id.clone(), report: true });
    assert!(!table.failed(addr(V4), now + secs(9)).report);
    assert!(table.failed(addr(V4), now + secs(10)).report);
    assert_eq!(table.pick(&peer(), now), Some(addr(V6)));
    table.heard(addr(V4), now + secs(11));
    assert!(table.failed(addr(V4), now + secs(12)).report, "it was back in between");
    let stranger = table.failed(addr("203.0.113.1:1"), now);
    assert_eq!(stranger, Unreachable { node_id: None, report: false });
}

#[test]
fn a_rejected_address_is_tried_at_most_twice_a_minute_if_there_is_another() {
    let mut table = dual_stack();
    let start = Instant::now();
    let tries = (0..60).filter(|second| {
        let now = start + secs(*second);
        let tried = table.pick(&peer(), now) == Some(addr(V4));
        if tried {
            table.rejected(addr(V4), false, now);
        }
        tried
    });
    assert!((1..=2).contains(&tries.count()));
    let alone = Destination::addr(addr(V4));
    assert_eq!(table.pick(&alone, start), Some(addr(V4)), "it is better than nothing");
}

#[test]
fn an_unknown_family_is_tried_at_most_twice_a_minute_however_many_peers_use_it() {
    let mut table = dual_stack();
    let start = Instant::now();
    let mut tries = 0;
    for tenth in 0..600 {
        let now = start + Duration::from_millis(100 * tenth);
        let v6 = addr(&format!("[2001:db8::{tenth:x}]:1"));
        if table.choose(&Destination::addr(v6), now).is_some() {
            tries += 1;
            table.rejected(v6, true, now);
        }
    }
    assert_eq!(tries, 2);
    let v4 = addr(V4);
    assert_eq!(table.pick(&peer(), start), Some(v4), "the other family is not touched");
}

#[test]
fn one_network_without_a_route_does_not_cost_the_whole_family() {
    let mut table = dual_stack();
    let now = Instant::now();
    let far = addr("[2001:db8:ffff::1]:1");
    table.choose(&Destination::addr(far), now);
    table.rejected(far, false, now);
    assert_eq!(table.pick(&Destination::addr(addr(V6)), now), Some(addr(V6)));
}

#[test]
fn a_family_without_any_route_is_left_alone_until_it_is_heard_from() {
    let mut table = dual_stack();
    let now = Instant::now();
    for n in 1..=3 {
        let v6 = addr(&format!("[2001:db8::{n}]:1"));
        assert!(table.choose(&Destination::addr(v6), now).is_some());
        table.rejected(v6, false, now);
    }
    let fresh = Destination::addr(addr("[2001:db8::99]:1"));
    assert_eq!(table.choose(&fresh, now), None);
    let on_this_host = Destination::addr(addr("[::1]:1"));
    assert!(table.choose(&on_this_host, now).is_some(), "loopback needs no route");
    table.heard(addr("[2001:db8::42]:1"), now);
    assert!(table.choose(&fresh, now).is_some());
}

#[test]
fn strangers_do_not_fill_the_table() {
    let mut table = dual_stack();
    let now = Instant::now();
    for port in 1..=1_000 {
        let stranger = SocketAddr::new(addr(V4).ip(), port);
        table.heard(stranger, now);
        assert!(table.choose(&Destination::reply(ReplyPath::new(stranger, 0)), now).is_some());
    }
    assert!(table.addrs.is_empty());
}

#[test]
fn what_is_remembered_is_bounded() {
    let mut table = dual_stack();
    let now = Instant::now();
    for n in 0..20_000_u32 {
        let addrs =
            [1, 2].map(|port| SocketAddr::new(Ipv4Addr::from(n | 0x0a00_0000).into(), port));
        table.choose(&Destination::node(n.to_string(), addrs), now);
    }
    assert_eq!((table.addrs.len(), table.peers.len()), (MAX_ADDRS, MAX_PEERS));
}

const MILLI: Duration = Duration::from_millis(1);

impl PathTable {
    fn ask(&mut self, to: &Destination, now: Instant) -> SocketAddr {
        let path = self.choose(to, now).unwrap();
        self.expect_answer(path, to, &bytes::Bytes::from_static(b"request"), now);
        path.addr
    }

    /// Waits until something is due. Returns that time, and the probed addresses.
    fn next_probes(&mut self) -> (Instant, Vec<SocketAddr>) {
        let due = self.next_due().unwrap();
        (due, self.take_probes(due).iter().map(|path| path.addr).collect())
    }
}

#[test]
fn an_unanswered_message_is_repeated_at_the_address_that_answers_a_probe() {
    let (mut table, start) = (dual_stack(), Instant::now());
    let other = Destination::node("other", ["192.0.2.2:1", "[2001:db8::2]:1"].map(addr));
    assert!(table.pick(&other, start).unwrap().is_ipv4());
    assert_eq!(table.ask(&peer(), start), addr(V4));
    assert_eq!(table.next_probes().1, [addr(V4)]);
    let (now, probed) = table.next_probes();
    assert_eq!(probed, [addr(V6)]);
    assert!(now - start < secs(1) / 2);
    assert_eq!(table.echoed(addr(V6), now), [(peer(), "request".into())]);
    assert_eq!(table.pick(&peer(), now), Some(addr(V6)));
    assert!(table.pick(&other, now).unwrap().is_ipv6(), "its family is silent");
}

#[test]
fn a_slow_address_is_kept_and_soon_needs_no_probes() {
    let (mut table, start) = (dual_stack(), Instant::now());
    table.ask(&peer(), start);
    let [(first, _), (second, _)] = [table.next_probes(), table.next_probes()];
    table.heard(addr(V4), start + MILLI * 600);
    assert_eq!(table.echoed(addr(V4), first + MILLI * 600), []);
    assert_eq!(table.echoed(addr(V6), second + MILLI * 600), []);
    let later = start + secs(2);
    assert_eq!(table.ask(&peer(), later), addr(V4));
    assert!(table.next_due() > Some(later + MILLI * 600));
}

#[test]
fn a_single_push_is_not_followed_by_a_probe_while_its_family_works() {
    let (mut table, start) = (dual_stack(), Instant::now());
    table.ask(&peer(), start);
    table.heard(addr(V4), start);
    for (second, probed) in [(1, Vec::new()), (2, vec![addr(V4)])] {
        table.ask(&peer(), start + secs(second));
        table.heard(addr("192.0.2.2:1"), start + secs(second) + MILLI);
        assert_eq!(table.next_probes().1, probed);
    }
}

#[test]
fn replies_and_peers_with_one_address_are_not_watched() {
    let (mut table, now) = (dual_stack(), Instant::now());
    table.ask(&peer().with_reply(ReplyPath::new(addr(V4), 0)), now);
    table.ask(&Destination::node("peer", [addr(V4)]), now);
    assert_eq!(table.next_due(), None);
}
