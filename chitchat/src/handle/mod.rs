//! The handle, through which an application uses its node.
//!
//! Writes lock the protocol's state machine in [`Shared`] and run on the caller's thread. Reads use
//! the latest published snapshot. All network I/O is left to the node's task, the *driver*.

mod broadcast;
pub(crate) mod deferred;
pub(crate) mod discovery;
pub(crate) mod environment;
pub(crate) mod own_keys;
pub(crate) mod readers;
pub(crate) mod seeds;
pub(crate) mod staleness;
pub(crate) mod streams;
pub(crate) mod synced;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use chitchat_protocol::__internal::Writes;
use chitchat_protocol::{
    Batch, ChitchatId, ClusterStateSnapshot, JoinStage, LeaveOutcome, NodeHealth, NodeId,
};

use crate::handle::deferred::Flush;
use crate::handle::environment::Spawner;
use crate::handle::readers::live_values_watcher::{LiveValuesWatcher, Selection};
use crate::handle::readers::stream::{EventStream, NoticeStream};
use crate::handle::readers::subscribe::PrefixSubscription;
use crate::handle::readers::value_watcher::ValueWatcher;
use crate::shared::watcher::{Scope, Watcher};
use crate::shared::{Progress, Shared, StopRequest};
use crate::types::error::{CloseReason, Error};
use crate::types::stats::Stats;

/// A handle to a running node.
///
/// Cloning is cheap, and all clones refer to the same node.
///
/// When the last handle is dropped, the node stops as with [`shutdown`](Self::shutdown). Streams
/// and watchers do not keep it running. Neither does a [weak handle](Self::downgrade).
///
/// If the node stops for another reason, such as a transport failure, methods that need a running
/// node return [`Error::Closed`]. Use [`closed`](Self::closed) to be notified of this.
///
/// Writes are synchronous and never wait for the network. Snapshots are immutable, and block
/// neither writers nor gossip, however long you keep them.
#[derive(Clone)]
pub struct ChitchatHandle {
    inner: Arc<Inner>,
}

/// The part that only handles own, so that dropping the last handle stops the node.
struct Inner {
    shared: Arc<Shared>,
    /// Applies the writes that `chitchat-compat` has buffered. Each write calls it first, to keep
    /// writes to the same key in order. It is unset in all other applications.
    deferred: OnceLock<Flush>,
    spawner: Spawner,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.shared.request_stop(StopRequest::HandlesDropped);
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

/// A handle that does not keep its node running.
///
/// Created by [`ChitchatHandle::downgrade`].
#[derive(Clone)]
pub struct WeakChitchatHandle {
    inner: Weak<Inner>,
}

impl WeakChitchatHandle {
    /// Returns a regular handle, or `None` if the last one has been dropped.
    ///
    /// The returned handle keeps the node running, so hold it only as long as you need it.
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

/// The result of [`ChitchatHandle::joined`].
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub struct JoinReport {
    /// The seed addresses that have replied so far. Empty if this node is the only seed.
    pub responding_seeds: Vec<SocketAddr>,
    /// The nodes whose state was still missing or outdated. Usually empty.
    ///
    /// A state is listed if it exceeds the limits, or if its transfer made no progress for ten
    /// gossip intervals. The node keeps trying, and reports its progress in [`Stats::transfers`].
    pub incomplete: Vec<NodeId>,
}

impl ChitchatHandle {
    pub(crate) fn new(shared: Arc<Shared>, spawner: Spawner) -> Self {
        Self { inner: Arc::new(Inner { shared, deferred: OnceLock::new(), spawner }) }
    }

    pub(crate) fn deferred(&self) -> &OnceLock<Flush> {
        &self.inner.deferred
    }

    pub(crate) fn shared(&self) -> &Shared {
        &self.inner.shared
    }

