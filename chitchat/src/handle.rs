//! The handle, through which an application uses its node.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use chitchat_protocol::{
    Batch, ChitchatId, ClusterStateSnapshot, LeaveOutcome, NodeHealth, NodeId, Writes,
};

use crate::compat::deferred::Flush;
use crate::error::{CloseReason, Error};
use crate::readers::stream::{EventStream, NoticeStream};
use crate::readers::subscribe::PrefixSubscription;
use crate::readers::value_watcher::ValueWatcher;
use crate::readers::watch::{Scope, Watcher};
use crate::shared::{Progress, Shared};
use crate::stats::Stats;

/// A running node. Clones are cheap, and refer to the same node.
///
/// When the last handle is dropped, the node stops as with [`shutdown`](Self::shutdown). Streams
/// and watchers do not keep it running. For tasks that should not either, use a [weak
/// handle](Self::downgrade).
///
/// If the node ends for another reason, such as a failed transport, all methods that need it return
/// [`Error::Closed`] with the reason. [`closed`](Self::closed) waits for that.
///
/// Writes are synchronous and never wait for the network. Snapshots are immutable, and block
/// neither writers nor gossip, however long you keep them.
#[derive(Clone)]
pub struct ChitchatHandle {
    inner: Arc<Inner>,
}

struct Inner {
    shared: Arc<Shared>,
    deferred: OnceLock<Flush>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.shared.request_stop(false);
    }
}

impl std::fmt::Debug for ChitchatHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ChitchatHandle")
            .field("id", &self.id())
            .field("local_addrs", &self.local_addrs())
            .field("closed", &self.close_reason())
            .finish_non_exhaustive()
    }
}

/// Refers to a node without keeping it running. Created by [`ChitchatHandle::downgrade`].
#[derive(Clone)]
pub struct WeakChitchatHandle {
    inner: Weak<Inner>,
}

impl WeakChitchatHandle {
    /// The handle, unless the last one has been dropped. Drop it when you no longer need it,
    /// because it keeps the node running.
    #[must_use]
    pub fn upgrade(&self) -> Option<ChitchatHandle> {
        Some(ChitchatHandle { inner: self.inner.upgrade()? })
    }
}

impl std::fmt::Debug for WeakChitchatHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("WeakChitchatHandle").field(&self.upgrade()).finish()
    }
}

/// The result of joining.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub struct JoinReport {
    /// The seed addresses that have replied so far. Empty if this node is the only seed.
    pub responding_seeds: Vec<SocketAddr>,
    /// The nodes whose state was missing or outdated when the wait ended: its transfer had made no
    /// progress for ten gossip intervals, or it exceeds the limits. Usually empty. The node goes on
    /// trying; [`Stats::transfers`] shows how far it has come.
    pub incomplete: Vec<NodeId>,
}

