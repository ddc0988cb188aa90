//! The task that keeps a view in step with its node.

use std::collections::HashSet;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, Notify, watch};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use crate::Chitchat;
use crate::copies::NativeCopies;
use crate::earlier_runs::EarlierRuns;

/// After an update of the view, further changes are collected for at least this long.
const LEAST_PAUSE: Duration = Duration::from_millis(10);
/// An update takes time for each key of a changed node. The pause is this many times as long, up to
/// a gossip interval, so that large states leave the lock to the program.
const PAUSE_PER_UPDATE: u32 = 10;
const SEED_INTERVAL: Duration = Duration::from_secs(60);

/// The native node, as the target of a view's writes.
#[derive(Clone)]
pub(crate) struct Writer {
    pub(crate) node: chitchat::ChitchatHandle,
}

impl Writer {
    /// Takes the locked view, so that the program is not in the middle of its writes.
    pub(crate) fn flush(&self, view: &Chitchat) {
        view.writes.flush(&self.node, &|_| true);
    }

    async fn run(self, view: &Mutex<Chitchat>, on_write: &Notify, changed: &Notify) -> Infallible {
        loop {
            on_write.notified().await;
            self.flush(&*view.lock().await);
            // The view must show what the node made of the writes, even if that is nothing.
            changed.notify_one();
        }
    }
}

pub(crate) struct Follower {
    pub(crate) view: Arc<Mutex<Chitchat>>,
    pub(crate) writer: Writer,
    pub(crate) copies: NativeCopies,
    pub(crate) earlier_runs: EarlierRuns,
    #[cfg(feature = "bridge")]
    pub(crate) old: Option<crate::bridge::OldCopies>,
}

impl Follower {
    /// Passes waiting writes to the node, and shows its current state.
    pub(crate) async fn update(&mut self) -> Duration {
        let mut view = self.view.lock().await;
        let start = Instant::now();
        self.writer.flush(&view);
        let members = self.copies.read(&self.writer.node, &mut self.earlier_runs);
        let earlier_runs = self.earlier_runs.read(&members);
        #[cfg(feature = "bridge")]
        let members = match &mut self.old {
            Some(old) => old.exchange(members).await,
            None => members,
        };
        view.show(members, earlier_runs);
        start.elapsed()
    }

    pub(crate) async fn run(mut self) -> Infallible {
        let (view, writer) = (Arc::clone(&self.view), self.writer.clone());
        let writes = Arc::clone(&view.lock().await.writes);
        let changed = Arc::new(Notify::new());
        #[cfg(feature = "bridge")]
        if let Some(old) = &self.old {
            old.notify_of_writes(Arc::clone(&changed)).await;
        }
        tokio::select! {
            biased;
            never = writer.run(&view, &writes.on_write, &changed) => never,
            never = self.follow(&changed) => never,
        }
    }

    async fn follow(&mut self, changed: &Notify) -> Infallible {
        let gossip_interval = self.writer.node.gossip_interval();
        let mut watcher = self.writer.node.watcher();
        // Heartbeats wake no watcher, and neither does the old node of a bridge for deaths.
        let mut rounds = interval(gossip_interval);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                _ = rounds.tick() => self.view.lock().await.self_node_state().heartbeat.0 += 1,
                () = changed.notified() => {}
                Ok(_) = watcher.changed() => {}
            }
            watcher.current();
            let took = self.update().await;
            sleep((took * PAUSE_PER_UPDATE).min(gossip_interval).max(LEAST_PAUSE)).await;
        }
    }
}

/// The addresses of these seeds, for [`Chitchat::seed_nodes`]. The native node resolves them itself,
/// and logs failures.
pub(crate) async fn resolve(seeds: &[String]) -> HashSet<SocketAddr> {
    let mut addrs = HashSet::new();
    for seed in seeds {
        addrs.extend(tokio::net::lookup_host(seed).await.into_iter().flatten());
    }
    addrs
}

pub(crate) async fn keep_resolving(
    seeds: &[String],
    addrs: watch::Sender<HashSet<SocketAddr>>,
) -> Infallible {
    loop {
        sleep(SEED_INTERVAL).await;
        addrs.send_replace(resolve(seeds).await);
    }
}
