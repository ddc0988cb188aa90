//! Writes of each size on the tree, and what they wait for (rules N1, N2 and N4).

use std::time::Duration;

use chitchat_protocol::Counters;
use chitchat_simulation::{Bottleneck, HostId, Sim, first_cases, text_of, usual_figure};

use crate::networks::topologies::{expect_no_false_death, network, start};

const MS: Duration = Duration::from_millis(1);

fn settled(mut sim: Sim, count: usize) -> Sim {
    start(&mut sim, count, |_| vec![0]);
    sim.run_rounds(40);
    sim
}

fn total(sim: &Sim, counter: fn(Counters) -> u64) -> u64 {
    sim.hosts().map(|host| counter(host.running().counters())).sum()
}

#[track_caller]
fn expect_write_within(sim: &mut Sim, writer: HostId, len: usize, time: Duration) {
    let value = text_of(len, len as u64);
    sim.set(writer, "key", &value);
    sim.run_for(time);
    let all = 0..sim.hosts().count();
    assert!(sim.all_have(all, &format!("node-{writer}"), "key", Some(&value)), "{len} bytes");
}

#[test]
fn a_connection_pushes_what_a_datagram_has_to_offer() {
    for (has_connections, len, is_offered, is_pulled) in [
        (true, 8_000, false, false),
        (true, 16_500, true, false),
        (false, 1_000, false, false),
        (false, 8_000, true, true),
    ] {
        let was_pulled = || {
            let mut sim = settled(network(1, has_connections), 25);
            let offers = total(&sim, |counters| counters.pushes_offered);
            let pulls = total(&sim, |counters| counters.pulls);

            expect_write_within(&mut sim, 3, len, 40 * MS);
            let was_offered = total(&sim, |counters| counters.pushes_offered) > offers;
            assert_eq!(was_offered, is_offered, "{len} bytes");
            total(&sim, |counters| counters.pulls) > pulls
        };
        usual_figure(was_pulled, |was_pulled| *was_pulled == is_pulled);
    }
}

#[test]
fn a_hub_serves_all_its_spokes_at_once() {
    for count in [9, 12, 40] {
        let mut sim = network(1, true);
        sim.links.connections.put_behind_nat(1..count);
        let mut sim = settled(sim, count);
        for (writer, len) in [(0, 100), (5, 100), (7, 1_000)] {
            expect_write_within(&mut sim, writer, len, 20 * MS);
            sim.run_rounds(2);
        }
    }
}

#[test]
fn a_fast_writer_counts_its_waits_and_holds_up_nobody_else() {
    let mut sim = settled(network(1, true), 25);
    let waits = |sim: &Sim, host| sim.host(host).running().counters().waits_for_pace;
    let before = [0, 1].map(|host| waits(&sim, host));
    for number in 0..200 {
        sim.set(0, "load", &text_of(8_000, number));
        sim.run_for(20 * MS);
    }
    expect_write_within(&mut sim, 1, 100, 20 * MS);
    assert!(waits(&sim, 0) > before[0] + 10);
    assert_eq!(waits(&sim, 1), before[1]);
}

#[test]
fn long_pushes_do_not_get_a_writer_on_a_slow_link_marked_dead() {
    for len in first_cases(2, [4_200, 16_000, 8_000, 12_000]) {
        let mut sim = settled(network(1, true), 8);
        sim.links.uplinks.insert(3, Bottleneck::new(256, 300 * MS));
        // For longer than a path counts as congested.
        for number in 0..40 {
            expect_write_within(&mut sim, 3, len + number, 4_000 * MS);
        }
        expect_no_false_death(&sim, len);
    }
}