impl ChitchatHandle {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self { inner: Arc::new(Inner { shared, deferred: OnceLock::new() }) }
    }

    pub(crate) fn deferred(&self) -> &OnceLock<Flush> {
        &self.inner.deferred
    }

    pub(crate) fn shared(&self) -> &Shared {
        &self.inner.shared
    }

    /// A handle that does not keep the node running, for tasks that should end with the node.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let network = chitchat::transport::memory::MemoryNetwork::new(1);
    /// # let config = chitchat::ChitchatConfig::builder("c", "n").listen(["0.0.0.0:0"]).build()?;
    /// # let node = chitchat::spawn(config, network.transport()).await?;
    /// let (weak, mut watcher) = (node.downgrade(), node.live_nodes_watcher());
    /// let task = tokio::spawn(async move {
    ///     while let Ok(snapshot) = watcher.changed().await {
    ///         let Some(node) = weak.upgrade() else { break };
    ///         let _ = node.set("peers", snapshot.len().to_string());
    ///     }
    /// });
    /// drop(node); // the last handle: the node ends, and the task with it
    /// task.await?;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn downgrade(&self) -> WeakChitchatHandle {
        WeakChitchatHandle { inner: Arc::downgrade(&self.inner) }
    }

    /// The node's id with its current generation. Do not store it: the generation may grow while
    /// the node runs, see [`ChitchatId`]. [`ClusterStateSnapshot::is_self`] recognises earlier ids.
    #[must_use]
    pub fn id(&self) -> ChitchatId {
        self.shared().snapshot().self_id().clone()
    }

    /// The addresses that the node is bound to, with the actual ports, in the configured order.
    /// Unspecified addresses stay unspecified.
    #[must_use]
    pub fn local_addrs(&self) -> &[SocketAddr] {
        &self.shared().local_addrs
    }

    /// The configured time between two rounds of gossip.
    #[must_use]
    pub fn gossip_interval(&self) -> Duration {
        self.shared().core_even_if_closed().node.config().gossip_interval
    }

    /// Sets a key of this node. Returns the version of the write, or `None` if the key already had
    /// this value and no time to live.
    ///
    /// [`get`](Self::get) and [`snapshot`](Self::snapshot) show it as soon as this returns. Other
    /// nodes receive it by gossip. If you write a key several times, they may see only the last
    /// value.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let network = chitchat::transport::memory::MemoryNetwork::new(1);
    /// # let config = chitchat::ChitchatConfig::builder("c", "n").listen(["0.0.0.0:0"]).build()?;
    /// # let node = chitchat::spawn(config, network.transport()).await?;
    /// node.set("shard/42", "ready")?;
    /// assert_eq!(node.get("shard/42").as_deref(), Some("ready"));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Rejected`] if the key or value exceeds a limit, including the transport's message
    /// length. [`Error::Closed`]. Nothing changes in either case.
    pub fn set(&self, key: impl AsRef<str>, value: impl AsRef<str>) -> Result<Option<u64>, Error> {
        let (key, value) = (key.as_ref(), value.as_ref());
        self.flush_deferred(|deferred| deferred == key);
        Ok(self.shared().with_node(|node, now| node.set(key, value, now))??)
    }

    /// Sets several keys of this node, or none if one is rejected. All nodes see them together. If
    /// a key occurs twice, the last entry counts. Returns how many keys changed.
    ///
    /// This is much faster than calling [`set`](Self::set) for each key. It takes some microseconds
    /// per key on the calling thread, while gossip and other writes go on. So call it with
    /// [`spawn_blocking`](tokio::task::spawn_blocking) for more than a few thousand keys.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let network = chitchat::transport::memory::MemoryNetwork::new(1);
    /// # let config = chitchat::ChitchatConfig::builder("c", "n").listen(["0.0.0.0:0"]).build()?;
    /// # let node = chitchat::spawn(config, network.transport()).await?;
    /// let changed = node.set_many([("shard/1", "ready"), ("shard/2", "ready")])?;
    /// assert_eq!(changed, 2);
    /// assert_eq!(node.set_many([("shard/2", "ready"), ("shard/3", "new")])?, 1);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// As for [`set`](Self::set), if one key or all together exceed a limit.
    pub fn set_many<K: Into<String>, V: Into<String>>(
        &self,
        key_values: impl IntoIterator<Item = (K, V)>,
    ) -> Result<u64, Error> {
        // Run the caller's code here, before taking the lock.
        let entries: Vec<(String, String)> =
            key_values.into_iter().map(|(key, value)| (key.into(), value.into())).collect();
        self.write_after_deferred(Writes::Many(&entries))
    }

    /// Sets a key of this node that expires on all nodes after `ttl`, even if this node crashes.
    /// Setting it again renews it, even with the same value. Returns the version of the write.
    ///
    /// # Errors
    ///
    /// As for [`set`](Self::set), and [`Error::Rejected`] for a `ttl` of zero.
    pub fn set_with_ttl(
        &self,
        key: impl AsRef<str>,
        value: impl AsRef<str>,
        ttl: Duration,
    ) -> Result<Option<u64>, Error> {
        let (key, value) = (key.as_ref(), value.as_ref());
        self.flush_deferred(|deferred| deferred == key);
        Ok(self.shared().with_node(|node, now| node.set_with_ttl(key, value, ttl, now))??)
    }

    /// Deletes a key of this node. Returns the version of the deletion, or `None` if the key was
    /// not set.
    ///
    /// # Errors
    ///
    /// [`Error::Rejected`] for a reserved key. [`Error::Closed`].
    pub fn delete(&self, key: impl AsRef<str>) -> Result<Option<u64>, Error> {
        let key = key.as_ref();
        self.flush_deferred(|deferred| deferred == key);
        Ok(self.shared().with_node(|node, now| node.delete(key, now))??)
    }

    /// Sets or replaces the time to live of an existing key of this node. Returns the version of
    /// the write.
    ///
    /// # Errors
    ///
    /// [`Error::Rejected`] if the key is not set, or `ttl` is zero; [`Error::Closed`].
    pub fn delete_after_ttl(
        &self,
        key: impl AsRef<str>,
        ttl: Duration,
    ) -> Result<Option<u64>, Error> {
        let key = key.as_ref();
        self.flush_deferred(|deferred| deferred == key);
        Ok(self.shared().with_node(|node, now| node.delete_after_ttl(key, ttl, now))??)
    }

    /// Applies all writes of a batch, or none if one is rejected. All nodes see them together.
    /// Returns how many keys changed.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let network = chitchat::transport::memory::MemoryNetwork::new(1);
    /// # let config = chitchat::ChitchatConfig::builder("c", "n").listen(["0.0.0.0:0"]).build()?;
    /// # let node = chitchat::spawn(config, network.transport()).await?;
    /// node.set("loading", "42")?;
    /// let mut batch = chitchat::Batch::new();
    /// batch.delete("loading").set("shard/42", "ready");
    /// batch.set_with_ttl("lease/42", "held", Duration::from_secs(30));
    /// assert_eq!(node.apply_batch(&batch)?, 3);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// As for [`set_with_ttl`](Self::set_with_ttl) and [`delete`](Self::delete), if one write or
    /// all together are rejected.
    pub fn apply_batch(&self, batch: &Batch) -> Result<u64, Error> {
        self.write_after_deferred(Writes::Batch(batch))
    }

    /// Replaces all keys of this node that start with `prefix` with these. Other keys with the
    /// prefix are deleted, and unchanged ones keep their version. Nothing changes if an entry is
    /// rejected. All nodes see the change at once. Returns how many keys changed. The keys of
    /// [broadcasts](Self::broadcast) stay.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let network = chitchat::transport::memory::MemoryNetwork::new(1);
    /// # let config = chitchat::ChitchatConfig::builder("c", "n").listen(["0.0.0.0:0"]).build()?;
    /// # let node = chitchat::spawn(config, network.transport()).await?;
    /// node.replace_prefix("shard/", [("shard/1", "ready"), ("shard/2", "ready")])?;
    /// let changed = node.replace_prefix("shard/", [("shard/2", "ready"), ("shard/3", "new")])?;
    /// assert_eq!(changed, 2); // 1 is deleted, 3 is set
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// As for [`set`](Self::set), and [`Error::Rejected`] for a key that does not start with
    /// `prefix`.
    pub fn replace_prefix<K: Into<String>, V: Into<String>>(
        &self,
        prefix: impl AsRef<str>,
        key_values: impl IntoIterator<Item = (K, V)>,
    ) -> Result<u64, Error> {
        let prefix = prefix.as_ref();
        // Run the caller's code here, before taking the lock.
        let entries: Vec<(String, String)> =
            key_values.into_iter().map(|(key, value)| (key.into(), value.into())).collect();
        self.write_after_deferred(Writes::Prefix(prefix, &entries))
    }

    /// The value of a key of this node; `None` if it is not set or has expired. For other nodes'
    /// keys, see [`snapshot`](Self::snapshot).
    #[must_use]
    pub fn get(&self, key: impl AsRef<str>) -> Option<Arc<str>> {
        let snapshot = self.shared().snapshot();
        let entry = snapshot.self_state()?.get_versioned(key.as_ref())?;
        entry.value_arc().cloned()
    }

    /// An immutable snapshot of the whole cluster as this node sees it. Takes no lock, and is cheap
    /// enough to call for every read.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let network = chitchat::transport::memory::MemoryNetwork::new(1);
    /// # let config = chitchat::ChitchatConfig::builder("c", "n").listen(["0.0.0.0:0"]).build()?;
    /// # let node = chitchat::spawn(config, network.transport()).await?;
    /// let snapshot = node.snapshot();
    /// for state in snapshot.live_nodes() {
    ///     println!("{} has the role {:?}", state.id(), state.get("role"));
    /// }
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn snapshot(&self) -> Arc<ClusterStateSnapshot> {
        self.shared().snapshot()
    }

    /// Wakes up when anything in the state changes: nodes or keys. Several quick changes may count
    /// as one.
    #[must_use]
    pub fn watcher(&self) -> Watcher {
        Watcher::new(&self.shared().published, Scope::All)
    }

    /// Wakes up when a value that you derive from the snapshot changes.
    ///
    /// `derive` runs in the task that reads the watcher, after any change of the state.
    ///
    /// ```no_run
    /// # async fn example(node: chitchat::ChitchatHandle) {
    /// let mut backends = node.watch(|snapshot| {
    ///     let ready = snapshot.live_nodes().filter(|state| state.get("ready") == Some("yes"));
    ///     ready.flat_map(|state| state.advertise_addrs().to_vec()).collect::<Vec<_>>()
    /// });
    /// println!("routing to {:?}", backends.current());
    /// while let Ok(addrs) = backends.changed().await {
    ///     println!("routing to {addrs:?}");
    /// }
    /// # }
    /// ```
    #[must_use]
    pub fn watch<T: Clone + PartialEq>(
        &self,
        derive: impl Fn(&ClusterStateSnapshot) -> T + Send + Sync + 'static,
    ) -> ValueWatcher<T> {
        ValueWatcher::new(self.watcher(), derive)
    }

    /// **Does not wake up when keys change**, unlike the method of this name in chitchat 0.13. If
    /// you select nodes by a key, such as `ready`, use [`watch`](Self::watch).
    ///
    /// Wakes up when nodes join, leave, die, recover, are removed, or change their addresses or
    /// certificates.
    #[must_use]
    pub fn live_nodes_watcher(&self) -> Watcher {
        Watcher::new(&self.shared().published, Scope::Members)
    }

    /// The current snapshot and all later changes, including this node's own. If you apply the
    /// events to the snapshot, you get every later snapshot.
    ///
    /// ```
    /// use chitchat::Event;
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let network = chitchat::transport::memory::MemoryNetwork::new(1);
    /// # let config = chitchat::ChitchatConfig::builder("c", "n").listen(["0.0.0.0:0"]).build()?;
    /// # let node = chitchat::spawn(config, network.transport()).await?;
    /// let (snapshot, mut events) = node.events();
    /// # node.set("shard/42", "ready")?;
    /// # node.shutdown().await?;
    /// while let Some(event) = events.next().await {
    ///     match event {
    ///         Ok(Event::KeySet { id, key, value, .. }) => println!("{id}: {key} = {value}"),
    ///         Ok(event) => println!("{event:?}"),
    ///         Err(lagged) => println!("{lagged}"), // call node.events() again
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn events(&self) -> (Arc<ClusterStateSnapshot>, EventStream) {
        let shared = self.shared();
        // Snapshots are published under this lock, so none is missed.
        let core = shared.core_even_if_closed();
        (shared.snapshot(), EventStream::new(core.events()))
    }

    /// All changes from now on of keys that start with `prefix`, on all nodes including this one.
    /// See [`PrefixSubscription`] for how joining and dead nodes affect it.
    ///
    /// ```
    /// use chitchat::KeyEvent;
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let network = chitchat::transport::memory::MemoryNetwork::new(1);
    /// # let config = chitchat::ChitchatConfig::builder("c", "n").listen(["0.0.0.0:0"]).build()?;
    /// # let node = chitchat::spawn(config, network.transport()).await?;
    /// node.set("role/main", "indexer")?;
    /// let mut roles = node.subscribe("role/").with_existing();
    /// let Some(KeyEvent::Set { owner, key, value, .. }) = roles.next().await else {
    ///     panic!("the key exists");
    /// };
    /// assert_eq!((owner, &*key, &*value), (node.id(), "role/main", "indexer"));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// To call a function for each change, use it as a stream, in a task that ends with the node:
    ///
    /// ```
    /// use futures_util::StreamExt as _; // or from futures or tokio-stream
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let network = chitchat::transport::memory::MemoryNetwork::new(1);
    /// # let config = chitchat::ChitchatConfig::builder("c", "n").listen(["0.0.0.0:0"]).build()?;
    /// # let node = chitchat::spawn(config, network.transport()).await?;
    /// let roles = node.subscribe("role/").with_existing();
    /// let task = tokio::spawn(roles.for_each(async |change| println!("{change:?}")));
    /// # node.shutdown().await?;
    /// # task.await?;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn subscribe(&self, prefix: impl AsRef<str>) -> PrefixSubscription {
        PrefixSubscription::new(prefix.as_ref().into(), &self.shared().published)
    }

    /// Notices for operators, from now on.
    #[must_use]
    pub fn notices(&self) -> NoticeStream {
        NoticeStream::new(self.shared().core_even_if_closed().notices())
    }

    /// Waits until the [snapshot](Self::snapshot) contains every node and key that a seed had when
    /// it replied. Returns at once if it already does, or if this node is the only seed. If the
    /// seed dies in the meantime, any other node takes its place after ten gossip intervals.
    ///
    /// On a slow link, it waits for as long as bytes keep arriving. A state that stops arriving is
    /// named in [`JoinReport::incomplete`], so the node may then see only itself. Before you act on
    /// the snapshot, wait for [`synced`](Self::synced) instead.
    ///
    /// If a new cluster has several seeds, its first nodes have joined after six gossip intervals
    /// if all seeds are there, or else after ten.
    ///
    /// May wait for ever if nobody replies, so use [`tokio::time::timeout`] if the node should run
    /// without its cluster. Cancel-safe.
    ///
    /// A node that listens on an unspecified address recognises itself among the seeds only when
    /// one of its own messages comes back. If the network does not deliver that, it waits for
    /// another seed.
    ///
    /// # Errors
    ///
    /// [`Error::Closed`].
    pub async fn joined(&self) -> Result<JoinReport, Error> {
        self.wait_for(|progress| progress.joined.then_some(())).await?;
        let core = self.shared().core()?;
        Ok(JoinReport {
            responding_seeds: core.node.responding_seeds().collect(),
            incomplete: core.node.incomplete_at_join().to_vec(),
        })
    }

    /// Leaves the cluster. Other nodes see this node as left at once, instead of marking it dead
    /// later. Waits until three peers that stay have all of this node's writes, or all such peers if
    /// there are fewer. Gives up when the others are silent for two gossip intervals and some round
    /// trips, or after 15 s. A node that has not joined yet gives its seeds six intervals. If nobody
    /// has confirmed, the last writes may be lost. Cancel-safe: the node leaves anyway.
    ///
    /// First it relays the [broadcasts](Self::broadcast) that still wait for a relay.
    ///
    /// This is final: later writes are rejected. The node still sees the others, and replies to
    /// them, until [`shutdown`](Self::shutdown), which usually follows.
    ///
    /// # Errors
    ///
    /// [`Error::Closed`].
    pub async fn leave(&self) -> Result<LeaveOutcome, Error> {
        self.flush_deferred(|_| true);
        let shared = self.shared();
        // A restart that is not published yet may have left broadcasts to relay.
        shared.with_core(|core, _| ((), core.publish(shared)))?;
        if !shared.broadcasts.losses.defer_leave() {
            shared.with_node(|node, now| node.leave(now))?;
        }
        // There are messages to send now.
        self.shared().wake.notify_one();
        self.wait_for(|progress| progress.left).await
    }

    /// Removes a node that is dead or has left, with its key-values, from the whole cluster: here
    /// before this returns, elsewhere in the next round if it has left, or when it has been dead
    /// for ten gossip intervals. Otherwise it disappears after the
    /// [`dead_node_grace_period`](crate::ChitchatConfigBuilder::dead_node_grace_period).
    ///
    /// Nodes that still receive its heartbeats keep it. If it restarts, or can be reached again, it
    /// is back immediately. [`Event::Removed`](crate::Event::Removed) names the node on which
    /// `forget` was called.
    ///
    /// ```
    /// # use chitchat::{ChitchatConfig, Error, ForgetError};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let network = chitchat::transport::memory::MemoryNetwork::new(1);
    /// # let config = ChitchatConfig::builder("c", "n").listen(["0.0.0.0:0"]).build()?;
    /// # let node = chitchat::spawn(config, network.transport()).await?;
    /// match node.forget("indexer-7") {
    ///     Err(Error::NotForgotten(ForgetError::Unknown { .. })) => println!("already removed"),
    ///     outcome => outcome?,
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::NotForgotten`], for example if the node is alive; [`Error::Closed`].
    pub fn forget(&self, node_id: impl AsRef<str>) -> Result<(), Error> {
        let node_id = node_id.as_ref();
        Ok(self.shared().with_core(|core, now| {
            (core.node.forget(node_id, now), core.publish(self.shared()))
        })??)
    }

    /// Stops the node: sends what is queued, within a time limit, and closes the transport. When
    /// this returns, the ports are free. You may call it again.
    ///
    /// Other nodes see a failure, unless this node has [left](Self::leave) before.
    ///
    /// # Errors
    ///
    /// [`Error::Closed`] with the reason, if the node had already ended in another way.
    pub async fn shutdown(&self) -> Result<(), Error> {
        self.shared().request_stop(true);
        let reason = self.closed().await;
        if reason.is_orderly() { Ok(()) } else { Err(Error::Closed { reason }) }
    }

    /// Waits until the node has ended, and returns the reason. Cancel-safe.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let network = chitchat::transport::memory::MemoryNetwork::new(1);
    /// # let config = chitchat::ChitchatConfig::builder("c", "n").listen(["0.0.0.0:0"]).build()?;
    /// # let node = chitchat::spawn(config, network.transport()).await?;
    /// # node.shutdown().await?;
    /// let reason = node.closed().await;
    /// eprintln!("no longer part of the cluster: {reason}");
    /// # Ok(())
    /// # }
    /// ```
    pub async fn closed(&self) -> CloseReason {
        let mut closed = self.shared().closed.subscribe();
        let reason = closed.wait_for(Option::is_some).await.map(|reason| reason.clone());
        // The channel's sender lives as long as the handle, so waiting cannot fail.
        reason.ok().flatten().unwrap_or(CloseReason::RuntimeStopped)
    }

    /// Whether the node has ended.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.shared().closed.borrow().is_some()
    }

    /// Why the node has ended; `None` while it runs.
    #[must_use]
    pub fn close_reason(&self) -> Option<CloseReason> {
        self.shared().closed.borrow().clone()
    }

    /// What the node did, rejected and lost since its start. Also works after the node has ended.
    #[must_use]
    pub fn stats(&self) -> Stats {
        self.shared().stats()
    }

    /// What the failure detector knows about another node; `None` if that node is unknown.
    ///
    /// # Errors
    ///
    /// [`Error::Closed`].
    pub fn node_health(&self, node_id: impl AsRef<str>) -> Result<Option<NodeHealth>, Error> {
        let node_id = node_id.as_ref();
        let core = self.shared().core()?;
        Ok(core.node.node_health(node_id, self.shared().clock.now()))
    }

    /// What the failure detector knows about all other nodes, whatever their status.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let network = chitchat::transport::memory::MemoryNetwork::new(1);
    /// # let config = chitchat::ChitchatConfig::builder("c", "n").listen(["0.0.0.0:0"]).build()?;
    /// # let node = chitchat::spawn(config, network.transport()).await?;
    /// for (node_id, health) in node.health()? {
    ///     println!("{node_id}: {:?} of {:?}", health.silence, health.tolerated_silence);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Closed`].
    pub fn health(&self) -> Result<BTreeMap<NodeId, NodeHealth>, Error> {
        let core = self.shared().core()?;
        Ok(core.node.health(self.shared().clock.now()))
    }

    /// Waits until `check` returns `Some` for the driver's progress, or until the node has ended.
    pub(crate) async fn wait_for<T>(
        &self,
        check: impl Fn(&Progress) -> Option<T>,
    ) -> Result<T, Error> {
        let mut progress = self.shared().progress.subscribe();
        let reached = progress.wait_for(|progress| check(progress).is_some());
        tokio::select! {
            biased;
            reached = reached => {
                let reached = reached.ok().and_then(|progress| check(&progress));
                reached.ok_or(Error::Closed { reason: CloseReason::RuntimeStopped })
            }
            reason = self.closed() => Err(Error::Closed { reason }),
        }
    }
}
