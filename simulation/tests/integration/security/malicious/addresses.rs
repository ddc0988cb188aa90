//! False claims about addresses, which would direct traffic to a victim outside the cluster.

use std::net::SocketAddr;

use chitchat_protocol::{LinkLimits, NodeId};
use chitchat_simulation::{Puppet, Sim, SimCa, fixed_seeds};

use super::{SEEDS, cluster};

fn victim() -> SocketAddr {
    "192.0.2.66:53".parse().expect("an address")
}

/// Bytes sent to an address since the tap was opened.
fn sent_to(sim: &Sim, addr: SocketAddr) -> usize {
    let captured = sim.tap.iter().flatten().filter(|it| it.to == addr);
    captured.map(|it| it.bytes.len()).sum()
}

/// Lets a quarter of an interval pass, and replies to the requests that mallory gets meanwhile.
/// Returns their number.
fn run_and_reply(sim: &mut Sim, mallory: &mut Puppet) -> usize {
    sim.tap = Some(Vec::new());
    sim.run_for(sim.host(0).interval() / 4);
    let heard = sim.tap.take().unwrap_or_default();
    mallory.heartbeat += 1;
    let own = mallory.addr;
    let requests: Vec<_> = heard.iter().filter(|it| it.to == own && it.is_request()).collect();
    for request in &requests {
        let host = (0..sim.hosts().count()).find(|host| Sim::addr_of(*host) == request.from);
        let reply = mallory.reply(request.message().header.nonce, Vec::new());
        mallory.say(sim, host.expect("a node"), &reply);
    }
    requests.len()
}

/// A liar has one address to give, its own. So a victim gets what one member gets, however many
/// nodes are said to be there.
#[test]
fn an_address_that_is_said_to_be_that_of_many_nodes_gets_what_one_node_gets() {
    for seed in fixed_seeds(SEEDS) {
        let mut sim = cluster(seed, 10);
        let addr = victim().to_string();
        let mut mallory = Puppet::member(&mut sim, "mallory", &[]);
        // After what it has written before.
        let log = [("\0wire", "2-2"), ("\0addrs", ""), ("\0addrs", &*addr)];
        mallory.version = 3;
        let begin = sim.now();
        sim.tap = Some(Vec::new());
        for round in 0..100 {
            mallory.heartbeat += 1;
            let claims = |number: usize| {
                let name = if number == 0 { "mallory".to_owned() } else { format!("n{number}") };
                let (run, heartbeat) = (mallory.incarnation, mallory.heartbeat);
                mallory.signed(Puppet::delta(&name, run, heartbeat, 0, &log))
            };
            // The others are invented, so from then on its claims about others are ignored.
            let push =
                mallory.follow_up((0..if round < 50 { 1 } else { 30 }).map(claims).collect());
            mallory.say(&mut sim, round % 10, &push);
            sim.run_rounds(1);
        }
        assert!(sim.host(0).lists_live("mallory"), "{}", sim.describe());
        let usual = sent_to(&sim, Sim::addr_of(3));
        let sent = sent_to(&sim, victim());
        assert!(sent > 0, "nobody believes the address");
        assert!(sent <= usual, "{sent} bytes went there, and {usual} to a node");
        assert_eq!(sim.false_deaths_since(begin), []);
    }
}

/// Nodes that listen on all interfaces learn their addresses from peers.
#[test]
fn one_peer_that_sees_everybody_at_the_address_of_a_victim_sends_nobody_there() {
    for seed in fixed_seeds(SEEDS) {
        let mut sim = Sim::new(seed);
        sim.ca = Some(SimCa::new("ca"));
        for index in 0..8 {
            let mut config = Sim::config(&format!("node-{index}"));
            config.bound_addrs = vec!["0.0.0.0:7280".parse().expect("an address")];
            let host = sim.add_host_as_is(config, LinkLimits::default(), &[0]);
            sim.start(host);
        }
        sim.expect_within(10, "all see all", Sim::all_see_all);
        // A node without any vote has to believe the first one.
        sim.expect_within(10, "all have an address", |sim| {
            sim.host(0).snapshot().nodes().all(|node| !node.advertise_addrs().is_empty())
        });
        let mut mallory = Puppet::member(&mut sim, "mallory", &[]);
        mallory.your_addr = Some(victim());
        let mut answered = 0;
        for _ in 0..400 {
            answered += run_and_reply(&mut sim, &mut mallory);
            let at_victim = |host: &chitchat_simulation::Host| {
                let nodes = host.snapshot().nodes();
                nodes.filter(|it| it.advertise_addrs().contains(&victim())).count()
            };
            assert_eq!(sim.running().map(|(_, host)| at_victim(host)).sum::<usize>(), 0);
        }
        assert!(answered > 50, "{answered} nodes were lied to");
    }
}

