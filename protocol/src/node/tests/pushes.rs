//! Eager push (rules N1 to N4): speed, targets and limits. Rounds must be sufficient without it.

use std::time::Duration;

use crate::message::{GossipKind, Window};
use crate::node::Node;
use crate::pushes::PushEvent;
use crate::test_size::quick_or_full;
use crate::wire::Annex;

use super::net::{INTERVAL, Net, Sent, Sort, range};

/// By then, a push has spread, including the digests that find nodes it has missed.
const SOON: Duration = Duration::from_millis(150);

/// Returns an idle cluster that has converged.
fn settled(seed: u64, hosts: usize) -> Net {
    let mut net = Net::with(seed, &vec![range(2, 2); hosts]);
    net.settle();
    // The start counts as load (rule N5).
    net.run_for(INTERVAL * 8);
    net.sent.clear();
    net
}

fn pushes(net: &Net) -> impl Iterator<Item = &Sent> {
    net.sent.iter().filter(|sent| sent.is(Sort::Push))
}

/// Returns the number of nodes that have this value of the first node's key.
fn having(net: &Net, key: &str, value: &str) -> usize {
    let running = net.hosts.iter().filter_map(|host| host.node.as_ref());
    let state = |node: &Node| {
        node.snapshot().node("node-0").and_then(|state| state.get(key).map(str::to_owned))
    };
    running.filter(|node| state(node).as_deref() == Some(value)).count()
}

/// Writes `writes` times, and returns the average number of nodes that soon have the value.
fn reached_soon(net: &mut Net, writes: u32) -> f64 {
    let mut reached = 0;
    for number in 0..writes {
        let value = number.to_string();
        net.write(0, "key", Some(&value));
        net.run_for(SOON);
        reached += having(net, "key", &value);
        net.run_for(INTERVAL * 3);
    }
    f64::from(u32::try_from(reached).unwrap()) / f64::from(writes)
}

#[test]
fn a_write_reaches_all_long_before_the_next_round() {
    let rejected = |net: &Net| -> u64 {
        let counters = (0..40).map(|host| net.node(host).counters());
        counters
            .map(|counters| {
                counters.rejected_foreign_writes
                    + counters.deltas_invalid
                    + counters.rejected_pushes
            })
            .sum()
    };

    let mut net = settled(1, 40);
    let before = rejected(&net);
    let reached = reached_soon(&mut net, 20);
    assert!(reached > 39.5, "{reached} of 40");
    assert_eq!(rejected(&net), before, "what comes back to its owner is no offence");
}

/// Returns the average number of nodes, out of 40, that list a new node within `soon` of its start.
fn knowing_a_newcomer(loss: f64, soon: Duration) -> f64 {
    let mut reached = 0;
    for seed in 0..8 {
        let mut net = Net::new(seed, 41);
        (0..40).for_each(|host| net.start(host, range(2, 2)));
        net.settle();
        // The start counts as load (rule N5), and bootstrapping takes six intervals (rule P14).
        net.run_for(INTERVAL * 8);

        net.loss = loss;
        net.start(40, range(2, 2));
        net.run_for(soon);
        let knows = |host: &usize| net.node(*host).members.get("node-40").is_some();
        reached += u32::try_from((0..40).filter(knows).count()).unwrap();
    }
    f64::from(reached) / 8.0
}

#[test]
fn a_newcomer_is_known_to_all_long_before_the_next_round() {
    let reached = knowing_a_newcomer(0.0, INTERVAL / 2);
    assert!(reached > 39.8, "{reached} of 40");
}

#[test]
fn a_newcomer_is_known_to_most_where_messages_are_lost() {
    let reached = knowing_a_newcomer(0.2, INTERVAL * 3 / 4);
    // Some nodes are still unknown by then, because each of the first three messages may be lost.
    assert!(reached > 28.0, "{reached} of 40");
}

#[test]
fn lost_pushes_are_made_up_for_by_the_list() {
    let lossy = |seed| {
        let mut net = settled(seed, 40);
        net.loss = 0.2;
        reached_soon(&mut net, quick_or_full(5, 20))
    };
    let reached = (0..4).map(lossy).sum::<f64>() / 4.0;
    assert!(reached > 35.0, "{reached} of 40");
}

