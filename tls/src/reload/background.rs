//! Runs the checks of files on a dedicated thread. A check that gets no thread, panics or hangs counts
//! as a failed reload.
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
use crate::reload::file_watch::{FileWatch, Look};

/// How long to wait for a check at a time. Warnings about expiry wait as long.
const MAX_WAIT: Duration = Duration::from_secs(10);

type Check = oneshot::Receiver<(FileWatch, Look)>;
type Job = Box<dyn FnOnce() + Send>;

#[derive(Debug, Default)]
pub(crate) struct BackgroundWatch {
    files: FileWatch,
    /// A check that is overdue. Another one would only wait for its lock.
    overdue: Option<Check>,
    /// The thread is kept, so that checks continue while another process exhausts the limit on
    /// threads. It exits when this is dropped.
    worker: Option<mpsc::Sender<Job>>,
}

impl BackgroundWatch {
    pub(crate) async fn look(&mut self, config: &Arc<ConfigInner>) -> Look {
        let look = self.try_look(config).await;
        look.unwrap_or_else(|reason| self.files.record_failure(reason.into(), Instant::now()))
    }

    async fn try_look(&mut self, config: &Arc<ConfigInner>) -> Result<Look, &'static str> {
        let check = self.overdue.take().or_else(|| self.start(config));
        let mut check =
            check.ok_or("no thread can read the files; raise the limit on processes")?;
        let _clock = hold_paused_clock();
        let Ok(ended) = timeout(MAX_WAIT, &mut check).await else {
            self.overdue = Some(check);
            return Err("reading the files hangs; check their file system");
        };
        let Ok((files, look)) = ended else {
            self.worker = None;
            return Err("reading the files panicked; report this bug");
        };
        self.files = files;
        Ok(look)
    }

    /// `None` if there is no thread.
    fn start(&mut self, config: &Arc<ConfigInner>) -> Option<Check> {
        let worker = self.worker.take().or_else(|| spawn_worker().ok())?;
        let (result, check) = oneshot::channel();
        let mut files = self.files.clone();
        let config = Arc::clone(config);
        let now = Instant::now();
        let job = move || {
            let look = files.look(&config, now);
            // The node may have ended meanwhile.
            let _ = result.send((files, look));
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

/// In a test with paused time, keeps the clock from skipping ahead until the result is dropped.
/// tokio only waits for its own blocking tasks, so every timeout would otherwise expire at once.
fn hold_paused_clock() -> Option<mpsc::Sender<()>> {
    let before = std::time::Instant::now();
    let on_tokio_clock = Instant::now().into_std();
    if (before..=std::time::Instant::now()).contains(&on_tokio_clock) {
        return None;
    }
    let (guard, dropped) = mpsc::channel();
    spawn_blocking(move || dropped.recv());
    Some(guard)
}
