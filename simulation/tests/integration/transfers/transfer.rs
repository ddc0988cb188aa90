//! Transfers of state: fairness, large values, short messages, packet trains and budgets.

use std::assert_matches;
use std::time::Duration;

use chitchat_protocol::{Limits, LinkLimits, WriteError};
use chitchat_simulation::{HostId, Sim, SimCa, quick_or_full, skips_in_quick_run, text_of};

const STREAM: LinkLimits = LinkLimits::new(65_507, 16 << 20);

#[test]
fn a_quiet_node_does_not_wait_behind_a_backlog_of_megabytes() {
    // A disconnected replica misses up to 10 MB from one node, and one key from another.
    let last = quick_or_full(4_000, 20_000) - 1;
    for link in [LinkLimits::default(), LinkLimits::new(1_400, 1_400)] {
        let mut sim = Sim::cluster_with(1, 4, link, |_| {});
        sim.checker = None;
        sim.run_rounds(10);
        sim.links.partition(&[3], &[0, 1, 2]);
        for number in 0..=last {
            sim.with(0, |node, now| node.set(&format!("{number}"), &text_of(500, number), now))
                .expect("a valid write");
        }
        sim.run_for(Duration::from_secs(20));
        assert!(sim.all_have([1, 2], "node-0", &last.to_string(), Some(&text_of(500, last))));
        sim.set(2, "quiet", "word");
        sim.run_rounds(4);
        sim.links.heal();
        let taken = sim.expect_within(3, "the quiet word", |sim| {
            sim.all_have([3], "node-2", "quiet", Some("word"))
        });
        assert!(taken <= sim.host(0).interval() * 3);
        sim.expect_within(60, "the backlog", |sim| {
            sim.all_have([3], "node-0", &last.to_string(), Some(&text_of(500, last)))
        });
    }
}

#[test]
fn a_joiner_takes_a_large_state_at_network_speed_and_not_at_a_few_messages_a_round() {
    // Rule P4: up to 10 MB in messages of 1,400 bytes, over a link with 1 ms delay.
    let link = LinkLimits::new(1_400, 1_400);
    let mut sim = Sim::cluster_with(2, 3, link, |_| {});
    sim.checker = None;
    for number in 0..quick_or_full(4_000, 20_000) {
        sim.with(0, |node, now| node.set(&format!("{number}"), &text_of(500, number), now))
            .expect("a valid write");
    }
    sim.run_for(Duration::from_secs(20));
    let joiner = sim.add_host_with(Sim::config("joiner"), link, &[0]);
    sim.start(joiner);
    sim.expect_within(10, "all of it", |sim| {
        let own = sim.host(0).snapshot().self_state().expect("own").max_version();
        sim.host(joiner).state_of("node-0").is_some_and(|state| state.max_version() == own)
    });
}

#[test]
fn a_large_state_arrives_over_a_lossy_link_that_reorders() {
    let link = LinkLimits::new(1_400, 1_400);
    let mut sim = Sim::cluster_with(3, 3, link, |_| {});
    sim.checker = None;
    for number in 0..4_000 {
        sim.with(0, |node, now| node.set(&format!("{number}"), &text_of(500, number), now))
            .expect("a valid write");
    }
    sim.links.loss = 0.2;
    sim.links.duplication = 0.1;
    sim.links.delay = Duration::from_millis(5)..Duration::from_millis(60);
    // All nodes must fetch everything from the owner, because incomplete copies are not forwarded.
    sim.expect_within(100, "two megabytes", |sim| {
        let own = sim.host(0).snapshot().self_state().expect("own").max_version();
        (1..3).all(|host| {
            sim.host(host).state_of("node-0").is_some_and(|state| state.max_version() == own)
        })
    });
}

#[test]
fn no_message_exceeds_the_link_whatever_its_size() {
    // Many message sizes, entries of all sizes, deletions and pruning.
    for (number, preferred) in (1_024..1_500).step_by(17).chain([4_000, 9_000, 65_507]).enumerate()
    {
        let link = LinkLimits::new(preferred, preferred);
        let mut sim = Sim::cluster_with(number as u64, 3, link, |config| {
            config.marked_for_deletion_grace_period = Duration::from_secs(2);
            config.node_id = format!("{}{}", config.node_id, "i".repeat(number)).as_str().into();
        });
        for key in 0..60 {
            let len = (key * 37) % (preferred - 700);
            sim.set(0, &format!("key-{key}"), &text_of(len, key as u64));
        }
        sim.run_rounds(6);
        sim.links.partition(&[2], &[0, 1]);
        for key in 0..30 {
            sim.delete(0, &format!("key-{}", key * 2));
        }
        sim.run_for(Duration::from_secs(10));
        sim.links.heal();
        sim.expect_within(20, "all agree", |sim| sim.all_see_all() && sim.all_equal());
        // The simulation checks that no message exceeds the maximum.
        assert!(sim.traffic.longest <= preferred);
    }
}

