//! Many keys that expire at once, and keys that expire during a transfer.

use std::time::Duration;

use chitchat_protocol::{Batch, Event, LinkLimits};
use chitchat_simulation::{Bottleneck, HostId, Sim, first_cases, text_of};

const SECOND: Duration = Duration::from_secs(1);
const LEASES: usize = 5_000;

fn lease_many(sim: &mut Sim, ttl: Duration) {
    let mut batch = Batch::new();
    for key in 0..LEASES {
        batch.set_with_ttl(format!("lease/{key}"), "", ttl);
    }
    sim.with(0, |node, now| node.apply_batch(&batch, now)).expect("valid writes");
}

fn fill(sim: &mut Sim, count: u64) {
    let entries: Vec<_> = (0..count).map(|key| (key.to_string(), text_of(100, key))).collect();
    sim.with(0, |node, now| node.set_many(&entries, now)).expect("valid writes");
}

fn join(sim: &mut Sim, link: LinkLimits, seed: HostId) -> HostId {
    let config = Sim::config(&format!("node-{}", sim.hosts().count()));
    let host = sim.add_host_with(config, link, &[seed]);
    sim.start(host);
    host
}

/// The number of leases in the event with which the owner has appeared.
fn leases_at_join(sim: &Sim, host: HostId) -> Option<usize> {
    sim.host(host).events.iter().find_map(|(_, event)| match event {
        Event::Joined { state } if *state.id().node_id == *"node-0" => {
            Some(state.iter_prefix("lease/").count())
        }
        _ => None,
    })
}

#[test]
fn a_node_that_joins_reads_none_of_the_expired_keys_of_a_dead_owner() {
    let mut sim = Sim::cluster(1, 2);
    lease_many(&mut sim, 10 * SECOND);
    sim.expect_within(15, "the leases have arrived", Sim::all_equal);
    sim.kill(0);
    sim.run_for(11 * SECOND);
    let joiner = join(&mut sim, LinkLimits::default(), 1);
    sim.expect_within(20, "it has caught up", |sim| sim.host(joiner).running().has_caught_up());
    assert_eq!(leases_at_join(&sim, joiner), Some(0));
}

#[test]
fn keys_that_expire_while_the_rest_of_their_state_is_on_its_way_never_appear() {
    let mut sim = Sim::cluster(1, 2);
    lease_many(&mut sim, 10 * SECOND);
    fill(&mut sim, 6_000);
    sim.expect_within(15, "the keys have arrived", Sim::all_equal);
    sim.kill(0);
    sim.links.downlinks.insert(2, Bottleneck::new(400, SECOND / 4));
    let joiner = join(&mut sim, LinkLimits::default(), 1);
    let taken = sim
        .expect_within(120, "it has caught up", |sim| sim.host(joiner).running().has_caught_up());
    assert!(taken > 11 * SECOND, "{taken:?}");
    assert_eq!(leases_at_join(&sim, joiner), Some(0));
}

#[test]
fn no_new_snapshot_has_a_key_that_has_expired() {
    let mut sim = Sim::cluster(1, 2);
    sim.checker = None;
    lease_many(&mut sim, 10 * SECOND);
    sim.expect_within(15, "the leases have arrived", Sim::all_equal);
    for host in 0..2 {
        sim.with(host, |running, now| {
            // The jump is a pause, after which the reader waits three intervals for renewals.
            let wait_ms = if host == 0 { 0 } else { 1_500 };
            for awake_ms in (0..=wait_ms).step_by(100) {
                let later = now + 11 * SECOND + Duration::from_millis(awake_ms);
                while running.poll_timeout() <= later {
                    running.handle_timeout(later);
                    if let Some(snapshot) = running.publish() {
                        assert_eq!(snapshot.num_key_values(), 0, "host {host}");
                    }
                }
            }
        });
        assert_eq!(sim.host(host).snapshot().num_key_values(), 0, "host {host}");
    }
}

/// Each new watermark drops a tombstone that is newer than the first parts.
#[test]
fn a_transfer_ends_although_it_takes_longer_than_tombstones_are_kept() {
    for (is_reliable, loss) in first_cases(1, [(false, 0.03), (true, 0.0), (false, 0.0)]) {
        let link = Sim::limits_of(is_reliable);
        let mut sim = Sim::cluster_with(1, 3, link, |config| {
            config.marked_for_deletion_grace_period = 30 * SECOND;
        });
        (sim.checker, sim.links.is_reliable, sim.links.loss) = (None, is_reliable, loss);
        fill(&mut sim, 10_000);
        sim.expect_within(120, "the keys have arrived", Sim::all_equal);
        sim.links.downlinks.insert(3, Bottleneck::new(100, SECOND / 4));
        join(&mut sim, link, 0);
        let has_arrived = |tick: &usize| {
            let key = format!("lease/{tick}");
            sim.with(0, |node, now| node.set_with_ttl(&key, "", SECOND, now)).expect("valid");
            sim.run_for(5 * SECOND);
            sim.all_equal()
        };
        let ticks = (0..40).find(has_arrived);
        assert!(ticks.is_some_and(|ticks| ticks > 12), "{is_reliable}, {loss}: {ticks:?}");
    }
}
