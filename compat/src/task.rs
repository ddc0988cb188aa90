//! The task that passes the program's writes to the node, and keeps the view up to date.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use chitchat::__internal::{lookup_host, runtime_with_several_workers, warn_if_hung};
use tokio::sync::{Mutex, Notify, watch};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use crate::Chitchat;
use crate::copies::NativeCopies;
use crate::earlier_runs::EarlierRuns;

/// The pause after applying writes, if this task can run alongside the program. Without it, a
/// program that writes in a loop would pass the lock to another thread and back for every write.
const WRITE_PAUSE: Duration = Duration::from_millis(2);
/// The shortest pause after an update of the view. Changes within it share the next update.
const MIN_PAUSE: Duration = Duration::from_millis(10);
/// The pause after an update is this many times as long as the update took, up to a gossip
/// interval. An update holds the lock and visits each key of a changed node, so without the pause
/// large states would lock the program out.
const PAUSE_FACTOR: u32 = 10;
/// How often the seeds are resolved again for [`Chitchat::seed_nodes`].
const RESOLVE_INTERVAL: Duration = Duration::from_mins(1);

/// Applies the view's queued writes to the native node.
#[derive(Clone)]
pub(crate) struct Writer {
    pub(crate) node: chitchat::ChitchatHandle,
}

impl Writer {
    /// Applies all queued writes. The caller holds the view's lock, so the program is not in the
    /// middle of a batch.
    pub(crate) fn flush(&self, view: &Chitchat) {
        view.writes.flush(&self.node, &|_| true);
    }

    async fn run(self, view: &Mutex<Chitchat>, on_write: &Notify, changed: &Notify) -> ! {
        let runs_alongside_program = runtime_with_several_workers().is_some();
        loop {
            on_write.notified().await;
            self.flush(&*view.lock().await);
            // Update the view even if the node has rejected all writes: the update removes rejected
            // writes from the view.
            changed.notify_one();

            if runs_alongside_program {
                sleep(WRITE_PAUSE).await;
            }
        }
    }
}

/// Copies the node's state into the view.
pub(crate) struct ViewUpdater {
    pub(crate) view: Arc<Mutex<Chitchat>>,
    pub(crate) writer: Writer,
    pub(crate) copies: NativeCopies,
    pub(crate) earlier_runs: EarlierRuns,
    #[cfg(feature = "bridge")]
    pub(crate) old: Option<crate::bridge::OldCopies>,
}

impl ViewUpdater {
    /// Applies queued writes, and copies the node's state into the view. Returns the time taken.
    pub(crate) async fn update(&mut self) -> Duration {
        let mut view = self.view.lock().await;
        let start = Instant::now();
        self.writer.flush(&view);

        let members = self.copies.read(&self.writer.node, &mut self.earlier_runs);
        let earlier_runs = self.earlier_runs.read(&members);
        #[cfg(feature = "bridge")]
        let (members, earlier_runs) = match &mut self.old {
            Some(old) => {
                let pulled = view.pulled.replace(Vec::new()).unwrap_or_default();
                let mut earlier_runs = earlier_runs;
                (old.exchange(pulled, members, &mut earlier_runs).await, earlier_runs)
            }
            None => (members, earlier_runs),
        };

        view.show(members, earlier_runs);
        start.elapsed()
    }

    pub(crate) async fn run(mut self) -> ! {
        let view = Arc::clone(&self.view);
        let writer = self.writer.clone();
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

    async fn follow(&mut self, changed: &Notify) -> ! {
        let gossip_interval = self.writer.node.gossip_interval();
        let mut watcher = self.writer.node.watcher();
        // Also update once per round: neither heartbeats nor deaths in the old cluster of a bridge
        // wake the watcher.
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
            sleep((took * PAUSE_FACTOR).min(gossip_interval).max(MIN_PAUSE)).await;
        }
    }
}

/// Resolves the seeds for [`Chitchat::seed_nodes`] only. Failures are ignored here, because the
/// native node resolves the seeds too, and logs them.
pub(crate) async fn resolve(seeds: &[String]) -> HashSet<SocketAddr> {
    let mut addrs = HashSet::new();
    for seed in seeds {
        let answer = warn_if_hung("looking up a seed", lookup_host(seed)).await;
        addrs.extend(answer.into_iter().flatten());
    }
    addrs
}

pub(crate) async fn keep_resolving(
    seeds: &[String],
    addrs: watch::Sender<HashSet<SocketAddr>>,
) -> ! {
    loop {
        sleep(RESOLVE_INTERVAL).await;
        addrs.send_replace(resolve(seeds).await);
    }
}
