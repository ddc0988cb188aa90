//! Platform-specific code: pipes, mounts and file permissions.

#![cfg_attr(not(unix), allow(unused_variables, reason = "only Unix has pipes and modes"))]

#[cfg(unix)]
mod pipe;

use std::path::Path;

use crate::error::TlsError;

/// Calls `read`, or returns the cached content if `path` is a pipe that was already read.
pub(crate) fn read_repeatably(
    path: &Path,
    read: impl FnOnce() -> Result<Vec<u8>, TlsError>,
) -> Result<Vec<u8>, TlsError> {
    #[cfg(unix)]
    if let Some(pipe) = pipe::Pipe::at(path) {
        return pipe.read_once(read);
    }
    read()
}

/// A file that is a mount point, as in a container. It keeps its content if the host replaces the
/// original by renaming.
pub(crate) struct FileMount {
    /// Whether the original no longer exists.
    pub(crate) is_replaced: bool,
}

/// Returns the mount of this file, if it is mounted on its own. Only Linux 5.8 and later can tell.
#[cfg(target_os = "linux")]
pub(crate) fn file_mount(path: &Path) -> Option<FileMount> {
    use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};

    let file = statx(CWD, path, AtFlags::empty(), StatxFlags::NLINK).ok()?;
    let is_mount = file.stx_attributes.contains(StatxAttributes::MOUNT_ROOT);
    is_mount.then_some(FileMount { is_replaced: file.stx_nlink == 0 })
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn file_mount(_path: &Path) -> Option<FileMount> {
    None
}

/// Creates a file with a Unix mode. Elsewhere, the file inherits the permissions of its directory.
#[cfg(feature = "dev-ca")]
pub(crate) fn create_new(path: &Path, mode: u32) -> std::io::Result<std::fs::File> {
    let mut options = std::fs::File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, mode);
    options.write(true).create_new(true).open(path)
}
