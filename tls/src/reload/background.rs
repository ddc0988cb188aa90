//! Runs the checks of files on threads for blocking work. A check that gets no thread, panics or hangs
//! counts as a failed reload.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout};

use crate::config::ConfigInner;
use crate::reload::file_watch::{FileWatch, Look};

/// How long to wait for a check at a time. Warnings about expiry wait as long.
const MAX_WAIT: Duration = Duration::from_secs(10);

type Check = oneshot::Receiver<(FileWatch, Look)>;

#[derive(Debug, Default)]
pub(crate) struct BackgroundWatch {
    files: FileWatch,
    /// A check that is overdue. Another one would only wait for its lock.
    overdue: Option<Check>,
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
        let Ok(ended) = timeout(MAX_WAIT, &mut check).await else {
            self.overdue = Some(check);
            return Err("reading the files hangs; check their file system");
        };
        let (files, look) = ended.map_err(|_| "reading the files panicked; report this bug")?;
        self.files = files;
        Ok(look)
    }

    /// `None` if there is no thread. tokio then panics, but keeps the work for its next thread.
    fn start(&self, config: &Arc<ConfigInner>) -> Option<Check> {
        let (result, check) = oneshot::channel();
        let mut files = self.files.clone();
        let config = Arc::clone(config);
        let now = Instant::now();
        let work = move || {
            if !result.is_closed() {
                let look = files.look(&config, now);
                // The node may have ended meanwhile.
                let _ = result.send((files, look));
            }
        };
        catch_unwind(AssertUnwindSafe(|| spawn_blocking(work))).is_ok().then_some(check)
    }
}
