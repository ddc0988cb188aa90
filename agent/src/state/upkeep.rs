//! The writes that no client asks for: after the start, after a reload or a change, and at the stop.

use std::future::pending;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use chitchat::__internal::{run_blocking, warn_if_hung};
use chitchat::tls::NodeTls;
use chitchat_admin::__internal::flush;
use chitchat_admin::Admin;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::owner::Owner;
use super::store::Store;
use crate::config::Config;

/// The store is idle after this long without a write.
const IDLE_AFTER: Duration = Duration::from_secs(2);
/// Under steady writes, the database is tidied after this long.
const MAX_TIDY_DELAY: Duration = Duration::from_secs(4);
const MAX_RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// Minimum time between two writes of keys with a time to live, and the time until a retry.
const EXPIRING_PAUSE: Duration = Duration::from_millis(500);
const EXPIRING_RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// How long the disk may delay the stop. Three syncs precede the erasure of deleted values.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs `work` on another thread.
pub(super) async fn on_disk(
    store: &Arc<Store>,
    name: &'static str,
    work: impl FnOnce(&Store) -> io::Result<()> + Send + 'static,
) -> io::Result<()> {
    let store = Arc::clone(store);
    warn_if_hung(name, run_blocking(move || work(&store))).await?
}

/// Prepares the directory, and then records each change of the seeds and of the trusted CAs.
pub(crate) async fn follow_owner(
    store: Arc<Store>,
    mut config: watch::Receiver<Arc<Config>>,
    tls: Option<NodeTls>,
) {
    let mut credentials = tls.as_ref().map(NodeTls::subscribe);
    loop {
        let owner = Owner::of(&config.borrow_and_update(), tls.as_ref());
        let written = on_disk(&store, "preparing the state folder", |store| store.set_owner(owner));
        if let Err(error) = written.await {
            // The next write tries again.
            tracing::info!("{}", store.location.describe(&error));
        }

        let reloaded = async {
            match &mut credentials {
                Some(credentials) => credentials.changed().await,
                None => pending().await,
            }
        };
        tokio::select! {
            Ok(()) = config.changed() => {}
            Ok(()) = reloaded => {}
            else => return,
        }
    }
}

/// Tidies the database soon after each write, until that succeeds.
pub(crate) async fn keep_tidy(store: Arc<Store>) {
    let written = || store.has_written.notified();
    loop {
        written().await;

        let mut retry_in = IDLE_AFTER;
        loop {
            let idle = async { while timeout(IDLE_AFTER, written()).await.is_ok() {} };
            let _ = timeout(MAX_TIDY_DELAY, idle).await;
            if on_disk(&store, "tidying the state folder", Store::tidy).await.is_ok() {
                break;
            }

            let _ = timeout(retry_in, written()).await;
            retry_in = MAX_RETRY_INTERVAL.min(2 * retry_in);
        }
    }
}

/// Stores the keys with a time to live as they change, and removes them when they expire.
pub(crate) async fn store_expiring(store: Arc<Store>) {
    let mut is_failing = false;
    loop {
        let due = match is_failing {
            true => Some(Instant::now() + EXPIRING_RETRY_INTERVAL),
            false => store.next_expiry().map(Instant::from_std),
        };
        let changed = store.has_expiring.notified();
        match due {
            Some(due) => drop(timeout_at(due, changed).await),
            None => changed.await,
        }

        let written = on_disk(&store, "storing keys", Store::write_expiring).await;
        if let (Err(error), false) = (&written, is_failing) {
            warn_of_expiring(&store, error);
        }
        is_failing = written.is_err();
        sleep(EXPIRING_PAUSE).await;
    }
}

/// Completes the writes in the background. Call it once the node accepts no more writes.
pub(crate) async fn store_at_stop(store: &Arc<Store>, admin: &Admin) {
    let (admin, deadline) = (admin.clone(), Instant::now() + STOP_TIMEOUT);
    let written = on_disk(store, "storing keys", move |store| {
        flush(&admin);
        store.write_expiring()
    });
    let written = timeout_at(deadline, written).await;
    if let Err(error) = written.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
        warn_of_expiring(store, &error);
    }

    // After a failure, the commits are still in the log.
    let _ = timeout_at(deadline, on_disk(store, "tidying the state folder", Store::tidy)).await;
}

fn warn_of_expiring(store: &Store, error: &io::Error) {
    let (count, reason) = (store.unwritten_expiring(), store.location.describe(error));
    if count > 0 {
        tracing::warn!(count, reason, "keys with a time to live may not survive the restart");
    }
}
