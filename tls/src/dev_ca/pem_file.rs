//! Reads and writes the PEM files of the development CA.

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use rustls::pki_types::CertificateDer;

use super::{CaError, random_serial};
use crate::error::TlsError;
use crate::read::{self, MAX_FILE_MIB};

/// Who can read a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Secrecy {
    Public,
    OwnerOnly,
}

/// A certificate in DER and PEM.
#[derive(Debug, Clone)]
pub(super) struct Certificate {
    pub(super) der: CertificateDer<'static>,
    pub(super) pem: String,
}

impl From<rcgen::Certificate> for Certificate {
    fn from(certificate: rcgen::Certificate) -> Certificate {
        let pem = certificate.pem();
        Certificate { der: certificate.into(), pem }
    }
}

/// Reads a PEM file as ASCII, whatever its encoding.
pub(super) fn read(path: &Path) -> Result<String, CaError> {
    let content = read::file(path, MAX_FILE_MIB).map_err(|error| {
        let reason = match error {
            TlsError::Read { reason, .. } => reason,
            _ => format!("it is larger than the limit of {MAX_FILE_MIB} MiB").into(),
        };
        CaError::File { path: path.to_owned(), reason }
    })?;
    Ok(read::plain_text(&content).trim_start().to_owned())
}

/// Replaces a file atomically, by writing a temporary file and renaming it.
///
/// The file has its final permissions from the start, so other users can never read a key.
pub(super) fn write(path: &Path, content: &str, secrecy: Secrecy) -> Result<(), CaError> {
    let error = |error: io::Error| file_error(path, &error);
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder).map_err(error)?;
    }

    let temporary = temporary(path)?;
    let written = create(&temporary, secrecy).and_then(|mut file| {
        file.write_all(content.as_bytes())?;
        file.sync_all()
    });

    written.and_then(|()| fs::rename(&temporary, path)).map_err(|failure| {
        // A failure to clean up must not hide the original error.
        let _ = fs::remove_file(&temporary);
        error(failure)
    })
}

/// Returns a random path in the same directory.
fn temporary(path: &Path) -> Result<PathBuf, CaError> {
    let random: String =
        random_serial()?.to_bytes().iter().map(|byte| format!("{byte:02x}")).collect();
    Ok(path.with_extension(format!("{random}.tmp")))
}

fn create(path: &Path, secrecy: Secrecy) -> io::Result<fs::File> {
    let mode = match secrecy {
        Secrecy::Public => 0o644,
        Secrecy::OwnerOnly => 0o600,
    };
    crate::platform::create_new(path, mode)
}

fn file_error(path: &Path, error: &io::Error) -> CaError {
    CaError::File { path: path.to_owned(), reason: error.to_string().into() }
}
