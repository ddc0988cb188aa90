use rand::SeedableRng;
use rand::rngs::StdRng;

use super::*;
use crate::config::Config;
use crate::digest::MemberHasher;
use crate::id::Incarnation;
use crate::limits::LinkLimits;
use crate::liveness::Liveness;
use crate::members::Contact;
use crate::message::Part;
use crate::path::Path;
use crate::pushes::Coordinate;
use crate::salt::salted;
use crate::transfers::{PulledPart, Settings};
use crate::wire::VersionRange;

const MS: Duration = Duration::from_millis(1);
const FAR: Duration = Duration::from_millis(150);
const OWNER: &str = "owner";

/// The nodes of the reader's site, in the order in which they fetch the owner's log.
fn site() -> [&'static str; 5] {
    let mut nodes = ["a", "b", "c", "d", "e"];
    nodes.sort_by_key(|node| Coordinate::of(node).xor_metric(Coordinate::of(OWNER)));
    nodes
}

struct Fixture {
    reader: Reader,
    members: Members,
    now: Timestamp,
}

impl Fixture {
    fn new(own_id: &str, to_owner: Duration) -> Fixture {
        let now = Timestamp::ZERO;
        let config = Config::lan("cluster", own_id);
        let liveness = Liveness::new(&config, now);
        let mut members = Members::new(MemberHasher::new(1, u64::MAX));
        for id in site().into_iter().filter(|id| *id != own_id).chain([OWNER]) {
            let incarnation = Incarnation { generation_id: 1, boot: 1 };
            let mut member = liveness.new_member(incarnation, 1, Duration::ZERO, now);
            let contact = &mut member.contact;
            contact.set_path(Path { remote: ([192, 0, 2, 1], 7_280).into(), handle: 0 }, now);
            contact.versions = Some(VersionRange::BUILD);
            contact.round_trip.record_exchange(
                if id == OWNER { to_owner } else { MS },
                None,
                true,
                now,
            );
            members.insert(id.into(), member);
        }
        let settings = Settings::new(&config.limits, LinkLimits::default(), config.gossip_interval);
        Fixture { reader: Reader::new(settings, own_id), members, now }
    }

    fn member(&mut self, id: &str) -> &mut Member {
        self.members.get_mut(id).unwrap()
    }

    fn peer(&mut self, id: &str) -> ValidatedPeer {
        ValidatedPeer::of(&id.into(), self.member(id)).unwrap()
    }

    /// Begins a new transfer with offers from these peers, and returns the chosen source.
    fn write(&mut self, holders: &[&str]) -> String {
        self.member(OWNER).incoming.transfer = None;
        self.reader.begin(&mut self.members, OWNER, self.now);
        for holder in holders {
            let peer = self.peer(holder);
            self.reader.add_provider(&mut self.members, OWNER, 1, &peer, self.now);
        }
        self.source_after(Duration::ZERO)
    }

    fn source_after(&mut self, time: Duration) -> String {
        self.now = self.now + time;
        self.reader.prefer_site(&mut self.members, OWNER, self.now);
        self.members.transfer_mut(OWNER).unwrap().source().unwrap().node_id.to_string()
    }

    /// Pulls from the source, which sends 4 KB after each of these gaps, in milliseconds.
    fn receive(&mut self, gaps: &[u32]) {
        let rng = &mut StdRng::seed_from_u64(salted(1));
        let pull =
            self.reader.poll(&mut self.members, |_, _| Timestamp::MIN, MS, rng, self.now).remove(0);
        for (index, gap) in (0..).zip(gaps) {
            self.now = self.now + *gap * MS;
            let part = PulledPart {
                nonce: pull.nonce,
                part: Part { index, last: false, more: false },
                bytes: 4_000,
                max_credit: None,
                progressed: true,
                is_busy: false,
                is_ready: false,
            };
            self.reader.record_part(&mut self.members, &pull.peer, &part, self.now);
        }
    }
}

#[test]
fn all_nodes_of_a_site_choose_the_same_fetcher() {
    let [fetcher, readers @ ..] = site();
    assert_eq!(Fixture::new(fetcher, FAR).write(&[OWNER]), OWNER);
    for reader in readers {
        assert_eq!(Fixture::new(reader, FAR).write(&[OWNER]), fetcher);
    }
}

#[test]
fn a_near_peer_that_has_the_log_is_preferred_to_the_fetcher() {
    let [.., reader, holder] = site();
    assert_eq!(Fixture::new(reader, FAR).write(&[OWNER, holder]), holder);
}

#[test]
fn a_late_reply_does_not_make_a_source_distant() {
    let mut fixture = Fixture::new(site()[4], 10 * MS);
    fixture.member(OWNER).contact.round_trip.record_exchange(FAR, None, true, Timestamp::ZERO);
    assert_eq!(fixture.write(&[OWNER]), OWNER);
}

#[test]
fn three_fetchers_get_doubling_timeouts_and_none_is_blamed_for_the_link_between_the_sites() {
    let [first, second, third, _, reader] = site();
    let mut fixture = Fixture::new(reader, FAR);
    fixture.write(&[OWNER]);
    let sources = [distant_fetch_time(0, FAR); 7].map(|time| fixture.source_after(time));
    assert_eq!(sources, [second, second, third, third, third, third, OWNER]);
    assert_eq!(fixture.write(&[OWNER]), first);
}

