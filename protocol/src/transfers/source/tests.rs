mod limits;
mod uplink;

use super::*;
use crate::id::Incarnation;
use crate::limits::Limits;
use crate::log::OwnLimits;
use crate::log::OwnLog;
use crate::message::{Content, Echo, GossipKind, SenderEntry};
use crate::transfers::PeerView;
use crate::tuning::{MAX_GOSSIPED_LEN, MAX_REFERRAL_TIME};
use crate::wire::{DecodeLimits, Held, Packet, VersionRange, WIRE_VERSION_MAX};

pub(super) const LINK: LinkLimits = LinkLimits::new(64 << 10, 1_100_000).with_max_peers(Some(12));
pub(super) const INTERVAL: Duration = Duration::from_millis(500);
const INCARNATION: Incarnation = Incarnation { generation_id: 1, boot: 1 };
pub(super) const PULL: PullStep = PullStep::Open { offers_credit: true, asks_to_fetch: false };

/// The only log that the source has.
struct Log {
    owner: NodeId,
    entries: OwnLog,
}

impl<'a> Logs<'a> for &'a Log {
    fn header(self, nonce: u64, echo: u64) -> Header<'a> {
        let sender = SenderEntry {
            node_id: "source".into(),
            incarnation: INCARNATION,
            place: None,
            heartbeat: 1,
            age: Duration::ZERO,
            version: 1,
        };
        Header {
            cluster_id_hash: 1,
            nonce,
            echo,
            versions: VersionRange::BUILD,
            gossip_interval: INTERVAL,
            sender,
            observer: false,
            your_addr: None,
            about_you: None,
        }
    }

    fn has_departed(self, _: &str) -> bool {
        false
    }

    fn still_to_send(self, log: &PendingLog) -> Option<LogToSend<'a>> {
        let copy = self.entries.state();
        log.peer.is_behind(copy).then_some(LogToSend {
            node_id: &self.owner,
            incarnation: INCARNATION,
            copy,
            credential: None,
            heartbeat: 1,
            age: Some(Duration::ZERO),
            peer: log.peer,
            urgent: false,
        })
    }
}

struct Fixture {
    source: Source,
    log: Log,
    now: Timestamp,
}

impl Fixture {
    /// All readers have version 1 of the log, and lack a value of `len` bytes.
    fn new(owner: &str, len: usize) -> Fixture {
        let now = Timestamp::ZERO;
        let mut entries = OwnLog::new(OwnLimits::for_test(Limits::default(), 1 << 20), [], now);
        entries.set("old", "", None, now).unwrap();
        entries.set("new", &"x".repeat(len), None, now).unwrap();
        entries.seal(|_| None);
        let settings = Settings::new(&Limits::default(), LINK, INTERVAL);
        Fixture {
            source: Source::new(settings, Headroom::NONE, "source".into()),
            log: Log { owner: owner.into(), entries },
            now,
        }
    }

    /// Like [`Fixture::new`], after the uplink has proved so slow that every reply needs a slot.
    fn slow(owner: &str, len: usize) -> Fixture {
        let mut fixture = Fixture::new(owner, len);
        let uplink = &mut fixture.source.uplink;
        for reader in ["silent", "also silent"] {
            uplink.admit(&request(reader, PULL), len, fixture.now - stream_lifetime());
        }
        uplink.expire(fixture.now);

        assert_eq!(uplink.light_len(), MAX_GOSSIPED_LEN);
        fixture
    }

    fn cursor_at(&self, version: u64) -> Vec<Cursor> {
        let node_id = self.log.owner.clone();
        let log = PendingLog { node_id, incarnation: INCARNATION, peer: PeerView::at(version) };
        vec![Cursor::new(log, Held::default())]
    }

    fn request(&self, reader: &str, step: PullStep) -> Request {
        let is_receipt = matches!(step, PullStep::Receipt { .. });
        let logs = if is_receipt { Vec::new() } else { self.cursor_at(1) };
        Request { logs, ..request(reader, step) }
    }

    fn send(&mut self, reader: &str, step: PullStep) -> Vec<String> {
        self.handle(self.request(reader, step))
    }

    /// Describes all messages that follow from a request.
    fn handle(&mut self, request: Request) -> Vec<String> {
        let end = self.source.handle(&self.log, request, self.now);
        end.into_iter().flat_map(describe).chain(self.drain()).collect()
    }

