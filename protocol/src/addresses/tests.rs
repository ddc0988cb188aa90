//! Tests of address discovery, on a host with a public interface and a VPN.

mod unsuitable;

use rand::SeedableRng;
use rand::rngs::StdRng;

use super::*;
use crate::digest::MemberHasher;
use crate::id::Incarnation;
use crate::liveness::Lag;
use crate::liveness::Liveness;
use crate::members::Contact;
use crate::path::Path;
use crate::salt::salted;

const PUBLIC_SEED: &str = "192.0.2.9:7280";
const VPN_SEED: &str = "100.64.0.9:7280";

fn addr(text: &str) -> SocketAddr {
    text.parse().unwrap()
}

fn host_addr(ip: &str, interface: u64) -> HostAddr {
    HostAddr { interface, ..HostAddr::new(ip.parse().unwrap(), false) }
}

/// A host with a public interface, on which it also holds a floating address, and a VPN.
#[derive(Debug)]
struct Host;

impl Host {
    fn addrs() -> [HostAddr; 3] {
        [host_addr("192.0.2.1", 1), host_addr("192.0.2.100", 1), host_addr("100.64.0.1", 2)]
    }
}

impl Routes for Host {
    fn source_for(&self, peer: SocketAddr) -> Option<HostAddr> {
        let [public, _, vpn] = Host::addrs();
        Some(if network::is_private(peer.ip()) { vpn } else { public })
    }
}

#[derive(Debug)]
struct SingleRoute(HostAddr);

impl Routes for SingleRoute {
    fn source_for(&self, _: SocketAddr) -> Option<HostAddr> {
        Some(self.0)
    }
}

/// The [`Addresses`] under test, and its inputs.
struct Fixture {
    addresses: Addresses,
    seeds: Vec<SocketAddr>,
    members: Members,
    now: Timestamp,
}

impl Fixture {
    fn without_routes() -> Fixture {
        let mut config = Config::new("cluster", "node");
        config.bound_addrs = vec![addr("0.0.0.0:7280")];
        Fixture {
            addresses: Addresses::new(&config),
            seeds: vec![addr(PUBLIC_SEED)],
            members: Members::new(MemberHasher::new(0, u64::MAX)),
            now: Timestamp::from_millis(0),
        }
    }

    fn new() -> Fixture {
        let mut fixture = Fixture::without_routes();
        fixture.addresses.set_routes(Arc::new(Host));
        fixture.addresses.set_host_addrs(&Host::addrs(), &fixture.seeds);
        fixture
    }

    /// Returns a node whose seed has moved from the public network to the VPN.
    fn moved() -> Fixture {
        let mut fixture = Fixture::new();
        fixture.reply(PUBLIC_SEED, "192.0.2.1:7280");
        fixture.seeds = vec![addr(VPN_SEED)];
        fixture.pass_interval();
        fixture.reply(VPN_SEED, "100.64.0.1:7280");
        fixture
    }

    /// Records a reply whose sender observed this node at `seen`; returns the advertised addresses.
    fn reply(&mut self, from: &str, seen: &str) -> Vec<SocketAddr> {
        let reply = Reply {
            peer: from,
            from: addr(from),
            sent_to: None,
            seen: addr(seen),
            has_temporary_port: false,
            sees_foreign_seed: false,
            sees_looping_seed: false,
        };
        let inputs = AddressInputs { seeds: &self.seeds, members: &self.members, now: self.now };
        self.addresses.record_reply(reply, inputs);
        self.addresses.advertised().to_vec()
    }

    /// Records a member's message, and returns the address of the path that is then in use.
    fn message(&mut self, contact: &mut Contact, from: &str) -> SocketAddr {
        self.addresses.record_path(contact, Path { remote: addr(from), handle: 0 }, self.now);
        contact.path.unwrap().remote
    }