#[test]
fn a_fetcher_that_sends_slowly_is_replaced_and_avoided_for_a_while() {
    let [first, second, .., reader] = site();
    let mut fixture = Fixture::new(reader, FAR);
    assert_eq!(fixture.write(&[OWNER]), first);
    fixture.receive(&[125; 4]);
    assert_eq!(fixture.source_after(Duration::ZERO), second);
    assert_eq!(fixture.write(&[OWNER]), second);
    assert_eq!(fixture.write(&[OWNER, first]), second, "even if it has the log");
    assert_eq!(fixture.write(&[first]), first, "unless no other peer has it");
    fixture.now = fixture.now + SLOW_MEMORY;
    assert_eq!(fixture.write(&[OWNER]), first);
}

#[test]
fn a_fetcher_that_times_out_behind_a_queue_is_avoided() {
    let [first, second, .., reader] = site();
    let mut fixture = Fixture::new(reader, FAR);
    fixture.write(&[OWNER]);
    fixture.member(first).contact.round_trip.record_exchange(300 * MS, None, true, Timestamp::ZERO);
    assert_eq!(fixture.source_after(distant_fetch_time(0, FAR)), second);
    assert_eq!(fixture.write(&[OWNER]), second);
}

#[test]
fn neither_a_pause_nor_a_large_transfer_makes_a_fetcher_slow() {
    let [first, .., reader] = site();
    for gaps in [&[1, 1_500, 1][..], &[7; 1_000]] {
        let mut fixture = Fixture::new(reader, FAR);
        fixture.write(&[OWNER]);
        fixture.receive(gaps);
        assert_eq!(fixture.write(&[OWNER]), first);
    }
}

#[test]
fn a_slow_fetcher_is_kept_if_the_distant_source_is_slow_too() {
    let [first, .., reader] = site();
    let mut fixture = Fixture::new(reader, FAR);
    for peer in [first, OWNER] {
        fixture.member(peer).contact.slow_until = Timestamp::MAX;
    }
    assert_eq!(fixture.write(&[OWNER]), first);
}

#[test]
fn only_a_node_that_is_alone_in_its_site_allows_pushes_from_another() {
    let [reader, neighbours @ ..] = site();
    let mut fixture = Fixture::new(reader, FAR);
    assert!(!is_in_other_site(&fixture.members, neighbours[0]));
    assert!(is_in_other_site(&fixture.members, OWNER));
    for neighbour in neighbours {
        fixture.members.set_status(neighbour, crate::NodeStatus::Dead);
    }
    assert!(!is_in_other_site(&fixture.members, OWNER));
}

#[test]
fn a_pushed_stream_replaces_only_a_source_that_has_just_begun() {
    let [reader, pusher, ..] = site();
    for (delivered, expected) in [(0, pusher), (16_000, pusher), (500_000, OWNER)] {
        let mut fixture = Fixture::new(reader, MS);
        assert_eq!(fixture.write(&[OWNER, pusher]), OWNER);
        let peer = fixture.peer(pusher);
        let Fixture { reader, members, now } = &mut fixture;
        members.transfer_mut(OWNER).unwrap().record_part(OWNER, true, delivered, *now);
        reader.expect_stream(members, OWNER, peer, 1, MS, *now);
        assert_eq!(fixture.source_after(Duration::ZERO), expected);
    }
}

#[test]
fn an_unmeasured_peer_counts_as_the_farthest_and_is_measured_when_it_pushes() {
    let [reader, pusher, ..] = site();
    for (to_owner, is_distant) in [(FAR, true), (MS, false)] {
        let mut fixture = Fixture::new(reader, to_owner);
        fixture.member(pusher).contact.round_trip = Contact::default().round_trip;
        assert_eq!(is_in_other_site(&fixture.members, pusher), is_distant);

        let peer = fixture.peer(pusher);
        fixture.reader.expect_stream(&mut fixture.members, OWNER, peer, 1, MS, fixture.now);
        assert!(fixture.reader.take_to_measure().contains(pusher));
    }
}

#[test]
fn a_reader_whose_stream_ends_with_busy_pulls_from_the_next_provider() {
    let [reader, fallback, ..] = site();
    for (is_busy, expected) in [(true, fallback), (false, OWNER)] {
        let mut fixture = Fixture::new(reader, MS);
        fixture.reader.settings.link = LinkLimits::default().with_max_peers(Some(12));
        fixture.write(&[OWNER, fallback]);

        let Fixture { reader, members, now } = &mut fixture;
        let rng = &mut StdRng::seed_from_u64(salted(1));
        let pull = reader.poll(members, |_, _| Timestamp::MIN, MS, rng, *now).remove(0);
        let last = PulledPart {
            nonce: pull.nonce,
            part: Part { index: 0, last: true, more: true },
            bytes: 3_000,
            max_credit: Some(3_000),
            progressed: true,
            is_busy,
            is_ready: false,
        };
        reader.record_part(members, &pull.peer, &last, *now);

        let next = reader.poll(members, |_, _| Timestamp::MIN, MS, rng, *now).remove(0);
        assert_eq!(&*next.peer.node_id, expected);
    }
}
