//! A node that stops during a transfer does not hold up the others (rules T2, T3 and T5).

use std::time::Duration;

use chitchat_simulation::{Bottleneck, HostId, Sim, for_seeds, salted, text_of};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::networks::topologies::{network, start};

const MS: Duration = Duration::from_millis(1);
const LEN: usize = 400_000;

/// A link that carries one copy of the value in 0.8 s.
fn slow_link() -> Bottleneck {
    Bottleneck::new(4_000, 50 * MS)
}

/// The part that the stopping node plays in the transfer of a write of host 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    /// The reader that is furthest ahead.
    Reader,
    /// The same, but the readers are new nodes.
    Joiner,
    /// A node that has the write, and is sending it to another.
    Relay,
    /// The node that pulls the write into the second site.
    Fetcher,
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    ProcessCrash,
    HostCrash,
    Pause,
    Leave,
}

impl Role {
    /// Returns a cluster in which the transfer has just begun.
    fn begin(self, seed: u64, is_multiplexed: bool) -> Sim {
        let mut sim = network(seed, true);
        sim.links.is_multiplexed = is_multiplexed;
        let count = match self {
            Role::Reader => 5,
            Role::Joiner => 1,
            Role::Relay => 12,
            Role::Fetcher => 8,
        };
        if self == Role::Fetcher {
            sim.links.sites.extend((0..count).map(|host| (host, host / 4)));
            sim.links.connect_sites(0, 1, 25 * MS, &slow_link());
        }
        start(&mut sim, count, |_| vec![0]);
        sim.run_rounds(20);

        match self {
            Role::Reader | Role::Joiner => sim.links.uplinks.extend([(0, slow_link())]),
            Role::Relay => sim.links.downlinks.extend((1..count).map(|host| (host, slow_link()))),
            Role::Fetcher => {}
        }
        sim.set(0, "key", &text_of(LEN, seed));

        if self == Role::Joiner {
            for host in 1..4 {
                sim.add_host_with(Sim::config(&format!("node-{host}")), Sim::CONNECTED, &[0]);
                sim.start(host);
            }
        }
        sim
    }

    /// Returns the node that has this role in a transfer of which `bytes` have arrived.
    fn find(self, sim: &Sim, bytes: u64) -> Option<HostId> {
        sim.running().find_map(|(reader, host)| {
            let transfers = host.running().transfers(sim.now());
            let transfer = transfers.iter().find(|transfer| transfer.received_bytes >= bytes)?;
            let source =
                sim.hosts().position(|host| Some(host.node_id()) == transfer.source.as_deref())?;

            match self {
                Role::Reader | Role::Joiner => Some(reader),
                Role::Relay => (source != 0).then_some(source),
                Role::Fetcher => (sim.links.sites[&reader] == 1).then_some(reader),
            }
        })
    }
}

impl Fault {
    fn inject(self, sim: &mut Sim, host: HostId) {
        match self {
            Fault::ProcessCrash => sim.kill_process(host),
            Fault::HostCrash => sim.kill(host),
            Fault::Pause => sim.stop_for(host, 60_000 * MS),
            Fault::Leave => {
                sim.with(host, |node, now| node.leave(now));
                let has_left = |sim: &Sim| sim.host(host).running().leave_outcome().is_some();
                sim.expect_within(10, "the leave", has_left);
                sim.kill_process(host);
            }
        }
    }
}

/// Stops a node at a random point, and expects the others to finish within `bound` of that.
fn check(role: Role, bound: Duration) {
    for_seeds(20, |seed| {
        let mut rng = StdRng::seed_from_u64(salted(seed));
        for fault in [Fault::ProcessCrash, Fault::HostCrash, Fault::Pause, Fault::Leave] {
            let mut sim = role.begin(seed, rng.random());
            let bytes = rng.random_range(1..LEN as u64 * 3 / 4);
            sim.expect_within(20, "the transfer", |sim| role.find(sim, bytes).is_some());

            let stopped = role.find(&sim, bytes).unwrap();
            fault.inject(&mut sim, stopped);
            let taken = sim.run_until(4 * bound, |sim| {
                sim.running().all(|(id, host)| id == stopped || host.get("node-0", "key").is_some())
            });
            assert!(taken.is_some_and(|taken| taken <= bound), "{fault:?} at {bytes}: {taken:?}");
        }
    });
}

#[test]
fn readers_do_not_wait_for_a_leader_that_has_stopped() {
    check(Role::Reader, 5_000 * MS);
}

#[test]
fn joiners_do_not_wait_for_one_that_has_stopped() {
    check(Role::Joiner, 5_000 * MS);
}

#[test]
fn the_readers_of_a_relay_that_has_stopped_find_another_source() {
    check(Role::Relay, 6_000 * MS);
}

#[test]
fn a_site_replaces_a_fetcher_that_has_stopped() {
    check(Role::Fetcher, 5_000 * MS);
}
