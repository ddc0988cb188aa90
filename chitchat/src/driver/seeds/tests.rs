//! Nodes in virtual time, with a name server that the test controls.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use chitchat_test_support::log::Log;
use chitchat_transport::Report;
use chitchat_transport::memory::{Conditions, MemoryNetwork};
use tokio::time::{sleep, timeout};
use tracing::Level;

use crate::handle::seeds::{LookupTrouble, lookup_troubles, mark_stored_peers, repeat_lookups};
use crate::shared::seeds::observe_report;
use crate::{ChitchatConfig, ChitchatHandle, Notice, OperatorNotice};

const NAME: &str = "seed.test:7280";
const OTHER_NAME: &str = "other.test:7280";

#[derive(Clone)]
struct Record {
    addrs: Vec<SocketAddr>,
    delay: Duration,
}

thread_local! {
    /// Each test runs all its nodes on its own thread.
    static RECORDS: RefCell<BTreeMap<&'static str, Record>> = RefCell::default();
    static LOOKUPS: Cell<usize> = Cell::default();
}

/// Takes the place of the system's resolver.
pub(super) async fn lookup_host(name: &str) -> io::Result<impl Iterator<Item = SocketAddr>> {
    if let Ok(addr) = name.parse() {
        return Ok(vec![addr].into_iter());
    }
    LOOKUPS.set(LOOKUPS.get() + 1);
    let record = RECORDS.with_borrow(|records| records.get(name).cloned());
    let record = record.ok_or(io::ErrorKind::NotFound)?;
    sleep(record.delay).await;
    Ok(record.addrs.into_iter())
}

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

fn addr(host: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, host], 7280))
}

fn publish(name: &'static str, hosts: &[u8], delay: Duration) {
    let addrs = hosts.iter().copied().map(addr).collect();
    RECORDS.with_borrow_mut(|records| records.insert(name, Record { addrs, delay }));
}

async fn start(network: &MemoryNetwork, host: u8, seeds: &[&str]) -> ChitchatHandle {
    let builder = ChitchatConfig::builder("test", format!("node-{host}")).listen([addr(host)]);
    let config = builder.seeds(seeds).tokio_clock().random_seed(host.into()).build().unwrap();
    crate::spawn(config, network.transport()).await.unwrap()
}

fn live(node: &ChitchatHandle) -> usize {
    node.snapshot().live_nodes().count()
}

#[tokio::test(start_paused = true)]
async fn a_slow_answer_is_awaited_and_reported_once() {
    let network = MemoryNetwork::new(1);
    publish(NAME, &[1], seconds(40));
    let _seed = start(&network, 1, &[]).await;
    let node = start(&network, 2, &[NAME]).await;
    let mut notices = node.notices();
    timeout(seconds(45), node.joined()).await.expect("it joins").unwrap();
    sleep(seconds(300)).await;
    let reports = std::iter::from_fn(|| notices.try_next())
        .filter(|notice| matches!(notice, Ok(OperatorNotice::SeedUnresolved { .. })));
    assert_eq!(reports.count(), 1);
    assert_eq!(node.stats().seeds.failures, 0);
}

fn withdraw(name: &str) {
    RECORDS.with_borrow_mut(|records| records.remove(name));
}

async fn next_failure(node: &ChitchatHandle) {
    let before = node.stats().seeds.failures;
    while node.stats().seeds.failures == before {
        sleep(Duration::from_millis(100)).await;
    }
}

const NO_LINES: [Level; 0] = [];

fn lines_about_lookups(log: &Log) -> Vec<Level> {
    let lines = log.take().into_iter();
    lines.filter(|(_, line)| line.contains("resolve")).map(|(level, _)| level).collect()
}

#[tokio::test(start_paused = true)]
async fn brief_failures_are_counted_but_not_reported() {
    let log = Log::start("chitchat", Level::INFO);
    let network = MemoryNetwork::new(1);
    let _seed = start(&network, 1, &[]).await;
    let node = start(&network, 2, &[NAME]).await;
    let mut notices = node.notices();

    // The first outage is at the start, and the others are with a live peer.
    for _ in 0..3 {
        withdraw(NAME);
        next_failure(&node).await;
        sleep(seconds(8)).await;
        publish(NAME, &[1], Duration::ZERO);
        sleep(seconds(60)).await;
        assert_eq!(live(&node), 2);
    }

    assert_eq!(lines_about_lookups(&log), NO_LINES);
    let mut notices = std::iter::from_fn(|| notices.try_next());
    assert!(!notices.any(|notice| matches!(notice, Ok(OperatorNotice::SeedUnresolved { .. }))));
}

