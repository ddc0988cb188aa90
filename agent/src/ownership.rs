//! Explains a denied access to a file by its owner and this process's user.
//!
//! In a container, neither is obvious: the image chooses the user, and a mounted file keeps its owner
//! on the host.

use std::fs::Metadata;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::fs::{Access, access};
use rustix::io::Errno;
use rustix::process::{getegid, geteuid, getgroups};

/// If `error` is a denial of the `wanted` access to `path`, adds both users to its text.
pub(crate) fn explain(error: &io::Error, path: &Path, wanted: Access) -> io::Error {
    let is_denial = error.kind() == ErrorKind::PermissionDenied;
    let text = match is_denial.then(|| obstacle(path, wanted)).flatten() {
        Some(obstacle) => format!("{error}: {obstacle}"),
        None => error.to_string(),
    };
    io::Error::new(error.kind(), text)
}

/// Describes the file, or the directory above it, that denies this process the `wanted` access.
pub(crate) fn obstacle(path: &Path, wanted: Access) -> Option<String> {
    let path = std::path::absolute(path).ok()?;
    let (path, file) = path.ancestors().find_map(|path| Some((path, path.metadata().ok()?)))?;

    let wanted = if file.is_dir() { wanted | Access::EXEC_OK } else { wanted };
    (access(path, wanted) == Err(Errno::ACCESS)).then(|| {
        format!(
            "this process runs as user {}, and {} belongs to user {} and group {}, with mode {:04o}",
            geteuid().as_raw(),
            path.display(),
            file.uid(),
            file.gid(),
            file.mode() & 0o7777
        )
    })
}

/// Whether permissions keep this process from reading a file.
pub(crate) fn is_unreadable(path: &Path) -> bool {
    access(path, Access::READ_OK) == Err(Errno::ACCESS)
}

/// Whether this process is neither the file's owner nor in its group.
pub(crate) fn is_foreign(file: &Metadata) -> bool {
    let mut groups = getgroups().unwrap_or_default().into_iter().chain([getegid()]);
    file.uid() != geteuid().as_raw() && !groups.any(|group| group.as_raw() == file.gid())
}