    /// Returns a handle that does not keep the node running, for use in background tasks.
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
    /// drop(node); // the last handle: the node stops, and so does the task
    /// task.await?;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn downgrade(&self) -> WeakChitchatHandle {
        WeakChitchatHandle { inner: Arc::downgrade(&self.inner) }
    }

    /// Returns the node's id and current generation.
    ///
    /// Avoid caching it, because the generation may increase while the node runs (see
    /// [`ChitchatId`]). [`ClusterStateSnapshot::is_self`] also recognises earlier ids.
    #[must_use]
    pub fn id(&self) -> ChitchatId {
        self.shared().snapshot().self_id().clone()
    }

    /// Returns the addresses that the node is bound to, in the configured order.
    ///
    /// Port 0 is replaced by the actual port, but `0.0.0.0` and `[::]` are returned unchanged.
    #[must_use]
    pub fn local_addrs(&self) -> &[SocketAddr] {
        &self.shared().local_addrs
    }

    /// Returns the configured time between gossip rounds.
    #[must_use]
    pub fn gossip_interval(&self) -> Duration {
        self.shared().core_even_if_closed().node.config().gossip_interval
    }

    /// Sets a key of this node.
    ///
    /// Returns the version of the write, or `None` if the key already had this value and no time to
    /// live.
    ///
    /// [`get`](Self::get) and [`snapshot`](Self::snapshot) reflect the write as soon as this
    /// returns. Other nodes receive it asynchronously. If you write a key several times, they may
    /// see only the last value.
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
    /// Returns [`Error::Rejected`] if the key is reserved, the node has left, or the write exceeds
    /// a limit, including the transport's maximum message size. Returns [`Error::Closed`] if the
    /// node has stopped. The state is unchanged in either case.
    pub fn set(&self, key: impl AsRef<str>, value: impl AsRef<str>) -> Result<Option<u64>, Error> {
        let (key, value) = (key.as_ref(), value.as_ref());
        self.flush_deferred(|deferred| deferred == key);
        Ok(self.shared().with_node(|node, now| node.set(key, value, now))??)
    }

    /// Sets several keys atomically, and returns how many of them changed.
    ///
    /// No snapshot on any node contains part of the update, although streams report it
    /// [key by key](PrefixSubscription#batches). If a key occurs twice, the last value wins. A
    /// key that is repeated, or that has just expired, may count as more than one change.
    ///
    /// This is much faster than calling [`set`](Self::set) for each key. It takes a few
    /// microseconds per key on the calling thread, while gossip and other writes continue. Use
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
    /// Fails like [`set`](Self::set) if any entry is rejected, or if the entries together exceed a
    /// limit. No key is changed in that case.
    pub fn set_many<K: Into<String>, V: Into<String>>(
        &self,
        key_values: impl IntoIterator<Item = (K, V)>,
    ) -> Result<u64, Error> {
        // Run the caller's code here, before taking the lock.
        let entries: Vec<(String, String)> =
            key_values.into_iter().map(|(key, value)| (key.into(), value.into())).collect();
        self.write_after_deferred(Writes::Many(&entries))
    }

    /// Sets a key that expires on all nodes after `ttl`, even if this node crashes.
    ///
    /// Calling this again renews the key, even with the same value. Returns the version of the
    /// write.
    ///
    /// # Expiry on other nodes
    ///
    /// Each message states how much of `ttl` remains, and its recipient counts from the message's
    /// arrival, as in DNS. Clocks need not be synchronized, but time in transit extends the key's
    /// life. On a stalled or congested link, that can be several seconds, and a key can first
    /// appear on another node after it has expired on this one.
    ///
    /// A node that was paused may have missed renewals. When it resumes, it waits up to three
    /// gossip intervals for them before it expires the keys of live nodes.
    ///
    /// # Errors
    ///
    /// Fails like [`set`](Self::set), and with [`Error::Rejected`] if `ttl` is zero.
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

