//! A long write enters a site once, whatever becomes of the node that fetches it (rule T2).

use std::ops::Range;
use std::time::Duration;

use chitchat_simulation::{Bottleneck, HostId, Sim, for_seeds, for_seeds_at_least, text_of};

use crate::networks::topologies::{expect_no_false_death, network, start};

const MS: Duration = Duration::from_millis(1);
const BYTES: usize = 1_000_000;

/// Two sites, 150 ms apart on a link that needs 0.8 s for the value. Node 0 writes in the first.
struct Sites {
    sim: Sim,
    far: Range<HostId>,
    writes: u64,
}

impl Sites {
    fn new(seed: u64, per_site: usize) -> Sites {
        let mut sim = network(seed, true);
        sim.links.sites.extend((0..2 * per_site).map(|host| (host, host / per_site)));
        sim.links.connect_sites(0, 1, 75 * MS, &Bottleneck::new(10_000, 300 * MS));
        start(&mut sim, 2 * per_site, |_| vec![0, per_site]);
        sim.run_rounds(20);
        Sites { sim, far: per_site..2 * per_site, writes: 0 }
    }

    fn write(&mut self) {
        self.writes += 1;
        self.sim.set(0, &self.writes.to_string(), &text_of(BYTES, self.writes));
    }

    /// Waits until the running nodes have the value. Returns the copies that crossed meanwhile.
    #[track_caller]
    fn expect_arrival(&mut self, rounds: u32, except: Option<HostId>) -> f64 {
        let carried = |sim: &Sim| sim.links.trunks[&(0, 1)].carried;
        let key = self.writes.to_string();
        let before = carried(&self.sim);
        self.sim.expect_within(rounds, "all have it", |sim| {
            sim.running().all(|(id, host)| Some(id) == except || host.get("node-0", &key).is_some())
        });
        (carried(&self.sim) - before) as f64 / BYTES as f64
    }

    /// The node of the second site that has received most of the value.
    fn fetcher(&self) -> HostId {
        let received = |host: &HostId| -> u64 {
            let transfers = self.sim.host(*host).running().transfers(self.sim.now());
            transfers.iter().map(|transfer| transfer.received_bytes).sum()
        };
        self.far.clone().max_by_key(received).filter(|host| received(host) > 0).expect("a fetcher")
    }
}

#[test]
fn a_write_enters_a_site_once_and_its_readers_say_what_they_wait_for() {
    for_seeds_at_least(2, 4, |seed| {
        let per_site = if seed % 2 == 0 { 20 } else { 8 };
        let mut sites = Sites::new(seed, per_site);
        // In a large cluster, a reader that has not met its fetcher reads from afar until its next round.
        let most_at_first = if per_site == 20 { 1.7 } else { 1.5 };
        for most in [most_at_first, 1.5] {
            sites.write();
            let copies = sites.expect_arrival(6, None);
            assert!((0.7..most).contains(&copies), "{copies} of {most}");
            sites.sim.run_rounds(4);
        }
        let counters = |host| sites.sim.host(host).running().counters();
        assert!(counters(0).pushes_offered > 0);
        assert!(sites.far.clone().any(|host| counters(host).waits_for_site > 0));
        expect_no_false_death(&sites.sim, seed);
    });
}

#[test]
fn a_slow_link_between_the_sites_does_not_multiply_the_fetchers() {
    let mut copies = 0.0;
    for seed in 0..3 {
        let mut sites = Sites::new(seed, 6);
        sites.sim.links.connect_sites(0, 1, 25 * MS, &Bottleneck::new(1_000, 1_000 * MS));
        sites.write();
        copies += sites.expect_arrival(900, None) / 3.0;
    }
    assert!(copies < 3.2, "{copies}");
}

#[test]
fn a_site_that_starts_later_shares_its_copy_and_a_restart_needs_none() {
    for_seeds(4, |seed| {
        let mut sites = Sites::new(seed, 8);
        sites.far.clone().for_each(|host| sites.sim.kill(host));
        sites.write();
        sites.sim.run_rounds(20);
        sites.far.clone().for_each(|host| sites.sim.start(host));
        let copies = sites.expect_arrival(10, None);
        assert!(copies < 2.0, "{copies} for the site");
        sites.sim.kill(15);
        sites.sim.start(15);
        let copies = sites.expect_arrival(4, None);
        assert!(copies < 0.5, "{copies} for a restart");
    });
}

#[test]
fn another_node_takes_over_from_a_fetcher_that_crashes_pauses_or_slows_down() {
    let troubles: [fn(&mut Sim, HostId); 4] = [
        Sim::kill_process,
        Sim::kill,
        |sim, host| sim.stop_for(host, 60_000 * MS),
        |sim, host| sim.links.downlinks.extend([(host, Bottleneck::new(256, 20 * MS))]),
    ];
    for_seeds(3, |seed| {
        for (index, trouble) in troubles.iter().enumerate() {
            let mut sites = Sites::new(seed, 8);
            sites.write();
            sites.sim.run_for(900 * MS);
            let fetcher = sites.fetcher();
            trouble(&mut sites.sim, fetcher);
            // The first fetcher has 4.2 s.
            let copies = sites.expect_arrival(14, Some(fetcher));
            assert!(copies < 2.5, "{copies} with trouble {index}");
        }
    });
}
