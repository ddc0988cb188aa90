//! Messages with a spoofed source address, on a transport without authentication (rule P6).
//!
//! A peer proves its address by echoing a *token* that the node has sent there. Without that proof,
//! a message must not draw a large reply, redirect traffic, or affect the node's identity.

use std::net::SocketAddr;
use std::time::Duration;

use chitchat_protocol::digest::{Digest, LogState, Scope, Versions, short_hash};
use chitchat_protocol::message::{Content, Gossip, SelfReport};
use chitchat_protocol::wire::{EncodeOptions, cluster_id_hash};
use chitchat_protocol::{Incarnation, LinkLimits};
use chitchat_simulation::{HostId, Puppet, Sim, text_of};

/// Returns two nodes whose states are much larger than a request.
fn cluster(link: LinkLimits) -> Sim {
    let mut sim = Sim::cluster_with(0, 2, link, |_| {});
    sim.checker = None;
    sim.run_rounds(4);
    for host in 0..2 {
        sim.set(host, "key", &text_of(1_000, 0));
    }
    sim.run_rounds(4);
    sim
}

fn addr(text: &str) -> SocketAddr {
    text.parse().expect("an address")
}

/// Sends a message, and returns whether the response is more than three times as large.
fn is_amplified(sim: &mut Sim, sender: &mut Puppet, host: HostId, message: &[u8]) -> bool {
    let response = sender.say(sim, host, message);
    response.iter().map(|part| part.bytes.len()).sum::<usize>() > 3 * message.len()
}

/// Returns the token that host 0 issues to an address.
fn token_for(sim: &mut Sim, addr: SocketAddr) -> u64 {
    let mut peer = Puppet { addr, ..Puppet::new("peer", 1) };
    peer.beat(sim, 0);
    peer.token
}

fn accepts_token(sim: &mut Sim, host: HostId, addr: SocketAddr, token: u64) -> bool {
    let mut peer = Puppet { addr, token, ..Puppet::new("peer", 1) };
    let request = peer.request(Vec::new());
    is_amplified(sim, &mut peer, host, &request)
}

/// Returns a sender at another address that uses the identity of a real node.
fn impostor_of(sim: &Sim, host: HostId) -> Puppet {
    let incarnation = sim.host(host).running().incarnation();
    Puppet { incarnation, ..Puppet::new(sim.host(host).node_id(), 1) }
}

fn encode(sender: &Puppet, nonce: u64, echo: u64, gossip: Gossip<'static>) -> Vec<u8> {
    sender.message(nonce, echo, Content::Gossip(gossip)).encode_with(&EncodeOptions::plain())
}

#[test]
fn a_token_proves_only_the_address_to_which_it_was_sent() {
    let mut sim = cluster(LinkLimits::default());
    sim.set_addrs(0, vec![Sim::addr_of(0), Sim::v6_addr_of(0)]);

    for (own, victim) in [
        ("192.0.2.1:7280", "192.0.2.2:7280"),
        ("192.0.2.1:7280", "192.0.2.1:53"),
        ("[2001:db8:f::1]:7280", "[2001:db8:f::2]:7280"),
    ] {
        let token = token_for(&mut sim, addr(own));
        assert!(!accepts_token(&mut sim, 0, addr(victim), token), "{victim}");
        assert!(accepts_token(&mut sim, 0, addr(own), token), "{own}");
    }
}

#[test]
fn a_token_is_valid_only_at_its_issuer_and_for_two_minutes() {
    let mut sim = cluster(LinkLimits::default());
    let own = addr("192.0.2.1:7280");
    let token = token_for(&mut sim, own);

    assert!(accepts_token(&mut sim, 0, own, token));
    assert!(!accepts_token(&mut sim, 1, own, token));

    sim.run_for(Duration::from_mins(2));
    assert!(!accepts_token(&mut sim, 0, own, token));
}

#[test]
fn a_spoofed_pull_is_not_amplified() {
    const NONCE: u64 = 7;
    /// The annex that makes a request a pull, for a reader that holds no parts yet.
    const PULL_ANNEX: [u8; 5] = [1, 1, 0, 0, 0];

    let mut sim = cluster(LinkLimits::default());
    let incarnation = sim.host(0).running().incarnation();
    let hashes = vec![short_hash(cluster_id_hash("sim"), NONCE, "node-0", &incarnation)];
    let listed = vec![LogState { position: 0, version: 0, progress: None }];
    let have = Digest {
        scope: Scope::Hashes { nonce: NONCE, hashes },
        versions: Versions { hashes: Vec::new(), listed },
        ..Digest::default()
    };
    let gossip = Gossip { have: Some(have), wants: 60_000, ..Gossip::default() };

    // The response to the first pull contains the token.
    let mut reader = Puppet::new("reader", 1);
    for has_token in [false, true] {
        let mut pull = encode(&reader, NONCE, reader.token, gossip.clone());
        pull.extend(PULL_ANNEX);
        assert_eq!(is_amplified(&mut sim, &mut reader, 0, &pull), has_token);
    }
}

