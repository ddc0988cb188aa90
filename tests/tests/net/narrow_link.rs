//! A large state crosses a link whose rate the kernel limits, and crosses it about once.

use chitchat_test_support::detector::TOLERANT_PHI;
use chitchat_test_support::salt::salted;
use chitchat_test_support::size::skips_in_quick_run;
use rand::distr::{Alphanumeric, SampleString};
use rand::{SeedableRng, rngs::StdRng};

use crate::netns::Network;
use crate::node_process::{Starter, until};

const STATE_BYTES: usize = 1_800_000;
const ARGS: [&str; 6] =
    ["--listen", "0.0.0.0:7280", "--seed", "10.77.0.1:7280", "--interval", "500"];

fn a_state_crosses_a_narrow_link_once(transport: &'static str, value_bytes: usize) {
    let Some(mut network) = Network::new() else { return };
    let starter = Starter::with_phi(transport, TOLERANT_PHI);
    let [a, b, c] = [("a", "10.77.0.1"), ("b", "10.77.0.2"), ("c", "10.77.0.3")]
        .map(|(name, addr)| starter.start(&network.host(name, &[addr]), name, &ARGS));
    let all = [&a, &b, &c];
    until("all see all", &all, || all.iter().all(|node| node.sees("a b c")));
    if !network.limit_towards("c", "2mbit") {
        return;
    }
    let mut rng = StdRng::seed_from_u64(salted(0));
    let values: Vec<_> = (0..STATE_BYTES / value_bytes)
        .map(|key| (key.to_string(), Alphanumeric.sample_string(&mut rng, value_bytes)))
        .collect();
    for (key, value) in &values {
        a.set(key, value);
    }
    // Without transcripts, which contain the values.
    until("the values have arrived", &[], || {
        values.iter().rev().all(|(key, value)| c.value("a", key).as_ref() == Some(value))
    });
    // Copies that were still queued count too.
    let rounds = || c.stats()["protocol"]["rounds"].as_u64().expect("a number");
    let arrived = rounds();
    until("ten more rounds", &[], || rounds() >= arrived + 10);
    let carried = network.carried_towards("c");
    assert!((STATE_BYTES / 2..=STATE_BYTES * 3 / 2).contains(&carried), "{carried} bytes");
}

#[test]
fn over_quic() {
    if skips_in_quick_run() {
        return;
    }
    a_state_crosses_a_narrow_link_once("quic", 900_000);
}

#[test]
fn over_tcp() {
    if skips_in_quick_run() {
        return;
    }
    a_state_crosses_a_narrow_link_once("tcp-tls", 900_000);
}

#[test]
fn over_udp() {
    a_state_crosses_a_narrow_link_once("udp", 10_000);
}
