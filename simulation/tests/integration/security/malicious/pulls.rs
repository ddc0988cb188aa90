//! Sources that lie in their replies to pulls, and readers that lie in their pulls.

use std::time::Duration;

use chitchat_protocol::digest::{Digest, LogState, Scope, Versions, short_hash};
use chitchat_protocol::message::{Content, Gossip, Part};
use chitchat_protocol::wire::{EncodeOptions, cluster_id_hash};
use chitchat_protocol::{DeltaEntry, DeltaOp, LogDelta, Progress};
use chitchat_simulation::{
    Bottleneck, Captured, HostId, Puppet, Sim, for_seeds_at_least, salted, usually,
};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{cluster, isolate, logs_in, mallory, true_part};

/// The kinds of annexes.
const PULL: u64 = 1;
const PIECE: u64 = 2;
const BUSY: u64 = 3;

/// 60,000 bytes in characters of all lengths.
fn value() -> String {
    let mut rng = StdRng::seed_from_u64(salted(1));
    let ranges = ['!'..'~', 'а'..'я', '一'..'龥', '😀'..'🙏'];
    (0..24_000).map(|index| rng.random_range(ranges[index % 4].clone())).collect()
}

/// A cluster with four long values of node-2, and an offer of them.
fn with_long_values(seed: u64) -> (Sim, Puppet, LogDelta<'static>) {
    let mut sim = cluster(seed, 4);
    ["a", "b", "c", "d"].iter().for_each(|key| sim.set(2, key, &value()));
    sim.expect_within(20, "all have them", Sim::all_equal);
    let mut mallory = mallory(&mut sim);
    let part = true_part(&mut sim, &mut mallory);
    (sim, mallory, LogDelta { from: 0, to: 0, entries: Vec::new(), ..part })
}

/// A message, followed by these varints.
fn annexed(mallory: &Puppet, echo: u64, gossip: Gossip<'static>, annex: &[u64]) -> Vec<u8> {
    let mut bytes =
        mallory.message(7, echo, Content::Gossip(gossip)).encode_with(&EncodeOptions::plain());
    for &(mut number) in annex {
        while number >= 128 {
            bytes.push(number as u8 | 128);
            number >>= 7;
        }
        bytes.push(number as u8);
    }
    bytes
}

/// Pulls an offered log from a host, and returns its first part under the offered head.
pub(super) fn first_part(
    sim: &mut Sim,
    mallory: &mut Puppet,
    host: HostId,
    offer: &LogDelta<'_>,
) -> LogDelta<'static> {
    let hash = short_hash(cluster_id_hash("sim"), 7, &offer.node_id, &offer.incarnation);
    let listed = vec![LogState { position: 0, version: 0, progress: None }];
    let have = Digest {
        scope: Scope::Hashes { nonce: 7, hashes: vec![hash] },
        versions: Versions { hashes: Vec::new(), listed },
        ..Digest::default()
    };
    let gossip = Gossip { have: Some(have), wants: 2_000, ..Gossip::default() };

    // The annex has one log, of which nothing is held.
    let pull = annexed(mallory, mallory.token, gossip, &[PULL, 1, 0, 0, 0]);
    let parts = logs_in(&mallory.say(sim, host, &pull));
    let part = parts.into_iter().next().expect("the host is not busy");

    // After an earlier pull, the host may serve an older state that it has pinned.
    LogDelta { head: offer.head.clone(), ..part }
}

/// The piece of a value that node-2 has not written, and its annex.
fn false_piece(
    offer: &LogDelta<'static>,
    offset: u64,
    rng: &mut StdRng,
) -> (LogDelta<'static>, Vec<u64>) {
    let version = offer.head.version - rng.random_range(0..4);
    let op = DeltaOp::Set { value: "é".repeat(rng.random_range(0..200)).into(), lease: None };
    let entries = vec![DeltaEntry { key: "a".into(), version, op }];
    let total = if rng.random_bool(0.9) { 60_000 } else { rng.random_range(0..300_000) };
    (
        LogDelta { from: version - 1, to: version, entries, ..offer.clone() },
        vec![PIECE, offset, total],
    )
}

