//! Runs the checks that may hang, on files or name servers, within a time limit.

use std::io;
use std::time::Duration;

use chitchat::__internal::run_blocking;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// Outlasts two silent name servers, for each of which resolvers wait 5 s.
pub(super) const PATIENCE: Duration = Duration::from_secs(12);

/// A check that hangs keeps its thread, and an agent may be examined again and again.
static THREADS: Semaphore = Semaphore::const_new(64);

/// `None` if the check has not ended in time.
pub(super) async fn run<T: Send + 'static>(
    check: impl FnOnce() -> T + Send + 'static,
) -> Option<io::Result<T>> {
    Some(wait_for(run_blocking(check)).await?.flatten())
}

/// Like [`run`], for a check that starts its thread itself.
pub(super) async fn wait_for<T: Send + 'static>(
    check: impl Future<Output = T> + Send + 'static,
) -> Option<io::Result<T>> {
    let running = async {
        let permit = THREADS.acquire().await;
        // The task outlasts the timeout, so that the permit lasts as long as the thread.
        let task = tokio::spawn(async move {
            let _permit = permit;
            check.await
        });
        task.await.map_err(io::Error::other)
    };
    timeout(PATIENCE, running).await.ok()
}
