//! Where the configuration file and the agent's socket are.

use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};
use rustix::process::geteuid;

use super::environment::{CONFIG_VARIABLE, variable};
use super::{ConfigError, file};

/// Read if no other file is given.
pub(crate) const DEFAULT_FILE: &str = "/etc/chitchat/chitchat.toml";
/// Has the socket of the system's agent.
pub(crate) const SERVICE_FOLDER: &str = "/run/chitchat";

/// The path of [`DEFAULT_FILE`]; `None` if it does not exist.
///
/// If this user may not look, it counts as existing, so that reading it explains the problem.
pub(crate) fn default_file() -> Option<&'static Path> {
    let file = Path::new(DEFAULT_FILE);
    file.try_exists().unwrap_or(true).then_some(file)
}

/// Replaces a leading `~` with the home folder, as a shell would.
pub(crate) fn expand_home(path: &Path) -> PathBuf {
    match path.strip_prefix("~").ok().and_then(|rest| Some((std::env::home_dir()?, rest))) {
        Some((home, rest)) => home.join(rest),
        None => path.to_owned(),
    }
}

/// The socket of the system's agent if there is one, otherwise that of the user.
pub(crate) fn default_socket() -> PathBuf {
    let service = PathBuf::from(SERVICE_FOLDER);
    let is_writable = |folder: &Path| access(folder, Access::WRITE_OK).is_ok();
    // After `su`, the variable may name the folder of another user.
    let session = variable("XDG_RUNTIME_DIR").map(PathBuf::from);
    let session = session
        .filter(|folder| folder.ancestors().find(|above| above.exists()).is_none_or(is_writable));
    let folder = match session {
        _ if service.exists() => service,
        Some(session) => session.join("chitchat"),
        None if is_writable(Path::new("/run")) => service,
        None => temporary_folder(),
    };
    folder.join("admin.sock")
}

/// Whether this host has the systemd unit, from the package or installed by hand.
pub(crate) fn is_service_installed() -> bool {
    let has_unit = |root| Path::new(root).join("systemd/system/chitchat.service").exists();
    ["/etc", "/lib", "/usr/lib"].into_iter().any(has_unit)
}

fn temporary_folder() -> PathBuf {
    std::env::temp_dir().join(format!("chitchat-{}", geteuid().as_raw()))
}

/// Any user can create names among the temporary files. So if the socket is at its default there,
/// this creates its folder, and checks that nobody else controls that.
pub(crate) fn claim_socket_folder(socket: &Path) -> io::Result<()> {
    let folder = temporary_folder();
    if socket.parent() != Some(&folder) {
        return Ok(());
    }
    DirBuilder::new().recursive(true).mode(0o700).create(&folder)?;
    let found = folder.symlink_metadata()?;
    if found.is_dir() && found.uid() == geteuid().as_raw() && found.mode() & 0o022 == 0 {
        return Ok(());
    }
    Err(io::Error::other("other users can modify its directory"))
}

/// The configuration file of this host's agent, as far as a command can tell.
pub(crate) fn agent_file() -> Option<PathBuf> {
    variable(CONFIG_VARIABLE).map(PathBuf::from).or_else(|| default_file().map(Path::to_owned))
}

/// The socket that a configuration file names, even if the file has errors elsewhere.
pub(crate) fn socket_in(file: &Path) -> Result<Option<PathBuf>, ConfigError> {
    const NAME: &str = "admin.socket";

    file::read(file).map(|values| values.path(NAME)).or_else(|error| {
        let socket = file::salvage(file, NAME).ok_or(error)?;
        Ok(Some(expand_home(file).with_file_name("").join(expand_home(socket.as_ref()))))
    })
}

/// The socket that the agent's configuration file names, for commands.
pub(crate) fn configured_socket() -> Result<Option<PathBuf>, ConfigError> {
    if let Some(file) = variable(CONFIG_VARIABLE) {
        return socket_in(Path::new(&file));
    }
    // Often only the agent may read this file, and its flags may override it.
    let socket = default_file().and_then(|file| socket_in(file).ok()?);
    Ok(socket.filter(|socket| socket.exists()))
}
