//! Background work that neither ends nor hangs unnoticed.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use chitchat_transport::unwind::{catch_panic, panic_message};
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

/// Work that takes longer is reported. A slow disk or key store needs seconds.
const HANGS_AFTER: Duration = Duration::from_secs(30);
/// Keeps a task that always panics from taking a whole core, and from flooding the log.
const RESTART_DELAY: Duration = Duration::from_secs(5);

/// Runs `work` on one of tokio's threads for blocking work. Dropping the future does not cancel it.
///
/// # Errors
///
/// If there is no thread, in which case `work` never runs; or if it panics.
pub async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    let slot = Arc::new(Mutex::new(Some(work)));
    let take_work = move || slot.lock().unwrap_or_else(PoisonError::into_inner).take();
    let withdraw_work = take_work.clone();
    let (sender, result) = oneshot::channel();
    let task: Box<dyn FnOnce() + Send> = Box::new(move || {
        if let Some(work) = take_work() {
            // The caller may have gone.
            let _ = sender.send(catch_unwind(AssertUnwindSafe(work)));
        }
    });
    // Without a thread, tokio panics, but keeps the task for the next thread that it gets.
    let has_thread = catch_unwind(AssertUnwindSafe(|| spawn_blocking(task))).is_ok();
    if !has_thread && withdraw_work().is_some() {
        return Err(io::Error::other("cannot start a thread; raise the limit on processes"));
    }
    let ended = result.await.map_err(|_| io::Error::other("the runtime has stopped"))?;
    ended.map_err(|payload| {
        let panic = panic_message(&*payload);
        io::Error::other(format!("a panic has left the outcome unknown: {panic}"))
    })
}

/// Waits for `future` however long it takes, and logs if it seems to hang.
pub async fn warn_if_hung<F: Future>(work: &'static str, future: F) -> F::Output {
    let mut future = pin!(future);
    if let Ok(output) = timeout(HANGS_AFTER, &mut future).await {
        return output;
    }
    tracing::warn!(work, "background work has not ended within {HANGS_AFTER:?}: waiting");
    let output = future.await;
    tracing::info!(work, "overdue background work has ended");
    output
}

/// Runs the task that `start` returns, and another one after each panic.
pub async fn restart_on_panic<F: Future<Output = ()>>(
    work: &'static str,
    mut start: impl FnMut() -> F,
) {
    while let Err(panic) = catch_panic(Box::pin(start())).await {
        tracing::error!(work, panic, "background work panicked: starting it again");
        sleep(RESTART_DELAY).await;
    }
}

/// The addresses of `host:port`. Unlike tokio's function, this does not panic without a thread.
///
/// # Errors
///
/// Those of the system's resolver, and of [`run_blocking`].
pub async fn lookup_host(name: &str) -> io::Result<std::vec::IntoIter<SocketAddr>> {
    if let Ok(addr) = name.parse() {
        return Ok(vec![addr].into_iter());
    }
    let name = name.to_owned();
    run_blocking(move || name.to_socket_addrs()).await?
}

#[cfg(test)]
mod tests {
    use chitchat_test_support::log::Log;
    use tracing::Level;

    use super::*;

    #[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
    #[test]
    fn work_that_gets_no_thread_fails_and_is_not_kept_for_later() {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.thread_stack_size(usize::MAX / 2).build().unwrap();
        let (sender, mut receiver) = oneshot::channel();
        let error = runtime.block_on(run_blocking(move || sender.send(()))).unwrap_err();
        assert!(error.to_string().contains("cannot start a thread"));
        assert_eq!(receiver.try_recv(), Err(oneshot::error::TryRecvError::Closed));
    }

    #[tokio::test]
    async fn a_panic_of_blocking_work_is_an_error() {
        let error = run_blocking::<()>(|| panic!("on purpose")).await.unwrap_err();
        assert!(error.to_string().ends_with("outcome unknown: on purpose"));
    }

    #[tokio::test(start_paused = true)]
    async fn hangs_and_panics_are_logged_and_the_work_goes_on() {
        let log = Log::start("chitchat", Level::INFO);
        warn_if_hung("quick", sleep(HANGS_AFTER / 2)).await;
        warn_if_hung("slow", sleep(HANGS_AFTER * 9)).await;
        let mut runs = 0;
        let start = || {
            runs += 1;
            async move { assert!(runs > 1) }
        };
        restart_on_panic("fragile", start).await;
        assert_eq!(runs, 2);
        let levels: Vec<_> = log.take().into_iter().map(|(level, _)| level).collect();
        assert_eq!(levels, [Level::WARN, Level::INFO, Level::ERROR]);
    }
}
