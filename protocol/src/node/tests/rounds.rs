//! Rounds start their exchanges in sequence (rule P2).

use super::net::{INTERVAL, Net, Sort, range};
use crate::node::exchange::Purpose;
use crate::node::{Node, Transmit};
use crate::partners::Partners;
use crate::time::Timestamp;
use crate::tuning::EXPLORATION;
use crate::wire::Envelope;

/// Drains a node's messages, and returns the number of ordinary requests to members.
fn round_requests(node: &mut Node) -> usize {
    requests(node, |purpose| purpose == Purpose::Round)
}

/// Drains a node's messages, and returns the number of requests to members whose purpose `counts`.
fn requests(node: &mut Node, counts: impl Fn(Purpose) -> bool) -> usize {
    let messages: Vec<Transmit> = std::iter::from_fn(|| node.poll_transmit()).collect();
    let purpose = |transmit: &Transmit| {
        let nonce = Envelope::parse(&transmit.bytes).unwrap().nonce;
        node.exchanges.get(nonce).map(|pending| pending.purpose)
    };

    // Seeds are asked again at random times.
    messages
        .iter()
        .filter(|message| message.target.node_id.is_some())
        .filter_map(purpose)
        .filter(|purpose| counts(*purpose))
        .count()
}

/// Returns a node in a cluster that has converged, at the start of its next round.
fn in_round(net: &mut Net) -> (&mut Node, Timestamp) {
    net.settle();
    // Until the last round has its replies.
    net.run_for(EXPLORATION.of(INTERVAL) + INTERVAL / 2);

    let node = net.node_mut(0);
    let rounds = node.counters().rounds;
    loop {
        while node.poll_transmit().is_some() {}
        let now = node.poll_timeout();
        node.handle_timeout(now);
        if node.counters().rounds > rounds {
            return (node, now);
        }
    }
}

#[test]
fn a_peer_that_does_not_answer_holds_up_the_others_for_a_tenth_of_an_interval() {
    let mut net = Net::with(2, &[range(2, 2); 8]);
    let (node, now) = in_round(&mut net);
    assert_eq!(node.counters().rounds_in_doubt, 0, "an ordinary round");
    assert_eq!(round_requests(node), 1);

    node.handle_timeout(now + INTERVAL / 11);
    assert_eq!(round_requests(node), 0);
    node.handle_timeout(now + INTERVAL / 10);
    assert_eq!(round_requests(node), 1);
    node.handle_timeout(now + INTERVAL / 5);
    assert_eq!(round_requests(node), 1, "the third and last");
    node.handle_timeout(now + INTERVAL / 2);
    assert_eq!(round_requests(node), 0);
}

#[test]
fn all_are_asked_within_half_an_interval_however_many_they_are() {
    let mut net = Net::with(2, &[range(2, 2); 20]);
    let node = net.node_mut(0);
    node.config.fanout = 16;
    node.partners = Partners::new(&node.config, node.link.with_max_peers(None));

    let (node, now) = in_round(&mut net);
    let mut asked = round_requests(node);
    while node.poll_timeout() <= now + INTERVAL / 2 {
        node.handle_timeout(node.poll_timeout());
        asked += round_requests(node);
    }
    // A round in doubt also asks the silent members.
    assert!((16..=18).contains(&asked), "{asked}");
}

#[test]
fn after_a_long_pause_a_node_asks_many_peers_at_once_but_not_again_and_again() {
    let mut net = Net::with(4, &[range(2, 2); 20]);
    let (node, now) = in_round(&mut net);
    round_requests(node);
    node.handle_timeout(now + INTERVAL * 5);
    assert!(round_requests(node) >= 16);
    node.handle_timeout(now + INTERVAL * 10);
    assert!(round_requests(node) < 8);
}

#[test]
fn a_node_that_has_left_goes_on_with_its_rounds_but_not_with_its_heartbeat() {
    let mut net = Net::with(3, &[range(2, 2); 8]);
    let (node, now) = in_round(&mut net);
    assert_eq!(round_requests(node), 1);

    let rounds = node.counters().rounds;
    node.leave(now);
    (1..31).for_each(|later| node.handle_timeout(now + INTERVAL * later));
    assert!(node.leave_outcome().is_some(), "nobody answers");

    let heartbeat = node.own.identity.heartbeat;
    (31..37).for_each(|later| node.handle_timeout(now + INTERVAL * later));
    assert_eq!(node.counters().rounds, rounds + 36);
    assert_eq!(node.own.identity.heartbeat, heartbeat);
}