    fn add_member(&mut self, at: &str) {
        let liveness = Liveness::new(&Config::new("cluster", "node"), self.now);
        let incarnation = Incarnation { generation_id: 1, boot: 1 };
        let mut member = liveness.new_member(incarnation, 1, Duration::ZERO, self.now);
        member.contact.set_addrs(vec![addr(at)]);
        self.members.insert(at.into(), member);
    }

    /// Advances the time by one interval, and returns the addresses that are due for a test.
    fn pass_interval(&mut self) -> Vec<SocketAddr> {
        self.now = self.now + self.addresses.interval;
        let inputs = AddressInputs { seeds: &self.seeds, members: &self.members, now: self.now };
        self.addresses.review(inputs);
        self.addresses
            .take_tests(inputs, &mut StdRng::seed_from_u64(salted(1)))
            .into_iter()
            .collect()
    }
}

fn member_at(addrs: &[&str]) -> Contact {
    let mut contact = Contact::default();
    contact.set_addrs(addrs.iter().copied().map(addr).collect());
    contact
}

#[test]
fn peers_overrule_the_route_only_with_an_address_that_the_host_lacks() {
    for (seen, advertised) in [
        ("192.0.2.1:7280", "192.0.2.1:7280"),
        ("192.0.2.1:40000", "192.0.2.1:7280"),
        ("192.0.2.100:7280", "192.0.2.1:7280"),
        ("100.64.0.1:7280", "192.0.2.1:7280"),
        ("127.0.0.6:7280", "192.0.2.1:7280"),
        ("203.0.113.5:40000", "203.0.113.5:40000"),
    ] {
        assert_eq!(Fixture::new().reply(PUBLIC_SEED, seen), [addr(advertised)], "{seen}");
    }
}

#[test]
fn the_address_of_a_proxy_in_front_of_the_peer_is_not_advertised() {
    assert_eq!(Fixture::new().reply(PUBLIC_SEED, PUBLIC_SEED), [addr("192.0.2.1:7280")]);
    assert_eq!(Fixture::without_routes().reply(PUBLIC_SEED, PUBLIC_SEED), []);
}

#[test]
fn a_load_balancer_on_another_port_is_not_advertised_but_a_gateway_is() {
    for (source, seed, from, seen, advertised) in [
        // This node has dialled the balancer, or the peer has.
        ("10.0.1.2", "10.0.9.2:80", "10.0.9.2:80", "10.0.9.2:7280", "10.0.1.2:7280"),
        ("10.0.1.2", "10.0.9.2:80", "10.0.9.2:7280", "10.0.9.2:80", "10.0.1.2:7280"),
        ("192.0.2.1", PUBLIC_SEED, PUBLIC_SEED, "192.0.2.9:40000", "192.0.2.1:7280"),
        // Two nodes behind the same NAT differ in their ports.
        ("10.0.1.2", PUBLIC_SEED, PUBLIC_SEED, "192.0.2.9:7281", "192.0.2.9:7281"),
        // This node is a seed behind NAT: a cloud machine, or a container with a published port.
        ("10.0.1.2", PUBLIC_SEED, "192.0.2.8:7280", PUBLIC_SEED, PUBLIC_SEED),
        ("172.17.0.2", "10.0.1.2:7280", "10.0.2.2:7280", "10.0.1.2:7280", "10.0.1.2:7280"),
    ] {
        let source = host_addr(source, 1);
        let mut fixture = Fixture { seeds: vec![addr(seed)], ..Fixture::without_routes() };
        fixture.addresses.set_routes(Arc::new(SingleRoute(source)));
        fixture.addresses.set_host_addrs(&[source], &fixture.seeds);

        assert_eq!(fixture.reply(from, seen), [addr(advertised)], "{from} sees {seen}");
    }
}

#[test]
fn a_proxy_that_connects_over_another_family_does_not_hide_the_route() {
    assert_eq!(Fixture::new().reply(PUBLIC_SEED, "[::1]:7280"), [addr("192.0.2.1:7280")]);
}

