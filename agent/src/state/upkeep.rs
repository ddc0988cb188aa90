//! The writes that no client asks for: after the start, after a reload, when idle, and at the stop.

use std::future::pending;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use chitchat::__internal::{expiring_keys, run_blocking, warn_if_hung};
use chitchat::ChitchatHandle;
use chitchat::tls::NodeTls;
use chitchat_admin::__internal::has_holder;
use chitchat_admin::Admin;
use tokio::sync::watch;
use tokio::time::timeout;

use super::owner::Owner;
use super::store::Store;
use crate::config::Config;

/// The store is idle after this long without a write.
const IDLE_AFTER: Duration = Duration::from_secs(2);
/// Under steady writes, the database is tidied after this long.
const MAX_TIDY_DELAY: Duration = Duration::from_secs(4);
const MAX_RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// A key with less time left is probably renewed by a program that may not survive the restart.
const MIN_STORED_TTL: Duration = Duration::from_mins(5);
/// How long the disk may delay the stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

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

/// Stores the keys that have a long time to live. Call it once the node accepts no more writes.
pub(crate) async fn store_at_stop(store: &Arc<Store>, node: &ChitchatHandle, admin: &Admin) {
    let mut keys = expiring_keys(node);
    keys.retain(|(key, _, ttl)| *ttl >= MIN_STORED_TTL && !has_holder(admin, key));
    let count = keys.len();

    let stop = async {
        if count > 0 {
            on_disk(store, "storing keys", |store| store.set_expiring(keys)).await?;
        }
        Ok(())
    };
    let deadline = tokio::time::Instant::now() + STOP_TIMEOUT;
    let stored = tokio::time::timeout_at(deadline, stop).await;
    if let Err(error) = stored.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
        let reason = store.location.describe(&error);
        tracing::warn!(count, reason, "keys with a time to live may not survive the restart");
    }

    // After a failure, the commits are still in the log.
    let checkpoint = on_disk(store, "tidying the state folder", Store::tidy);
    let _ = tokio::time::timeout_at(deadline, checkpoint).await;
}
