//! Detects changes to the credential files, and reloads them once they are stable.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::config::{ConfigInner, Switch};

/// How long reloads must keep failing before that is reported.
///
/// Files that are replaced one by one may not match in between. With a much shorter period, an
/// ordinary rotation would raise an alarm. With a much longer one, a broken rotation would go
/// undetected while the old certificate approaches its expiry.
const FAILURE_GRACE_PERIOD: Duration = Duration::from_mins(1);

/// The result of a check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum CheckOutcome {
    /// Nothing to report: the files are unchanged or were reloaded, or a failure is still within
    /// its grace period or was already reported.
    Quiet,
    /// Something has changed. It is applied if the next read is identical.
    Unsettled,
    /// The files cannot be used.
    Failed(Arc<str>),
}

/// The state that is kept between checks of the files.
///
/// It compares contents instead of modification times, because a Kubernetes volume replaces a
/// directory behind a link, and a restored file may be older than the previous one. The files are
/// small and few.
#[derive(Clone, Debug, Default)]
pub(crate) struct FileWatch {
    /// The last read, if it differs from what is in use: a digest, or the error.
    seen: Option<Result<Vec<u8>, Arc<str>>>,
    /// When the current series of failures began.
    failing_since: Option<Instant>,
    /// The last reported failure.
    reported: Option<Arc<str>>,
}

impl FileWatch {
    /// Reloads the files if they have changed and are stable. Blocks while reading.
    pub(crate) fn check(&mut self, config: &Arc<ConfigInner>, now: Instant) -> CheckOutcome {
        let Some(changed) = config.changed_files() else {
            *self = FileWatch::default();
            return CheckOutcome::Quiet;
        };
        let changed = changed.map_err(|error| Arc::from(error.to_string()));

        // Require two identical reads, because a file may be half-written.
        if self.seen.as_ref() != Some(&changed) {
            self.seen = Some(changed);
            return CheckOutcome::Unsettled;
        }

        match config.reload(Switch::WhenValid) {
            Ok(()) => {
                *self = FileWatch::default();
                CheckOutcome::Quiet
            }
            Err(error) => self.record_failure(error.to_string().into(), now),
        }
    }

    /// Records a failed reload, and returns `Failed` if it should be reported now.
    pub(super) fn record_failure(&mut self, reason: Arc<str>, now: Instant) -> CheckOutcome {
        let since = *self.failing_since.get_or_insert(now);
        let is_in_grace_period = now - since < FAILURE_GRACE_PERIOD;
        let is_reported = self.reported.as_ref() == Some(&reason);
        if is_in_grace_period || is_reported {
            return CheckOutcome::Quiet;
        }

        self.reported = Some(reason.clone());
        CheckOutcome::Failed(reason)
    }
}
