//! Checks the credential files for changes on a dedicated thread, because reading them may block.
//!
//! A check that gets no thread, panics or hangs counts as a failed reload.
//!
//! `spawn_blocking` cannot report that the system has refused a thread: depending on its version,
//! tokio panics or leaves the work queued.

use std::sync::{Arc, mpsc};
use std::time::Duration;
use std::{io, thread};

use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout};

use crate::config::ConfigInner;
use crate::reload::file_watch::{CheckOutcome, FileWatch};

/// How long to wait for a check before it is overdue. Expiry warnings can be delayed by this much.
const MAX_WAIT: Duration = Duration::from_secs(10);

/// Receives the updated state of the watch and the outcome from the worker thread.
type PendingCheck = oneshot::Receiver<(FileWatch, CheckOutcome)>;
type Job = Box<dyn FnOnce() + Send>;

/// An asynchronous wrapper around [`FileWatch`].
#[derive(Debug, Default)]
pub(crate) struct BackgroundWatch {
    files: FileWatch,
    /// A check that has timed out. It is awaited again, since a new one would only wait for its
    /// lock.
    overdue: Option<PendingCheck>,
    /// The thread is kept, so that checks continue while another process exhausts the limit on
    /// threads. It exits when this is dropped.
    worker: Option<mpsc::Sender<Job>>,
}

impl BackgroundWatch {
    /// Checks the files, and reloads the credentials if they have changed.
    pub(crate) async fn check(&mut self, config: &Arc<ConfigInner>) -> CheckOutcome {
        match self.try_check(config).await {
            Ok(outcome) => outcome,
            Err(reason) => self.files.record_failure(reason.into(), Instant::now()),
        }
    }

    /// Waits for the overdue check or a new one, and fails if it does not complete.
    async fn try_check(&mut self, config: &Arc<ConfigInner>) -> Result<CheckOutcome, &'static str> {
        let check = self.overdue.take().or_else(|| self.start(config));
        let mut check =
            check.ok_or("no thread can read the files; raise the limit on processes")?;

        let _clock = hold_paused_clock();
        let Ok(received) = timeout(MAX_WAIT, &mut check).await else {
            self.overdue = Some(check);
            return Err("reading the files hangs; check their file system");
        };
        let Ok((files, outcome)) = received else {
            self.worker = None;
            return Err("reading the files panicked; report this bug");
        };

        self.files = files;
        Ok(outcome)
    }

    /// Sends a check to the worker thread. Returns `None` if no thread is available.
    fn start(&mut self, config: &Arc<ConfigInner>) -> Option<PendingCheck> {
        let worker = self.worker.take().or_else(|| spawn_worker().ok())?;

        let (result, check) = oneshot::channel();
        let mut files = self.files.clone();
        let config = Arc::clone(config);
        let now = Instant::now();
        let job = move || {
            let outcome = files.check(&config, now);
            // The node may have stopped in the meantime.
            let _ = result.send((files, outcome));
        };

        worker.send(Box::new(job)).ok()?;
        self.worker = Some(worker);
        Some(check)
    }
}

fn spawn_worker() -> io::Result<mpsc::Sender<Job>> {
    let (worker, jobs) = mpsc::channel::<Job>();
    let runtime = Handle::current();
    thread::Builder::new().name("chitchat-tls".into()).spawn(move || {
        // An application's key provider may need the runtime.
        let _context = runtime.enter();
        jobs.into_iter().for_each(|job| job());
    })?;
    Ok(worker)
}

/// In a test with paused time, stops the clock from advancing until the result is dropped.
///
/// tokio only waits for its own blocking tasks, so every timeout would otherwise expire
/// immediately.
fn hold_paused_clock() -> Option<mpsc::Sender<()>> {
    let before = std::time::Instant::now();
    let on_tokio_clock = Instant::now().into_std();
    let is_real_time = (before..=std::time::Instant::now()).contains(&on_tokio_clock);
    if is_real_time {
        return None;
    }

    let (guard, dropped) = mpsc::channel();
    spawn_blocking(move || dropped.recv());
    Some(guard)
}