#[test]
fn without_pushes_a_write_waits_for_rounds_and_comes() {
    let mut net = settled(3, 40);
    for host in &mut net.hosts {
        host.node.as_mut().unwrap().config.push_fanout = 0;
    }
    let reached = reached_soon(&mut net, 10);
    assert!(reached < 20.0, "{reached} of 40");
    net.expect_within(10, "the last write has come", |net| having(net, "key", "9") == 40);
    assert_eq!(pushes(&net).count(), 0);
}

#[test]
fn changes_from_rounds_are_not_pushed() {
    let mut net = settled(4, 20);
    net.node_mut(0).config.push_fanout = 0;
    net.write(0, "key", Some("value"));
    net.expect_within(10, "all have it", |net| having(net, "key", "value") == 20);
    assert_eq!(pushes(&net).count(), 0);
}

#[test]
fn only_writes_cause_pushes_and_each_causes_few() {
    let mut net = settled(5, 30);
    net.run_for(INTERVAL * 20);
    assert_eq!(pushes(&net).count(), 0);

    net.write(0, "key", Some("value"));
    net.run_for(INTERVAL * 20);
    let sent = pushes(&net).count();
    assert_eq!(sent, 29 + 30 * 2, "one push to each other node, and two lists of each");
}

#[test]
fn only_a_writer_on_a_fast_network_pushes_directly() {
    let pushed_by_writer = |is_fast| {
        let mut net = Net::with(1, &[range(2, 2); 14]);
        if is_fast {
            net.node_mut(0).config.push_bytes_per_second = 4 << 20;
        }
        net.settle();
        net.run_for(INTERVAL * 60);

        net.sent.clear();
        net.write(0, "key", Some("value"));
        net.run_for(Duration::from_millis(30));
        assert_eq!((having(&net, "key", "value"), pushes(&net).count()), (14, 13));
        pushes(&net).filter(|sent| sent.from == 0).count()
    };

    assert_eq!(pushed_by_writer(true), 13);
    assert!(pushed_by_writer(false) < 10);
}

#[test]
fn no_node_spends_more_on_pushes_than_it_may() {
    let seconds = 4;
    let mut net = settled(7, 15);
    for host in &mut net.hosts {
        let node = host.node.as_mut().unwrap();
        node.config.push_bytes_per_second = 4_096;
        node.config.max_push_delay = Some(node.config.push_delay);
        node.pushes = crate::pushes::Pushes::new(&node.config, net.now);
    }

    let text = "x".repeat(100);
    for number in 0..seconds * 100 {
        let host = usize::try_from(number % 15).unwrap();
        net.write(host, &format!("key-{}", number % 40), Some(&format!("{number} {text}")));
        net.run_for(Duration::from_millis(10));
    }

    for host in 0..15 {
        let of_host = net.sent.iter().filter(|sent| sent.from == host && sent.is(Sort::Push));
        let spent: usize = of_host.map(|sent| sent.len).sum();
        // The initial budget, and what is added in that time.
        let allowed = 4_096 * (2 + usize::try_from(seconds).unwrap());
        assert!(spent <= allowed, "{spent} of {allowed}");
        assert!(spent > allowed / 2, "{spent} of {allowed}");
    }

    // Own writes wait for the budget, so only nodes that serve a branch must withhold pushes.
    assert!((0..15).any(|host| net.node(host).counters().pushes_withheld > 0));
    net.expect_within(20, "all is everywhere", Net::is_converged);
}

