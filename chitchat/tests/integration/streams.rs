//! Events, subscriptions and snapshots.

use std::assert_matches;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use chitchat::transport::memory::MemoryNetwork;
use chitchat::{
    ChitchatConfig, ClusterStateSnapshot, Event, EventStream, KeyEvent, NodeState, NodeStatus,
    VersionedValue,
};
use chitchat_test_support::size::quick_or_full;
use futures_util::StreamExt as _;

use crate::common::{live, soon, spawn_at, until, virtual_node};

/// A copy of the state, updated only by events.
#[derive(Debug, Default, PartialEq)]
struct Mirror(BTreeMap<String, MirroredNode>);

#[derive(Debug, PartialEq)]
struct MirroredNode {
    generation_id: u64,
    status: NodeStatus,
    addrs: Vec<SocketAddr>,
    keys: BTreeMap<String, (String, u64)>,
}

impl MirroredNode {
    fn of(state: &NodeState) -> MirroredNode {
        let keys = state.iter_prefix("").map(|(key, entry)| {
            (key.to_owned(), (entry.value().unwrap().to_owned(), entry.version()))
        });
        MirroredNode {
            generation_id: state.id().generation_id,
            status: state.status(),
            addrs: state.advertise_addrs().to_vec(),
            keys: keys.collect(),
        }
    }
}

impl Mirror {
    fn of(snapshot: &ClusterStateSnapshot) -> Mirror {
        let node =
            |state: &Arc<NodeState>| (state.id().node_id.to_string(), MirroredNode::of(state));
        Mirror(snapshot.nodes().map(node).collect())
    }

    fn node(&mut self, id: &chitchat::ChitchatId) -> &mut MirroredNode {
        let node = self.0.get_mut(id.node_id.as_str()).expect("events are about known nodes");
        assert_eq!(node.generation_id, id.generation_id);
        node
    }

    fn apply(&mut self, event: Event) {
        match event {
            Event::Joined { state } => {
                let old = self.0.insert(state.id().node_id.to_string(), MirroredNode::of(&state));
                assert!(old.is_none(), "at most one generation of a node");
            }
            Event::Removed { id, .. } => {
                self.node(&id);
                self.0.remove(id.node_id.as_str());
            }
            Event::Failed { id } => self.node(&id).status = NodeStatus::Dead,
            Event::Left { id } => self.node(&id).status = NodeStatus::Left,
            Event::Recovered { id } => self.node(&id).status = NodeStatus::Alive,
            Event::ScheduledForDeletion { id } => {
                self.node(&id).status = NodeStatus::ScheduledForDeletion;
            }
            Event::AddressesChanged { id, addrs } => self.node(&id).addrs = addrs.to_vec(),
            Event::KeySet { id, key, value, version } => {
                self.node(&id).keys.insert(key.to_string(), (value.to_string(), version));
            }
            Event::KeyDeleted { id, key } => {
                assert!(self.node(&id).keys.remove(&*key).is_some(), "it was set");
            }
            other => panic!("unknown event {other:?}"),
        }
    }

