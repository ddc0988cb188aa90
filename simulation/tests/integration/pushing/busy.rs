//! Clusters in which all nodes write steadily (rule N5).

use std::time::Duration;

use chitchat_protocol::{Config, LinkLimits};
use chitchat_simulation::{Sim, first_cases, skips_in_quick_run};

/// Bytes per node and second, and the mean time until all have a write.
fn costs(count: usize, period: Duration, change: impl Fn(&mut Config)) -> (u64, Duration) {
    let mut sim = Sim::cluster_with(1, count, LinkLimits::default(), change);
    sim.checker = None;
    sim.expect_within(20, "all see all", Sim::all_see_all);
    let step = period / count as u32;
    let steps_per_second = Duration::from_secs(1).div_duration_f64(step) as usize;
    let (mut watched, mut delays) = (None, Vec::new());
    for number in 0..10 * steps_per_second {
        if number == 4 * steps_per_second {
            (sim.traffic, delays) = Default::default();
        }
        let (writer, key) = (number % count, format!("key-{}", number / count % 20));
        sim.set(writer, &key, &format!("{number:020}"));
        let (name, key, value, at) = watched.get_or_insert_with(|| {
            (format!("node-{writer}"), key, format!("{number:020}"), sim.now())
        });
        sim.run_for(step);
        if sim.all_have(0..count, name, key, Some(value)) {
            delays.push(sim.now().since(*at));
            watched = None;
        }
    }
    (sim.traffic.bytes / 6 / count as u64, delays.iter().sum::<Duration>() / delays.len() as u32)
}

#[test]
fn under_a_low_load_and_above_the_limit_changes_are_faster_than_rounds_and_cost_little_more() {
    for (count, period_ms) in first_cases(1, [(30, 2_000), (30, 500), (20, 50)]) {
        let period = Duration::from_millis(period_ms);
        let rounds = costs(count, period, |config| config.push_fanout = 0);
        let paced = costs(count, period, |_| {});
        assert!(paced.0 < rounds.0 * 2 && paced.1 < rounds.1 * 3 / 4, "{paced:?}, {rounds:?}");
    }
}

#[test]
fn just_below_the_limit_a_write_takes_milliseconds_and_costs_about_one_push() {
    let (bytes, delay) = costs(20, Duration::from_millis(100), |_| {});
    assert!(bytes < 200 * 256 && delay < Duration::from_millis(20), "{bytes}, {delay:?}");
}

#[test]
fn with_a_bounded_delay_a_busy_cluster_is_as_fast_as_a_quiet_one() {
    if skips_in_quick_run() {
        return;
    }

    let bound = |config: &mut Config| config.max_push_delay = Some(config.push_delay);
    let (_, delay) = costs(30, Duration::from_millis(500), bound);
    assert!(delay < Duration::from_millis(120), "{delay:?}");
}
