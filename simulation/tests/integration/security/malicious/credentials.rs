//! Members that misuse true credentials and heads, and stolen certificates.

use std::sync::Arc;
use std::time::Duration;

use chitchat_protocol::{Incarnation, LogDelta, NodeId, Notary as _};
use chitchat_simulation::{Puppet, Sim, SimCa, fixed_seeds};

use super::{
    SEEDS, cluster, expect_the_truth, in_all_networks, mallory, overheard, reload, true_part,
};

/// A message may contain several parts of a log. Their head is verified once.
#[test]
fn a_true_head_proves_no_other_incarnation() {
    for seed in fixed_seeds(SEEDS) {
        let mut sim = cluster(seed, 4);
        let mut mallory = mallory(&mut sim);
        let it = overheard(&mut sim);
        let incarnation = it.incarnation;
        let later = Incarnation { generation_id: incarnation.generation_id + 1, boot: 1 };
        let forged = LogDelta { incarnation: later, ..it.clone() };
        let push = mallory.follow_up(vec![it, forged]);
        mallory.say(&mut sim, 0, &push);
        let state = sim.host(0).state_of("node-2").expect("it is a member");
        assert_eq!(state.incarnation(), incarnation, "seed {seed}");
        expect_the_truth(&mut sim, "a later incarnation under a true head");
    }
}

/// A node that has a log without its credential could verify nothing that the owner writes later.
#[test]
fn nobody_can_withhold_the_credential_of_a_log() {
    for seed in fixed_seeds(SEEDS) {
        let mut sim = cluster(seed, 4);
        let mut mallory = mallory(&mut sim);
        let it = true_part(&mut sim, &mut mallory);
        let joiner = sim.add_host(Sim::config("joiner"), &[0]);
        sim.links.partition(&[joiner], &[0, 1, 2, 3]);
        sim.start(joiner);
        let request = mallory.request(Vec::new());
        mallory.say(&mut sim, joiner, &request);
        // Without an age, the first part admits nobody, but its head is verified.
        let ageless = LogDelta { age: None, ..it.clone() };
        let without = LogDelta { credential: None, ..it.clone() };
        let follow_up = mallory.follow_up(vec![ageless, without]);
        mallory.say(&mut sim, joiner, &follow_up);
        sim.links.heal();
        sim.set(2, "name", "of 2, changed");
        sim.expect_within(10, "the joiner reads later writes", |sim| {
            sim.host(joiner).get("node-2", "name") == Some("of 2, changed")
        });
    }
}

/// A thief of node-3's key runs a later incarnation of it. After the certificate has been replaced,
/// that incarnation must not stand in the way of the real node.
#[test]
fn a_node_whose_certificate_was_stolen_returns_with_a_new_one() {
    for seed in fixed_seeds(SEEDS) {
        for is_removed in [false, true] {
            let mut sim = cluster(seed, 4);
            sim.checker = None;
            sim.kill(3);
            let ca = Arc::clone(sim.ca.as_ref().expect("set above"));
            let mut thief = Puppet::new("node-3", 3);
            thief.verified = Some(NodeId::from("node-3"));
            thief.notary = Some(ca.notary("node-3"));
            thief.incarnation.generation_id += 23 * 3_600 * 1_000;
            thief.join(&mut sim, 0, &[("name", "a lie")]);
            sim.expect_within(10, "all believe the thief", |sim| {
                sim.all_have(0..3, "node-3", "name", Some("a lie"))
            });
            if is_removed {
                sim.expect_within(40, "it is dead", |sim| !sim.anybody_lists_live("node-3"));
                sim.with(0, |node, now| node.forget("node-3", now)).expect("it is dead");
                // It must have been dead for ten intervals, by the present timeout of each node.
                sim.expect_within(14, "it is removed", |sim| sim.all_give("node-3", None));
            }
            ca.replace("node-3");
            reload(&mut sim);
            sim.run_for(Duration::from_secs(1));
            sim.start(3);
            sim.set(3, "name", "the truth");
            sim.expect_within(10, "the real node is back", |sim| {
                sim.all_see_all() && sim.all_have(0..4, "node-3", "name", Some("the truth"))
            });
        }
    }
}

in_all_networks!(
    a_true_head_proves_no_other_incarnation,
    nobody_can_withhold_the_credential_of_a_log,
    a_node_whose_certificate_was_stolen_returns_with_a_new_one,
);

#[test]
fn a_cluster_without_its_seed_forms_again_after_all_got_another_ca_at_once() {
    for seed in fixed_seeds(SEEDS) {
        let mut sim = cluster(seed, 5);
        sim.kill(0);
        let ca = SimCa::new("another");
        for host in 1..5 {
            let notary = ca.notary(sim.host(host).node_id());
            sim.with(host, |node, now| {
                node.set_notary(notary.clone(), now);
                let claim = node.poll_claim().expect("it needs a new credential");
                node.set_credential(&claim, notary.issue(&claim), now);
            });
        }
        sim.expect_within(20, "all have each other's keys again", |sim| {
            (1..5).all(|host| {
                sim.host(host).status_of("node-0").is_none()
                    && sim.all_have(
                        1..5,
                        &format!("node-{host}"),
                        "name",
                        Some(&format!("of {host}")),
                    )
            })
        });
    }
}
