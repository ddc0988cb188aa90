//! Members with a valid certificate make false claims about others. No node may accept data that
//! its owner has not signed.

mod addresses;
mod bounds;
mod credentials;
mod fetches;
mod floods;
mod framing;
mod harness;
mod heads;
mod heartbeats;
mod joining;
mod pulls;
mod records;
mod reports;
mod states;

use std::cell::Cell;
use std::sync::Arc;

use chitchat_protocol::message::Content;
use chitchat_protocol::{LinkLimits, LogDelta, Notice};
use chitchat_simulation::{Captured, HostId, Puppet, Sim, SimCa, text_of};

const SEEDS: u64 = 5;

/// More nodes than can all be connected with each other.
const LIMITED_COUNT: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Network {
    Open,
    /// Twelve connections per node, as over QUIC and TCP.
    Limited,
    /// The same, and only hosts 0 and 1 can be dialled.
    BehindNat,
}

thread_local! {
    /// The network of the clusters that this test creates.
    static NETWORK: Cell<Network> = const { Cell::new(Network::Open) };
}

/// Runs these tests in the other networks too.
///
/// Those after `expensive:` use the other networks only in the full run.
macro_rules! in_all_networks {
    ($($test:ident),+ $(,)? $(; expensive: $($expensive:ident,)+)?) => {
        in_all_networks!(@ with_twelve_connections, Limited, $($test)+; $($($expensive)+)?);
        in_all_networks!(@ behind_nat, BehindNat, $($test)+; $($($expensive)+)?);
    };
    (@ $module:ident, $network:ident, $($test:ident)+; $($expensive:ident)*) => {
        mod $module {
            fn run(test: fn()) {
                crate::security::malicious::NETWORK.set(crate::security::malicious::Network::$network);
                test();
            }

            $(
                #[test]
                fn $test() {
                    run(super::$test);
                }
            )+
            $(
                #[test]
                fn $expensive() {
                    if !chitchat_simulation::skips_in_quick_run() {
                        run(super::$expensive);
                    }
                }
            )*
        }
    };
}
use in_all_networks;

/// Nodes with credentials, each with its own key.
fn cluster(seed: u64, count: usize) -> Sim {
    cluster_with(seed, count, Some(SimCa::new("ca")))
}

fn cluster_with(seed: u64, count: usize, ca: Option<Arc<SimCa>>) -> Sim {
    let mut sim = Sim::new(seed);
    sim.ca = ca;
    let network = NETWORK.get();
    let count = if network == Network::Open { count } else { count.max(LIMITED_COUNT) };
    let limit = (network != Network::Open).then_some(12);
    if network == Network::BehindNat {
        sim.links.connections.put_behind_nat(2..count);
    }
    for index in 0..count {
        let link = LinkLimits::default().with_max_peers(limit);
        let host = sim.add_host_with(Sim::config(&format!("node-{index}")), link, &[0]);
        sim.start(host);
        sim.set(host, "name", &format!("of {index}"));
    }
    sim.expect_within(8, "all see all", |sim| sim.all_see_all() && sim.all_equal());
    sim
}

/// Disconnects a host from all others.
fn isolate(sim: &mut Sim, host: HostId) {
    let others: Vec<HostId> = (0..sim.hosts().count()).filter(|other| *other != host).collect();
    sim.links.partition(&[host], &others);
}

/// A regular member, known to host 0.
fn mallory(sim: &mut Sim) -> Puppet {
    Puppet::member(sim, "mallory", &[("hers", "honest")])
}

/// A captured message in which node-2 pushes a write. After that, host 0 is disconnected from
/// node-2, so that the false claim arrives first.
fn overheard(sim: &mut Sim) -> LogDelta<'static> {
    sim.tap = Some(Vec::new());
    isolate(sim, 0);
    sim.set(2, "name", "of 2, changed");
    for _ in 0..100 {
        sim.run_for(sim.host(0).interval() / 10);
        for it in sim.tap.as_ref().into_iter().flatten() {
            let Content::Gossip(gossip) = it.message().content else { continue };
            let delta = gossip.give.into_iter().find(|it| it.node_id == "node-2");
            if let Some(delta) = delta.filter(|it| !it.entries.is_empty()) {
                sim.tap = None;
                return delta;
            }
        }
    }
    panic!("seed {}: node-2 pushes nothing", sim.seed());
}

/// A part of node-2's log with its real head and credential, which every member can request.
fn true_part(sim: &mut Sim, mallory: &mut Puppet) -> LogDelta<'static> {
    true_part_from(sim, mallory, 0)
}

/// The same from this host.
fn true_part_from(sim: &mut Sim, mallory: &mut Puppet, host: HostId) -> LogDelta<'static> {
    // Logs that share a message are cut into more parts.
    let others = sim.host(host).snapshot().nodes().filter(|node| node.id().node_id != "node-2");
    let others = others.filter(|_| NETWORK.get() != Network::Open);
    let claims = others
        .map(|node| Puppet::claim(&node.id().node_id, node.incarnation(), 0, node.max_version()));
    let request = mallory.request(claims.collect());
    let logs = logs_in(&mallory.say(sim, host, &request));
    let part = logs.into_iter().find(|it| it.node_id == "node-2").expect("it is known there");

    let is_offer = part.to == 0;
    if is_offer { pulls::first_part(sim, mallory, host, &part) } else { part }
}

/// Repeats what a liar does until this holds.
#[track_caller]
fn lie_until<T>(
    sim: &mut Sim,
    what: &str,
    holds: impl Fn(&Sim) -> bool,
    lies: impl IntoIterator<Item = T>,
    mut lie: impl FnMut(&mut Sim, T),
) {
    for it in lies {
        lie(sim, it);
        if holds(sim) {
            return;
        }
    }
    panic!("not so: {what}: {}", sim.describe());
}

/// The parts of logs in these messages.
fn logs_in(messages: &[Captured]) -> Vec<LogDelta<'static>> {
    let logs = messages.iter().flat_map(|it| match it.message().content {
        Content::Gossip(gossip) => gossip.give,
        Content::Rejected { .. } => Vec::new(),
    });
    logs.collect()
}

/// All nodes load the current revocation list.
fn reload(sim: &mut Sim) {
    let ca = Arc::clone(sim.ca.as_ref().expect("set above"));
    let running: Vec<usize> = sim.running().map(|(host, _)| host).collect();
    for host in running {
        let notary = ca.notary(sim.host(host).node_id());
        sim.with(host, |node, now| node.set_notary(notary, now));
    }
}

fn notices(sim: &Sim, host: usize, is: impl Fn(&Notice) -> bool) -> usize {
    sim.host(host).notices.iter().filter(|(_, notice)| is(notice)).count()
}

/// Checks that nothing false was accepted, that the real state arrives, and that no node is marked
/// dead.
fn expect_the_truth(sim: &mut Sim, what: &str) {
    sim.links.heal();
    sim.expect_within(10, what, |sim| {
        sim.host(0).get("node-2", "name") == Some("of 2, changed")
            && sim.host(0).get("node-2", "lie").is_none()
            && sim.host(0).lists_live("node-2")
    });
}
