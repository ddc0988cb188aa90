//! A join does not wait for the next gossip round (rules P4 and D13).

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::net::{INTERVAL, Net, range};
use crate::salt::salted;

#[test]
fn a_join_continues_when_replies_overtake_each_other() {
    const NEW: usize = 8;
    for seed in 0..30 {
        let mut net = Net::new(seed, NEW + 1);
        for host in 0..NEW {
            net.start(host, range(2, 2));
            net.write(host, "key", Some(&"x".repeat(600)));
        }
        net.settle();

        net.verified = true;
        net.start(NEW, range(2, 2));
        let addrs = [net.hosts[0].addr, net.hosts[NEW].addr];
        net.node_mut(NEW).set_seed_addrs(vec![addrs[0]]);

        // Several requests wait for the same handshake.
        let mut in_flight = Vec::new();
        for _ in 0..2 {
            net.now = net.now + INTERVAL / 4;
            let now = net.now;
            let node = net.node_mut(NEW);
            node.handle_timeout(now);
            in_flight
                .extend(std::iter::from_fn(|| node.poll_transmit()).map(|sent| (0, sent.bytes)));
        }

        let mut rng = StdRng::seed_from_u64(salted(seed));
        while !in_flight.is_empty() {
            let (to, bytes) = in_flight.swap_remove(rng.random_range(0..in_flight.len()));
            let replies = net.inject(to, addrs[usize::from(to == 0)], &bytes);
            in_flight.extend(replies.into_iter().map(|bytes| (NEW - to, bytes)));
        }

        let nodes = net.node(NEW).snapshot().live_nodes();
        assert_eq!(nodes.filter(|node| node.get("key").is_some()).count(), NEW, "seed {seed}");
    }
}

#[test]
fn a_long_gossip_interval_does_not_prolong_the_wait_for_a_crashed_member() {
    for (seconds, silent_rounds) in [(5, 24), (60, 24), (60, 300)] {
        let mut net = Net::new(1, 4);
        net.interval = Duration::from_secs(seconds);
        (0..3).for_each(|host| net.start(host, range(2, 2)));
        net.run_for(net.interval * 20);
        net.stop(2);
        net.run_for(net.interval * silent_rounds);

        net.start(3, range(2, 2));
        net.run_for(Duration::from_millis(1_200));
        assert!(net.node(3).is_synced(), "{silent_rounds} rounds of {seconds} s");
        assert_eq!(net.node(3).snapshot().dead_nodes().count(), 1);
    }
}