#[test]
fn a_push_of_an_unknown_or_dead_node_is_rejected() {
    let mut net = settled(8, 4);
    net.write(3, "key", Some("value"));
    let push = {
        let node = net.node_mut(3);
        let due = node.poll_timeout();
        node.handle_timeout(due + Duration::from_millis(25));
        std::iter::from_fn(|| node.poll_transmit()).map(|transmit| transmit.bytes)
    };
    let is_push = |bytes: &Vec<u8>| Sort::of(bytes) == Sort::Push;
    let push = push.into_iter().find(is_push).expect("a push");

    net.stop(3);
    net.expect_within(40, "it is dead", |net| {
        net.hosts[..3].iter().all(|host| host.node.as_ref().unwrap().members.live() == 2)
    });
    let from = net.hosts[3].addr;
    let before = net.node(1).counters().rejected_pushes;
    net.inject(1, from, &push);
    assert_eq!(net.node(1).counters().rejected_pushes, before + 1);

    net.stop(2);
    net.start(2, range(2, 2));
    net.inject(2, from, &push);
    assert_eq!(net.node(2).counters().rejected_pushes, 1);
}

#[test]
fn a_leave_does_not_cancel_the_push_of_the_last_write() {
    let mut net = settled(9, 8);
    net.write(0, "key", Some("value"));
    let now = net.now;
    net.node_mut(0).leave(now);
    net.run_for(INTERVAL * 10);
    assert!(pushes(&net).any(|sent| sent.from == 0));
    let knows =
        |host: usize| net.node(host).snapshot().node("node-0").unwrap().get("key") == Some("value");
    assert!((1..8).all(knows), "the write comes with the leave");
}

/// Returns how many of three peers get a write that is still waiting when its node stops.
fn reached_by_last_write(prepare_to_stop: impl FnOnce(&mut Node)) -> usize {
    let mut net = settled(11, 4);
    net.write(0, "key", Some("first"));
    net.run_for(Duration::from_millis(10));
    net.write(0, "key", Some("last"));

    prepare_to_stop(net.node_mut(0));
    assert_eq!(net.node(0).now, net.now, "the node's time stays the same");
    net.stop(0);
    net.run_for(INTERVAL * 4);
    having(&net, "key", "last")
}

#[test]
fn a_waiting_write_is_lost_unless_it_is_pushed_before_the_stop() {
    assert_eq!(reached_by_last_write(|_| {}), 0);
    assert_eq!(reached_by_last_write(Node::push_before_stop), 3);
}

/// Deletions, watermarks and truncation must work the same in pushes and rounds.
#[test]
fn storms_end_in_the_same_state_with_pushes() {
    for seed in 0..quick_or_full(3, 20) {
        let mut net = settled(100 + seed, 8);
        net.loss = 0.3;
        for number in 0..300_u32 {
            let host = usize::try_from(number % 8).unwrap();
            let value = number.to_string();
            let value = (number % 3 > 0).then_some(&*value);
            net.write(host, &format!("key-{}", number % 5), value);
            net.run_for(Duration::from_millis(7));
            if number == 150 {
                net.stop(5);
                net.start(5, range(2, 2));
            }
        }

        net.loss = 0.0;
        net.expect_within(40, &format!("all agree, seed {seed}"), Net::is_converged);
    }
}

#[test]
fn a_large_state_is_left_to_rounds_and_single_writes_do_not_wait_behind_it() {
    let mut net = settled(10, 20);
    for number in 0..5_000 {
        net.write(1, &format!("key-{number}"), Some("a value of some length"));
    }
    net.run_for(Duration::from_millis(100));

    net.write(0, "key", Some("single"));
    net.run_for(SOON);
    assert!(having(&net, "key", "single") > 18);
    let spent: usize = pushes(&net).filter(|sent| sent.from == 1).map(|sent| sent.len).sum();
    assert!(spent < 50_000, "{spent} of 200,000");

    net.expect_within(20, "all is everywhere", Net::is_converged);
    net.run_for(INTERVAL * 4);
    net.sent.clear();
    net.run_for(INTERVAL * 20);
    assert_eq!(pushes(&net).count(), 0, "it is over");
}

/// Lets the first seven nodes write for two seconds, at this rate in total.
fn write_at(net: &mut Net, per_second: u32) {
    for number in 0..2 * per_second {
        net.write(number as usize % 7, "key", Some(&format!("{} {number}", net.now)));
        net.run_for(Duration::from_secs(1) / per_second);
    }
}