#[tokio::test(start_paused = true)]
async fn each_lasting_failure_is_reported_once_after_ten_seconds() {
    let log = Log::start("chitchat", Level::INFO);

    // Without a live seed, the pause between lookups has already grown to the interval.
    for seed in [1, 9] {
        let network = MemoryNetwork::new(1);
        let _peer = start(&network, 1, &[]).await;
        let node = start(&network, 2, &[NAME]).await;

        for _ in 0..2 {
            withdraw(NAME);
            next_failure(&node).await;
            sleep(seconds(9)).await;
            assert_eq!(lines_about_lookups(&log), NO_LINES);
            sleep(seconds(2)).await;
            assert_eq!(lines_about_lookups(&log), [Level::WARN]);

            sleep(seconds(100)).await;
            publish(NAME, &[seed], Duration::ZERO);
            sleep(seconds(100)).await;
            assert_eq!(lines_about_lookups(&log), [Level::INFO]);
        }
        node.shutdown().await.unwrap();
        withdraw(NAME);
    }
}

#[tokio::test(start_paused = true)]
async fn a_failure_keeps_its_error_until_a_lookup_succeeds() {
    let node = start(&MemoryNetwork::new(1), 2, &[NAME]).await;
    let error = io::Error::from(io::ErrorKind::NotFound).to_string();
    let failing = |is_lasting| LookupTrouble::Failing { error: error.as_str().into(), is_lasting };

    next_failure(&node).await;
    assert_eq!(lookup_troubles(&node)[NAME], failing(false));
    sleep(seconds(100)).await;
    next_failure(&node).await;
    assert_eq!(lookup_troubles(&node)[NAME], failing(true));

    // The pause between lookups has grown to the interval.
    publish(NAME, &[1], Duration::ZERO);
    repeat_lookups(&node);
    sleep(seconds(1)).await;
    assert!(lookup_troubles(&node).is_empty());
}

#[tokio::test(start_paused = true)]
async fn contact_awaits_a_slow_answer() {
    let network = MemoryNetwork::new(1);
    publish(NAME, &[1], seconds(40));
    let _other = start(&network, 1, &[]).await;
    let node = start(&network, 2, &[]).await;
    assert_eq!(&*node.contact(NAME).await.unwrap(), "node-1");
}

