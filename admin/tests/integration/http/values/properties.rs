//! Partitions and restarts at random moments. Each failure names its seed.

#![allow(clippy::print_stdout, reason = "the output of a failed test names its seed")]

use std::ops::Range;
use std::pin::pin;
use std::time::Duration;

use axum::Router;
use chitchat_admin::__internal::{Follower, Update};
use chitchat_test_support::salt::salted;
use chitchat_test_support::size::seeds_to_run;
use futures_util::StreamExt as _;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::harness::{Cluster, T, addr, stream, summary};

/// Numbers that depend only on the seed.
struct Dice(u64);

impl Dice {
    fn pick(&mut self, range: Range<usize>) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        range.start + usize::try_from(self.0 >> 40).expect("24 bits") % range.len()
    }

    /// A time within a range of gossip intervals.
    fn intervals(&mut self, range: Range<usize>) -> Duration {
        T * u32::try_from(self.pick(range.start * 100..range.end * 100)).expect("small") / 100
    }

    /// A time that ends about when keys expire, nodes are marked dead, or a node that has restarted
    /// stops waiting for its stored peers.
    fn pause(&mut self) -> Duration {
        let range = [0..8, 0..24, 115..160][self.pick(0..3)].clone();
        self.intervals(range)
    }

    /// Mostly the shortest time to live that is supported, or one close to it.
    fn ttl(&mut self) -> Option<Duration> {
        [Some(T * 6), Some(self.intervals(6..10)), Some(T * 20), None][self.pick(0..4)]
    }
}

fn names(nodes: Range<usize>) -> String {
    Vec::from_iter(nodes.map(|index| index.to_string())).join(" ")
}

fn for_each_seed(test: impl AsyncFn(u64, Dice)) {
    for seed in 1..=seeds_to_run(60) {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_time().start_paused(true).build().expect("a runtime");
        println!("seed {seed}");
        runtime.block_on(test(seed, Dice(salted(seed).wrapping_mul(0x9e37_79b9_7f4a_7c15))));
    }
}

#[test]
fn no_list_lacks_a_running_server_and_each_is_right_soon_after_the_network_heals() {
    for_each_seed(async |seed, mut dice| {
        let (reader_count, server_count) = (dice.pick(1..3), dice.pick(3..7));
        let cluster = Cluster::start(seed, reader_count, server_count, dice.ttl()).await;
        let mut readers = Vec::new();
        for index in 0..reader_count {
            readers.push(cluster.reader(index, "").await);
        }

        let Range { start, end } = cluster.servers;
        let loses_server = dice.pick(0..2) == 0;
        for is_last in [false, false, true] {
            sleep(dice.intervals(0..12)).await;
            cluster.cut_off(0..dice.pick(1..reader_count + 1));
            // Short outages end about when keys expire, or nodes are marked dead.
            let longest = [8, 24, 70][dice.pick(0..3)];
            sleep(dice.intervals(1..longest)).await;
            if is_last && loses_server {
                cluster.nodes[start].abort().await;
            }
            cluster.network.heal();
        }

        // A lost server is kept for 10 s after the others are heard.
        let survivors = start + usize::from(loses_server)..end;
        sleep(if loses_server { T * 32 } else { T * 12 }).await;
        for reader in readers {
            let (history, survivors) = (reader.history(), names(survivors.clone()));
            assert!(history.iter().all(|list| list.contains(&survivors)), "{history:?}");
            assert_eq!(history.last(), Some(&survivors), "{history:?}");
        }
    });
}

/// Records the lists that `chitchat values --exec` would pass to its handler.
async fn run_command(agent: watch::Receiver<Router>, handled: watch::Sender<Vec<String>>) {
    let mut follower = Follower::new(true);
    loop {
        let app = agent.borrow().clone();
        let mut lists = pin!(stream(app, "&prefix=service/").await);
        while let Some(list) = lists.next().await {
            if let Update::Changed(list) = follower.receive(list) {
                handled.send_modify(|handled| handled.push(summary(list)));
            }
        }

        sleep(Duration::from_secs(1)).await;
        follower.reconnected();
    }
}

