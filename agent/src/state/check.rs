//! Examines the state directory for `--check`, `doctor` and the node's condition, without changing or
//! locking it.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::{Arc, OnceLock, Weak};
use std::time::SystemTime;

use chitchat_admin::__internal::FileFault;
use rustix::fs::{Access, access};

use super::contents::{Contents, overrides};
use super::database;
use super::directory::{LOCK_FILE, Location};
use super::files::{self, unless_missing};
use super::initial_keys::MAX_NAMED;
use super::owner::{self, Claim, Owner};
use super::store::Store;
use crate::config::Config;
use crate::exit::Failure;

/// The store of this process. It is global because SQLite's locks are: any check that opened the
/// database again would release them.
static OWN_STORE: OnceLock<Weak<Store>> = OnceLock::new();

/// Makes all later checks in this process use the connection of `store`.
pub(super) fn read_through(store: &Arc<Store>) {
    OWN_STORE.get_or_init(|| Arc::downgrade(store));
}

/// What a start would find.
#[derive(Default)]
pub(crate) struct Inspection {
    pub(crate) warnings: Vec<String>,
    /// The configured keys that a stored change overrides, with its value. `None` is a deletion.
    pub(crate) overridden: BTreeMap<String, Option<String>>,
}

impl Inspection {
    /// Starts the warning about a default directory that cannot be used.
    pub(crate) const WRITES_FAIL: &str = "writes without a time to live will fail";

    /// Names the overridden keys and their effective values, if there are any.
    pub(crate) fn describe_overridden(&self) -> Option<String> {
        const SHOWN_LEN: usize = 60;

        let describe = |(key, value): (&String, &Option<String>)| match value {
            Some(value) if value.len() > SHOWN_LEN => format!("{key:?} has {} bytes", value.len()),
            Some(value) => format!("{key:?} is {value:?}"),
            None => format!("{key:?} is deleted"),
        };
        let named: Vec<_> = self.overridden.iter().take(MAX_NAMED).map(describe).collect();
        let more = if self.overridden.len() > MAX_NAMED { ", and more" } else { "" };
        (!named.is_empty()).then(|| {
            format!("stored changes override the configuration: {}{more}", named.join(", "))
        })
    }
}

/// Fails if a configured directory cannot be used.
pub(crate) fn check(config: &Config) -> Result<Inspection, Failure> {
    let mut inspection = Inspection::default();
    let Some(location) = Location::of(&config.state_dir) else { return Ok(inspection) };
    let examined = location.trusted_path().and_then(|path| {
        // An agent starts with the keys of a directory that it cannot write.
        let read = read(path, config, &mut inspection);
        check_writable(path, files::probe).and(read)
    });
    let Err(error) = examined else { return Ok(inspection) };

    let path = location.shown();
    let user = rustix::process::geteuid().as_raw();
    let is_of_another_user = path.metadata().is_ok_and(|found| ![0, user].contains(&found.uid()));
    let warning = if location.is_default() {
        format!("{}: {}", Inspection::WRITES_FAIL, location.explain(&error))
    } else if error.kind() == ErrorKind::PermissionDenied && is_of_another_user {
        let path = path.display();
        format!("this user cannot write to the state directory {path}; run the check as its owner")
    } else {
        return Err(Failure::failed(location.explain(&error)));
    };
    inspection.warnings.push(warning);
    Ok(inspection)
}

/// The part of [`check`] that a running agent can repeat often. It neither writes nor reads any keys.
pub(crate) fn check_in_use(config: &Config) -> Result<(), FileFault> {
    let Some(location) = Location::of(&config.state_dir) else { return Ok(()) };
    let wanted = Access::READ_OK | Access::WRITE_OK;
    match location.trusted_path().and_then(|path| check_files(path, wanted)) {
        // The agent leaves the default directory of a newer one alone.
        Err(error) if error.kind() == ErrorKind::Unsupported && location.is_default() => Ok(()),
        checked => checked.map_err(|error| fault(&location, &error)),
    }
}