#[test]
fn only_a_message_with_a_single_entry_exceeds_the_preferred_length() {
    // Rule P4.
    let mut sim = Sim::cluster(4, 4);
    sim.tap = Some(Vec::new());
    for key in 0..80 {
        sim.set(0, &format!("key-{key}"), &text_of(40 * key, key as u64));
    }
    sim.expect_within(10, "all agree", Sim::all_equal);
    // Gossip carries this one whole, and the others were cut into pieces.
    sim.set(0, "short", &text_of(3_000, 1));
    sim.expect_within(10, "all agree", Sim::all_equal);
    let mut longer = 0;
    for captured in sim.tap.take().expect("a tap") {
        if captured.bytes.len() <= 1_400 {
            continue;
        }
        use chitchat_protocol::message::Content;
        let message = captured.message();
        let Content::Gossip(gossip) = &message.content else { panic!("{message:?}") };
        let entries: usize = gossip.give.iter().map(|delta| delta.entries.len()).sum();
        assert_eq!(entries, 1, "{} bytes", captured.bytes.len());
        longer += 1;
    }
    assert!(longer > 0);
}

#[test]
fn links_with_different_limits_interoperate() {
    // A cluster with a limit of 1,200 bytes, a default link, and a stream.
    let links = [LinkLimits::new(1_200, 1_200), LinkLimits::default(), STREAM];
    let mut sim = Sim::new(5);
    for index in 0..30 {
        let config = Sim::config(&format!("node-{index}"));
        let host = sim.add_host_with(config, links[index % 3], &[0, 1, 2]);
        sim.start(host);
        for key in 0..20 {
            sim.set(host, &format!("key-{key}"), &text_of(300, key));
        }
    }
    sim.expect_within(10, "all agree", |sim| sim.all_see_all() && sim.all_equal());
}

#[test]
fn a_value_that_the_link_cannot_carry_is_rejected_at_the_call() {
    // 70 KB over UDP. Nothing may change, and nobody may be delayed.
    let mut sim = Sim::cluster(6, 3);
    sim.set(0, "before", "it");
    let version = |sim: &Sim| sim.host(0).snapshot().self_state().expect("own").max_version();
    let before = version(&sim);
    let rejected = sim.with(0, |node, now| node.set("large", &text_of(70_000, 1), now));
    assert_matches!(rejected, Err(WriteError::ValueTooLong { .. }));
    assert_eq!(version(&sim), before);
    // The largest accepted value arrives.
    let Err(WriteError::ValueTooLong { limit, .. }) = rejected else { return };
    sim.set(0, "largest", &text_of(limit - "largest".len(), 2));
    sim.set(0, "after", "it");
    sim.expect_within(6, "all agree", |sim| sim.all_see_all() && sim.all_equal());
    assert!(sim.all_have(1..3, "node-0", "after", Some("it")));
}

#[test]
fn a_value_of_a_mebibyte_passes_over_a_stream() {
    let mut sim = Sim::cluster_with(7, 4, STREAM, |_| {});
    let value = text_of(1 << 20, 1);
    sim.set(0, "large", &value);
    sim.set(1, "small", "word");
    sim.expect_within(6, "all have it", |sim| {
        sim.all_have(0..4, "node-0", "large", Some(&value))
            && sim.all_have(0..4, "node-1", "small", Some("word"))
    });
}