#[test]
fn long_values_cross_a_slow_link_whatever_one_source_replies() {
    let steps_to_arrive = |seed: u64| {
        let (mut sim, mut mallory, offer) = with_long_values(seed);
        let mut rng = StdRng::seed_from_u64(salted(seed));
        let joiner = sim.add_host(Sim::config("joiner"), &[0]);
        sim.links.downlinks.insert(joiner, Bottleneck::new(1_000, Duration::from_millis(300)));
        sim.start(joiner);
        sim.tap = Some(Vec::new());
        let (mut heard, mut lies) = (Vec::<Captured>::new(), 0);
        for step in 0..2_400 {
            if step % 10 == 0 {
                mallory.beat(&mut sim, joiner);
                let gossip = Gossip { give: vec![offer.clone()], ..Gossip::default() };
                let bytes = annexed(&mallory, mallory.token, gossip, &[]);
                heard.extend(mallory.say(&mut sim, joiner, &bytes));
            }
            heard.extend(sim.tap.replace(Vec::new()).expect("set above"));
            heard.retain(|sent| (sent.from, sent.to) == (Sim::addr_of(joiner), mallory.addr));
            for pull in std::mem::take(&mut heard).iter().filter(|sent| sent.is_request()) {
                let offset =
                    if seed.is_multiple_of(3) { lies } else { rng.random_range(0..60_000) };
                let (piece, annex) = false_piece(&offer, offset, &mut rng);
                let (give, annex) =
                    if seed % 3 == 2 { (vec![], vec![BUSY]) } else { (vec![piece], annex) };
                let part = Part { more: true, ..Part::default() };
                let gossip = Gossip { is_reply: true, part, give, ..Gossip::default() };
                let bytes = annexed(&mallory, pull.message().header.nonce, gossip, &annex);
                heard.extend(mallory.say(&mut sim, joiner, &bytes));
                lies += 1;
            }
            assert!(sim.host(joiner).footprint().most_bytes < 3 * 240_000);
            sim.run_for(Duration::from_millis(50));
            if let Some(arrived) = sim.host(joiner).get("node-2", "a") {
                assert!(lies > 0 && arrived == value());
                return step;
            }
        }
        panic!("they do not arrive: {:?}", sim.host(joiner).running().transfers(sim.now()));
    };

    // The link needs 50 steps.
    for_seeds_at_least(3, 12, |seed| usually(|| steps_to_arrive(seed), |steps| *steps <= 400));
}

/// Honest sources skip the bytes that a reader holds, so a stored false piece would spoil the value.
#[test]
fn pieces_that_no_pull_has_requested_are_dropped() {
    let (mut sim, mut mallory, offer) = with_long_values(1);
    let joiner = sim.add_host(Sim::config("joiner"), &[0]);
    isolate(&mut sim, joiner);
    sim.start(joiner);
    mallory.join(&mut sim, joiner, &[]);

    let token = mallory.token;
    let mut follow_up = |sim: &mut Sim, delta, annex: &[u64]| {
        let gossip = Gossip { give: vec![delta], ..Gossip::default() };
        let bytes = annexed(&mallory, token, gossip, annex);
        mallory.say(sim, joiner, &bytes);
    };
    follow_up(&mut sim, offer.clone(), &[]);
    let mut rng = StdRng::seed_from_u64(salted(1));
    for offset in (0..60_000).step_by(3_000) {
        let (piece, annex) = false_piece(&offer, offset, &mut rng);
        follow_up(&mut sim, piece, &annex);
    }

    let transfers = sim.host(joiner).running().transfers(sim.now());
    let [transfer] = &*transfers else { panic!("{transfers:?}") };
    assert_eq!(transfer.source.as_deref(), Some("mallory"));
    assert_eq!(transfer.received_bytes, 0);

    sim.links.heal();
    sim.expect_within(20, "the values", |sim| sim.host(joiner).get("node-2", "a").is_some());
    assert_eq!(sim.host(joiner).running().counters().deltas_mismatched, 0);
}