    /// Deletes a key of this node.
    ///
    /// Returns the version of the deletion, or `None` if the key was not set.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Rejected`] if the key is reserved or the node has left, and
    /// [`Error::Closed`] if it has stopped.
    pub fn delete(&self, key: impl AsRef<str>) -> Result<Option<u64>, Error> {
        let key = key.as_ref();
        self.flush_deferred(|deferred| deferred == key);
        Ok(self.shared().with_node(|node, now| node.delete(key, now))??)
    }

    /// Sets or replaces the [time to live](Self::set_with_ttl) of an existing key of this node.
    ///
    /// Returns the version of the write.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Rejected`] if the key is not set, `ttl` is zero or the node has left, and
    /// [`Error::Closed`] if it has stopped.
    pub fn delete_after_ttl(
        &self,
        key: impl AsRef<str>,
        ttl: Duration,
    ) -> Result<Option<u64>, Error> {
        let key = key.as_ref();
        self.flush_deferred(|deferred| deferred == key);
        Ok(self.shared().with_node(|node, now| node.delete_after_ttl(key, ttl, now))??)
    }

    /// Applies a batch of writes atomically, and returns how many keys changed.
    ///
    /// No snapshot on any node contains part of the batch, although streams report it
    /// [key by key](PrefixSubscription#batches).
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
    /// Fails like [`set_with_ttl`](Self::set_with_ttl) and [`delete`](Self::delete) if any write is
    /// rejected, or if the writes together exceed a limit. No key is changed in that case.
    pub fn apply_batch(&self, batch: &Batch) -> Result<u64, Error> {
        self.write_after_deferred(Writes::Batch(batch))
    }

    /// Replaces all of this node's keys that start with `prefix`, and returns how many changed.
    ///
    /// The update is atomic, and counts changes like [`set_many`](Self::set_many). Keys with the
    /// prefix that are missing from `key_values` are deleted, except those that store
    /// [broadcasts](Self::broadcast). Unchanged keys keep their version.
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
    /// node.replace_prefix("shard/", Vec::<(String, String)>::new())?; // deletes all of them
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Fails like [`set_many`](Self::set_many), and with [`Error::Rejected`] if a key does not
    /// start with `prefix`.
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

    /// Returns the value of one of this node's keys, or `None` if it is unset or has expired.
    ///
    /// For other nodes' keys, see [`snapshot`](Self::snapshot).
    #[must_use]
    pub fn get(&self, key: impl AsRef<str>) -> Option<Arc<str>> {
        let snapshot = self.shared().snapshot();
        let entry = snapshot.self_state()?.get_versioned(key.as_ref())?;
        entry.value_arc().cloned()
    }

    /// Returns an immutable snapshot of the cluster, as seen by this node.
    ///
    /// This takes no lock, and is cheap enough to call for every read.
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

    /// Returns a watcher for any change to the members or their keys.
    ///
    /// Changes in quick succession may be reported as one.
    #[must_use]
    pub fn watcher(&self) -> Watcher {
        Watcher::new(&self.shared().published, Scope::All)
    }

    /// Returns a watcher for the decoded values of one key on all live nodes, including this one.
    ///
    /// `decode` runs now for each existing value, and later once per changed value, in the task
    /// that reads the watcher. It never runs under a lock of the node. Its input comes from other
    /// nodes, so it should return an error instead of panicking. An error hides only that value,
    /// and is listed in [`LiveValues::errors`](crate::LiveValues::errors). The decoder should also
    /// be [cheap](LiveValuesWatcher#cost-of-decoding).
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let network = chitchat::transport::memory::MemoryNetwork::new(1);
    /// # let config = chitchat::ChitchatConfig::builder("c", "n").listen(["0.0.0.0:0"]).build()?;
    /// # let node = chitchat::spawn(config, network.transport()).await?;
    /// let mut ports = node.watch_key("port", str::parse::<u16>);
    /// node.set("port", "8080")?;
    ///
    /// for port in ports.changed().await?.iter() {
    ///     println!("{} serves on port {}", port.owner.node_id, port.value);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// To keep the values as text, pass `str::parse::<String>`.
    #[must_use]
    pub fn watch_key<T, E>(
        &self,
        key: impl AsRef<str>,
        decode: impl Fn(&str) -> Result<T, E> + Send + Sync + 'static,
    ) -> LiveValuesWatcher<T, E> {
        let selection = Selection::Key(key.as_ref().into());
        LiveValuesWatcher::new(self.watcher(), selection, Arc::new(decode))
    }