#[test]
fn a_value_longer_than_the_messages_of_a_relay_passes_and_holds_up_nobody_else() {
    // Node-0 and node-3 have streams, but the only relay between them is limited to 1,400 bytes.
    let mut sim = Sim::new(8);
    for (index, link) in [STREAM, LinkLimits::new(1_400, 1_400), STREAM, STREAM].iter().enumerate()
    {
        let host = sim.add_host_with(Sim::config(&format!("node-{index}")), *link, &[1]);
        sim.start(host);
    }
    sim.links.partition(&[0, 2], &[3]);
    sim.run_rounds(6);
    sim.set(0, "a-large", &text_of(50_000, 1));
    sim.set(0, "b-small", "behind the large one");
    sim.run_rounds(4);
    sim.set(2, "other", "owner");
    sim.set(1, "relay", "itself");
    sim.expect_within(6, "the other owners pass", |sim| {
        sim.all_have([3], "node-2", "other", Some("owner"))
            && sim.all_have([3], "node-1", "relay", Some("itself"))
    });
    assert!(sim.host(3).get("node-0", "a-large").is_some(), "it passes in pieces");
    assert!(sim.host(3).lists_live("node-0"), "its heartbeat passes");
    sim.links.heal();
    sim.expect_within(8, "without the detour all arrives", |sim| {
        sim.all_see_all() && sim.all_equal()
    });
}

/// Three nodes, and one that has just started with lower limits.
fn beside_a_small_node(lower: impl FnOnce(&mut Limits)) -> (Sim, HostId) {
    let mut sim = Sim::cluster(9, 3);
    sim.checker = None;
    let mut config = Sim::config("small");
    lower(&mut config.limits);
    let small = sim.add_host(config, &[0]);
    sim.start(small);
    (sim, small)
}

#[test]
fn one_owner_at_its_size_limit_holds_up_nobody_else() {
    // Limits per owner: a replica with a small limit freezes the owner, reports that, and
    // continues.
    let (mut sim, small) = beside_a_small_node(|limits| limits.max_bytes_per_node = 20_000);
    sim.run_rounds(4);
    for number in 0..200 {
        sim.set(0, &format!("key-{number}"), &text_of(500, number));
    }
    sim.set(1, "other", "owner");
    sim.expect_within(6, "the other owner passes", |sim| {
        sim.all_have([small], "node-1", "other", Some("owner"))
    });
    sim.run_rounds(20);
    let frozen = sim.host(small).notices.iter().any(|(_, notice)| {
        matches!(notice, chitchat_protocol::Notice::OwnerFrozen { id } if &*id.node_id == "node-0")
    });
    assert!(frozen, "{:?}", sim.host(small).notices);
    let kept: usize = sim.host(small).state_of("node-0").map_or(0, |state| {
        state.key_values().map(|(key, value)| key.len() + value.len() + 64).sum()
    });
    // A copy may have twice the owner's limit, because it can contain both old and new entries
    // during an update.
    assert!(kept <= 40_000, "{kept}");
    assert!(sim.all_see_all());
    // A frozen owner is not sent repeatedly, so an idle cluster has little traffic.
    sim.traffic = Default::default();
    sim.run_rounds(20);
    let per_round = sim.traffic.bytes / 20;
    assert!(per_round < 40_000, "{per_round} bytes per round");
}

/// QUIC and TCP carry messages of 4 MiB.
#[test]
fn a_value_that_no_peer_would_decode_is_rejected_with_the_limit() {
    let mut sim = Sim::cluster_with(11, 3, LinkLimits::new(65_536, 4 << 20), |config| {
        config.limits.max_decompressed_len = 65_536;
    });
    sim.run_rounds(5);
    let rejected = sim.with(0, |node, now| node.set("large", &text_of(100_000, 1), now));
    let Err(WriteError::ValueTooLong { limit, .. }) = rejected else { panic!("{rejected:?}") };
    let longest = text_of(limit - "large".len(), 1);
    sim.set(0, "large", &longest);
    sim.expect_within(4, "it arrives", |sim| sim.all_have(0..3, "node-0", "large", Some(&longest)));
}

/// A peer that was away for a while lacks both.
#[test]
fn the_longest_value_arrives_together_with_a_new_credential() {
    let mut sim = Sim::new(12);
    // Real credentials have a few kilobytes.
    let ca = SimCa::new(&"a long name ".repeat(300));
    sim.ca = Some(ca.clone());
    for index in 0..3 {
        let link = LinkLimits::new(65_536, 200_000);
        let host = sim.add_host_with(Sim::config(&format!("node-{index}")), link, &[0]);
        sim.start(host);
    }
    sim.expect_within(8, "all see all", |sim| sim.all_see_all() && sim.all_equal());
    sim.links.partition(&[0], &[1, 2]);
    sim.with(0, |node, now| node.set_notary(ca.notary("node-0"), now));
    let rejected = sim.with(0, |node, now| node.set("large", &text_of(200_000, 1), now));
    let Err(WriteError::ValueTooLong { limit, .. }) = rejected else { panic!("{rejected:?}") };
    let longest = text_of(limit - "large".len(), 1);
    sim.set(0, "large", &longest);
    sim.links.heal();
    sim.expect_within(8, "it arrives", |sim| sim.all_have(0..3, "node-0", "large", Some(&longest)));
}