    fn drain(&mut self) -> Vec<String> {
        let sent = std::iter::from_fn(|| self.source.poll(&self.log, self.now));
        let sent = sent.flat_map(describe).collect();
        assert_eq!(self.source.unsent(), 0);
        sent
    }
}

/// A request of a nearby reader, without any logs.
pub(super) fn request(reader: &str, step: PullStep) -> Request {
    Request {
        reader: reader.into(),
        target: Target::addr(([192, 0, 2, 1], 7_280).into()),
        token: 1,
        nonce: 1,
        step,
        window: Window::new(MIN_CREDIT),
        logs: Vec::new(),
        wants_more: false,
        is_validated: true,
        is_multiplexed: true,
        is_pushed: false,
        version: WIRE_VERSION_MAX,
        round_trip: Duration::from_millis(1),
    }
}

/// The recipient and the kind of each message, as a reader decodes it.
fn describe(outgoing: ReplyMessages) -> impl Iterator<Item = String> {
    outgoing.messages.into_iter().map(move |bytes| {
        let packet = Packet::decode(&bytes, &DecodeLimits::default()).unwrap();
        let message = packet.message().unwrap();
        let Content::Gossip(gossip) = &message.content else { panic!("{message:?}") };
        let echo = Echo { is_token: false, is_pull: true, is_trial: false };
        let annex = packet.annex.as_ref();
        let kind = match GossipKind::of(&message.header, gossip, annex, echo) {
            GossipKind::Busy(_) => "busy",
            GossipKind::Ready(_) => "ready",
            _ if gossip.give.is_empty() => "nothing",
            _ if gossip.part.last => "last",
            _ => "part",
        };
        format!("{} {kind}", outgoing.reader)
    })
}

fn receipt(parts: u32) -> PullStep {
    PullStep::Receipt { parts, allows_push: true }
}

fn credit(parts: u32) -> PullStep {
    PullStep::Credit { parts, closes: false }
}

#[test]
fn a_stream_advances_only_with_its_own_latest_credit() {
    let mut fixture = Fixture::new("owner", 100_000);
    assert_eq!(fixture.send("a", PULL), ["a part"; 4]);
    assert_eq!(fixture.send("a", credit(2)), ["a part"; 2]);
    assert!(fixture.send("a", credit(1)).is_empty(), "overtaken");
    assert!(fixture.send("b", credit(3)).is_empty(), "another reader");
    assert!(fixture.handle(Request { nonce: 2, ..fixture.request("a", credit(3)) }).is_empty());
    assert_eq!(fixture.send("a", credit(3)), ["a part"]);
}

#[test]
fn a_train_ends_with_its_window_and_takes_no_credit() {
    let mut fixture = Fixture::new("owner", 100_000);
    let pull = PullStep::Open { offers_credit: false, asks_to_fetch: false };
    assert_eq!(fixture.send("a", pull), ["a last"]);
    assert!(fixture.send("a", credit(1)).is_empty());
}

#[test]
fn an_unproved_address_gets_no_entries_and_disturbs_no_stream() {
    let mut fixture = Fixture::new("owner", 100_000);
    fixture.send("a", PULL);
    let mut unproved =
        |step| fixture.handle(Request { is_validated: false, ..fixture.request("a", step) });
    assert_eq!(unproved(PULL), ["a busy"]);
    assert!(unproved(credit(4)).is_empty());
    assert!(unproved(receipt(4)).is_empty());
    assert_eq!(fixture.send("a", credit(1)), ["a part"]);
}

#[test]
fn a_complete_reply_invites_the_reader_that_has_waited_longest() {
    let mut fixture = Fixture::slow("owner", 17_000);
    fixture.send("a", PULL);
    fixture.send("b", PULL);
    assert_eq!(fixture.send("c", PULL), ["c busy"]);
    assert_eq!(fixture.send("d", PULL), ["d busy"]);
    assert_eq!(fixture.send("a", credit(3)), ["a last", "c ready"]);
    assert_eq!(fixture.send("c", PULL), ["c part"; 4]);
}

