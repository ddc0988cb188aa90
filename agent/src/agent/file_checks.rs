//! Keeps the node's condition up to date about the files that the agent depends on.
//!
//! Otherwise, a broken file would only show at the next write or restart.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use chitchat::__internal::{run_blocking, warn_if_hung};
use chitchat::tls::{IdentityError, TlsConfig, TlsError};
use chitchat_admin::__internal::{FileFault, Files, set_file_fault};
use chitchat_admin::{Admin, KeyStore as _};
use rustix::fs::{Access, access, statvfs};
use rustix::process::geteuid;
use tokio::sync::watch;
use tokio::time::sleep;

use super::config_source::ConfigSource;
use crate::config::{Config, StateDir};
use crate::state::{self, Store};

const INTERVAL: Duration = Duration::from_secs(5);

/// The checks block, and may hang with their file system.
#[derive(Clone)]
pub(crate) struct FileChecks {
    pub(super) admin: Admin,
    pub(crate) source: Arc<ConfigSource>,
    pub(crate) in_effect: watch::Receiver<Arc<Config>>,
    pub(crate) tls: Option<TlsConfig>,
    pub(super) store: Option<Arc<Store>>,
}

impl FileChecks {
    /// Repeats each check separately, so that one that hangs does not delay the others.
    pub(super) async fn run(self) {
        let repeat = async |is_needed: bool, name, check: fn(&FileChecks)| {
            if !is_needed {
                return;
            }
            loop {
                sleep(INTERVAL).await;
                let checks = self.clone();
                // Without a thread, the previous result stands.
                let _ = warn_if_hung(name, run_blocking(move || check(&checks))).await;
            }
        };

        tokio::join!(
            repeat(true, "checking the configuration", FileChecks::check_configuration),
            repeat(self.tls.is_some(), "checking the credentials", FileChecks::check_credentials),
            repeat(self.store.is_some(), "checking the state folder", FileChecks::check_state),
        );
    }

    pub(crate) fn check_configuration(&self) {
        let config = Arc::clone(&self.in_effect.borrow());
        set_file_fault(&self.admin, Files::Configuration, self.source.check(&config).err());
    }

    pub(crate) fn check_credentials(&self) {
        let config = Arc::clone(&self.in_effect.borrow());
        if let Some((files, tls)) = config.transport.tls().zip(self.tls.as_ref()) {
            // A reload tolerates that the node's own certificate is revoked, but a start does not.
            let checked = files.recheck(tls).and_then(|()| check_own_certificate(tls, &config));
            let fault = checked.err().map(|error| error.to_string());
            set_file_fault(&self.admin, Files::Credentials, fault.map(FileFault::public));
        }
    }

    /// Tries a write only if that is likely to fail, so that an idle agent leaves its disk alone.
    pub(crate) fn check_state(&self) {
        let Some(store) = &self.store else { return };
        let config = Arc::clone(&self.in_effect.borrow());
        let directory = directory_in_use(&config, store);
        // Writes to the open database succeed even if a start could not open it.
        let fault = directory.and_then(|_| state::check_in_use(&config).err());

        if store.fault().is_some() || directory.is_some_and(seems_unwritable) {
            // The store records the outcome.
            let _ = store.probe();
        }
        set_file_fault(&self.admin, Files::State, fault);
    }
}

/// An agent may well run without its default directory, if that is missing or belongs to another user.
fn directory_in_use<'a>(config: &'a Config, store: &Store) -> Option<&'a Path> {
    match &config.state_dir {
        StateDir::Configured(path) => Some(path),
        StateDir::Default(path) => path.as_deref().filter(|path| {
            let is_in_use = |owner| owner == geteuid().as_raw() || store.has_directory();
            path.metadata().is_ok_and(|found| is_in_use(found.uid()))
        }),
        StateDir::Off => None,
    }
}

fn check_own_certificate(tls: &TlsConfig, config: &Config) -> Result<(), TlsError> {
    match tls.bind(config.node.cluster_id(), config.node.node_id()) {
        // That is a problem of its own kind.
        Err(TlsError::OwnCertificate { error: IdentityError::Expired { .. }, .. }) => Ok(()),
        bound => bound.map(drop),
    }
}

fn seems_unwritable(directory: &Path) -> bool {
    // Some file systems report no size at all.
    let is_full =
        statvfs(directory).is_ok_and(|volume| volume.f_blocks > 0 && volume.f_bavail == 0);
    is_full || access(directory, Access::WRITE_OK | Access::EXEC_OK).is_err()
}