/// A node that takes the address of its only seed for its own would stay alone.
#[test]
fn one_peer_that_sees_a_node_at_the_address_of_another_does_not_separate_them() {
    let mut sim = Sim::new(1);
    sim.ca = Some(SimCa::new("ca"));
    let seed = sim.add_host(Sim::config("seed"), &[]);
    let mut config = Sim::config("node");
    config.bound_addrs = vec!["0.0.0.0:7280".parse().expect("an address")];
    let node = sim.add_host_as_is(config, LinkLimits::default(), &[seed]);
    sim.start(seed);
    sim.links.partition(&[seed], &[node]);
    sim.start(node);
    // The checker does not know puppets.
    sim.checker = None;
    let mut mallory = Puppet::new("mallory", 1);
    mallory.verified = Some("mallory".into());
    mallory.notary = sim.ca.as_ref().map(|ca| ca.notary("mallory") as _);
    mallory.your_addr = Some(Sim::addr_of(seed));
    let addr = mallory.addr.to_string();
    mallory.join(&mut sim, node, &[("\0addrs", &addr)]);
    for _ in 0..40 {
        run_and_reply(&mut sim, &mut mallory);
    }
    let snapshot = sim.host(node).snapshot();
    let own = snapshot.node("node").expect("itself").advertise_addrs().to_vec();
    assert_eq!(own, [Sim::addr_of(seed)], "the lie was not believed");
    sim.links.heal();
    sim.expect_within(30, "they find each other", |sim| {
        sim.host(seed).lists_live("node") && sim.host(node).lists_live("seed")
    });
}

/// Each half knows one seed, and looks for the other one's as long as it is missing.
#[test]
fn a_member_that_claims_the_addresses_of_all_seeds_keeps_no_halves_apart() {
    claim_seeds_between_halves(|_, _| ());
}

/// The source address of a reply proves nothing. Over TCP its port is what the peer says, and over
/// QUIC one packet with a forged source is enough.
#[test]
fn a_member_that_replies_from_the_addresses_of_all_seeds_keeps_no_halves_apart() {
    claim_seeds_between_halves(|sim, mallory| {
        let heard = sim.tap.replace(Vec::new()).unwrap_or_default();
        for request in heard.iter().filter(|it| it.to == mallory.addr && it.is_request()) {
            let host = (0..8).find(|host| Sim::addr_of(*host) == request.from).expect("a node");
            for seed in [0, 4] {
                mallory.heartbeat += 1;
                let reply = mallory.reply(request.message().header.nonce, Vec::new());
                sim.inject_from(host, Sim::addr_of(seed), NodeId::from("mallory"), &reply);
            }
        }
    });
}

/// Mallory claims the addresses of all seeds while two halves of a cluster forget each other, and
/// afterwards. In each round she does `more`.
fn claim_seeds_between_halves(more: impl Fn(&mut Sim, &mut Puppet)) {
    let mut sim = Sim::new(1);
    sim.ca = Some(SimCa::new("ca"));
    let halves: [Vec<usize>; 2] = [(0..4).collect(), (4..8).collect()];
    for index in 0..8 {
        let host = sim.add_host(Sim::config(&format!("node-{index}")), &[0, 4]);
        sim.start(host);
    }
    sim.expect_within(8, "all see all", Sim::all_see_all);
    let mut mallory = Puppet::member(&mut sim, "mallory", &[]);
    let seeds = format!("{},{}", Sim::addr_of(0), Sim::addr_of(4));
    let run_rounds = |sim: &mut Sim, mallory: &mut Puppet, rounds: u32| {
        for _ in 0..rounds {
            for host in 0..8 {
                mallory.join(sim, host, &[("\0addrs", &seeds), ("again", "1")]);
            }
            sim.run_rounds(1);
            more(sim, mallory);
        }
    };
    run_rounds(&mut sim, &mut mallory, 5);
    let known = sim.host(5).snapshot().node("mallory").map(|it| it.advertise_addrs().len());
    assert_eq!(known, Some(2), "the claim was not believed");
    sim.links.partition(&halves[0], &halves[1]);
    run_rounds(&mut sim, &mut mallory, 20);
    for (half, others) in [(0, 4..8), (4, 0..4)] {
        for other in others {
            let gone = format!("node-{other}");
            sim.with(half, |node, now| node.forget(&gone, now)).expect("it is dead");
        }
    }
    run_rounds(&mut sim, &mut mallory, 20);
    assert_eq!(sim.host(0).live(), 5, "{}", sim.describe());
    sim.links.heal();
    run_rounds(&mut sim, &mut mallory, 60);
    assert!((0..8).all(|host| sim.host(host).live() == 9), "{}", sim.describe());
}
