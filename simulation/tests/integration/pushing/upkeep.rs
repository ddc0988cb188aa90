//! The connections that idle nodes keep open for pushes (rule N6).

use std::time::Duration;

use chitchat_simulation::{Sim, fixed_seeds, usual_figure};

const ONE_WAY: Duration = Duration::from_millis(25);

fn cluster(seed: u64, count: usize) -> Sim {
    let mut sim = Sim::cluster_with(seed, count, Sim::CONNECTED, |_| {});
    sim.checker = None;
    sim.links.is_reliable = true;
    sim.links.delay = ONE_WAY..ONE_WAY + Duration::from_millis(1);
    sim.expect_within(12, "all see all", Sim::all_see_all);
    sim
}

/// Returns whether a write after this idle time reaches all nodes sooner than a handshake could end.
fn needs_no_handshake(seed: u64, idle_seconds: u64) -> bool {
    let count = 20;
    let mut sim = cluster(seed, count);
    sim.run_for(Duration::from_secs(idle_seconds));
    sim.set(11, "key", "value");
    sim.run_for(ONE_WAY * 4);
    let has_arrived = |sim: &Sim| sim.all_have(0..count, "node-11", "key", Some("value"));
    let is_prompt = has_arrived(&sim);

    sim.expect_within(20, "the write arrives", has_arrived);
    is_prompt
}

#[test]
fn a_rare_write_waits_for_no_handshake() {
    for seed in fixed_seeds(5) {
        assert!(needs_no_handshake(seed, 75), "seed {seed}");
    }

    // In the first minute, about one write in ten still finds a connection missing.
    usual_figure(|| needs_no_handshake(1, 8), |is_warm| *is_warm);
}