#[test]
fn a_small_log_needs_no_slot_behind_a_far_larger_one() {
    for (len, is_served) in [(100_000, true), (30_000, false)] {
        let mut fixture = Fixture::slow("owner", len);
        let entries = &mut fixture.log.entries;
        entries.set("small", &"x".repeat(8_000), None, fixture.now).unwrap();
        entries.seal(|_| None);
        fixture.send("a", PULL);
        fixture.send("b", PULL);

        let logs = fixture.cursor_at(2);
        let reply = fixture.handle(Request { logs, ..fixture.request("c", PULL) });

        assert_eq!(reply != ["c busy"], is_served, "behind {len} bytes: {reply:?}");
        assert_eq!(fixture.send("d", PULL), ["d busy"]);
    }
}

#[test]
fn a_reader_that_closes_its_stream_frees_its_slot() {
    for step in [PullStep::Credit { parts: 1, closes: true }, receipt(1)] {
        let mut fixture = Fixture::slow("owner", 100_000);
        fixture.send("a", PULL);
        fixture.send("b", PULL);
        assert_eq!(fixture.send("a", step).len(), 1);
        assert!(fixture.send("a", credit(4)).is_empty());
        assert_eq!(fixture.send("c", PULL), ["c part"; 4]);
    }
}

#[test]
fn silent_readers_lose_their_slots_and_waiting_ones_are_bounded() {
    let mut fixture = Fixture::slow("owner", 100_000);
    for reader in 0..2 * MAX_SLOTS {
        fixture.send(&reader.to_string(), PULL);
    }
    assert_eq!(fixture.source.waiting().count(), MAX_SLOTS);
    fixture.now = fixture.now + Duration::from_secs(10);
    assert_eq!(fixture.send("a", PULL), ["a part"; 4]);
    assert_eq!(fixture.source.replies.len(), 1);
}

#[test]
fn a_fetcher_invites_its_reader_once_when_the_log_arrives() {
    let mut fixture = Fixture::new("owner", 10);
    for (reader, wants_more, reply) in [("a", true, "a busy"), ("b", false, "b nothing")] {
        let logs = fixture.cursor_at(2);
        assert_eq!(
            fixture.handle(Request { logs, wants_more, ..fixture.request(reader, PULL) }),
            [reply]
        );
    }
    let mut after_change = |owner| {
        fixture.source.record_change(owner);
        fixture.drain()
    };
    assert!(after_change("other").is_empty());
    assert_eq!(after_change("owner"), ["a ready"]);
    assert!(after_change("owner").is_empty());
}

#[test]
fn an_owner_serves_all_readers_after_a_prompt_receipt() {
    let mut fixture = Fixture::slow("source", 6_000);
    assert_eq!(fixture.send("a", PULL), ["a part", "a last"]);
    assert_eq!(fixture.send("b", PULL), ["b busy"]);
    assert_eq!(fixture.send("a", receipt(2)), ["b ready"]);
    assert!(fixture.source.light_len() >= 12_000);
    assert_eq!(fixture.send("b", PULL), ["b part", "b last"]);
}

#[test]
fn an_owner_leaves_its_write_to_the_first_reader_after_a_late_receipt() {
    let mut fixture = Fixture::slow("source", 6_000);
    fixture.send("a", PULL);
    fixture.now = fixture.now + INTERVAL;
    fixture.send("a", receipt(2));
    assert_eq!(fixture.send("b", PULL), ["b busy"]);
    fixture.now = Timestamp::ZERO + MAX_REFERRAL_TIME.of(INTERVAL);
    assert_eq!(fixture.send("b", PULL), ["b part", "b last"]);
}

#[test]
fn a_reader_pins_the_old_states_of_at_most_four_owners() {
    let fixture = Fixture::new("owner", 10);
    let pending = fixture.cursor_at(1).remove(0).log;
    let mut owners = ["a", "b", "c", "d", "e", "f"].map(NodeId::from);
    let mut pins = Pins::default();

    // Each pull pins the first log that it names.
    for pulls in 1..=owners.len() {
        owners.rotate_left(1);
        let wanted = owners.iter().map(|node_id| LogToSend {
            node_id,
            ..Logs::still_to_send(&fixture.log, &pending).unwrap()
        });
        pins.update(wanted.clone(), fixture.now);

        assert_eq!(wanted.filter(|log| pins.of(log).is_some()).count(), pulls.min(4));
    }
}
