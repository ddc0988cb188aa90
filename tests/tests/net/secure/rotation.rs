//! Replaces leaf certificates and then the CA, while all nodes write constantly.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use chitchat::tls::{ClusterCa, TlsConfig};
use chitchat::transport::{Destination, OpenOptions, Transport, TransportSender};
use chitchat::{ChitchatConfig, ChitchatHandle, Event};
use chitchat_test_support::size::{quick_or_full, skips_in_quick_run};
use chitchat_tests::net::Wire;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::harness::{CLUSTER, material, until};

/// A writer waits for its readers after this many writes, which bounds the size of the state.
const BURST: u64 = 50;

struct Member {
    node: ChitchatHandle,
    credentials: TlsConfig,
    written: Arc<AtomicU64>,
}

fn name(index: usize) -> String {
    format!("node-{index}")
}

/// Waits until everything written before this call is on all nodes.
async fn all_agree(members: &[Member]) {
    for writer in members {
        let last = writer.written.load(Ordering::SeqCst);
        for reader in members {
            has_write(&reader.node, &writer.node, last).await;
        }
    }
}

async fn has_write(reader: &ChitchatHandle, writer: &ChitchatHandle, number: u64) {
    let (id, key) = (writer.id().node_id, format!("key-{number}"));
    until("the writes are everywhere", || {
        reader.snapshot().node(&id).is_some_and(|state| state.get(&key).is_some())
    })
    .await;
}

pub(crate) async fn certificates_and_then_the_ca_are_rotated_under_load<W: Wire>(wire: W) {
    if W::NAME != "quic" && skips_in_quick_run() {
        return;
    }

    let nodes = quick_or_full(3, 5);
    let old = ClusterCa::generate(CLUSTER).unwrap();
    let new = ClusterCa::generate(CLUSTER).unwrap();
    let mut members = Vec::new();
    let mut seeds = Vec::new();
    for index in 0..nodes {
        let credentials =
            TlsConfig::builder().der(material(&old, &name(index), &[])).build().unwrap();
        let config = ChitchatConfig::builder(CLUSTER, name(index)).listen(["127.0.0.1:0"]);
        let config = config.seeds(&seeds).tokio_clock().build().unwrap();
        let node = chitchat::spawn(config, wire.transport(credentials.clone())).await.unwrap();
        if index == 0 {
            seeds = node.local_addrs().to_vec();
        }
        members.push(Member { node, credentials, written: Arc::default() });
    }
    for member in &members {
        until("all see all", || member.node.snapshot().live_nodes().count() == nodes).await;
    }
    let failed = Arc::new(Mutex::new(Vec::new()));
    let mut watchers = JoinSet::new();
    for member in &members {
        let (mut events, failed) = (member.node.events().1, Arc::clone(&failed));
        watchers.spawn(async move {
            while let Some(event) = events.next().await {
                if let Event::Failed { id } = event.expect("this reader is too slow") {
                    failed.lock().unwrap().push(id);
                }
            }
        });
    }

    let stop = Arc::new(AtomicBool::new(false));
    let writers: Vec<_> = members
        .iter()
        .map(|member| {
            let (node, written) = (member.node.clone(), Arc::clone(&member.written));
            let stop = Arc::clone(&stop);
            let readers: Vec<_> = members.iter().map(|member| member.node.clone()).collect();
            tokio::spawn(async move {
                let mut count = 0;
                while !stop.load(Ordering::SeqCst) {
                    count += 1;
                    node.set("count", count.to_string()).unwrap();
                    node.set(format!("key-{count}"), "kept").unwrap();
                    written.store(count, Ordering::SeqCst);
                    sleep(Duration::from_millis(quick_or_full(50, 5))).await;
                    if count % BURST == 0 {
                        for reader in &readers {
                            has_write(reader, &node, count).await;
                        }
                    }
                }
            })
        })
        .collect();

    // Leaf certificates: each node gets a new one from the same CA.
    rotate(&members, |index| material(&old, &name(index), &[])).await;
    // The CA: first all nodes trust both CAs, then each gets a certificate from the new one.
    rotate(&members, |index| material(&old, &name(index), &[&new])).await;
    rotate(&members, |index| material(&new, &name(index), &[&old])).await;
    // Then all nodes trust only the new CA.
    rotate(&members, |index| material(&new, &name(index), &[])).await;

    // A certificate from the removed CA must be rejected.
    let outsider = TlsConfig::builder().der(material(&old, "outsider", &[&new])).build().unwrap();
    let options = OpenOptions::new(CLUSTER, "outsider", vec!["127.0.0.1:0".parse().unwrap()]);
    let (sender, _receiver) = wire.transport(outsider).open(options).await.unwrap();
    for member in &members {
        let to = Destination::addr(member.node.local_addrs()[0]);
        until("the removed CA's certificate is rejected", || {
            let _ = sender.send(&to, Bytes::from_static(b"let me in"));
            let rejected = member.node.stats().transport.identities_rejected;
            rejected.get("unknown_issuer").is_some_and(|count| *count > 0)
        })
        .await;
    }

    stop.store(true, Ordering::SeqCst);
    for writer in writers {
        writer.await.unwrap();
    }
    all_agree(&members).await;
    for (index, reader) in members.iter().enumerate() {
        let state = reader.node.snapshot();
        for writer in &members {
            let written = writer.written.load(Ordering::SeqCst);
            let keys = state.node(&writer.node.id().node_id).unwrap();
            for count in 1..=written {
                let key = format!("key-{count}");
                assert_eq!(keys.get(&key), Some("kept"), "{} lost {key}", name(index));
            }
        }
    }
    assert!(watchers.try_join_next().is_none(), "a watcher has ended");
    assert_eq!(*failed.lock().unwrap(), [], "nodes were declared dead");
}

/// Replaces the credentials of each node in turn, and waits until all connections use the new ones.
async fn rotate(members: &[Member], new: impl Fn(usize) -> chitchat::tls::TlsMaterial) {
    for (index, member) in members.iter().enumerate() {
        member.credentials.update(new(index)).unwrap();
    }
    let stats = |member: &Member| member.node.stats().transport;
    let before: Vec<u64> = members.iter().map(|member| stats(member).connections_opened).collect();
    let peers = members.len() - 1;
    for (member, before) in members.iter().zip(before) {
        until("all connections are renewed, and the old ones closed", || {
            let now = stats(member);
            now.connections_opened >= before + peers as u64 && now.connections == peers
        })
        .await;
    }
    all_agree(members).await;
}