#[test]
fn no_handled_list_lacks_a_running_server_although_the_agent_restarts_in_isolation() {
    for_each_seed(async |seed, mut dice| {
        // A second reader is cut off with the first, and passes on what it has.
        let readers = [1, 1, 2][dice.pick(0..3)];
        let mut cluster = Cluster::start(seed, readers, dice.pick(2..6), dice.ttl()).await;
        let [own, closed, server] = [0, 99, cluster.servers.start].map(addr);
        let seeds = &[vec![], vec![own], vec![own, closed], vec![own, server]][dice.pick(0..4)];

        let (agent, handled) = (watch::Sender::new(cluster.app(0)), watch::Sender::default());
        let start_command = || tokio::spawn(run_command(agent.subscribe(), handled.clone()));
        let mut command = start_command();
        sleep(dice.intervals(1..12)).await;

        cluster.cut_off(0..readers);
        for restart in 1..=dice.pick(1..4) as u64 {
            sleep(dice.pause()).await;
            let restarts_command = dice.pick(0..2) == 0;
            if restarts_command {
                command.abort();
            }
            cluster.nodes[0].abort().await;

            sleep(dice.intervals(0..4)).await;
            cluster.restart_first(seed + restart * 1_000, seeds).await;
            agent.send_modify(|app| *app = cluster.app(0));
            if restarts_command {
                command = start_command();
            }
        }

        sleep(dice.pause()).await;
        cluster.network.heal();
        sleep(T * 40).await;

        let (history, servers) = (handled.borrow().clone(), names(cluster.servers.clone()));
        assert!(history.iter().all(|list| list.contains(&servers)), "{history:?}");
        assert_eq!(history.last(), Some(&servers), "{history:?}");

        cluster.nodes[cluster.servers.start].leave().await.expect("it leaves");
        sleep(T * 6).await;
        assert_eq!(handled.borrow().last(), Some(&names(readers + 1..cluster.servers.end)));
    });
}

#[test]
fn lost_servers_are_removed_as_quickly_as_by_the_library() {
    for_each_seed(async |seed, mut dice| {
        let servers = dice.pick(1..7);
        let cluster = Cluster::start(seed, 1, servers, dice.ttl()).await;
        let reader = cluster.reader(0, "").await;
        let mut library = cluster.nodes[0].watch_prefix("service/", str::parse::<String>);

        sleep(dice.intervals(0..12)).await;
        // Some of the servers, or the only one.
        let lost = 1..1 + dice.pick(1..servers.max(2));
        let survivors = lost.end..cluster.servers.end;
        cluster.cut_off(lost);

        library.wait_for(|values| values.len() == survivors.len()).await.expect("it runs");
        let expected_at = Instant::now();
        let delay = reader.until(&names(survivors)).await.saturating_duration_since(expected_at);
        assert!(delay <= Duration::from_millis(10), "{delay:?}");
        assert!(reader.lists().iter().all(|(_, list)| !list.stale), "{:?}", reader.history());
    });
}

#[test]
fn a_stream_that_begins_in_isolation_lacks_no_server() {
    for_each_seed(async |seed, mut dice| {
        let cluster = Cluster::start(seed, 1, dice.pick(2..5), dice.ttl()).await;
        let servers = names(cluster.servers.clone());
        cluster.cut_off(0..1);
        sleep(dice.intervals(1..30)).await;

        let reader = cluster.reader(0, "").await;
        sleep(dice.intervals(0..12)).await;
        cluster.network.heal();
        sleep(T * 6).await;
        reader.until(&servers).await;

        let history = reader.history();
        assert!(history.iter().all(|list| list.contains(&servers)), "{history:?}");
    });
}