#[test]
fn a_near_peer_that_pretends_to_fetch_delays_a_write_by_the_time_of_one_fetch() {
    let mut lies = 0;
    // Whether she becomes the fetcher depends on her name.
    for name in ["mallory", "molly", "mandy", "maud", "mabel", "mona"] {
        let mut sim = Sim::new(1);
        sim.links.delay = Duration::from_millis(75)..Duration::from_millis(76);
        crate::networks::topologies::start(&mut sim, 2, |_| vec![0]);
        let mut mallory = Puppet::member(&mut sim, name, &[]);
        sim.tap = Some(Vec::new());
        let mut heard = Vec::new();
        // After the write, she has 2.4 s, and the fetch takes less than 2 s.
        for millis in 0..14_400 {
            if millis == 10_000 {
                sim.set(1, "key", &value());
            }
            if millis % 500 == 0 {
                heard.extend(mallory.beat(&mut sim, 0));
            }
            heard.extend(sim.tap.replace(Vec::new()).expect("set above"));
            heard.retain(|sent| (sent.from, sent.to) == (Sim::addr_of(0), mallory.addr));
            for request in std::mem::take(&mut heard).iter().filter(|sent| sent.is_request()) {
                let request = request.message();
                let more = matches!(request.content, Content::Gossip(pull) if pull.part.more);
                let part = Part { more, ..Part::default() };
                let reply = Gossip { is_reply: true, part, ..Gossip::default() };
                let annex: &[u64] = if more { &[BUSY] } else { &[] };
                let bytes = annexed(&mallory, request.header.nonce, reply, annex);
                heard.extend(mallory.say(&mut sim, 0, &bytes));
                lies += u32::from(more);
            }
            sim.run_for(Duration::from_millis(1));
        }
        assert!(sim.host(0).get("node-1", "key").is_some(), "{name}");
    }
    assert!(lies > 3, "{lies}");
}

#[test]
fn a_pushed_offer_draws_no_pull_to_an_unproved_address() {
    for is_proved in [true, false] {
        let mut sim = Sim::cluster(1, 3);
        let mut mallory = mallory(&mut sim);
        if !is_proved {
            mallory.addr = Puppet::new("victim", 2).addr;
        }
        let mut offer = LogDelta { from: 0, to: 0, entries: Vec::new(), ..mallory.own_log(&[]) };
        offer.head.version = 100;
        let push = annexed(&mallory, 0, Gossip { give: vec![offer], ..Gossip::default() }, &[]);
        let mut heard = mallory.say(&mut sim, 0, &push);
        sim.tap = Some(Vec::new());
        sim.run_rounds(4);
        heard.extend(sim.tap.take().expect("set above"));
        assert_eq!(sim.host(0).running().counters().pulls > 0, is_proved);
        assert_eq!(heard.iter().any(|sent| sent.to == mallory.addr), is_proved);
    }
}

#[test]
fn a_reader_with_absurd_pulls_gets_no_more_than_its_window_and_holds_up_nobody() {
    let (mut sim, mut mallory, offer) = with_long_values(1);
    let mut rng = StdRng::seed_from_u64(salted(1));
    let joiner = sim.add_host(Sim::config("joiner"), &[0]);
    sim.links.partition(&[joiner], &[1, 2, 3]);
    let hash = short_hash(cluster_id_hash("sim"), 7, "node-2", &offer.incarnation);
    let mut served = 0;
    for step in 0..1_500 {
        if step == 500 {
            sim.start(joiner);
        }
        let [version, to, max_watermark, head, from, held] =
            [(); 6].map(|()| rng.random_range(0..offer.head.version + 2));
        let [start, len, wants] =
            [(); 3].map(|()| rng.random_range(0..70_000) >> rng.random_range(0..16));
        let progress = Some(Box::new(Progress { to, max_watermark, head, early: None }));
        let listed = vec![LogState { position: 0, version, progress }];
        let have = Digest {
            scope: Scope::Hashes { nonce: 7, hashes: vec![hash] },
            versions: Versions { hashes: Vec::new(), listed },
            ..Digest::default()
        };
        let gossip = Gossip { have: Some(have), wants, ..Gossip::default() };
        let annex = [PULL, 1, 0, 1, from, 1 + head, 1, held, start, start + len];
        let pull = annexed(&mallory, mallory.token, gossip, &annex);
        let sent: usize =
            mallory.say(&mut sim, 0, &pull).iter().map(|reply| reply.bytes.len()).sum();
        assert!(sent as u64 <= wants * 5 / 4 + 1_400, "{sent} bytes for a window of {wants}");
        served += sent;
        sim.run_for(Duration::from_millis(5));
    }
    assert!(served > 1_000_000, "{served}");
    assert!(sim.host(joiner).get("node-2", "d") == Some(&*value()));
}
