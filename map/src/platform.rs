//! File operations that differ between operating systems.

use std::fs::{File, OpenOptions};
use std::io;
use std::path::Path;

/// Returns options for writing a file that, on Unix, only its owner can read.
pub(crate) fn private_file() -> OpenOptions {
    let mut options = File::options();
    options.write(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options
}

/// Makes the renaming of a file to `path` durable.
pub(crate) fn sync_rename(path: &Path) -> io::Result<()> {
    match path.parent() {
        Some(directory) if cfg!(unix) => File::open(directory)?.sync_all(),
        // Windows cannot open a directory in this way, and stores the name with the file's metadata.
        _ => private_file().open(path)?.sync_all(),
    }
}
