//! Who is sent a large write without a pull, and how much of it (rules T8 and T9).

use std::assert_matches;
use std::collections::BTreeSet;
use std::time::Duration;

use chitchat_protocol::Event;
use chitchat_simulation::{
    Bottleneck, Captured, HostId, Sim, expect_figure, quick_or_full, text_of, usual_figure,
};

use crate::networks::topologies::{expect_no_false_death, network, start};

const MS: Duration = Duration::from_millis(1);
const LEN: usize = 100_000;

/// A network of multiplexed connections with round trips of 50 ms.
fn distant_network() -> Sim {
    let mut sim = network(1, true);
    sim.links.is_multiplexed = true;
    sim.links.delay = 25 * MS..26 * MS;
    sim
}

/// A network in which the first `at_home` of six hosts are 150 ms from the others.
fn two_sites(at_home: usize) -> Sim {
    let mut sim = network(1, true);
    sim.links.sites.extend((0..6).map(|host| (host, usize::from(host >= at_home))));
    sim.links.connect_sites(0, 1, 75 * MS, &Bottleneck::new(100_000, 300 * MS));
    sim
}

fn settled(mut sim: Sim, count: usize) -> Sim {
    start(&mut sim, count, |_| vec![0]);
    sim.run_rounds(40);
    sim
}

/// Starts 25 nodes whose rounds are too rare to keep the tree's connections open (rule N6).
fn with_cold_tree(mut sim: Sim) -> Sim {
    for host in 0..25 {
        let mut config = Sim::config(&format!("node-{host}"));
        config.gossip_interval = 2_500 * MS;
        sim.add_host_with(config, Sim::CONNECTED, &[0]);
        sim.start(host);
        sim.run_for(100 * MS);
    }
    sim.run_rounds(40);
    sim
}

fn is_bulk(sent: &Captured) -> bool {
    sent.bytes.len() > 2_500
}

/// Writes on host 0, and returns the kilobytes that each host is sent in the first 20 ms.
fn first_flights(sim: &mut Sim, seed: u64) -> Vec<usize> {
    sim.tap = Some(Vec::new());
    sim.set(0, "key", &text_of(LEN, seed));
    sim.run_for(20 * MS);
    let tap = sim.tap.take().unwrap();
    sim.run_rounds(20);

    let flight = |host: HostId| -> usize {
        let parts = tap.iter().filter(|sent| is_bulk(sent) && sent.to == Sim::addr_of(host));
        parts.map(|sent| sent.bytes.len()).sum()
    };
    (0..sim.hosts().count()).map(|host| flight(host) / 1_000).collect()
}

fn pulls(sim: &Sim) -> u64 {
    sim.hosts().map(|host| host.running().counters().pulls).sum()
}

#[test]
fn a_first_write_needs_no_pull_even_on_new_connections() {
    let arrival_and_pulls = || {
        let mut sim = with_cold_tree(network(1, true));
        let pulls_of_joins = pulls(&sim);
        sim.set(3, "key", &text_of(LEN, 0));
        sim.run_for(25 * MS);
        let figures = (sim.all_equal(), pulls(&sim) - pulls_of_joins);

        sim.expect_within(20, "the write arrives", Sim::all_equal);
        figures
    };
    usual_figure(arrival_and_pulls, |figures| *figures == (true, 0));
}

#[test]
fn without_certificates_a_stream_is_only_pushed_along_a_validated_path() {
    let mut sim = network(1, true);
    sim.ca = None;
    sim.tap = Some(Vec::new());
    let mut sim = with_cold_tree(sim);
    let written_at = sim.now();
    let pulls_of_joins = pulls(&sim);
    sim.set(3, "key", &text_of(LEN, 0));
    sim.run_for(500 * MS);
    assert!(sim.all_equal());
    let pulled = pulls(&sim) - pulls_of_joins;
    assert!(pulled > 0, "all readers have a validated path");

    let mut used_paths = BTreeSet::new();
    for sent in sim.tap.iter().flatten() {
        if sent.at >= written_at && is_bulk(sent) {
            assert!(used_paths.contains(&(sent.to, sent.from)), "{} has never replied", sent.to);
        }
        used_paths.insert((sent.from, sent.to));
    }
}

#[test]
fn without_certificates_a_stream_from_another_address_gets_no_credit() {
    for (sender, gets_credit) in [(0, true), (9, false)] {
        let mut sim = distant_network();
        sim.ca = None;
        let mut sim = settled(sim, 2);
        sim.tap = Some(Vec::new());
        sim.set(0, "key", &text_of(LEN, 0));
        sim.run_for(MS);

        let sender = Sim::addr_of(sender);
        for part in sim.tap.replace(Vec::new()).unwrap().iter().filter(|sent| is_bulk(sent)) {
            sim.inject(1, sender, &part.bytes);
        }
        assert_eq!(sim.tap.iter().flatten().any(|sent| sent.to == sender), gets_credit);
    }
}

#[test]
fn nothing_is_pushed_to_another_site() {
    let flights = first_flights(&mut settled(two_sites(3), 6), 0);
    assert!(flights[1] > 0 && flights[2] > 0, "{flights:?}");
    assert_eq!(flights[3..], [0; 3]);
}

/// The writer has no nearby peer, so only the readers can tell that they form a site.
#[test]
fn readers_that_have_declined_a_stream_get_no_further_one() {
    let mut sim = settled(two_sites(1), 6);
    assert!(!first_flights(&mut sim, 0)[1..].contains(&0));
    assert_eq!(first_flights(&mut sim, 1), [0; 6]);
}