/// Like [`check_in_use`], for the directory that a restart would switch to.
pub(crate) fn check_pending(config: &Config) -> Result<(), FileFault> {
    // An agent starts without its default directory.
    let Some(location) = Location::of(&config.state_dir).filter(|it| !it.is_default()) else {
        return Ok(());
    };
    // The dot makes this fail for a file, and the bare kind is what a real write would report.
    let may_write = |directory: &Path| {
        let allowed = access(directory.join("."), Access::WRITE_OK | Access::EXEC_OK);
        allowed.map_err(|error| error.kind().into())
    };
    check_writable(location.shown(), may_write).map_err(|error| fault(&location, &error))?;
    check_in_use(config)
}

/// The errors of this module name at most a file, and not its directory.
fn fault(location: &Location, error: &io::Error) -> FileFault {
    let path = location.shown();
    let cause = crate::ownership::explain(error, path, Access::READ_OK | Access::WRITE_OK);
    FileFault { summary: error.to_string(), details: format!("{}: {cause}", path.display()) }
}

fn check_writable(path: &Path, probe: fn(&Path) -> io::Result<()>) -> io::Result<()> {
    // The agent creates the directories that are missing.
    let path = std::path::absolute(path)?;
    let existing = path.ancestors().find(|above| above.symlink_metadata().is_ok());
    probe(existing.unwrap_or(&path))?;

    check_files(&path, Access::WRITE_OK)
}

/// Checks that the agent has the `wanted` access to the files that it changes in place, and that it
/// supports the directory's format. Never opens the database, which would release its locks.
fn check_files(path: &Path, wanted: Access) -> io::Result<()> {
    let mut names = files::names(path)?;
    names.retain(|name| database::is_part(name) || name == LOCK_FILE);
    names.sort_by_key(|name| (name == LOCK_FILE, name.clone()));

    for name in names {
        let file = path.join(&name);
        let wanted = if name == LOCK_FILE { Access::WRITE_OK } else { wanted };
        let allowed = unless_missing(access(&file, wanted).map_err(io::Error::from));
        allowed.map_err(|error| files::about(&file, &error))?;
    }
    owner::check_format(path)
}

fn read(path: &Path, config: &Config, inspection: &mut Inspection) -> io::Result<()> {
    // Invalid credentials are reported by their own check.
    let tls = config.transport.tls().and_then(|files| files.check(&config.node, drop).ok());
    let own = Owner::of(config, tls.as_ref());
    let claim = Claim::read(path, &own)?;
    let contents = match OWN_STORE.get().and_then(Weak::upgrade) {
        Some(store) => store.read(&claim),
        None => Contents::read(&claim, None),
    };

    let shown = path.display();
    let Contents { rows, damage, .. } = match contents {
        Err(error) if error.kind() == ErrorKind::ResourceBusy => {
            inspection.warnings.push(format!(
                "the keys in the state directory {shown} were not checked, because an agent keeps \
                 changing them; run `chitchat doctor` to have that agent check them"
            ));
            return Ok(());
        }
        contents => contents?,
    };
    if let Some(other) = claim.foreign_owner() {
        inspection.warnings.push(format!(
            "the state directory {shown} belongs to {}, so its keys and peers will be set aside at \
             startup; to adopt them, delete {} in it",
            other.as_seen_by(&own),
            owner::FILE
        ));
    }
    inspection.warnings.extend(damage.iter().take(MAX_NAMED).map(|damage| {
        format!(
            "the state directory {shown} has a damaged file, which will be set aside at startup: \
             {damage}; check the disk, and the node's keys"
        )
    }));

    let stored = overrides(&rows, &config.keys, SystemTime::now()).into_values();
    let overriding = stored.filter(|row| row.configured.is_some() && row.value != row.configured);
    inspection.overridden = overriding.map(|row| (row.key.clone(), row.value.clone())).collect();
    Ok(())
}
