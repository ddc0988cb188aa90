//! Platform-specific code: pipes and file permissions.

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

/// Creates a file with a Unix mode. Elsewhere, the file inherits the permissions of its directory.
#[cfg(feature = "dev-ca")]
pub(crate) fn create_new(path: &Path, mode: u32) -> std::io::Result<std::fs::File> {
    let mut options = std::fs::File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, mode);
    options.write(true).create_new(true).open(path)
}
