//! Reads files with certificates, keys and revocation lists.
//!
//! A file is split into items, and all of its content except comments ends up in one of them. The
//! caller takes the items that it needs. Each item that remains becomes a warning, so nothing is
//! skipped silently.

mod item;
pub(crate) mod key;
mod pem;

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};

use crate::error::TlsError;
use item::Item;
pub(crate) use pem::plain_text;

/// Size limit for files with certificates, keys and secrets. A bundle of all public CAs has about
/// 200 KiB, so real files fit easily. Without a limit, a wrong path such as `/dev/zero` would fill
/// the memory.
pub(crate) const MAX_FILE_MIB: u32 = 16;
/// Size limit for revocation lists, which grow with each revoked certificate. Several million fit.
/// The whole file is read into memory, so a limit is still needed.
pub(crate) const MAX_LIST_FILE_MIB: u32 = 256;

/// Reads the certificates in a file, in any form that a node accepts. Returns at least one.
///
/// # Errors
///
/// Fails if the file cannot be read, is damaged, is larger than 16 MiB, or has no certificate.
pub fn read_certificates(path: impl AsRef<Path>) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let path = path.as_ref();
    Items::parse(path, &file(path, MAX_FILE_MIB)?).take_certificates("a certificate")
}

/// Reads a file, which may also be a pipe or a device.
pub(crate) fn file(path: &Path, limit_mib: u32) -> Result<Vec<u8>, TlsError> {
    crate::platform::read_repeatably(path, || content(path, limit_mib))
}

fn content(path: &Path, limit_mib: u32) -> Result<Vec<u8>, TlsError> {
    let unreadable = |error: std::io::Error| TlsError::Read {
        path: path.to_owned(),
        reason: error.to_string().into(),
    };
    let too_large = || TlsError::TooLarge { path: path.to_owned(), limit_mib };

    let limit = u64::from(limit_mib) << 20;
    let file = File::open(path).map_err(unreadable)?;
    if file.metadata().map_err(unreadable)?.len() > limit {
        return Err(too_large());
    }

    // Pipes and devices report no size, so read one extra byte to detect an excess.
    let mut limited = file.take(limit + 1);
    let mut content = Vec::new();
    limited.read_to_end(&mut content).map_err(unreadable)?;
    if limited.limit() == 0 {
        return Err(too_large());
    }
    Ok(content)
}

/// The items of a file. One file can serve several purposes, so an item can be taken repeatedly.
pub(crate) struct Items<'a> {
    path: &'a Path,
    items: Vec<Entry>,
    /// Whether the file contains only whitespace.
    is_empty: bool,
}

struct Entry {
    item: Item,
    is_taken: bool,
}

impl<'a> Items<'a> {
    /// Splits a file into any leading binary items, followed by PEM sections.
    pub(crate) fn parse(path: &'a Path, content: &[u8]) -> Items<'a> {
        let mut items = Vec::new();
        let mut rest = content;
        while let Some(item) = Item::split_binary(&mut rest) {
            items.push(item);
        }
        pem::parse(&plain_text(rest), &mut items);

        let items = items.into_iter().map(|item| Entry { item, is_taken: false }).collect();
        Items { path, items, is_empty: content.trim_ascii().is_empty() }
    }

    /// Takes all certificates, and fails if there are none. `expected` describes them in that
    /// error.
    pub(crate) fn take_certificates(
        &mut self,
        expected: &'static str,
    ) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        self.check_undamaged()?;
        let certificates: Vec<_> = self.take(Item::certificate).collect();
        if certificates.is_empty() {
            return Err(
                self.missing_item_error(expected, "use a file that starts with BEGIN CERTIFICATE")
            );
        }
        Ok(certificates)
    }

    /// Takes the first private key.
    pub(crate) fn take_key(&mut self) -> Result<PrivateKeyDer<'static>, TlsError> {
        if let Some(key) = self.take(Item::key).next() {
            return Ok(key);
        }

        self.check_undamaged()?;
        let is_encrypted = self.items.iter().any(|entry| entry.item == item::ENCRYPTED_KEY);
        let expected = if is_encrypted { "an unencrypted one" } else { "this node's private key" };
        Err(self.missing_item_error(
            expected,
            "use a file that contains BEGIN PRIVATE KEY (or EC or RSA)",
        ))
    }

    /// Takes all revocation lists, and fails if there are none.
    pub(crate) fn take_lists(
        &mut self,
    ) -> Result<Vec<CertificateRevocationListDer<'static>>, TlsError> {
        self.check_undamaged()?;
        let lists = self.take_any_lists();
        if lists.is_empty() {
            let remedy = "use a file that starts with BEGIN X509 CRL, or a list in DER";
            return Err(self.missing_item_error("a certificate revocation list", remedy));
        }
        Ok(lists)
    }

    /// Takes all revocation lists, if there are any.
    pub(crate) fn take_any_lists(&mut self) -> Vec<CertificateRevocationListDer<'static>> {
        self.take(Item::list).collect()
    }

    /// Returns a warning for each item that was not taken.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = String> {
        self.items.iter().filter(|entry| !entry.is_taken).map(|Entry { item, .. }| {
            let remedy = item.remedy().unwrap_or("remove it, or move it to the right file");
            format!("{} contains {}, which is not used; {remedy}", self.path.display(), item.name())
        })
    }

    /// Iterates over the selected items, and marks each as taken when it is yielded.
    fn take<T>(&mut self, select: fn(&Item) -> Option<T>) -> impl Iterator<Item = T> {
        self.items.iter_mut().filter_map(move |entry| {
            let selected = select(&entry.item)?;
            entry.is_taken = true;
            Some(selected)
        })
    }

    fn check_undamaged(&self) -> Result<(), TlsError> {
        self.items.iter().try_for_each(|entry| match &entry.item {
            Item::Damaged(reason) => {
                Err(TlsError::Pem { path: self.path.to_owned(), reason: (*reason).into() })
            }
            _ => Ok(()),
        })
    }

    /// Returns an error that says what the file contains instead of the `expected` item.
    fn missing_item_error(&self, expected: &'static str, remedy: &'static str) -> TlsError {
        if self.is_empty {
            return TlsError::EmptyFile { path: self.path.to_owned(), expected, remedy };
        }

        // An item that can be converted is probably the one that was meant.
        let item =
            self.items.iter().map(|entry| &entry.item).min_by_key(|item| item.remedy().is_none());
        TlsError::WrongContent {
            path: self.path.to_owned(),
            found: item.map_or("no PEM section", Item::name),
            expected,
            remedy: item.and_then(Item::remedy).unwrap_or(remedy),
        }
    }
}
