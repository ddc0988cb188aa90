//! Helpers for blocking and background work, which report panics and hangs instead of hiding them.

mod pool;

use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::pin::pin;
use std::sync::mpsc;
use std::time::Duration;

use chitchat_transport::__internal::{catch_panic, panic_message};
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use self::pool::Pool;
use crate::system::clock::is_virtual_time;

/// Work that takes longer is reported. A slow disk or key store needs seconds.
const HANGS_AFTER: Duration = Duration::from_secs(30);
/// Keeps a task that always panics from taking a whole core, and from flooding the log.
const RESTART_DELAY: Duration = Duration::from_secs(5);

/// Runs `work` on another thread, within the runtime's context.
///
/// Dropping the future does not cancel the work, and dropping the runtime does not wait for it.
///
/// # Errors
///
/// Fails if `work` panics, or if no thread becomes available, in which case it never runs.
pub async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    static POOL: Pool = Pool::new(std::thread::Builder::new);

    let runtime = Handle::current();
    let task = POOL.run(move || {
        let _context = runtime.enter();
        work()
    })?;

    let _clock = hold_paused_clock();
    let outcome = task.join().await?;
    outcome.map_err(|payload| {
        let panic = panic_message(&*payload);
        io::Error::other(format!("a panic has left the outcome unknown: {panic}"))
    })
}

/// Keeps a paused tokio clock from advancing automatically, until the result is dropped.
///
/// tokio only waits for its own blocking tasks, so this starts one. Otherwise, every timeout in a
/// test would expire immediately. Returns `None` if tokio's clock follows real time.
fn hold_paused_clock() -> Option<mpsc::Sender<()>> {
    if !is_virtual_time() {
        return None;
    }

    let (guard, dropped) = mpsc::channel();
    spawn_blocking(move || dropped.recv());
    Some(guard)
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

/// Resolves `host:port`.
///
/// Unlike tokio's function, this does not panic if no thread can be started, and an unresponsive
/// name server does not delay the runtime's shutdown.
///
/// # Errors
///
/// Returns the errors of the system's resolver and of [`run_blocking`].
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
    use tokio::sync::oneshot;
    use tracing::Level;

    use super::*;

    #[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
    #[test]
    fn blocking_work_needs_no_thread_of_the_runtime_but_has_its_context() {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.thread_stack_size(usize::MAX / 2).build().unwrap();
        let work = || tokio::runtime::Handle::current().block_on(async { 7 });
        assert_eq!(runtime.block_on(run_blocking(work)).unwrap(), 7);
    }

    #[test]
    fn work_that_hangs_does_not_delay_the_end_of_the_runtime() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let (start, started) = oneshot::channel();
        let (release, released) = std::sync::mpsc::channel();
        runtime.spawn(run_blocking(move || {
            start.send(()).unwrap();
            released.recv_timeout(Duration::from_mins(1))
        }));
        runtime.block_on(started).unwrap();
        drop(runtime);
        release.send(()).expect("the work is still waiting");
    }

    #[tokio::test(start_paused = true)]
    async fn a_paused_clock_waits_for_blocking_work() {
        let work = run_blocking(|| std::thread::sleep(Duration::from_millis(20)));
        timeout(Duration::from_millis(1), work).await.unwrap().unwrap();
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
