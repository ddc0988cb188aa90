//! Detects changed files, and applies them.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::config::{ConfigInner, Switch};

/// If files are replaced one by one, they may not match in between, so a failed reload is reported
/// only after this time. Much sooner, and an ordinary rotation would raise an alarm. Much later,
/// and a broken one would go unnoticed while the old certificate runs out.
const PATIENCE: Duration = Duration::from_secs(60);

/// The result of a check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Look {
    /// Nothing to report: no change, or applied, or still waiting for the other files, or the same
    /// failure as before.
    Quiet,
    /// Something has changed. It is applied if the next read is identical.
    Unsettled,
    /// The files cannot be used.
    Failed(Arc<str>),
}

/// Compares contents instead of times. A volume in Kubernetes replaces a directory behind a link,
/// and a restored file may be older than the previous one. The files are small and few.
#[derive(Clone, Debug, Default)]
pub(crate) struct FileWatch {
    /// The last read, if it differs from what is in use: a digest, or the error.
    seen: Option<Result<Vec<u8>, Arc<str>>>,
    /// Since when the files cannot be used.
    failing_since: Option<Instant>,
    /// The last reported failure.
    reported: Option<Arc<str>>,
}

impl FileWatch {
    /// Checks the files. Blocks while reading.
    pub(crate) fn look(&mut self, config: &Arc<ConfigInner>, now: Instant) -> Look {
        let Some(changed) = config.changed_files() else {
            *self = FileWatch::default();
            return Look::Quiet;
        };
        let changed = changed.map_err(|error| Arc::from(error.to_string()));
        // Require two identical reads, because a file may be half-written.
        if self.seen.as_ref() != Some(&changed) {
            self.seen = Some(changed);
            return Look::Unsettled;
        }
        match config.reload(Switch::AtStart) {
            Ok(()) => {
                *self = FileWatch::default();
                Look::Quiet
            }
            Err(error) => self.record_failure(error.to_string().into(), now),
        }
    }

    pub(super) fn record_failure(&mut self, reason: Arc<str>, now: Instant) -> Look {
        let since = *self.failing_since.get_or_insert(now);
        if now - since < PATIENCE || self.reported.as_ref() == Some(&reason) {
            return Look::Quiet;
        }
        self.reported = Some(reason.clone());
        Look::Failed(reason)
    }
}
