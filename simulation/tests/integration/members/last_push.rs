//! A node that stops without a leave pushes its waiting writes once (rule N4).

use std::time::Duration;

use chitchat_protocol::LinkLimits;
use chitchat_simulation::{Sim, for_seeds, text_of};

/// With what is left of the budget, the second write could only be offered.
#[test]
fn the_last_push_has_a_fresh_budget() {
    for_seeds(10, |seed| {
        for has_last_push in [false, true] {
            let mut sim = Sim::cluster_with(seed, 2, LinkLimits::default(), |config| {
                config.push_bytes_per_second = 4_096;
            });
            sim.run_rounds(20);

            for key in ["first", "second"] {
                sim.run_for(Duration::from_millis(11));
                sim.set(1, key, &text_of(3_000, seed));
            }
            if has_last_push {
                sim.with(1, |node, _| node.push_before_stop());
            }
            sim.kill(1);

            sim.run_rounds(1);
            assert!(sim.host(0).get("node-1", "first").is_some());
            assert_eq!(sim.host(0).get("node-1", "second").is_some(), has_last_push);
        }
    });
}