/// Nodes should have the same limits, but may not while they are being changed.
#[test]
fn an_entry_above_the_limit_of_one_node_is_not_sent_again_and_again() {
    for is_owner_within_reach in [true, false] {
        let (mut sim, small) = beside_a_small_node(|limits| limits.max_value_len = 1_024);
        sim.expect_within(8, "all see all", Sim::all_see_all);
        if !is_owner_within_reach {
            sim.links.partition(&[0], &[small]);
        }
        sim.set(0, "large", &text_of(30_000, 1));
        sim.run_rounds(10);
        sim.traffic = Default::default();
        sim.run_rounds(20);
        let per_round = sim.traffic.bytes / 20;
        assert!(per_round < 5_000, "{per_round} bytes per round");
        sim.delete(0, "large");
        sim.set(0, "small", "1");
        sim.expect_within(10, "the rest arrives", |sim| {
            sim.all_have([small], "node-0", "small", Some("1"))
        });
    }
}

#[test]
fn the_log_of_a_dead_node_above_the_limits_of_another_is_not_sent_again_and_again() {
    let (mut sim, small) = beside_a_small_node(|limits| limits.max_keys_per_node = 8);
    let mut config = Sim::config("large");
    config.initial_key_values = (0..50).map(|key| (key.to_string(), text_of(200, key))).collect();
    let large = sim.add_host(config, &[0]);
    sim.start(large);
    sim.expect_within(8, "others have it", |sim| sim.host(0).get("large", "1").is_some());
    sim.run_rounds(10);
    sim.kill(large);
    sim.run_rounds(30);
    assert!(sim.host(small).running().counters().deltas_frozen > 0);
    sim.traffic = Default::default();
    sim.run_rounds(20);
    let per_round = sim.traffic.bytes / 20;
    assert!(per_round < 5_000, "{per_round} bytes per round");
}

/// Such a node has to look again after each write, because the entry may be gone.
#[test]
fn writes_beside_an_entry_above_the_limit_of_one_node_are_cheap() {
    let (mut sim, _) = beside_a_small_node(|limits| limits.max_value_len = 1_024);
    sim.expect_within(8, "all see all", Sim::all_see_all);
    let write = |sim: &mut Sim| {
        sim.traffic = Default::default();
        for number in 0..200 {
            sim.set(0, "counter", &number.to_string());
            sim.run_for(sim.host(0).interval() / 10);
        }
        sim.traffic.bytes / 20
    };
    let without = write(&mut sim);
    sim.set(0, "large", &text_of(30_000, 1));
    sim.run_rounds(10);
    let with = write(&mut sim);
    assert!(with < 2 * without, "{with} bytes per round, and {without} without the entry");
}

#[test]
fn a_calm_cluster_sends_no_deltas_again() {
    // An idle cluster exchanges only digests.
    let mut sim = Sim::cluster(10, 10);
    for host in 0..10 {
        sim.set(host, "state", &text_of(5_000, host as u64));
    }
    sim.run_rounds(12);
    assert!(sim.all_equal());
    sim.tap = Some(Vec::new());
    sim.run_rounds(20);
    use chitchat_protocol::message::Content;
    for captured in sim.tap.take().expect("a tap") {
        let Content::Gossip(gossip) = captured.message().content else { continue };
        assert!(gossip.give.is_empty(), "{:?}", gossip.give);
    }
}

/// A log that costs much CPU time has to wait (rule K7), but not one with many ordinary writes.
#[test]
fn a_write_after_many_others_does_not_have_to_wait() {
    if skips_in_quick_run() {
        return;
    }

    let mut sim = Sim::cluster_with(1, 2, LinkLimits::new(65_507, 1 << 20), |_| {});
    sim.checker = None;
    sim.run_rounds(5);
    for value in ["1", "2"] {
        let entries: Vec<(String, String)> =
            (0..50_000).map(|key| (key.to_string(), value.to_owned())).collect();
        sim.with(0, |node, now| node.set_many(&entries, now)).expect("valid writes");
        sim.expect_within(60, "all have them", Sim::all_equal);
    }
    sim.set(0, "last", "word");
    sim.expect_within(3, "it arrives", |sim| sim.all_have(0..2, "node-0", "last", Some("word")));
}