    /// Like [`watch_key`](Self::watch_key), but for all keys that start with `prefix`.
    ///
    /// An update skips the unchanged keys, so it stays cheap even if many keys match.
    ///
    /// ```
    /// #[derive(serde::Deserialize)]
    /// struct Shard {
    ///     documents: u64,
    /// }
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let network = chitchat::transport::memory::MemoryNetwork::new(1);
    /// # let config = chitchat::ChitchatConfig::builder("c", "n").listen(["0.0.0.0:0"]).build()?;
    /// # let node = chitchat::spawn(config, network.transport()).await?;
    /// let mut shards = node.watch_prefix("shard/", |text| serde_json::from_str::<Shard>(text));
    /// node.set_many([("shard/1", r#"{"documents": 7}"#), ("shard/2", "not JSON")])?;
    ///
    /// let view = shards.current();
    /// assert_eq!(view.iter().map(|shard| shard.value.documents).sum::<u64>(), 7);
    /// assert_eq!(view.errors().map(|error| error.key).collect::<Vec<_>>(), ["shard/2"]);
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn watch_prefix<T, E>(
        &self,
        prefix: impl AsRef<str>,
        decode: impl Fn(&str) -> Result<T, E> + Send + Sync + 'static,
    ) -> LiveValuesWatcher<T, E> {
        let selection = Selection::Prefix(prefix.as_ref().into());
        LiveValuesWatcher::new(self.watcher(), selection, Arc::new(decode))
    }

    /// Returns a watcher for a value that is derived from the snapshot.
    ///
    /// After the state changes, `derive` runs in the task that polls the watcher. The watcher
    /// yields the result only if it differs from the previous one.
    ///
    /// `derive` also runs after unrelated changes, so keep it cheap. To decode values, use
    /// [`watch_key`](Self::watch_key) or [`watch_prefix`](Self::watch_prefix).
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

    /// Returns a watcher for membership changes.
    ///
    /// **It does not wake up when keys change**, unlike the method of this name in chitchat 0.13.
    /// If you select nodes by a key, such as `ready`, use [`watch_key`](Self::watch_key).
    ///
    /// It wakes up when nodes join, leave, are marked dead, recover, are removed, or change their
    /// addresses or certificates.
    #[must_use]
    pub fn live_nodes_watcher(&self) -> Watcher {
        Watcher::new(&self.shared().published, Scope::Members)
    }

    /// Returns the current snapshot, and a stream of all later changes.
    ///
    /// The stream includes this node's own changes. Applying the events to the snapshot reproduces
    /// every later snapshot.
    ///
    /// The keys that a node already has when it appears are reported only in
    /// [`Event::Joined`](crate::Event::Joined), even if it set them after starting. A batch is
    /// reported as one event per key.
    ///
    /// Changes to keys can make a slow reader miss events about members. To follow only those, compare
    /// the snapshots of a [`live_nodes_watcher`](Self::live_nodes_watcher) with
    /// [`diff_members`](crate::protocol::diff_members).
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
    ///         Ok(Event::Joined { state }) => {
    ///             for (key, value) in state.key_values() {
    ///                 println!("{}: {key} = {value}", state.id());
    ///             }
    ///         }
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

    /// Subscribes to changes of the keys that start with `prefix`, on all nodes.
    ///
    /// This includes the node's own keys. Only future changes are reported, unless you call
    /// [`with_existing`](PrefixSubscription::with_existing). Dead nodes keep their keys, unless you
    /// call [`live_only`](PrefixSubscription::live_only). A slow reader may get outdated values
    /// before the latest ones; see [`PrefixSubscription`].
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
    /// To run a callback for each change, consume the stream in a task. The task finishes when the
    /// node stops:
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

