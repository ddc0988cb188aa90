//! The source of keys and certificates: files or the application.

use std::path::{Path, PathBuf};

use rustls::crypto::hash::Hash;
use rustls::pki_types::pem::{Error as PemError, PemObject};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};

use crate::error::TlsError;
use crate::reload::material::TlsMaterial;

/// Every PEM file contains this.
const PEM_MARK: &[u8] = b"-----BEGIN ";

#[derive(Debug, Clone)]
pub(crate) struct Source {
    pub(crate) identity: IdentitySource,
    pub(crate) crl_files: Vec<PathBuf>,
    pub(crate) crls: Vec<CertificateRevocationListDer<'static>>,
}

#[derive(Debug, Clone)]
pub(crate) enum IdentitySource {
    Files {
        ca: PathBuf,
        cert: PathBuf,
        key: PathBuf,
    },
    /// Its revocation lists are not used, because they are in the [`Source`].
    Der(Box<TlsMaterial>),
}

/// The contents of the files.
pub(crate) struct Contents {
    identity: Option<[Vec<u8>; 3]>,
    crls: Vec<Vec<u8>>,
}

impl Source {
    pub(crate) fn has_files(&self) -> bool {
        matches!(self.identity, IdentitySource::Files { .. }) || !self.crl_files.is_empty()
    }

    /// Reads all files without checking them.
    pub(crate) fn read(&self) -> Result<Contents, TlsError> {
        let identity = match &self.identity {
            IdentitySource::Files { ca, cert, key } => Some([read(ca)?, read(cert)?, read(key)?]),
            IdentitySource::Der(_) => None,
        };
        let crls = self.crl_files.iter().map(|path| read(path)).collect::<Result<_, _>>()?;
        Ok(Contents { identity, crls })
    }

    pub(crate) fn parse(&self, contents: &Contents) -> Result<TlsMaterial, TlsError> {
        let mut material = match (&self.identity, &contents.identity) {
            (IdentitySource::Files { ca, cert, key }, Some([ca_pem, cert_pem, key_pem])) => {
                TlsMaterial::new(
                    certificates(ca, ca_pem, "the certificate of a trusted CA")?,
                    certificates(cert, cert_pem, "this node's certificate")?,
                    private_key(key, key_pem)?,
                )
            }
            (IdentitySource::Der(material), _) => (**material).clone(),
            (IdentitySource::Files { .. }, None) => return Err(TlsError::NotFromFiles),
        };
        material.crls = self.crls.clone();
        for (path, content) in self.crl_files.iter().zip(&contents.crls) {
            revocation_lists(path, content, &mut material.crls)?;
        }
        Ok(material)
    }
}

impl Contents {
    /// The same for the same contents. Names, times and links do not matter.
    pub(crate) fn digest(&self, hash: &dyn Hash) -> Vec<u8> {
        let mut context = hash.start();
        for file in self.identity.iter().flatten().chain(&self.crls) {
            context.update(&file.len().to_le_bytes());
            context.update(file);
        }
        context.finish().as_ref().to_vec()
    }
}

fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    std::fs::read(path)
        .map_err(|error| TlsError::Read { path: path.to_owned(), reason: error.to_string().into() })
}

fn certificates(
    path: &Path,
    pem: &[u8],
    expected: &'static str,
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let certificates = CertificateDer::pem_slice_iter(pem)
        .collect::<Result<Vec<_>, _>>()
        .map_err(|error| bad_pem(path, &error))?;
    if certificates.is_empty() {
        let remedy = "use a file that starts with BEGIN CERTIFICATE";
        return Err(wrong_content(path, pem, expected, remedy));
    }
    Ok(certificates)
}

fn private_key(path: &Path, pem: &[u8]) -> Result<PrivateKeyDer<'static>, TlsError> {
    let expected = "this node's private key";
    PrivateKeyDer::from_pem_slice(pem).map_err(|error| match error {
        _ if content(pem) == ENCRYPTED => {
            let remedy = "decrypt it, for example with openssl pkey -in FILE -out NEW_FILE";
            wrong_content(path, pem, "an unencrypted one", remedy)
        }
        PemError::NoItemsFound => {
            let remedy = "use a file that contains BEGIN PRIVATE KEY (or EC or RSA)";
            wrong_content(path, pem, expected, remedy)
        }
        error => bad_pem(path, &error),
    })
}

/// Lists may be in PEM. Issuers usually publish a single list in DER.
fn revocation_lists(
    path: &Path,
    content: &[u8],
    lists: &mut Vec<CertificateRevocationListDer<'static>>,
) -> Result<(), TlsError> {
    let before = lists.len();
    if content.windows(PEM_MARK.len()).any(|window| window == PEM_MARK) {
        for list in CertificateRevocationListDer::pem_slice_iter(content) {
            lists.push(list.map_err(|error| bad_pem(path, &error))?);
        }
    } else if !content.is_empty() {
        lists.push(content.to_vec().into());
    }
    if lists.len() == before {
        let remedy = "use a file that starts with BEGIN X509 CRL, or a list in DER";
        return Err(wrong_content(path, content, "a certificate revocation list", remedy));
    }
    Ok(())
}

const ENCRYPTED: &str = "an encrypted private key";

fn wrong_content(
    path: &Path,
    pem: &[u8],
    expected: &'static str,
    remedy: &'static str,
) -> TlsError {
    TlsError::WrongContent { path: path.to_owned(), found: content(pem), expected, remedy }
}

/// What a PEM file contains.
fn content(pem: &[u8]) -> &'static str {
    const MARKS: [(&str, &str); 8] = [
        ("-----BEGIN ENCRYPTED PRIVATE KEY", ENCRYPTED),
        // Older tools encrypt a key without changing the name of the section, and add a header.
        ("Proc-Type: 4,ENCRYPTED", ENCRYPTED),
        ("PRIVATE KEY-----", "a private key"),
        ("-----BEGIN CERTIFICATE REQUEST", "a certificate request"),
        ("-----BEGIN CERTIFICATE", "a certificate"),
        ("-----BEGIN X509 CRL", "a certificate revocation list"),
        ("-----BEGIN PUBLIC KEY", "a public key"),
        ("-----BEGIN ", "something else"),
    ];
    let text = String::from_utf8_lossy(pem);
    let found = MARKS.into_iter().find(|(mark, _)| text.contains(mark));
    let none = if pem.is_empty() { "nothing" } else { "no PEM section" };
    found.map_or(none, |(_, words)| words)
}

/// Omits the content of the file, which may be a key.
fn bad_pem(path: &Path, error: &PemError) -> TlsError {
    let reason = match error {
        PemError::MissingSectionEnd { .. } => "a section has no end; is it still being written?",
        PemError::IllegalSectionStart { .. } => "a section begins with a malformed line",
        PemError::Base64Decode(_) => "a section is not base64",
        PemError::SectionTooLarge => "a section is too long",
        PemError::NoItemsFound => "it is empty",
        _ => "it cannot be read",
    };
    TlsError::Pem { path: path.to_owned(), reason: reason.into() }
}
