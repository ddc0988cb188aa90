//! The promise, under random crashes, leaves, restarts, pauses, cuts, `forget` and expiry.
//!
//! ```text
//! CHITCHAT_TEST_SEEDS=1000 cargo test -p chitchat-gossip --features testing --test integration broadcast::faults
//! ```

use std::collections::BTreeSet;

use chitchat::testing::{Generation, find_failure};
use chitchat_test_support::salt::salted;
use chitchat_test_support::size::{seeds_to_run, skips_in_quick_run};

use super::*;

const STEPS: usize = 24;
/// These broadcasts expire during the run, and the others outlast it.
const BRIEF_TTL: Duration = Duration::from_secs(4);
const LONG_TTL: Duration = Broadcast::MAX_TTL;
/// Longer than a reader remembers a broadcast that has expired.
const LONG_PAUSE: Duration = Duration::from_mins(11);

/// No run gets a broadcast twice, or those in a sender's own state out of order. Texts are numbers
/// that grow.
fn check_inboxes(cluster: &Cluster<Inbox>) {
    for node in cluster.running() {
        let inbox = cluster.app(node).lock().unwrap();
        for (index, later) in inbox.iter().enumerate() {
            for earlier in &inbox[..index] {
                assert_ne!(earlier.text, later.text, "node {node} got it twice");
                let is_same_run = earlier.id.split('-').next() == later.id.split('-').next();
                if is_same_run && earlier.relay.is_none() && later.relay.is_none() {
                    assert!(earlier.text < later.text, "node {node}: {inbox:?}");
                }
            }
        }
    }
}

async fn run(seed: u64, withdraws_relays: bool) {
    let mut random = Random(salted(seed));
    let nodes = 3 + random.below(3);
    let latency = Duration::from_millis(1)..=Duration::from_millis([10, 150][random.below(2)]);
    let conditions =
        Conditions::default().with_latency(latency).with_loss([0.0, 0.1][random.below(2)]);
    let mut cluster = start(ClusterBuilder::new(seed, nodes).conditions(conditions)).await;
    if withdraws_relays {
        cluster.always("no relay lasts", |cluster| {
            let nodes = cluster.running().into_iter().map(|node| cluster.node(node));
            for relay in nodes.filter(|node| relayed_by(node) > 0) {
                // This fails on a node that is leaving, whose relays then last.
                _ = relay.replace_prefix(RELAYED, [("", ""); 0]);
            }
            true
        });
    }
    // The broadcasts that are not owed to all, and the senders that were forgotten.
    let (mut brief, mut forgotten) = (BTreeSet::new(), BTreeSet::new());
    let mut may_pause_long = random.below(4) == 0;
    for step in 0..STEPS {
        let running = cluster.running();
        // A relay is hit more often than chance would have it.
        let relay = running.iter().find(|node| relayed_by(cluster.node(**node)) > 0);
        let node = relay.copied().filter(|_| random.below(3) == 0).unwrap_or(random.below(nodes));
        let generation = [Generation::Next, Generation::Next, Generation::Same, Generation::Lower];
        match random.below(14) {
            _ if !cluster.is_running(node) => cluster.restart(node).await,
            0..4 => {
                for number in 0..=random.below(3) {
                    let text = format!("{step:02}{number}");
                    let ttl = [BRIEF_TTL, LONG_TTL, LONG_TTL][random.below(3)];
                    cluster.node(node).broadcast(TOPIC, &text, ttl).unwrap();
                    brief.extend((ttl == BRIEF_TTL).then_some(text));
                }
            }
            4..7 => {
                cluster.crash(node);
                cluster.restart_as(node, generation[random.below(4)]).await;
            }
            7 if random.below(2) == 0 => cluster.crash(node),
            7 => drop(cluster.leave(node).await),
            8 => {
                cluster.pause(node);
                let sender = running[random.below(running.len())];
                if sender != node {
                    let text = format!("{step:02}0");
                    cluster.node(sender).broadcast(TOPIC, &text, BRIEF_TTL).unwrap();
                    brief.insert(text);
                }
                cluster.run_rounds(random.below(16) as u32).await;
                if std::mem::take(&mut may_pause_long) {
                    cluster.run_for(LONG_PAUSE).await;
                }
                cluster.resume(node);
            }
            9 => cluster.isolate(node),
            10 => {
                let (one, other): (Vec<_>, Vec<_>) = (0..nodes).partition(|_| random.below(2) == 0);
                cluster.partition(&one, &other);
            }
            11 => {
                // It stays down for long enough that all obey.
                cluster.crash(node);
                cluster.run_rounds(20).await;
                let (asked, node_id) = (cluster.running(), format!("node-{node}"));
                if asked.iter().any(|asked| cluster.node(*asked).forget(&node_id).is_ok()) {
                    forgotten.insert(node_id);
                    cluster.run_rounds(random.below(16) as u32).await;
                }
            }
            _ => cluster.heal(),
        }
        cluster.run_for(Duration::from_millis([0, 30, 400, 2_500][random.below(4)])).await;
        check_inboxes(&cluster);
    }

    // From now on all stay up, so all must get what any has received, whenever that was.
    cluster.heal();
    // Without a seed, nodes that have restarted would find nobody.
    if !cluster.is_running(0) {
        cluster.restart(0).await;
    }
    cluster.add_node().await;
    cluster.until_converged().await;
    let have_the_same = |cluster: &Cluster<Inbox>| {
        let owed = |node: usize| {
            let inbox = cluster.app(node).lock().unwrap();
            let kept = inbox.iter().filter(|it| !forgotten.contains(it.sender.node_id.as_str()));
            &BTreeSet::from_iter(kept.map(|it| it.text.to_string())) - &brief
        };
        let sets = BTreeSet::from_iter(cluster.running().into_iter().map(owed));
        if sets.len() == 1 { Ok(()) } else { Err(format!("they have {sets:?}")) }
    };
    // The last turns may bring duplicates.
    cluster.run_rounds(8).await;
    cluster
        .until_within(Duration::from_secs(20), "all have the same broadcasts", have_the_same)
        .await;
    check_inboxes(&cluster);
}

#[test]
fn what_one_node_has_received_reaches_all_once() {
    for_each_seed(seeds_to_run(10), async |seed| run(seed, false).await);
}

#[test]
fn without_relays_the_promise_is_broken() {
    if skips_in_quick_run() {
        return;
    }

    let failure = find_failure(10, async |seed| run(seed, true).await).expect("a failure");
    assert!(failure.message.contains("all have the same broadcasts"), "{failure}");
}