/// Returns the nodes to which the first one pushes its next write.
fn recipients_of_a_write(net: &mut Net) -> Vec<usize> {
    net.run_for(Duration::from_millis(30));
    net.sent.clear();
    net.write(0, "probe", Some(&net.now.to_string()));
    net.run_for(Duration::from_millis(1));

    let mut recipients: Vec<_> =
        pushes(net).filter(|sent| sent.from == 0).map(|sent| sent.to).collect();
    recipients.sort_unstable();
    recipients.dedup();
    recipients
}

/// Lets a node's last timers fire late, and the replies of two peers wait in a queue.
fn lower_limit(net: &mut Net, host: usize) {
    let now = net.now;
    let node = net.node_mut(host);
    for due in [now, now - Duration::from_millis(4)].repeat(8) {
        node.liveness.lag.record_timer(due, now);
    }
    for peer in ["node-1", "node-2"] {
        node.notify_pushes(PushEvent::Reply { peer, was_queued: true });
    }
}

/// Lets all other nodes assume that this one has said whether it keeps up.
fn claim(net: &mut Net, host: usize, keeps_up: bool) {
    for other in (0..net.hosts.len()).filter(|other| *other != host) {
        let member = net.node_mut(other).members.get_mut(format!("node-{host}").as_str()).unwrap();
        member.contact.claims_to_keep_up = Some(keeps_up);
    }
}

#[test]
fn under_a_high_load_only_a_member_that_is_behind_gets_no_pushes() {
    let mut net = settled(1, 8);
    write_at(&mut net, 150);
    assert_eq!(recipients_of_a_write(&mut net), [1, 2, 3, 4, 5, 6, 7], "all keep up");

    lower_limit(&mut net, 7);
    write_at(&mut net, 150);
    write_at(&mut net, 150);
    assert_eq!(
        recipients_of_a_write(&mut net),
        [1, 2, 3, 4, 5, 6],
        "the last one has lowered its limit"
    );
    net.expect_within(2, "it gets the writes from exchanges", Net::is_converged);

    write_at(&mut net, 10);
    assert_eq!(recipients_of_a_write(&mut net), [1, 2, 3, 4, 5, 6, 7], "the load is low");
}

/// Nodes of 0.1.15 never keep up, but omit the annex from those other messages.
#[test]
fn only_a_request_or_the_start_of_its_reply_announces_anything() {
    let window = Window::new(1_000);
    for kind in [GossipKind::Request(window), GossipKind::Reply(window)] {
        assert_eq!(kind.keeps_up(None), Some(true));
        assert_eq!(kind.keeps_up(Some(&Annex::Busy)), Some(false));
    }

    for kind in [GossipKind::Reply(Window::new(0)), GossipKind::FollowUp, GossipKind::Push] {
        assert_eq!(kind.keeps_up(None), None);
    }
}

#[test]
fn a_relay_that_falsely_claims_to_be_behind_only_delays_itself() {
    let hosts = 20;
    let mut net = settled(1, hosts);

    for liar in quick_or_full(7..10, 7..hosts) {
        write_at(&mut net, 150);
        net.run_for(Duration::from_millis(30));
        let name = format!("node-{liar}");
        claim(&mut net, liar, false);

        net.sent.clear();
        net.write(0, "probe", Some(&name));
        // Under this load, the writer may batch its writes.
        let deadline = net.now + INTERVAL;
        while pushes(&net).all(|sent| sent.from != 0) && net.now < deadline {
            net.run_for(Duration::from_millis(1));
        }
        net.run_for(Duration::from_millis(20));

        let reached = having(&net, "probe", &name);
        assert!(reached >= hosts - 1, "{name}: {reached} nodes");
        claim(&mut net, liar, true);
    }
}

#[test]
fn the_last_push_before_a_stop_spares_nobody() {
    let mut net = settled(1, 8);
    write_at(&mut net, 150);
    net.run_for(Duration::from_millis(30));
    (1..8).for_each(|host| claim(&mut net, host, false));

    let now = net.now;
    let node = net.node_mut(0);
    node.set("last", "value", now).unwrap();
    node.push_before_stop();

    assert_eq!(std::iter::from_fn(|| node.poll_transmit()).count(), 7);
}