    fn apply_all(&mut self, events: &mut EventStream) {
        while let Some(event) = events.try_next() {
            self.apply(event.expect("the capacity is large enough"));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_snapshot_and_its_events_give_the_later_snapshot_under_concurrent_writes() {
    let network = MemoryNetwork::new(1);
    let start = |ip: &str, name: &str| {
        let config = ChitchatConfig::builder("test", name)
            .listen([format!("{ip}:7280")])
            .seeds(["10.0.0.1:7280"])
            .local()
            .event_capacity(1 << 20)
            .build()
            .unwrap();
        chitchat::spawn(config, network.transport())
    };
    let a = start("10.0.0.1", "a").await.unwrap();
    let b = start("10.0.0.2", "b").await.unwrap();
    let stop = Arc::new(AtomicBool::new(false));
    let mut writers = Vec::new();
    for (node, writer) in [(&a, 0), (&a, 1), (&b, 2), (&b, 3)] {
        let (node, stop) = (node.clone(), Arc::clone(&stop));
        writers.push(tokio::task::spawn_blocking(move || {
            let mut n = 0_u32;
            while !stop.load(Ordering::Relaxed) {
                n += 1;
                let key = format!("{writer}/{}", n % 17);
                match n % 5 {
                    0 => node.delete(&key).map(drop).unwrap(),
                    1 => node.set_with_ttl(&key, "t", Duration::from_millis(30)).map(drop).unwrap(),
                    _ => node.set(&key, n.to_string()).map(drop).unwrap(),
                }
                std::thread::sleep(Duration::from_micros(200));
            }
        }));
    }
    // Streams that start at random times.
    let mut mirrors = Vec::new();
    for _ in 0..50 {
        let (snapshot, events) = a.events();
        mirrors.push((Mirror::of(&snapshot), events));
        tokio::time::sleep(Duration::from_millis(7)).await;
        let (mirror, events) = mirrors.last_mut().unwrap();
        mirror.apply_all(events);
    }
    let found = async {
        while a.snapshot().len() < 2 {
            tokio::time::sleep(Duration::from_millis(7)).await;
            mirrors.iter_mut().for_each(|(mirror, events)| mirror.apply_all(events));
        }
    };
    // The writers must be stopped in any case. The result is checked below.
    let _ = tokio::time::timeout(Duration::from_mins(1), found).await;
    stop.store(true, Ordering::Relaxed);
    for writer in writers {
        writer.await.unwrap();
    }
    a.shutdown().await.unwrap();
    let last = Mirror::of(&a.snapshot());
    assert_eq!(last.0.len(), 2, "the nodes found each other");
    for (mut mirror, mut events) in mirrors {
        mirror.apply_all(&mut events);
        assert_eq!(mirror, last);
    }
}

#[tokio::test(start_paused = true)]
async fn own_writes_can_be_read_at_once() {
    let network = MemoryNetwork::new(1);
    let node = spawn_at(&network, "10.0.0.1", virtual_node("a")).await;
    let (_, mut events) = node.events();
    for n in 0..100 {
        let version = node.set("k", n.to_string()).unwrap().unwrap();
        assert_eq!(node.get("k").as_deref(), Some(&*n.to_string()));
        let state = node.snapshot().self_state().cloned().unwrap();
        assert_eq!(state.get_versioned("k").unwrap().version(), version);
        assert_matches!(events.try_next(), Some(Ok(Event::KeySet { .. })));
    }
    assert_eq!(node.set("k", "99").unwrap(), None, "it has this value");
    node.delete("k").unwrap();
    assert_eq!(node.get("k"), None);
    assert_eq!(node.delete("k").unwrap(), None);
    assert_eq!(node.replace_prefix("p/", [("p/1", "x"), ("p/2", "y")]).unwrap(), 2);
    assert_eq!(node.get("p/2").as_deref(), Some("y"));
    assert_eq!(node.replace_prefix("p/", [("p/2", "y")]).unwrap(), 1);
    assert_eq!(node.get("p/1"), None);
    node.delete_after_ttl("p/2", Duration::from_secs(5)).unwrap();
    assert_eq!(node.get("p/2").as_deref(), Some("y"));
    tokio::time::sleep(Duration::from_secs(6)).await;
    assert_eq!(node.get("p/2"), None);
}

#[tokio::test(start_paused = true)]
async fn a_slow_reader_learns_how_many_events_it_missed_and_delays_nobody() {
    let network = MemoryNetwork::new(1);
    let node = spawn_at(&network, "10.0.0.1", virtual_node("a").event_capacity(100)).await;
    let (_, mut slow) = node.events();
    for n in 0..1_000 {
        node.set("k", n.to_string()).unwrap();
    }
    let lagged = soon("the stream yields", slow.next()).await.unwrap().unwrap_err();
    assert_eq!(lagged.missed, 900);
    for n in 900..1_000 {
        let Some(Ok(Event::KeySet { value, .. })) = soon("the stream yields", slow.next()).await
        else {
            panic!()
        };
        assert_eq!(&*value, n.to_string());
    }
    assert_eq!(slow.try_next(), None);
    assert_eq!(node.stats().missed_by_readers, 900);
    node.shutdown().await.unwrap();
    assert_eq!(soon("the stream yields", slow.next()).await, None);
}

#[tokio::test(start_paused = true)]
async fn a_slow_reader_of_a_prefix_gets_the_last_of_each_key_and_misses_none() {
    let network = MemoryNetwork::new(1);
    let node = spawn_at(&network, "10.0.0.1", virtual_node("a").event_capacity(10)).await;
    node.set("k/0", "gone").unwrap();
    let mut slow = node.subscribe("k/");
    for n in 0..10_000 {
        node.set(format!("k/{}", n % 1_000), n.to_string()).unwrap();
    }
    node.delete("k/0").unwrap();
    for n in 9_001..10_000 {
        let Some(KeyEvent::Set { key, value, .. }) = soon("the stream yields", slow.next()).await
        else {
            panic!()
        };
        assert_eq!((&*key, &*value), (&*format!("k/{}", n % 1_000), &*n.to_string()));
    }
    assert_matches!(slow.try_next(), Some(KeyEvent::Deleted { key, .. }) if &*key == "k/0");
    assert_eq!(slow.try_next(), None);
    // Changes that are undone between two polls are not reported.
    node.set("k/new", "x").unwrap();
    node.delete("k/new").unwrap();
    assert_eq!(slow.try_next(), None);
    assert_eq!(node.stats().missed_by_readers, 0);
}

#[tokio::test(start_paused = true)]
async fn a_subscription_read_at_any_pace_leads_to_the_state_of_the_snapshot() {
    let network = MemoryNetwork::new(1);
    let grace = Duration::from_mins(1);
    let builder = |name| virtual_node(name).dead_node_grace_period(grace);
    let a = spawn_at(&network, "10.0.0.1", builder("a")).await;
    let start = |name, ip| spawn_at(&network, ip, builder(name).seeds(["10.0.0.1:7280"]));
    let mut others = [start("b", "10.0.0.2").await, start("c", "10.0.0.3").await];
    let paces = [1, 7, 31, 199];
    let mut mirrors = paces.map(|_| (a.subscribe("x/").with_existing(), BTreeMap::new()));
    let mut events = 0;
    for step in 1_usize..=quick_or_full(398, 1_194) {
        let node = if step % 3 == 0 { &a } else { &others[step % 2] };
        let key = format!("{}/{}", if step % 4 == 0 { "y" } else { "x" }, step % 13);
        match step % 11 {
            0 | 1 => drop(node.delete(key).unwrap()),
            2 => drop(node.set_with_ttl(key, "brief", Duration::from_secs(9)).unwrap()),
            _ => drop(node.set(key, step.to_string()).unwrap()),
        }
        if step % 97 == 0 {
            // Its next generation, either immediately or after it was removed.
            others[1].abort().await;
            if step % 2 == 0 {
                tokio::time::sleep(grace * 2).await;
            }
            others[1] = start("c", "10.0.0.3").await;
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
        for (pace, (subscription, mirror)) in paces.iter().zip(&mut mirrors) {
            if step % pace != 0 {
                continue;
            }
            while let Some(event) = subscription.try_next() {
                events += 1;
                let (key, value) = match event {
                    KeyEvent::Set { owner, key, value, .. } => ((owner, key), Some(value)),
                    KeyEvent::Deleted { owner, key } => ((owner, key), None),
                    other => panic!("{other:?}"),
                };
                let before = match value {
                    Some(value) => mirror.insert(key, value).map_or(1, |_| 1),
                    None => mirror.remove(&key).map_or(0, |_| 1),
                };
                assert_eq!(before, 1, "what was deleted was there");
            }
            let snapshot = a.snapshot();
            let keys = snapshot.nodes().flat_map(|node| {
                let key = |key: &str| (node.id().clone(), Arc::from(key));
                let value = |entry: &VersionedValue| entry.value_arc().unwrap().clone();
                node.iter_prefix("x/").map(move |(name, entry)| (key(name), value(entry)))
            });
            assert_eq!(*mirror, keys.collect(), "at step {step}, every {pace} steps");
        }
    }
    assert!(events > quick_or_full(300, 1_000), "{events}");
}

#[tokio::test(start_paused = true)]
async fn changes_of_one_node_come_in_the_order_of_its_writes() {
    let network = MemoryNetwork::new(1);
    let a = spawn_at(&network, "10.0.0.1", virtual_node("a")).await;
    let b = virtual_node("b").seeds(["10.0.0.1:7280"]).initial_key_values([("m", "old")]);
    let b = spawn_at(&network, "10.0.0.2", b).await;
    until(&a, "b lives", |now| live(now) == 2).await;
    let (mut keys, (_, mut events)) = (a.subscribe(""), a.events());
    // Without waiting, so that they are sent together.
    b.set("z", "1").unwrap();
    b.set("c", "2").unwrap();
    b.delete("m").unwrap();
    b.set("a", "3").unwrap();
    let name = |event: KeyEvent| match event {
        KeyEvent::Set { key, .. } | KeyEvent::Deleted { key, .. } => key,
        other => panic!("{other:?}"),
    };
    for expected in ["z", "c", "m", "a"] {
        assert_eq!(&*name(soon("the next change", keys.next()).await.unwrap()), expected);
        let event = soon("the stream yields", events.next()).await.unwrap().unwrap();
        let (Event::KeySet { key, .. } | Event::KeyDeleted { key, .. }) = event else { panic!() };
        assert_eq!(&*key, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_watcher_sees_any_change_and_skips_those_between() {
    let network = MemoryNetwork::new(1);
    let node = spawn_at(&network, "10.0.0.1", virtual_node("a")).await;
    let mut watcher = node.watcher();
    let quiet = tokio::time::timeout(Duration::from_mins(1), watcher.changed()).await;
    assert!(quiet.is_err(), "nothing has changed");
    let waiting = tokio::spawn(async move {
        let snapshot = soon("the watcher wakes", watcher.changed()).await.unwrap();
        (watcher, snapshot.self_state().unwrap().get("k").map(str::to_owned))
    });
    tokio::task::yield_now().await;
    for n in 0..100 {
        node.set("k", n.to_string()).unwrap();
    }
    let (mut watcher, value) = waiting.await.unwrap();
    assert_eq!(value.as_deref(), Some("99"));
    node.delete("k").unwrap();
    assert!(watcher.current().self_state().unwrap().get("k").is_none());
    let quiet = tokio::time::timeout(Duration::from_mins(1), watcher.changed()).await;
    assert!(quiet.is_err(), "it was looked at");
}

/// A program may wait like this for as long as it runs.
#[tokio::test(start_paused = true)]
async fn waiting_for_a_condition_keeps_no_old_snapshot() {
    let network = MemoryNetwork::new(1);
    let node = spawn_at(&network, "10.0.0.1", virtual_node("a")).await;
    let old = Arc::downgrade(&node.snapshot());
    let mut watcher = node.live_nodes_watcher();
    let waiting = tokio::spawn(async move {
        watcher.wait_for(|seen| seen.live_nodes().count() > 1).await.map(drop)
    });
    tokio::task::yield_now().await;
    node.set("k", "v").unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(old.upgrade().is_none(), "it is still in memory");
    assert!(!waiting.is_finished());
}

#[tokio::test(start_paused = true)]
async fn all_that_can_be_followed_is_a_stream_that_ends_with_the_node() {
    let network = MemoryNetwork::new(1);
    let node = spawn_at(&network, "10.0.0.1", virtual_node("a").seeds(["nowhere:1"])).await;
    let keys = node.subscribe("").with_existing().map(|event| format!("{event:?}"));
    let (_, events) = node.events();
    let events = events.map(|event| format!("{:?}", event.unwrap()));
    let states = node.watcher().map(|state| state.self_state().unwrap().num_key_values());
    let members = node.live_nodes_watcher().map(|state| state.len());
    let notices = node.notices().map(|notice| format!("{notice:?}"));
    node.set("k", "v").unwrap();
    let all = tokio::spawn(async move {
        let (keys, events) = (keys.collect::<Vec<_>>().await, events.collect::<Vec<_>>().await);
        let states = states.collect::<Vec<_>>().await;
        let members = members.collect::<Vec<_>>().await;
        (keys.len(), events.len(), states, members, notices.collect::<Vec<_>>().await.len())
    });
    until(&node, "the seed was looked up", |_| node.stats().seeds.failures > 0).await;
    // The notice follows once the lookups have failed for 10 s.
    tokio::time::sleep(Duration::from_secs(20)).await;
    node.shutdown().await.unwrap();
    assert_eq!(soon("the streams end", all).await.unwrap(), (1, 1, vec![1], vec![], 1));
}

#[tokio::test(start_paused = true)]
async fn a_subscription_has_the_keys_of_nodes_that_join_expire_and_are_removed() {
    let network = MemoryNetwork::new(1);
    let grace = Duration::from_mins(2);
    let a = virtual_node("a").dead_node_grace_period(grace);
    let a = spawn_at(&network, "10.0.0.1", a).await;
    let c = virtual_node("c").dead_node_grace_period(grace).seeds(["10.0.0.1:7280"]);
    let _c = spawn_at(&network, "10.0.0.3", c).await;
    a.set("role/own", "x").unwrap();
    let mut roles = a.subscribe("role/").with_existing();
    let brief = |event: KeyEvent| match event {
        KeyEvent::Set { owner, key, value, .. } => format!("{} {key}={value}", owner.node_id),
        KeyEvent::Deleted { owner, key } => format!("{} -{key}", owner.node_id),
        other => panic!("{other:?}"),
    };
    assert_eq!(brief(soon("the stream yields", roles.next()).await.unwrap()), "a role/own=x");
    assert_eq!(roles.try_next(), None);

    let b = virtual_node("b")
        .dead_node_grace_period(grace)
        .seeds(["10.0.0.1:7280"])
        .initial_key_values([("role/1", "x"), ("role/2", "y"), ("other", "z")]);
    let b = spawn_at(&network, "10.0.0.2", b).await;
    let mut next = async || brief(soon("the next change", roles.next()).await.unwrap());
    assert_eq!(next().await, "b role/1=x");
    assert_eq!(next().await, "b role/2=y");
    b.set_with_ttl("role/3", "brief", Duration::from_secs(10)).unwrap();
    assert_eq!(next().await, "b role/3=brief");
    assert_eq!(next().await, "b -role/3");
    a.delete("role/own").unwrap();
    assert_eq!(next().await, "a -role/own");
    b.abort().await;
    // A failed node keeps its keys. After the grace period, it is removed with them.
    assert_eq!(next_after_removal(&mut roles).await, ["b -role/1", "b -role/2"]);
    assert!(a.snapshot().node("b").is_none());
}

async fn next_after_removal(roles: &mut chitchat::PrefixSubscription) -> Vec<String> {
    let mut gone = Vec::new();
    for _ in 0..2 {
        // Longer than the grace period, in virtual time.
        let next = tokio::time::timeout(Duration::from_mins(10), roles.next()).await;
        let Ok(Some(KeyEvent::Deleted { owner, key })) = next else { panic!("{next:?}") };
        gone.push(format!("{} -{key}", owner.node_id));
    }
    gone
}

#[tokio::test(start_paused = true)]
async fn every_visible_change_reaches_the_streams_of_other_nodes() {
    let network = MemoryNetwork::new(1);
    let a = spawn_at(&network, "10.0.0.1", virtual_node("a")).await;
    let b = virtual_node("b").seeds(["10.0.0.1:7280"]);
    let b = spawn_at(&network, "10.0.0.2", b).await;
    until(&a, "b lives", |now| live(now) == 2).await;
    let (snapshot, mut events) = a.events();
    let mut mirror = Mirror::of(&snapshot);
    for n in 0..200 {
        b.set(format!("k{}", n % 20), n.to_string()).unwrap();
        if n % 3 == 0 {
            b.delete(format!("k{}", n % 7)).unwrap();
        }
        tokio::time::sleep(Duration::from_millis(137)).await;
        mirror.apply_all(&mut events);
        assert_eq!(mirror, Mirror::of(&a.snapshot()));
    }
    b.leave().await.unwrap();
    until(&a, "b has left", |now| live(now) == 1).await;
    mirror.apply_all(&mut events);
    assert_eq!(mirror, Mirror::of(&a.snapshot()));
}

#[tokio::test(start_paused = true)]
async fn a_replaced_value_leaves_the_memory_once_all_readers_of_events_know() {
    let network = MemoryNetwork::new(1);
    let node = spawn_at(&network, "10.0.0.1", virtual_node("a")).await;
    let (_, mut prompt) = node.events();
    let (_, slow) = node.events();
    let mut replaced = Vec::new();
    for number in 0..10 {
        node.set("status", number.to_string()).unwrap();
        replaced.push(Arc::downgrade(&node.get("status").unwrap()));
        while prompt.try_next().is_some() {}
    }
    node.set("status", "last").unwrap();
    while prompt.try_next().is_some() {}
    let in_memory = async || {
        // The node drops old snapshots in its next rounds.
        tokio::time::sleep(Duration::from_mins(1)).await;
        replaced.iter().filter(|value| value.strong_count() > 0).count()
    };
    assert_eq!(in_memory().await, 10, "the slow reader may still want them");
    drop(slow);
    assert_eq!(in_memory().await, 0);
}