#[test]
fn a_spoofed_push_is_not_amplified() {
    // The long node id makes the node's requests much larger than the push.
    let mut sim = Sim::new(0);
    let host = sim.add_host(Sim::config(&text_of(250, 0)), &[]);
    sim.start(host);

    let mut relay = Puppet::member(&mut sim, "relay", &[]);
    let mut victim = Puppet::new("v", 2);
    let state = victim.own_log(&[("\0addrs", &victim.addr.to_string())]);
    relay.say(&mut sim, host, &relay.follow_up(vec![state]));
    assert!(sim.host(host).lists_live("v"));

    victim.version += 1;
    let push = victim.push(Vec::new());
    assert!(!is_amplified(&mut sim, &mut victim, host, &push));
}

#[test]
fn a_spoofed_request_does_not_redirect_the_traffic_of_a_member() {
    let mut sim = cluster(LinkLimits::default());
    let mut impostor = impostor_of(&sim, 1);
    sim.links.cut(1, 0);
    impostor.beat(&mut sim, 0);

    sim.tap = Some(Vec::new());
    sim.set(0, "key", "changed");
    sim.run_rounds(2);

    assert!(sim.tap.iter().flatten().all(|message| message.to != impostor.addr));
    assert_eq!(sim.host(1).get("node-0", "key"), Some("changed"));
}

#[test]
fn a_spoofed_request_does_not_change_the_generation_of_its_recipient() {
    for poses_as_duplicate in [false, true] {
        let mut sim = cluster(LinkLimits::default());
        let own = sim.host(0).running().incarnation();
        let incarnation = Incarnation { generation_id: own.generation_id + 1, ..own };
        let age = Duration::from_mins(1);
        let mut sender = if poses_as_duplicate {
            Puppet { incarnation, age, ..Puppet::new("node-0", 1) }
        } else {
            let report =
                SelfReport { incarnation, heartbeat: 1, age: Some(age), version: 1, proof: None };
            Puppet { about_you: Some(report), ..Puppet::new("peer", 1) }
        };

        sender.beat(&mut sim, 0);
        assert_eq!(sim.host(0).running().incarnation(), own);

        // The second request has a token.
        sender.beat(&mut sim, 0);
        assert!(sim.host(0).running().incarnation() > incarnation);
    }
}

#[test]
fn a_spoofed_heartbeat_does_not_change_the_generation_of_its_recipient() {
    let mut sim = cluster(LinkLimits::default());
    let own = sim.host(0).running().incarnation();
    let mut impostor = impostor_of(&sim, 1);
    // A node that is told of the largest possible heartbeat continues under a new generation.
    let push = impostor.push_heartbeats(&[Puppet::claim("node-0", own, 1 << 62, 0)]);

    impostor.say(&mut sim, 0, &push);
    assert_eq!(sim.host(0).running().incarnation(), own);

    impostor.verified = Some("node-1".into());
    impostor.say(&mut sim, 0, &push);
    assert!(sim.host(0).running().incarnation() > own);
}

/// A node announces its gossip interval in its log once a peer has a shorter one.
#[test]
fn a_spoofed_request_does_not_make_its_recipient_write() {
    let mut sim = cluster(LinkLimits::default());
    let mut sender = Puppet::new("peer", 1);
    let version = |sim: &Sim| sim.host(0).state_of("node-0").map(|state| state.max_version());

    // The response to the first request contains the token.
    for has_token in [false, true] {
        let before = version(&sim);
        let gossip = Gossip { wants: 60_000, ..Gossip::default() };
        let mut request = sender.message(7, sender.token, Content::Gossip(gossip));
        request.header.gossip_interval = Duration::from_millis(100);

        sender.say(&mut sim, 0, &request.encode());
        sim.run_rounds(1);
        assert_eq!(version(&sim) > before, has_token);
    }
}

/// The parts of a pushed stream (rule T8) are replies for which there was no request.
#[test]
fn an_unsolicited_reply_is_accepted_only_on_the_connection_of_a_member() {
    let is_accepted = |link, addr| {
        let mut sim = cluster(link);
        let mut sender = Puppet { addr, ..impostor_of(&sim, 1) };
        let give = vec![Puppet::new("owner", 2).own_log(&[("key", "value")])];
        let part = Gossip { is_reply: true, give, wants: 60_000, ..Gossip::default() };

        let message = encode(&sender, 1, 12_345, part);
        sender.say(&mut sim, 0, &message);
        sim.host(0).get("owner", "key").is_some()
    };

    assert!(is_accepted(Sim::CONNECTED, Sim::addr_of(1)));
    assert!(!is_accepted(Sim::CONNECTED, addr("192.0.2.1:7280")));
    assert!(!is_accepted(LinkLimits::default(), Sim::addr_of(1)));
}

#[test]
fn spoofed_requests_do_not_delay_the_detection_of_a_crash() {
    let mut sim = cluster(LinkLimits::default());
    let mut impostor = impostor_of(&sim, 1);
    sim.kill_process(1);

    for _ in 0..30 {
        let request = impostor.request(Vec::new());
        sim.inject(0, impostor.addr, &request);
        sim.run_for(sim.host(0).interval() / 10);
    }

    assert!(!sim.host(0).lists_live("node-1"));
}