#[test]
fn a_translator_between_the_families_does_not_hide_the_route() {
    let both = ["0.0.0.0:7280", "[::]:7280"];
    for (bound, source, seed, seen) in [
        (&both[..], "2001:db8::1", "[64:ff9b::c000:209]:7280", "203.0.113.5:40000"),
        (&both[1..], "2001:db8::1", "[64:ff9b::c000:209]:7280", "203.0.113.5:40000"),
        (&both[..], "192.0.2.1", PUBLIC_SEED, "[64:ff9b::c000:201]:40000"),
    ] {
        let source = host_addr(source, 1);
        let mut config = Config::new("cluster", "node");
        config.bound_addrs = bound.iter().copied().map(addr).collect();
        let mut fixture = Fixture {
            addresses: Addresses::new(&config),
            seeds: vec![addr(seed)],
            ..Fixture::without_routes()
        };
        fixture.addresses.set_routes(Arc::new(SingleRoute(source)));
        fixture.addresses.set_host_addrs(&[source], &fixture.seeds);

        assert_eq!(fixture.reply(seed, seen), [SocketAddr::new(source.ip, 7280)], "{bound:?}");
    }
}

#[test]
fn a_host_with_464xlat_uses_its_ipv6_interface_and_never_suggests_its_translator() {
    /// A host with a separate interface for each family.
    #[derive(Debug)]
    struct TwoRoutes([HostAddr; 2]);

    impl Routes for TwoRoutes {
        fn source_for(&self, peer: SocketAddr) -> Option<HostAddr> {
            self.0.into_iter().find(|host| host.ip.is_ipv4() == peer.is_ipv4())
        }
    }

    for (ipv4, has_translator) in [("192.0.0.1", true), ("192.0.0.7", true), ("192.0.0.8", false)] {
        let host = [host_addr(ipv4, 1), host_addr("2001:db8::1", 2)];
        let mut config = Config::new("cluster", "node");
        config.bound_addrs = vec![addr("0.0.0.0:7280"), addr("[::]:7280")];
        let mut fixture = Fixture {
            addresses: Addresses::new(&config),
            seeds: vec![addr(VPN_SEED)],
            ..Fixture::without_routes()
        };
        fixture.addresses.set_routes(Arc::new(TwoRoutes(host)));
        fixture.addresses.set_host_addrs(&host, &fixture.seeds);

        fixture.reply(VPN_SEED, "10.9.9.9:40000");
        fixture.pass_interval();
        let ipv6 = "[2001:db8::1]:7280";
        assert_eq!(fixture.addresses.candidates().contains(&addr(ipv6)), has_translator, "{ipv4}");
        let advertised = fixture.reply("[2001:db8::2]:7280", ipv6);
        assert_eq!(advertised.contains(&addr(ipv6)), has_translator, "{ipv4}");

        let lag = Lag::new(fixture.addresses.interval, fixture.now);
        let status = fixture.addresses.family_status(IpFamily::V4, &lag, fixture.now).unwrap();
        assert_eq!(status.host_ip.is_none(), has_translator, "{ipv4}");
        assert_eq!(status.masqueraded_as.is_none(), has_translator, "{ipv4}");
    }
}

#[test]
fn without_routes_peers_decide_but_no_other_host_makes_a_node_advertise_loopback() {
    let mut fixture = Fixture::without_routes();
    assert_eq!(fixture.reply(PUBLIC_SEED, "127.0.0.6:7280"), []);
    assert_eq!(fixture.reply(PUBLIC_SEED, "192.0.2.100:7280"), [addr("192.0.2.100:7280")]);
}

#[test]
fn loopback_is_advertised_only_until_another_host_replies() {
    let mut fixture = Fixture::new();
    let reply_locally = |fixture: &mut Fixture| fixture.reply("127.0.0.1:7281", "127.0.0.1:7280");
    assert_eq!(reply_locally(&mut fixture), [addr("127.0.0.1:7280")]);

    fixture.reply(PUBLIC_SEED, "192.0.2.1:7280");
    // Not even if the host loses its addresses.
    fixture.addresses.set_host_addrs(&[], &fixture.seeds);
    fixture.pass_interval();
    assert_eq!(reply_locally(&mut fixture), [addr("192.0.2.1:7280")]);
}

