//! The keys of a batch that have the same time to live disappear together on every node (rule E1).
//!
//! The simulation's checker also verifies that no node hides a key before its owner's deadline.

use std::collections::BTreeMap;
use std::time::Duration;

use chitchat_protocol::{Batch, Event, LinkLimits, Timestamp};
use chitchat_simulation::{Bottleneck, HostId, Sim, for_seeds_at_least, text_of};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const OWNER: HostId = 0;
const HOSTS: usize = 4;

/// The number of keys for each time to live, and the size of their values.
const SHAPES: [(usize, usize); 3] = [(2, 40_000), (300, 100), (1_100, 10)];

/// Starts a chain of nodes, in which each can only reach its neighbours.
///
/// The links have different rates, and all of them lose and reorder packets.
fn chain(seed: u64, is_reliable: bool) -> Sim {
    let link = Sim::limits_of(is_reliable);
    let mut sim = Sim::new(seed);
    sim.links.is_reliable = is_reliable;
    sim.links.delay = 10 * MS..30 * MS;

    for host in 0..HOSTS {
        let far: Vec<HostId> = (0..HOSTS).filter(|other| other.abs_diff(host) > 1).collect();
        sim.links.partition(&[host], &far);
        sim.add_host_with(Sim::config(&format!("node-{host}")), link, &[host.saturating_sub(1)]);
        sim.start(host);
    }
    sim.expect_within(100, "all see all", Sim::all_see_all);
    sim.run_rounds(10);

    sim.links.loss = 0.03;
    for (host, kbit) in [(1, 4_000), (2, 500), (3, 1_000)] {
        sim.links.downlinks.insert(host, Bottleneck::new(kbit, SECOND));
    }
    sim
}

/// Writes one batch, in which keys with each of these times to live alternate with permanent ones.
fn write_batch(sim: &mut Sim, (count, len): (usize, usize), ttls: &[Duration]) {
    let mut batch = Batch::new();
    for index in 0..count {
        if index % 10 == 0 {
            batch.set(format!("{index}/permanent"), "");
        }
        for ttl in ttls {
            let value = text_of(len, index as u64);
            batch.set_with_ttl(format!("{index}/{}", ttl.as_millis()), value, *ttl);
        }
    }
    sim.with(OWNER, |node, now| node.apply_batch(&batch, now)).expect("valid writes");
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    Gain,
    Loss,
}

/// Returns how many keys with this time to live a host has gained or lost at each point in time.
fn changes(sim: &Sim, host: HostId, ttl: Duration) -> BTreeMap<(Timestamp, Change), usize> {
    let suffix = format!("/{}", ttl.as_millis());
    let mut changes = BTreeMap::new();

    for (at, event) in &sim.host(host).events {
        let change = match event {
            Event::KeySet { key, .. } if key.ends_with(&suffix) => Change::Gain,
            Event::KeyDeleted { key, .. } if key.ends_with(&suffix) => Change::Loss,
            _ => continue,
        };
        *changes.entry((*at, change)).or_default() += 1;
    }
    changes
}

/// Lets a batch reach all nodes and expire there. Without its owner, only their own deadlines apply.
fn expect_atomic_expiry(is_owner_running: bool) {
    for_seeds_at_least(6, 60, |seed| {
        let shape @ (count, _) = SHAPES[seed as usize % 3];
        let ttls = [25 * SECOND, 30 * SECOND];
        let mut sim = chain(seed, seed % 2 == 0);

        let written_at = sim.now();
        write_batch(&mut sim, shape, &ttls);
        sim.expect_within(48, "all have the batch", Sim::all_equal);
        if !is_owner_running {
            sim.kill(OWNER);
        }
        sim.run_for(35 * SECOND);

        for (host, _) in sim.running() {
            for ttl in ttls {
                let changes = changes(&sim, host, ttl).into_iter();
                let (times, steps): (Vec<_>, Vec<_>) =
                    changes.map(|((at, change), keys)| (at, (change, keys))).unzip();
                let expected = [(Change::Gain, count), (Change::Loss, count)];
                assert_eq!(steps, expected, "host {host}: {times:?}");

                // The time in transit is the only extension.
                let lifetime = written_at + ttl..=times[0] + ttl + host as u32 * MS;
                assert!(lifetime.contains(&times[1]), "host {host}: {times:?}");
            }
        }
    });
}

#[test]
fn a_batch_expires_atomically_after_its_owner_has_crashed() {
    expect_atomic_expiry(false);
}

#[test]
fn a_batch_expires_atomically_while_its_owner_deletes_it() {
    expect_atomic_expiry(true);
}

#[test]
fn a_batch_that_expires_during_its_transfer_appears_entirely_or_not_at_all() {
    for_seeds_at_least(2, 20, |seed| {
        let count = 50;
        let ttls: Vec<_> = (1..=12).map(|step| step * 300 * MS).collect();
        let mut sim = chain(seed, seed % 2 == 0);

        write_batch(&mut sim, (count, 100), &ttls);
        sim.run_for(20 * SECOND);

        for host in 0..HOSTS {
            for ttl in &ttls {
                let changes = changes(&sim, host, *ttl);
                let is_atomic = changes.values().all(|keys| *keys == count);
                assert!(is_atomic, "host {host}, {ttl:?}: {changes:?}");
            }
        }
    });
}

#[test]
fn separate_writes_in_one_transfer_keep_their_own_deadlines() {
    let ttl = 30 * SECOND;
    for link in [Sim::CONNECTED, LinkLimits::default()] {
        let mut sim = Sim::new(1);
        sim.links.is_reliable = link == Sim::CONNECTED;
        for node_id in ["owner", "reader"] {
            sim.add_host_with(Sim::config(node_id), link, &[OWNER]);
        }
        sim.start(OWNER);

        let mut deadlines = Vec::new();
        for index in 0..8 {
            let value = text_of(60_000, index);
            sim.with(OWNER, |node, now| node.set_with_ttl(&index.to_string(), &value, ttl, now))
                .expect("a valid write");
            deadlines.push(sim.now() + ttl);
            sim.run_for(200 * MS);
        }

        sim.start(1);
        sim.expect_within(10, "the reader has the keys", Sim::all_equal);
        sim.kill(OWNER);
        sim.run_for(ttl);

        let expiries = sim.host(1).times_of(|event| matches!(event, Event::KeyDeleted { .. }));
        assert_eq!(expiries.len(), deadlines.len());
        for (expiry, deadline) in expiries.into_iter().zip(deadlines) {
            assert!((deadline..deadline + 10 * MS).contains(&expiry), "{expiry} for {deadline}");
        }
    }
}