/// Without pushes: what one peer sends, the next one receives immediately.
#[test]
fn a_round_forwards_changes_to_its_next_peer() {
    let mut net = Net::with(4, &[range(2, 2); 4]);
    for host in 0..4 {
        net.node_mut(host).config.push_fanout = 0;
    }
    net.expect_within(40, "all see all", Net::is_converged);

    let mut rounds = 0;
    for number in 0..20_u32 {
        net.run_for(INTERVAL * 3);
        net.write(1, "key", Some(&number.to_string()));
        let before = net.node(0).counters().rounds;
        let begun = |net: &Net| net.node(0).counters().rounds > before;
        while !begun(&net) {
            net.run_for(INTERVAL / 100);
        }

        // It sends requests to all three. Only those before the request to the writer may lack the
        // write.
        net.run_for(INTERVAL / 5);
        let having = (0..4).filter(|host| {
            let snapshot = net.node(*host).snapshot();
            snapshot.node("node-1").unwrap().get("key") == Some(&*number.to_string())
        });
        rounds += usize::from(having.count() >= 3);
    }
    assert!(rounds >= 12, "{rounds} of 20");
}

#[test]
fn two_more_peers_are_asked_until_they_reply_before_a_member_is_marked_dead() {
    let mut net = Net::with(5, &[range(2, 2); 20]);
    let (node, _) = in_round(&mut net);

    // Nothing arrives from now on.
    let in_doubt = node.counters().rounds_in_doubt;
    while node.counters().rounds_in_doubt == in_doubt {
        round_requests(node);
        node.handle_timeout(node.poll_timeout());
    }
    assert_eq!(node.members.live(), 19);

    let rounds = node.counters().rounds;
    let mut urgent = 0;
    while node.counters().rounds == rounds {
        urgent += requests(node, |purpose| matches!(purpose, Purpose::Urgent { .. }));
        node.handle_timeout(node.poll_timeout());
    }
    assert_eq!(urgent, 2 * 4, "each is repeated three times");
}

/// Without rule D9, there would be 21 false positives.
#[test]
fn when_half_of_all_messages_are_suddenly_lost_nearly_all_members_stay_alive() {
    let mut deaths = 0;
    for seed in 0..10 {
        let mut net = Net::with(seed, &[range(2, 2); 20]);
        net.settle();
        net.run_for(INTERVAL * 60);
        net.loss = 0.5;
        for _ in 0..40 {
            net.run_for(INTERVAL);
            deaths += (0..20).map(|host| 19 - net.node(host).members.live()).sum::<usize>();
        }
    }
    assert!(deaths <= 8, "{deaths} false deaths");
}

#[test]
fn a_node_whose_rounds_are_always_late_asks_less_instead_of_more() {
    let mut net = Net::with(6, &[range(2, 2); 20]);
    let (node, mut now) = in_round(&mut net);
    for round in 0..12 {
        now = now + INTERVAL * 3 / 2;
        node.handle_timeout(now);
        let asked = std::iter::from_fn(|| node.poll_transmit())
            .filter(|sent| Sort::of(&sent.bytes) == Sort::Request)
            .count();
        assert!(round < 3 || asked == 1, "{asked} requests in round {round}");
    }
    assert!(node.liveness.lag.is_overloaded());

    let peer = node.members.nth(0).unwrap().0.clone();
    node.ask(&peer, Purpose::Urgent { attempt: 0 });
    let is_urgent = |purpose| matches!(purpose, Purpose::Urgent { .. });
    assert_eq!(requests(node, is_urgent), 1);
    now = now + INTERVAL * 3 / 2;
    node.handle_timeout(now);
    assert_eq!(requests(node, is_urgent), 0, "it is not repeated");

    while node.poll_timeout() < now + INTERVAL * 8 {
        node.handle_timeout(node.poll_timeout());
    }
    assert!(!node.liveness.lag.is_overloaded());
}