#[test]
fn replies_over_the_former_network_do_not_move_a_node_back() {
    let mut fixture = Fixture::moved();
    for peer in ["192.0.2.2:7280", "192.0.2.3:7280"] {
        assert_eq!(fixture.reply(peer, "192.0.2.1:7280"), [addr("100.64.0.1:7280")]);
    }
}

#[test]
fn a_detour_stays_until_the_member_answers_on_the_network_and_then_does_not_return() {
    let public = "192.0.2.2:7280";
    let vpn = "100.64.0.2:7280";
    let mut fixture = Fixture::moved();
    let mut member = member_at(&[vpn]);

    let mut tested_in = Vec::new();
    for interval in 0..100 {
        assert_eq!(fixture.message(&mut member, public), addr(public));
        match fixture.pass_interval()[..] {
            [] => {}
            [tested] if tested == addr(vpn) => tested_in.push(interval),
            ref others => panic!("{others:?}"),
        }
    }
    assert_eq!(tested_in, [0, 2, 6, 14, 30, 62, 94]);
    assert!(fixture.addresses.avoids_detour(&member, addr(vpn)));

    assert_eq!(fixture.message(&mut member, vpn), addr(vpn));
    assert_eq!(fixture.message(&mut member, public), addr(vpn));
    assert!(!fixture.addresses.avoids_detour(&member, addr(vpn)));
}

#[test]
fn a_member_without_an_address_on_the_network_keeps_its_path_and_is_not_tested() {
    let mut fixture = Fixture::moved();
    let mut member = member_at(&["192.0.2.2:7280"]);
    assert_eq!(fixture.message(&mut member, "203.0.113.2:9"), addr("203.0.113.2:9"));
    assert_eq!(fixture.pass_interval(), []);
}

#[test]
fn a_node_that_advertises_loopback_asks_a_member_on_another_host() {
    let mut fixture = Fixture::new();
    fixture.add_member("127.0.0.1:7281");
    fixture.reply("127.0.0.1:7281", "127.0.0.1:7280");
    assert_eq!(fixture.pass_interval(), [], "a cluster on loopback stays there");

    let remote = "192.0.2.2:7280";
    fixture.add_member(remote);
    assert_eq!(fixture.pass_interval(), [addr(remote)]);
    let repeated = (0..100).flat_map(|_| fixture.pass_interval()).count();
    assert!((3..10).contains(&repeated), "{repeated}");

    assert_eq!(fixture.reply(remote, "192.0.2.1:7280"), [addr("192.0.2.1:7280")]);
    assert_eq!((0..100).flat_map(|_| fixture.pass_interval()).count(), 0);
}

#[test]
fn a_source_that_is_rewritten_within_a_private_network_is_reported_with_its_remedy() {
    for (from, is_reported) in [(VPN_SEED, true), (PUBLIC_SEED, false)] {
        let mut fixture = Fixture::new();
        let reply = Reply {
            peer: "seed",
            from: addr(from),
            sent_to: None,
            seen: addr("10.9.9.9:7280"),
            has_temporary_port: false,
            sees_foreign_seed: false,
            sees_looping_seed: false,
        };

        let inputs =
            AddressInputs { seeds: &fixture.seeds, members: &fixture.members, now: fixture.now };
        let reason = fixture.addresses.record_reply(reply, inputs).unwrap();
        assert_eq!(reason.contains("set `listen` to 100.64.0.1"), is_reported, "{reason}");

        let lag = Lag::new(fixture.addresses.interval, fixture.now);
        let status =
            serde_json::to_value(fixture.addresses.family_status(IpFamily::V4, &lag, fixture.now))
                .unwrap();
        assert_eq!(status["masqueraded_as"] == "10.9.9.9:7280", is_reported);
    }
}