#[tokio::test(start_paused = true)]
async fn a_lookup_that_hangs_delays_no_other_name_and_a_further_one_replaces_it() {
    let network = MemoryNetwork::new(1);
    publish(NAME, &[9], seconds(100));
    let _seed = start(&network, 1, &[]).await;
    let node = start(&network, 2, &[NAME, OTHER_NAME]).await;
    sleep(seconds(2)).await;
    publish(NAME, &[8], Duration::ZERO);
    publish(OTHER_NAME, &[1], Duration::ZERO);
    timeout(seconds(3), node.joined()).await.expect("it joins").unwrap();
    sleep(seconds(3)).await;
    assert_eq!(lookup_troubles(&node)[NAME], LookupTrouble::Slow { has_addrs: false });
    sleep(seconds(30)).await;
    assert!(lookup_troubles(&node).is_empty());
    for _ in 0..100 {
        assert_eq!(node.seed_addrs(), [addr(1), addr(8)], "the first answer is outdated");
        sleep(seconds(1)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn lookups_that_all_hang_begin_less_and_less_often() {
    publish(NAME, &[9], seconds(3_600));
    let _node = start(&MemoryNetwork::new(1), 2, &[NAME]).await;
    sleep(seconds(600)).await;
    assert_eq!(LOOKUPS.get(), 6);
}

#[tokio::test(start_paused = true)]
async fn seeds_that_are_replaced_are_found_before_the_regular_lookup() {
    // A single survivor is alone, and two have each other.
    for survivors in [&[3][..], &[3, 4]] {
        let network = MemoryNetwork::new(1);
        publish(NAME, &[1, 2], Duration::ZERO);
        let seeds = [start(&network, 1, &[NAME]).await, start(&network, 2, &[NAME]).await];
        let mut nodes = Vec::new();
        for host in survivors {
            nodes.push(start(&network, *host, &[NAME]).await);
        }
        sleep(seconds(5)).await;
        for seed in seeds {
            seed.leave().await.unwrap();
            seed.shutdown().await.unwrap();
        }
        sleep(seconds(2)).await;
        publish(NAME, &[5, 6], Duration::ZERO);
        for host in [5, 6] {
            nodes.push(start(&network, host, &[NAME]).await);
        }
        sleep(seconds(8)).await;
        assert!(nodes.iter().all(|node| live(node) == nodes.len()), "{survivors:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn lookups_slow_down_to_the_interval_whether_or_not_a_seed_lives() {
    for seed in [1, 9] {
        let network = MemoryNetwork::new(1);
        publish(NAME, &[seed], Duration::ZERO);
        let node = start(&network, 2, &[NAME]).await;
        let _peer = start(&network, 1, &["10.0.0.2:7280"]).await;
        sleep(seconds(100)).await;
        let before = node.stats().seeds.lookups;
        sleep(seconds(300)).await;
        assert_eq!((live(&node), node.stats().seeds.lookups - before), (2, 10));
    }
}

/// The seeds for which a node waits in vain. Without any, it must be synced at once.
async fn awaited_seeds(node: &ChitchatHandle) -> Vec<SocketAddr> {
    let mut notices = node.notices();
    let is_prompt = timeout(node.gossip_interval() / 2, node.synced()).await.is_ok();
    timeout(seconds(4), node.synced()).await.expect("the wait ends").unwrap();
    let named = std::iter::from_fn(|| notices.try_next()).find_map(|notice| match notice {
        Ok(OperatorNotice::Node(Notice::SeedsSilent { addrs, .. })) => Some(addrs),
        _ => None,
    });
    assert_eq!(named.is_none(), is_prompt);
    named.unwrap_or_default()
}

/// There are more of them than the first step of a join asks.
#[tokio::test(start_paused = true)]
async fn a_start_does_not_wait_for_seeds_that_refuse() {
    let network = MemoryNetwork::new(1);
    publish(NAME, &[1, 91, 92, 93, 94], Duration::ZERO);
    let mut nodes = vec![start(&network, 1, &[]).await];
    for host in 2..10 {
        sleep(seconds(5)).await;
        let node = start(&network, host, &[NAME]).await;
        assert_eq!(awaited_seeds(&node).await, []);
        nodes.push(node);
    }
}

#[tokio::test(start_paused = true)]
async fn a_start_waits_for_a_silent_seed_only_if_it_is_configured_and_names_it() {
    for (configured, awaited) in [(&[1][..], vec![]), (&[1, 9], vec![addr(9)])] {
        let network = MemoryNetwork::new(1);
        let mut conditions = Conditions::default();
        conditions.report_unreachable = false;
        network.set_conditions(conditions);
        publish(NAME, configured, Duration::ZERO);
        let _seed = start(&network, 1, &[]).await;
        sleep(seconds(5)).await;
        let stored = [8, 9].map(|host| addr(host).to_string());
        let node = start(&network, 2, &[NAME, &stored[0], &stored[1]]).await;
        mark_stored_peers(&node, &stored, &[]);
        assert_eq!(awaited_seeds(&node).await, awaited);
    }
}

#[tokio::test(start_paused = true)]
async fn the_warning_about_an_unreachable_seed_mentions_the_skipped_ones() {
    let skipped = "the IPv6 seeds, because this node has no IPv6 socket; add [::] to `listen`";
    let log = Log::start("chitchat", Level::INFO);

    for (other, is_skipped) in [("[2001:db8::1]:7280", true), ("10.0.0.9:7280", false)] {
        let _node = start(&MemoryNetwork::new(1), 2, &["10.0.0.1:7280", other]).await;
        sleep(seconds(2)).await;

        let lines = log.take();
        let (_, line) = lines.iter().find(|(_, line)| line.contains("is unreachable")).unwrap();
        assert_eq!(line.contains(skipped), is_skipped, "{line}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_seed_with_both_families_is_reported_only_if_both_fail() {
    let log = Log::start("chitchat", Level::INFO);
    let ipv6 = |host| SocketAddr::from(([0xfd00, 0, 0, 0, 0, 0, 0, host], 7280));
    let record = Record { addrs: vec![addr(1), ipv6(1)], delay: Duration::ZERO };
    RECORDS.with_borrow_mut(|records| records.insert(NAME, record));

    for seed_addr in [Some(addr(1)), Some(ipv6(1)), None] {
        // An address without a listener is reported before the other one has replied.
        let network = MemoryNetwork::new(1);
        let spawn = async |builder: crate::ChitchatConfigBuilder| {
            let config = builder.tokio_clock().random_seed(1).build().unwrap();
            crate::spawn(config, network.transport()).await.unwrap()
        };
        let seed = ChitchatConfig::builder("test", "seed").listen([seed_addr.unwrap_or(addr(9))]);
        let _seed = spawn(seed).await;
        let node = ChitchatConfig::builder("test", "node").listen([addr(2), ipv6(2)]);
        let node = spawn(node.seeds([NAME])).await;
        sleep(seconds(2)).await;

        let lines = log.take();
        let has_warned = lines.iter().any(|(_, line)| line.contains("is unreachable"));
        assert_eq!(live(&node) == 2, seed_addr.is_some());
        assert_eq!(has_warned, seed_addr.is_none(), "{seed_addr:?}: {lines:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_node_without_peers_warns_about_a_stored_address() {
    let log = Log::start("chitchat", Level::INFO);
    let [peer, absent, stored] = [1, 8, 9].map(|host| addr(host).to_string());

    for has_peer in [false, true] {
        // Like timeouts, the reports come later than the replies.
        let network = MemoryNetwork::new(1);
        let mut conditions = Conditions::default();
        conditions.report_unreachable = false;
        network.set_conditions(conditions);
        let _peer = start(&network, if has_peer { 1 } else { 3 }, &["10.0.0.7:7280"]).await;
        let node = start(&network, 2, &[&peer, &absent, &stored]).await;
        mark_stored_peers(&node, std::slice::from_ref(&stored), &[]);
        sleep(node.gossip_interval()).await;
        assert_eq!(live(&node) == 2, has_peer);

        network.set_conditions(Conditions::default());
        sleep(seconds(10)).await;

        let lines = log.take();
        let warns_about = |seed: &str| {
            lines.iter().any(|(_, line)| line.contains("is unreachable") && line.contains(seed))
        };
        assert!(warns_about(&absent), "{lines:?}");
        assert_eq!(warns_about(&stored), !has_peer, "{lines:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_advice_to_remove_a_silent_seed_is_only_for_a_configured_address() {
    let log = Log::start("chitchat", Level::INFO);
    let silent = addr(9).to_string();
    publish(NAME, &[1, 9], Duration::ZERO);

    for (seeds, stored, is_advised) in [
        (&[NAME][..], vec![], false),
        (&[NAME, "10.0.0.1:7280"], vec![], false),
        (&[NAME, &silent], vec![silent.clone()], false),
        (&[NAME, &silent], vec![], true),
    ] {
        let network = MemoryNetwork::new(1);
        let mut conditions = Conditions::default();
        conditions.report_unreachable = false;
        network.set_conditions(conditions);
        let _seed = start(&network, 1, &[]).await;
        sleep(seconds(5)).await;

        let node = start(&network, 2, seeds).await;
        mark_stored_peers(&node, &stored, &[]);
        assert_eq!(awaited_seeds(&node).await, [addr(9)]);

        let lines = log.take();
        let message = "the start has waited for seeds that did not reply; ";
        let (_, line) = lines.iter().find(|(_, line)| line.contains(message)).unwrap();
        assert_eq!(line.contains("remove stale ones from `seeds`"), is_advised, "{line}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_seed_no_longer_counts_as_closed_once_it_has_rejected_the_node() {
    for rejects in [false, true] {
        let network = MemoryNetwork::new(1);
        let node = start(&network, 1, &["10.0.0.1:7280", "10.0.0.2:7280"]).await;
        sleep(seconds(1)).await;
        // This ends the reports of the closed port.
        network.partition(&[addr(1)], &[addr(2)]);
        sleep(seconds(1)).await;

        if rejects {
            let reason = "another secret".into();
            let report = Report::RejectedByPeer { node_id: None, addr: addr(2), reason };
            observe_report(&mut node.shared().core_even_if_closed(), &report);
        }
        sleep(seconds(30)).await;
        assert_eq!(node.is_synced(), !rejects);
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_a_seed_waits_for_the_name_of_another_one() {
    let node = start(&MemoryNetwork::new(1), 1, &["10.0.0.1:7280", NAME]).await;
    sleep(seconds(120)).await;
    assert!(!node.is_ready());

    publish(NAME, &[1], Duration::ZERO);
    timeout(seconds(120), node.synced()).await.expect("it is the only seed").unwrap();
}
