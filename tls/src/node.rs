//! A node's handle to its credentials, and the task that reloads them and reports changes.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use chitchat_notary::Notary;
use tokio::sync::watch;

use crate::config::{Binding, ConfigInner};
use crate::credentials::Credentials;
use crate::error::TlsError;
use crate::notary::TlsNotary;
use crate::reload::background::BackgroundWatch;
use crate::reload::file_watch::CheckOutcome;
use crate::reload::reminder::Reminders;

/// How often to check for expiry if no files are watched. The check only produces daily warnings,
/// so a minute's delay does no harm, and checking more often would wake an idle process for
/// nothing.
const CLOCK_INTERVAL: Duration = Duration::from_mins(1);
/// The maximum time between the two identical reads that confirm a changed file.
///
/// If it were much shorter, both could see the same half-written file. Without this cap, a long
/// `watch_interval` would delay each reload by another half interval.
const MAX_SETTLE: Duration = Duration::from_millis(500);

/// The credentials of one node, which may change while it runs. Cheap to clone.
#[derive(Clone)]
pub struct NodeTls {
    pub(crate) config: Arc<ConfigInner>,
    pub(crate) binding: Arc<Binding>,
    /// The version at the time of binding. Later ones are reported.
    pub(crate) bound_epoch: u64,
}

/// A change of a node's credentials.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum CredentialsEvent {
    /// New credentials are in use, from files or from the application.
    Reloaded {
        /// The earliest expiry in this node's certificate chain.
        not_after: SystemTime,
    },
    /// The files have been invalid or unreadable for a minute.
    ///
    /// The previous credentials stay in use, and each check tries again. Reported once for the same
    /// failure.
    ReloadFailed {
        /// The problem, and how to fix it.
        reason: Arc<str>,
    },
    /// A certificate in this node's chain expires soon, or has expired.
    ///
    /// Peers reject this node after the expiry, unless it is that of their own CA. Reported daily.
    Expiring {
        /// The earliest expiry in this node's certificate chain, including its CA.
        not_after: SystemTime,
    },
    /// A revocation list is out of date. It stays in use. Reported daily.
    StaleRevocationList {
        /// The issuer's distinguished name, escaped.
        issuer: Arc<str>,
        /// When the next list was due.
        next_update: SystemTime,
    },
}

impl NodeTls {
    /// Returns the current credentials. Call this again for each new connection.
    #[must_use]
    pub fn current(&self) -> Arc<Credentials> {
        self.binding.current()
    }

    /// Returns a channel that reports the credentials' epoch after each reload.
    ///
    /// When it changes, call [`current`](Self::current) again.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.config.epochs.subscribe()
    }

    /// Watches files and reports changes of the credentials.
    ///
    /// The future never completes; drop it to stop watching. Run it in one task per node, because
    /// nothing else watches files.
    ///
    /// `on_event` must not block. Files are read on a dedicated thread.
    pub async fn run(&self, mut on_event: impl FnMut(CredentialsEvent) + Send) {
        let settings = &self.config.settings;
        let mut epochs = self.subscribe();
        // Reloads between binding and the start of this task must be reported too.
        let mut epoch = self.bound_epoch;
        let mut reminders = Reminders::new(&self.current(), settings.warn_before_expiry);
        let mut files = BackgroundWatch::default();
        let mut pause = Duration::ZERO;

        loop {
            // A reload from elsewhere ends the pause early.
            let is_check_due = tokio::time::timeout(pause, epochs.changed()).await.is_err();
            let watches = settings.watch_files && self.config.has_files();
            pause = if watches { settings.watch_interval } else { CLOCK_INTERVAL };

            if is_check_due && watches {
                match files.check(&self.config).await {
                    CheckOutcome::Quiet => {}
                    CheckOutcome::Unsettled => pause = (pause / 2).min(MAX_SETTLE),
                    CheckOutcome::Failed(reason) => {
                        on_event(CredentialsEvent::ReloadFailed { reason })
                    }
                }
            }

            let credentials = self.current();
            if credentials.epoch() != epoch {
                epoch = credentials.epoch();
                on_event(CredentialsEvent::Reloaded { not_after: credentials.not_after() });
            }
            for event in reminders.due(&credentials, SystemTime::now()) {
                on_event(event);
            }
        }
    }

    /// Derives a 32-byte secret from this node's private key with HKDF.
    ///
    /// Use a different `label` for each purpose, such as the key for stateless resets. The result
    /// changes only with the key file, and does not reveal the key.
    #[must_use]
    pub fn secret(&self, label: &[u8]) -> [u8; 32] {
        self.current().secret(label)
    }

    /// Returns a notary that signs this node's state and verifies that of others.
    ///
    /// It always uses the current credentials.
    ///
    /// # Errors
    ///
    /// Fails if the cryptography provider does not support Ed25519 signatures.
    pub fn notary(&self) -> Result<Arc<dyn Notary>, TlsError> {
        Ok(Arc::new(TlsNotary::new(self.clone())?))
    }

    /// Returns the cluster id.
    #[must_use]
    pub fn cluster_id(&self) -> &str {
        &self.binding.names.cluster_id
    }

    /// Returns the node id.
    #[must_use]
    pub fn node_id(&self) -> &str {
        &self.binding.names.node_id
    }
}

impl fmt::Debug for NodeTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("NodeTls").field(&self.current()).finish()
    }
}