#[test]
fn a_first_window_is_small_while_the_link_of_its_reader_is_slow() {
    let mut sim = settled(distant_network(), 2);
    let mut seeds = 0..;
    let mut next_two = |sim: &mut Sim| {
        [(); 2].map(|()| {
            // Congestion would suspend pushes altogether.
            sim.run_rounds(40);
            first_flights(sim, seeds.next().unwrap())[1]
        })
    };
    assert_matches!(next_two(&mut sim), [32..=34, 95..110]);

    sim.links.downlinks.insert(1, Bottleneck::new(1_000, 100 * MS));
    assert_matches!(next_two(&mut sim), [95..110, 32..=34]);

    sim.links.downlinks.clear();
    next_two(&mut sim);
    assert_matches!(next_two(&mut sim), [95..110, 95..110]);
}

/// Returns how many of the `writes` after the first have other relays than the one before.
fn changes_of_relays(seed: u64, writes: u64) -> u64 {
    let mut sim = network(seed, true);
    sim.links.is_multiplexed = true;
    sim.links.delay = 20 * MS..21 * MS;
    let mut sim = settled(sim, 20);
    let recipients = |sim: &mut Sim, number| -> Vec<bool> {
        first_flights(sim, number).iter().map(|flight| *flight > 0).collect()
    };
    let mut previous = recipients(&mut sim, 0);
    assert!(previous.contains(&true));

    let mut changes = 0;
    for number in 1..=writes {
        // A few replies take 20 ms longer, which is too brief to change any distance.
        sim.links.delay = 30 * MS..31 * MS;
        sim.run_rounds(6);
        sim.links.delay = 20 * MS..21 * MS;

        let written_at = sim.now();
        let current = recipients(&mut sim, number);
        changes += u64::from(current != previous);
        previous = current;

        let is_write = |event: &Event| matches!(event, Event::KeySet { .. });
        let arrivals = sim.hosts().flat_map(|host| host.times_of(is_write));
        let latency = arrivals.max().expect("a write").since(written_at);
        assert!(sim.all_equal() && latency <= 300 * MS, "seed {seed}, write {number}: {latency:?}");
    }
    changes
}

#[test]
fn large_writes_keep_their_relays_while_response_times_vary() {
    const WRITES: u64 = 9;

    let seeds = quick_or_full(1, 30);
    let changes: Vec<u64> = (0..seeds).map(|seed| changes_of_relays(seed, WRITES)).collect();

    // The mean is under a tenth, but in a single cluster, over half of the writes can change one.
    let max_percent = quick_or_full(85, 20);
    let are_rare = changes.iter().sum::<u64>() * 100 < seeds * WRITES * max_percent;
    expect_figure(are_rare, format!("changes of relays: {changes:?}"));
}

#[test]
fn paused_readers_do_not_hold_up_a_first_write() {
    for paused in [[1, 2], [3, 4], [5, 6]] {
        let mut sim = settled(distant_network(), 7);
        paused.iter().for_each(|host| sim.stop_for(*host, 2_000 * MS));

        let value = text_of(LEN, 0);
        sim.set(0, "key", &value);
        sim.run_for(200 * MS);
        let running = (1..7).filter(|host| !paused.contains(host));
        assert!(sim.all_have(running, "node-0", "key", Some(&value)), "{paused:?}");
        sim.expect_within(8, "the paused readers catch up", Sim::all_equal);
    }
}

#[test]
fn many_joiners_do_not_get_a_seed_on_a_slow_uplink_marked_dead() {
    let mut sim = settled(distant_network(), 1);
    sim.set(0, "key", &text_of(LEN, 0));
    sim.links.uplinks.insert(0, Bottleneck::new(1_000, 12_000 * MS));

    for joiner in 1..=20 {
        sim.add_host_with(Sim::config(&format!("node-{joiner}")), Sim::CONNECTED, &[0]);
        sim.start(joiner);
    }
    sim.expect_within(12, "all have the state", |sim| sim.all_see_all() && sim.all_equal());
    sim.run_rounds(10);
    expect_no_false_death(&sim, "joiners");
}

#[test]
fn over_tcp_or_a_short_path_a_push_sends_no_more_than_a_pull_would() {
    for (is_multiplexed, one_way) in [(false, 25 * MS), (true, 2 * MS)] {
        let mut sim = network(1, true);
        sim.links.is_multiplexed = is_multiplexed;
        sim.links.delay = one_way..one_way + MS / 10;
        let mut sim = settled(sim, 2);
        first_flights(&mut sim, 0);

        // No credit arrives during the measurement.
        sim.stop_for(1, 50 * MS);
        let kilobytes = first_flights(&mut sim, 1)[1];
        assert!((8..=16).contains(&kilobytes), "{kilobytes} KB, multiplexed: {is_multiplexed}");
    }
}

#[test]
fn a_first_write_behind_a_traffic_shaper_does_not_get_its_writer_marked_dead() {
    for (kbit, burst_kib) in [(400, 32), (1_000, 64)] {
        for (seed, len) in (0..).zip([30_000, LEN, 2 * LEN, 3 * LEN, 4 * LEN]) {
            let mut sim = settled(distant_network(), 8);
            let shaper = Bottleneck::new(kbit, 30_000 * MS).with_burst(burst_kib << 10);
            sim.links.uplinks.insert(0, shaper);

            // Each write meets another phase of the gossip rounds.
            sim.run_for(100 * seed * MS);
            sim.set(0, "key", &text_of(len, seed.into()));
            sim.expect_within(60, "all have the write", Sim::all_equal);
            sim.run_rounds(10);
            expect_no_false_death(&sim, (kbit, burst_kib, len));
        }
    }
}