    /// Returns a stream of future diagnostics for operators.
    #[must_use]
    pub fn notices(&self) -> NoticeStream {
        NoticeStream::new(self.shared().core_even_if_closed().notices())
    }

    /// Waits until this node has received the state of a seed.
    ///
    /// The [snapshot](Self::snapshot) then contains every node and key that the seed had when it
    /// replied. If that is already the case, or this node is the only seed, it returns immediately.
    /// If the seed fails in the meantime, another node takes its place after ten gossip intervals.
    ///
    /// On a slow link, it waits for as long as data keeps arriving. However, it gives up on a
    /// stalled transfer and lists it in [`JoinReport::incomplete`], so the node may then see only
    /// itself. Use [`synced`](Self::synced) if you need a complete view.
    ///
    /// In a new cluster with several seeds, the first nodes wait six gossip intervals, or ten if a
    /// seed does not respond. A single seed does not wait, even if it has restarted and its cluster
    /// has yet to contact it.
    ///
    /// If no seed replies, this waits indefinitely. Wrap it in [`tokio::time::timeout`] if the node
    /// should also run without its cluster. This method is cancel-safe.
    ///
    /// A node that listens on an unspecified address recognises itself among the seeds only when
    /// one of its own messages comes back. If the network does not deliver that, it waits for
    /// another seed.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Closed`] if the node has stopped.
    pub async fn joined(&self) -> Result<JoinReport, Error> {
        synced::reach_stage(self, JoinStage::Stalled).await?;
        let core = self.shared().core()?;
        Ok(JoinReport {
            responding_seeds: core.node.responding_seeds().collect(),
            incomplete: core.node.incomplete_at_join().to_vec(),
        })
    }

    /// Leaves the cluster gracefully, so that peers report this node as left instead of dead.
    ///
    /// Waits until three peers that are staying have all of this node's writes, or all such peers
    /// if there are fewer. Until the first has confirmed, it keeps trying for as long as a peer is
    /// alive, up to 15 s. After that, it waits only about two gossip intervals for silent peers. A
    /// node that has not joined yet waits six intervals for its seeds.
    ///
    /// Check the [`LeaveOutcome`]: if `needed` is above zero and `confirmed` is not, the node could
    /// reach no peer in time, and its last writes may be lost.
    ///
    /// Any [broadcasts](Self::broadcast) that still need a relay are relayed first.
    ///
    /// Leaving is final, and later writes are rejected. The node still sees its peers and replies
    /// to them until you call [`shutdown`](Self::shutdown).
    ///
    /// This method is cancel-safe: once polled, the leave continues even if the future is dropped.
    /// Calling it again returns the same outcome, even after a shutdown.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Closed`] if the node stopped before a leave had finished.
    pub async fn leave(&self) -> Result<LeaveOutcome, Error> {
        if let Err(reason) = self.start_leave() {
            let earlier_outcome = self.shared().progress.borrow().left;
            return earlier_outcome.ok_or(Error::Closed { reason });
        }

        self.wait_for(|progress| progress.left).await
    }

    /// Starts a leave unless one has begun already, or returns why the node has stopped.
    fn start_leave(&self) -> Result<(), CloseReason> {
        self.flush_deferred(|_| true);
        let shared = self.shared();

        // Publish first: a peer's restart that is not published yet may have left broadcasts to
        // relay. If there are any, the relay starts the leave after it has written them.
        shared.with_core(|core, _| ((), core.publish(shared)))?;
        let is_deferred = shared.broadcasts.losses.defer_leave();
        if !is_deferred {
            shared.with_node(|node, now| node.leave(now))?;
        }

        // There are messages to send now.
        shared.wake.notify_one();
        Ok(())
    }

