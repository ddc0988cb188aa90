//! The connections that idle nodes keep open for pushes (rule N6).

use std::time::Duration;

use chitchat_simulation::{Sim, fixed_seeds};

const ONE_WAY: Duration = Duration::from_millis(25);

fn cluster(seed: u64, count: usize) -> Sim {
    let mut sim = Sim::cluster_with(seed, count, Sim::CONNECTED, |_| {});
    sim.checker = None;
    sim.links.is_reliable = true;
    sim.links.delay = ONE_WAY..ONE_WAY + Duration::from_millis(1);
    sim.expect_within(12, "all see all", Sim::all_see_all);
    sim
}

#[test]
fn a_rare_write_waits_for_no_handshake() {
    let count = 20;
    for seed in fixed_seeds(5) {
        let mut sim = cluster(seed, count);
        // Each round opens only one connection.
        for (writer, idle_seconds) in [(3, 12), (11, 65)] {
            sim.run_for(Duration::from_secs(idle_seconds));
            sim.set(writer, "key", "value");

            // A handshake alone takes this long.
            sim.run_for(ONE_WAY * 4);
            let has_arrived =
                sim.all_have(0..count, &format!("node-{writer}"), "key", Some("value"));
            assert!(has_arrived, "seed {seed}, after {idle_seconds} s");
        }
    }
}
