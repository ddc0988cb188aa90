//! Tests that watch the allocator. It is shared by the process, so they have their own, and take
//! turns.

use std::alloc::System;
use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use chitchat::transport::memory::MemoryNetwork;
use chitchat::{ChitchatConfig, ChitchatHandle, Limits};
use chitchat_protocol::__internal::{Draft, Writes};
use chitchat_protocol::{Batch, Config, LinkLimits, Node, Origin, Timestamp};
use chitchat_test_support::size::{quick_or_full, skips_in_quick_run};
use chitchat_test_support::text::incompressible;
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};
use tokio::time::sleep;

#[global_allocator]
static HEAP: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;
static TURN: Mutex<()> = Mutex::new(());

/// To create, hash or free an entry calls the allocator, so its calls count the work.
fn work() -> usize {
    let stats = HEAP.stats();
    stats.allocations + stats.reallocations + stats.deallocations
}

/// An owner and a reader, without a runtime.
struct Pair {
    nodes: Vec<Node>,
    now: Timestamp,
    /// The most work that one call has done.
    longest: usize,
    /// The messages that a node sends at once arrive in reverse order.
    reverses: bool,
}

fn addr(index: usize) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, 1 + index as u8], 7_280))
}

impl Pair {
    fn node(index: usize, generation_id: u64, now: Timestamp) -> Node {
        let mut config = Config::new("heap", format!("node-{index}"));
        config.advertise_addrs = vec![addr(index)];
        config.generation_id = Some(generation_id);
        config.marked_for_deletion_grace_period = Duration::from_secs(20);
        let mut node =
            Node::new(config, LinkLimits::new(16 << 10, 1 << 20), generation_id, now).unwrap();
        node.set_seed_addrs(vec![addr(1 - index)]);
        node
    }

    fn step<T>(&mut self, index: usize, step: impl FnOnce(&mut Node, Timestamp) -> T) -> T {
        let before = work();
        let outcome = step(&mut self.nodes[index], self.now);
        self.nodes[index].publish();
        self.longest = self.longest.max(work() - before);
        outcome
    }

    fn write(&mut self, writes: Writes<'_>) {
        let mut draft = Draft::new(writes);
        while self.step(0, |node, now| draft.commit(node, now)).unwrap().is_none() {
            draft.prepare().unwrap();
        }
    }

    /// Lets time pass, and checks how many keys the reader sees then.
    fn pass(&mut self, seconds: u64, keys: usize) {
        let end = self.now + Duration::from_secs(seconds);
        while self.now < end {
            for from in 0..2 {
                self.step(from, Node::handle_timeout);
                let poll = || self.step(from, |node, _| node.poll_transmit());
                let mut transmits: Vec<_> = std::iter::from_fn(poll).collect();
                if self.reverses {
                    transmits.reverse();
                }
                for transmit in transmits {
                    let origin = Origin::unverified(addr(from), 0);
                    self.step(1 - from, |node, now| {
                        node.handle_message(&origin, &transmit.bytes, now)
                    });
                }
            }
            self.now = self.now + Duration::from_millis(10);
        }
        let snapshot = self.nodes[1].snapshot();
        assert_eq!((snapshot.live_nodes().count(), snapshot.num_key_values()), (2, keys));
    }
}

/// The longest step while so many keys are written, replaced, deleted, purged, leased and dropped.
fn longest_step(keys: usize, reverses: bool) -> usize {
    let nodes = (0..2).map(|index| Pair::node(index, 1 + index as u64, Timestamp::ZERO)).collect();
    let mut pair = Pair { nodes, now: Timestamp::ZERO, longest: 0, reverses };
    let key = |index: usize| {
        format!(
            "k/{:032x}",
            (index as u128).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835)
        )
    };
    let entries =
        |value: &str| -> Vec<_> { (0..keys).map(|it| (key(it), value.to_owned())).collect() };
    for value in ["1", "2"] {
        pair.write(Writes::Prefix("k/", &entries(value)));
        pair.pass(5, keys);
    }
    pair.write(Writes::Prefix("k/", &[]));
    pair.pass(30, 0);
    let mut leases = Batch::new();
    (0..keys).for_each(|it| _ = leases.set_with_ttl(key(it), "", Duration::from_secs(8)));
    pair.write(Writes::Batch(&leases));
    pair.pass(6, keys);
    pair.pass(6, 0);
    // The owner restarts, so the reader drops its tombstones.
    pair.nodes[0] = Pair::node(0, 3, pair.now);
    pair.pass(5, 0);
    assert_eq!(pair.nodes[1].snapshot().node("node-0").unwrap().id().generation_id, 3);
    pair.longest
}

#[test]
fn the_work_of_a_step_grows_neither_with_the_state_nor_with_the_parts_that_wait() {
    if skips_in_quick_run() {
        return;
    }

    let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    let factor = 6;
    let small = longest_step(8_000, false);
    for reverses in [false, true] {
        let large = longest_step(8_000 * factor, reverses);
        assert!(
            large < 2 * small,
            "{small} calls of the allocator, and {large} with {factor} times the keys ({reverses})"
        );
    }
}

const INTERVAL: Duration = Duration::from_mins(1);

async fn start(
    network: &MemoryNetwork,
    name: &str,
    host: u32,
    generation_id: u64,
) -> ChitchatHandle {
    let mut limits = Limits::default();
    // These records are meant to stay.
    limits.max_removed_nodes = 4;
    let config = ChitchatConfig::builder("heap", name)
        .listen([format!("10.0.{}.{}:7280", host / 250, 1 + host % 250)])
        .seeds(["10.0.0.1:7280"])
        .gossip_interval(INTERVAL)
        .dead_node_grace_period(INTERVAL * 120)
        .generation_id(generation_id)
        .limits(limits)
        .random_seed(generation_id)
        .tokio_clock();
    chitchat::spawn(config.build().unwrap(), network.transport()).await.unwrap()
}

#[test]
fn after_days_of_churn_the_heap_is_what_it_was_after_the_first() {
    let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.unwrap().block_on(async {
        let network = MemoryNetwork::new(1);
        let stable = [start(&network, "a", 0, 1).await, start(&network, "b", 1, 2).await];
        let (mut heaps, mut number) = (Vec::with_capacity(3), 2);
        for _ in 0..3 {
            for _ in 0..quick_or_full(12, 40) {
                number += 1;
                let name =
                    if number % 3 == 0 { "again".to_owned() } else { format!("new-{number}") };
                let guest = start(&network, &name, number, number.into()).await;
                for node in [&guest, &stable[1]] {
                    node.replace_prefix(
                        "k/",
                        (0..50).map(|key| (format!("k/{number}/{key}"), "v")),
                    )
                    .unwrap();
                    // This is pulled, so each day uses the maps of transfers.
                    node.set("k/long", incompressible(20_000)).unwrap();
                    node.set_with_ttl(format!("lease/{number}"), "", INTERVAL * 5).unwrap();
                }
                sleep(INTERVAL * 30).await;
                if number % 2 == 0 {
                    guest.leave().await.unwrap();
                }
                guest.shutdown().await.unwrap();
            }
            stable[1].replace_prefix("k/", [("k/", "")]).unwrap();
            sleep(INTERVAL * 240).await;
            assert!(stable.iter().all(|node| node.snapshot().len() == 2));
            heaps.push(HEAP.stats().bytes_allocated - HEAP.stats().bytes_deallocated);
        }
        // Dozens of nodes have come and gone since.
        assert!(heaps[2] < heaps[0] + 4_096, "{heaps:?}");
    });
}
