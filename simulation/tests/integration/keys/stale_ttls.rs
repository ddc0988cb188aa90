//! Keys with a time to live (TTL) that wait in a connection during an outage (rule E1).
//!
//! A message states how much of a TTL remained when it was sent, which is too much after a delay.

use std::time::Duration;

use chitchat_protocol::Event;
use chitchat_simulation::{HostId, Sim, SimCa, text_of};

const OWNER: HostId = 0;
const READER: HostId = 1;
const LATENCY: Duration = Duration::from_millis(25);
const OUTAGE: Duration = Duration::from_secs(2);

/// The first value fits into a push. The others are sent as pushed streams (rule T8).
const VALUE_LENS: [usize; 3] = [3_000, 30_000, 100_000];

/// Writes the key "lease" at the start of an outage, and returns when the owner has sent it.
fn write_during_outage(len: usize, ttl: Duration) -> Sim {
    let mut sim = Sim::new(0);
    sim.checker = None;
    sim.ca = Some(SimCa::new("ca"));
    sim.links.is_reliable = true;
    sim.links.is_multiplexed = true;
    sim.links.distances.extend([((OWNER, READER), LATENCY), ((READER, OWNER), LATENCY)]);
    for node_id in ["owner", "reader"] {
        let host = sim.add_host_with(Sim::config(node_id), Sim::CONNECTED, &[OWNER]);
        sim.start(host);
    }

    // Prompt receipts for these writes let the owner push all of the next one.
    for seed in 1..=4 {
        sim.set(OWNER, "warm-up", &text_of(len, seed));
        sim.run_rounds(6);
    }

    sim.links.distances.insert((OWNER, READER), OUTAGE);
    let sent_before = sim.traffic.bytes;
    sim.with(OWNER, |node, now| node.set_with_ttl("lease", &text_of(len, 0), ttl, now))
        .expect("a valid write");
    sim.run_for(LATENCY * 4);
    assert!(sim.traffic.bytes - sent_before >= len as u64, "{len} bytes were not pushed");

    // The connection is ordered, so later messages wait behind the write.
    sim.links.distances.insert((OWNER, READER), LATENCY);
    sim
}

#[test]
fn a_pushed_key_that_expires_during_an_outage_never_appears() {
    for len in VALUE_LENS {
        let mut sim = write_during_outage(len, OUTAGE / 4);
        sim.kill(OWNER);
        sim.run_for(OUTAGE * 2);

        let sets_lease =
            |event: &Event| matches!(event, Event::KeySet { key, .. } if &**key == "lease");
        assert_eq!(sim.host(READER).times_of(sets_lease), [], "{len} bytes");
    }
}

#[test]
fn a_pushed_key_that_outlasts_an_outage_arrives_without_a_longer_ttl() {
    let ttl = Duration::from_secs(10);
    for len in VALUE_LENS {
        let mut sim = write_during_outage(len, ttl);
        let expires_at = sim.now() + ttl;

        sim.run_for(OUTAGE);
        sim.expect_within(2, "the key arrives", |sim| {
            sim.host(READER).get("owner", "lease").is_some()
        });

        // Without the owner's deletion, only the reader's own deadline ends the key. Rule E1
        // tolerates a delay of two rounds.
        sim.kill(OWNER);
        sim.run_for(expires_at.since(sim.now()));
        sim.run_rounds(2);
        assert!(sim.host(READER).get("owner", "lease").is_none(), "{len} bytes");
    }
}