    /// Removes a node that is dead or has left from the whole cluster, along with its keys.
    ///
    /// Use this to avoid waiting for the
    /// [`dead_node_grace_period`](crate::ChitchatConfigBuilder::dead_node_grace_period). The local
    /// removal is immediate. Other nodes remove it in the next round if it has left, and otherwise
    /// once it has been dead for ten gossip intervals.
    ///
    /// Nodes that still receive its heartbeats keep it. It reappears if it restarts or becomes
    /// reachable again. [`Event::Removed`](crate::Event::Removed) names the node on which `forget`
    /// was called.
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
    /// Returns [`Error::NotForgotten`] if that node cannot be removed, for example because it is
    /// alive, and [`Error::Closed`] if this node has stopped.
    pub fn forget(&self, node_id: impl AsRef<str>) -> Result<(), Error> {
        let node_id = node_id.as_ref();
        Ok(self.shared().with_core(|core, now| {
            (core.node.forget(node_id, now), core.publish(self.shared()))
        })??)
    }

    /// Stops the node and closes its transport.
    ///
    /// The node first hands its last writes to peers that are staying, as in a
    /// [`leave`](Self::leave), for at most 15 s. If it has not written lately, it stops immediately.
    /// Further writes are rejected. It does not wait again after a leave, without which peers report
    /// it as failed.
    ///
    /// If the time runs out or all peers are marked dead, it logs a warning and returns `Ok`.
    ///
    /// It then delivers what was written to its [streams](crate::PeerStream), for as long as they
    /// make progress. They get what that wait or an earlier leave has left of the 15 s, and at
    /// least a second.
    ///
    /// The ports are free when this returns. Calling it again has no effect, and once it has been
    /// polled, the node stops even if the future is dropped. The last handle then frees the whole
    /// state in one step, so with millions of keys, drop it in `spawn_blocking`.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Closed`] if the node had already stopped because of a failure.
    pub async fn shutdown(&self) -> Result<(), Error> {
        self.flush_deferred(|_| true);
        self.shared().request_stop(StopRequest::Shutdown);
        let reason = self.closed().await;
        if reason.is_orderly() { Ok(()) } else { Err(Error::Closed { reason }) }
    }

    /// Stops the node immediately, as a crash would, and waits until its ports are free.
    ///
    /// Use this in tests. Writes that no peer has received yet are lost, also on streams. It cuts
    /// a [`shutdown`](Self::shutdown) short.
    pub async fn abort(&self) {
        self.shared().request_stop(StopRequest::Abort);
        self.closed().await;
    }

    /// Waits until the node has stopped, and returns the reason.
    ///
    /// This method is cancel-safe.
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

    /// Returns whether the node has stopped.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.shared().closed.borrow().is_some()
    }

    /// Returns the reason why the node stopped, or `None` if it is running.
    #[must_use]
    pub fn close_reason(&self) -> Option<CloseReason> {
        self.shared().closed.borrow().clone()
    }

    /// Returns the node's counters since startup, and its current gauges.
    ///
    /// This also works after the node has stopped.
    #[must_use]
    pub fn stats(&self) -> Stats {
        self.shared().stats()
    }

    /// Returns the failure detector's state for another node, or `None` if that node is unknown.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Closed`] if the node has stopped.
    pub fn node_health(&self, node_id: impl AsRef<str>) -> Result<Option<NodeHealth>, Error> {
        let node_id = node_id.as_ref();
        let core = self.shared().core()?;
        Ok(core.node.node_health(node_id, self.shared().clock.now()))
    }

    /// Returns the failure detector's state for all other nodes, including dead ones.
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
    /// Returns [`Error::Closed`] if the node has stopped.
    pub fn health(&self) -> Result<BTreeMap<NodeId, NodeHealth>, Error> {
        let core = self.shared().core()?;
        Ok(core.node.health(self.shared().clock.now()))
    }

    /// Waits until `check` returns `Some` for the node's progress, or until the node has stopped.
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
