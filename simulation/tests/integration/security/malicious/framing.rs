//! A member that makes honest nodes look like liars.

use chitchat_protocol::{LogDelta, Notice};
use chitchat_simulation::{Puppet, Sim, fixed_seeds};

use super::{SEEDS, cluster, in_all_networks, mallory, notices};

fn is_accusation(notice: &Notice) -> bool {
    matches!(notice, Notice::Liar { peer, .. } if **peer != *"mallory")
}

/// No node reports an honest node as a liar.
fn expect_no_accusation(sim: &Sim) {
    for (host, _) in sim.running() {
        assert_eq!(notices(sim, host, is_accusation), 0, "{}", sim.describe());
    }
}

/// Mallory's log with these keys, signed with its key of this number.
fn log_of(sim: &Sim, mallory: &Puppet, keys: &[(&str, &str)], number: u8) -> LogDelta<'static> {
    let mut delta = Puppet::delta("mallory", mallory.incarnation, mallory.heartbeat, 0, keys);
    let notary = sim.ca.as_ref().expect("set").another_notary("mallory", number);
    delta.sign("sim", &*notary).expect("it never fails");
    delta
}

/// A part of mallory's log with these keys, signed with its key of this number. That credential is
/// valid from version `since` on.
fn part(
    sim: &Sim,
    mallory: &Puppet,
    keys: &[(&str, &str)],
    (from, to): (u64, u64),
    since: u64,
    number: u8,
) -> LogDelta<'static> {
    let mut it = Puppet::delta("mallory", mallory.incarnation, mallory.heartbeat, 0, keys);
    it.head.credential_version = since;
    let notary = sim.ca.as_ref().expect("set").another_notary("mallory", number);
    it.sign("sim", &*notary).expect("it never fails");
    (it.from, it.to) = (from, to);
    it.entries.retain(|entry| from < entry.version && entry.version <= to);
    it
}

/// Hosts 0 and 1 know mallory by two credentials with the same version. Each passes on what it has
/// verified, and the others cannot verify it.
#[test]
fn two_credentials_of_one_version_accuse_nobody_who_passes_them_on() {
    for seed in fixed_seeds(SEEDS) {
        let mut sim = cluster(seed, 4);
        let mut mallory = mallory(&mut sim);
        let addr = mallory.addr.to_string();
        let mut keys = vec![("\0wire", "2-2"), ("\0addrs", &*addr), ("hers", "honest")];
        for _ in 0..10 {
            for (host, number) in [(0, 0), (1, 1)] {
                keys.push(("again", "1"));
                mallory.heartbeat += 1;
                let delta = log_of(&sim, &mallory, &keys, number);
                mallory.version = delta.head.version;
                let request = mallory.request(Vec::new());
                mallory.say(&mut sim, host, &request);
                let push = mallory.follow_up(vec![delta]);
                mallory.say(&mut sim, host, &push);
            }
            sim.run_rounds(1);
        }
        let unsigned = |host: usize| sim.host(host).running().counters().deltas_unsigned;
        assert!((0..4).map(unsigned).sum::<u64>() > 0, "seed {seed}: nobody has passed them on");
        expect_no_accusation(&sim);
        assert!(sim.false_deaths_since(sim.now()).is_empty());
    }
}

/// While host 0 fetches a state of mallory, mallory replaces the credential of that state by
/// another one with the same version. Host 0 must not pass on the state with the wrong credential.
#[test]
fn a_credential_that_is_replaced_during_a_fetch_accuses_nobody_who_passes_it_on() {
    for (seed, is_early) in fixed_seeds(SEEDS).flat_map(|seed| [(seed, false), (seed, true)]) {
        let mut sim = cluster(seed, 4);
        let mut mallory = mallory(&mut sim);
        let addr = mallory.addr.to_string();
        let mut keys = vec![("\0wire", "2-2"), ("\0addrs", &*addr), ("hers", "honest")];
        keys.extend([("a", "1"), ("b", "1"), ("c", "1")]);
        let (mut first, mut second) =
            (part(&sim, &mallory, &keys, (3, 4), 5, 1), part(&sim, &mallory, &keys, (4, 6), 5, 1));
        if is_early {
            // The first part comes last, and belongs to an earlier state with another credential.
            let (run, heartbeat) = (mallory.incarnation, mallory.heartbeat);
            let earlier = Puppet::delta("mallory", run, heartbeat, 0, &keys[..4]);
            (first, second) = (second, LogDelta { from: 3, ..mallory.signed(earlier) });
            second.entries.retain(|entry| entry.version > 3);
        }
        let later = [(6, 2), (7, 2), (8, 2), (5, 2)].map(|(since, number)| {
            keys.extend([("d", "1"), ("d", "1")]);
            part(&sim, &mallory, &keys, (3, 4), since, number)
        });
        let follow_up = mallory.follow_up(vec![first]);
        mallory.say(&mut sim, 0, &follow_up);
        let [others @ .., last] = later;
        for it in others {
            let push = mallory.push(vec![it]);
            mallory.say(&mut sim, 0, &push);
        }
        let last = mallory.push(vec![last]);
        if !is_early {
            mallory.say(&mut sim, 0, &last);
        }
        let request = mallory.request(Vec::new());
        mallory.say(&mut sim, 0, &request);
        let follow_up = mallory.follow_up(vec![second]);
        mallory.say(&mut sim, 0, &follow_up);
        if is_early {
            mallory.say(&mut sim, 0, &last);
        }
        let joiner = sim.add_host(Sim::config("joiner"), &[0]);
        sim.start(joiner);
        sim.run_rounds(5);
        expect_no_accusation(&sim);
    }
}

/// The same, after a push of an earlier state with a later credential. An honest owner has no such
/// states.
#[test]
fn a_credential_that_a_push_makes_obsolete_during_a_fetch_accuses_nobody_who_passes_it_on() {
    for seed in fixed_seeds(SEEDS) {
        let mut sim = cluster(seed, 4);
        let mut mallory = mallory(&mut sim);
        let addr = mallory.addr.to_string();
        let mut keys = vec![("\0wire", "2-2"), ("\0addrs", &*addr), ("hers", "honest")];
        keys.extend([("a", "1"), ("b", "1"), ("c", "1"), ("d", "1")]);
        let [first, last] =
            [(3, 4), (4, 6)].map(|range| part(&sim, &mallory, &keys[..6], range, 4, 1));
        let earlier = part(&sim, &mallory, &keys[..5], (3, 5), 5, 2);
        let replacement = part(&sim, &mallory, &keys, (6, 7), 4, 3);
        let follow_up = mallory.follow_up(vec![first]);
        mallory.say(&mut sim, 0, &follow_up);
        for it in [earlier, replacement] {
            let push = mallory.push(vec![it]);
            mallory.say(&mut sim, 0, &push);
        }
        mallory.beat(&mut sim, 0);
        let follow_up = mallory.follow_up(vec![last]);
        mallory.say(&mut sim, 0, &follow_up);
        let joiner = sim.add_host(Sim::config("joiner"), &[0]);
        sim.start(joiner);
        sim.run_rounds(5);
        expect_no_accusation(&sim);
    }
}

in_all_networks!(
    two_credentials_of_one_version_accuse_nobody_who_passes_them_on,
    a_credential_that_is_replaced_during_a_fetch_accuses_nobody_who_passes_it_on,
    a_credential_that_a_push_makes_obsolete_during_a_fetch_accuses_nobody_who_passes_it_on,
);
