//! A run whose state never arrives completely must not erase the record of a removed node (rule L7).

use chitchat_protocol::{Incarnation, LogDelta};
use chitchat_simulation::{Puppet, Sim};

use super::harness::{Harness, part};
use super::{cluster, mallory, reload};

/// Returns a state of the owner's run with this number, whose "key" names the run and the version.
fn state_of_run(harness: &Harness, run: u64, version: u64) -> LogDelta<'static> {
    let incarnation = Incarnation { boot: run, ..harness.owner.incarnation };
    let value = format!("{run}.{version}");
    let delta = Puppet::delta("owner", incarnation, 1, version - 1, &[("key", &value)]);
    harness.owner.signed(LogDelta { from: 0, ..delta })
}

/// Returns a node that has removed the owner's second run, at version 5.
fn after_a_removal() -> Harness {
    // A node keeps partial states until it has joined, for which it needs a real peer.
    let mut sim = cluster(1, 2);
    sim.expect_synced(20);
    sim.kill(1);

    let mut owner = Puppet::new("owner", 2);
    owner.notary = sim.ca.as_ref().map(|ca| ca.notary("owner") as _);
    let mallory = mallory(&mut sim);
    let mut harness = Harness { sim, mallory, owner };
    harness.relay([state_of_run(&harness, 2, 5)]);
    assert_eq!(harness.value(), Some("2.5"));

    harness.sim.expect_within(40, "it is dead", |sim| !sim.host(0).lists_live("owner"));
    harness.sim.with(0, |node, now| node.forget("owner", now)).expect("it is dead");
    wait_for_removal(&mut harness);
    harness
}

/// A node without a complete state is in no snapshot, so this counts it beside the other three.
fn knows_the_owner(sim: &Sim) -> bool {
    sim.host(0).footprint().nodes == 4
}

fn relay_a_part_of_run(harness: &mut Harness, run: u64) {
    harness.relay([part(&state_of_run(harness, run, 5), 0, 1)]);
    assert_eq!(harness.value(), None);
    assert!(knows_the_owner(&harness.sim));
}

fn wait_for_removal(harness: &mut Harness) {
    harness.sim.expect_within(60, "it is removed", |sim| !knows_the_owner(sim));
}

/// Relays a state, and returns whether the node has accepted it.
fn is_accepted(harness: &mut Harness, run: u64, version: u64) -> bool {
    harness.relay([state_of_run(harness, run, version)]);
    harness.value() == Some(&format!("{run}.{version}"))
}

#[test]
fn a_removed_node_stays_removed_after_restarts_that_ended_midway() {
    for last_run in [3, 4] {
        let mut harness = after_a_removal();
        (3..=last_run).for_each(|run| relay_a_part_of_run(&mut harness, run));
        wait_for_removal(&mut harness);

        assert!(!is_accepted(&mut harness, 1, 9), "an earlier run");
        assert!(!is_accepted(&mut harness, 2, 4), "an earlier version");
        assert!(!is_accepted(&mut harness, 2, 5), "the removed state");
        assert!(is_accepted(&mut harness, last_run, 5));
    }
}

/// A thief may have run the earlier incarnation, which must not lock out the real node.
#[test]
fn a_run_whose_certificate_is_revoked_during_a_restart_leaves_no_record() {
    let mut harness = after_a_removal();
    let ca = harness.sim.ca.clone().expect("the harness has one");
    harness.owner.notary = Some(ca.another_notary("owner", 1));
    relay_a_part_of_run(&mut harness, 3);

    ca.replace("owner");
    reload(&mut harness.sim);
    harness.sim.run_rounds(1);
    assert!(knows_the_owner(&harness.sim), "the new run is still trusted");
    wait_for_removal(&mut harness);

    assert!(is_accepted(&mut harness, 1, 1));
}
