//! The application: decides which node serves which shard.
//!
//! Every node computes this from the live nodes with rendezvous hashing (Thaler and Ravishankar
//! 1998). So nodes that see the same members agree on the shards. A node publishes its shards as
//! keys, and takes over a shard only when no other live node claims it.
//!
//! This is not consensus. While nodes disagree about live members, as in a partition, a shard may
//! be served twice.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chitchat::{ChitchatHandle, ClusterStateSnapshot, NodeId, NodeStatus};
use tokio::time::{Instant, sleep_until};

/// Number of shards.
pub(crate) const SHARDS: u32 = 32;

/// Placement rules. Tests can disable them to check that they would detect the fault.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rules {
    /// A node takes over shards only after the live nodes have been stable for this long.
    pub(crate) settle: Duration,
    /// Assign no shards to dead nodes.
    pub(crate) exclude_dead: bool,
    /// Take over a shard only when no live node claims it.
    pub(crate) wait_for_release: bool,
    /// Release shards that another node should serve.
    pub(crate) yield_to_others: bool,
}

impl Rules {
    /// All rules. Changes reach all nodes in about three gossip intervals.
    pub(crate) fn new(gossip_interval: Duration) -> Self {
        Self {
            settle: gossip_interval * 4,
            exclude_dead: true,
            wait_for_release: true,
            yield_to_others: true,
        }
    }
}

/// The shards of one node. Clones share their state.
#[derive(Clone, Debug, Default)]
pub(crate) struct Placement {
    serving: Arc<Mutex<BTreeSet<u32>>>,
}

impl Placement {
    /// The shards that the node serves now.
    pub(crate) fn serving(&self) -> BTreeSet<u32> {
        self.serving.lock().expect("nothing panics under it").clone()
    }

    /// Serves shards until the node stops or `stopping` completes, then releases them all.
    pub(crate) async fn run(
        self,
        node: ChitchatHandle,
        rules: Rules,
        stopping: impl Future<Output = ()>,
    ) {
        let mut candidates = node.watch(move |snapshot| candidates(snapshot, rules));
        let mut claimed = node.watch(claimed_elsewhere);
        let mut stopping = std::pin::pin!(stopping);
        let (mut settled, mut settles_at) = (false, Instant::now() + rules.settle);
        loop {
            tokio::select! {
                biased;
                () = &mut stopping => break,
                _ = node.closed() => break,
                Ok(_) = candidates.changed() => {
                    (settled, settles_at) = (false, Instant::now() + rules.settle);
                }
                Ok(_) = claimed.changed() => {}
                () = sleep_until(settles_at), if !settled => settled = true,
            }
            self.place(&node, rules, settled);
        }
        for shard in self.serving() {
            self.release(&node, shard);
        }
    }

    /// Releases shards that other nodes should serve, and takes over those that this one should.
    fn place(&self, node: &ChitchatHandle, rules: Rules, settled: bool) {
        let snapshot = node.snapshot();
        let own = &snapshot.self_id().node_id;
        let (candidates, claimed) = (candidates(&snapshot, rules), claimed_elsewhere(&snapshot));
        for shard in 0..SHARDS {
            let serves = self.serving().contains(&shard);
            let should = chitchat::rank(key(shard), &candidates).next() == Some(own);
            if serves && !should && rules.yield_to_others {
                self.release(node, shard);
            }
            let free = !rules.wait_for_release || !claimed.contains(&key(shard));
            if !serves && should && settled && free {
                self.take(node, shard);
            }
        }
    }

    /// Claims the shard before serving it.
    fn take(&self, node: &ChitchatHandle, shard: u32) {
        if node.set(key(shard), "served").is_ok() {
            self.serving.lock().expect("nothing panics under it").insert(shard);
        }
    }

    /// Stops serving the shard before releasing the claim. If this fails, the node has stopped, and
    /// its keys are gone too.
    fn release(&self, node: &ChitchatHandle, shard: u32) {
        self.serving.lock().expect("nothing panics under it").remove(&shard);
        let _ = node.delete(key(shard));
    }
}

fn key(shard: u32) -> String {
    format!("shard/{shard}")
}

/// The nodes that may serve shards.
fn candidates(snapshot: &ClusterStateSnapshot, rules: Rules) -> Vec<NodeId> {
    let candidates = snapshot.nodes().filter(|state| match state.status() {
        NodeStatus::Alive => true,
        NodeStatus::Dead => !rules.exclude_dead,
        _ => false,
    });
    candidates.map(|state| state.id().node_id.clone()).collect()
}

/// The keys of the shards that other live nodes claim.
fn claimed_elsewhere(snapshot: &ClusterStateSnapshot) -> BTreeSet<String> {
    let others = snapshot.live_nodes().filter(|state| !snapshot.is_self(state.id()));
    others.flat_map(|state| state.key_values()).map(|(key, _)| key.to_owned()).collect()
}
