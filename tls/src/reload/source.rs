//! Reads keys, certificates and secrets from files, or takes them from the application.
//!
//! A [`Source`] is read into [`Contents`], which can be hashed to detect changes, or decoded into
//! [`Parsed`] credentials.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use rustls::crypto::hash::Hash;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};

use crate::error::TlsError;
use crate::platform::file_mount;
use crate::read::{self, Items, MAX_FILE_MIB, MAX_LIST_FILE_MIB};
use crate::reload::material::TlsMaterial;
use crate::secret::{self, ParsedSecrets, SharedSecret};

/// Where the credentials and certificate revocation lists (CRLs) come from.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Source {
    pub(crate) identity: IdentitySource,
    pub(crate) secrets: SecretSource,
    pub(crate) crl_files: Vec<PathBuf>,
    pub(crate) crls: Vec<CertificateRevocationListDer<'static>>,
}

/// Where the trusted CAs and the node's own certificate come from.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) enum IdentitySource {
    #[default]
    None,
    /// Only trusted CAs. The node's certificate is derived from a secret.
    CaFile(PathBuf),
    Files {
        ca: PathBuf,
        cert: PathBuf,
        key: PathBuf,
    },
    /// Credentials in memory. Their revocation lists have been moved to [`Source::crls`].
    Der(Box<TlsMaterial>),
}

/// Where the shared secrets come from.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) enum SecretSource {
    #[default]
    None,
    File(PathBuf),
    /// Secrets in memory. They are parsed immediately, so that `Debug` cannot print their text.
    Text(Result<ParsedSecrets, TlsError>),
}

/// The contents of a source's files at one moment.
pub(crate) struct Contents<'a> {
    source: &'a Source,
    files: BTreeMap<&'a Path, Vec<u8>>,
    secrets: Vec<u8>,
}

/// What a source provides, decoded but not checked.
#[derive(Default)]
pub(crate) struct Parsed {
    pub(crate) trust_anchors: Vec<CertificateDer<'static>>,
    /// The node's own chain and private key.
    pub(crate) own: Option<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)>,
    pub(crate) secrets: Vec<SharedSecret>,
    pub(crate) crls: Vec<CertificateRevocationListDer<'static>>,
    /// Revocation lists that were found in the CA, certificate or key file.
    pub(crate) appended_crls: Vec<(PathBuf, CertificateRevocationListDer<'static>)>,
    pub(crate) warnings: BTreeSet<String>,
}

impl IdentitySource {
    pub(crate) fn files(&self) -> Vec<&Path> {
        match self {
            Self::None | Self::Der(_) => Vec::new(),
            Self::CaFile(ca) => vec![ca],
            Self::Files { ca, cert, key } => vec![ca, cert, key],
        }
    }
}

impl Source {
    fn files(&self) -> impl Iterator<Item = &Path> {
        let secret_file = match &self.secrets {
            SecretSource::File(path) => Some(path),
            SecretSource::None | SecretSource::Text(_) => None,
        };
        let others = self.crl_files.iter().chain(secret_file).map(PathBuf::as_path);
        self.identity.files().into_iter().chain(others)
    }

    pub(crate) fn has_files(&self) -> bool {
        self.files().next().is_some()
    }

    /// Returns the files that are mounted on their own, and so can miss an update on the host.
    pub(crate) fn mounted_files(&self) -> BTreeSet<&Path> {
        self.files().filter(|path| file_mount(path).is_some()).collect()
    }

    /// Returns a warning for each mounted file that has certainly missed an update.
    fn replaced_mount_warnings(&self) -> impl Iterator<Item = String> {
        let is_replaced = |path: &&Path| file_mount(path).is_some_and(|mount| mount.is_replaced);
        self.files().filter(is_replaced).map(|path| {
            format!(
                "{} is mounted as a single file, which the host has replaced or deleted; mount its \
                 directory instead",
                path.display()
            )
        })
    }

    /// Returns the warnings that reading alone gives, such as those about skipped sections.
    ///
    /// They often explain why the credentials cannot be used.
    pub(crate) fn file_warnings(&self) -> BTreeSet<String> {
        let parsed = self.read().and_then(|contents| contents.parse());
        parsed.map(|parsed| parsed.warnings).unwrap_or_default()
    }

    /// Reads all files without checking them.
    pub(crate) fn read(&self) -> Result<Contents<'_>, TlsError> {
        let mut files = BTreeMap::new();
        for path in self.identity.files() {
            files.insert(path, read::file(path, MAX_FILE_MIB)?);
        }
        for path in &self.crl_files {
            files.insert(path, read::file(path, MAX_LIST_FILE_MIB)?);
        }

        let secrets = match &self.secrets {
            SecretSource::File(path) => read_secrets(path)?,
            SecretSource::None | SecretSource::Text(_) => Vec::new(),
        };
        Ok(Contents { source: self, files, secrets })
    }
}

/// Reads the secret file. If a secret was passed instead of a path, the error does not reveal it.
fn read_secrets(path: &Path) -> Result<Vec<u8>, TlsError> {
    // A directory may have been prepended, and base64 contains slashes too, so try the text after
    // each slash.
    let is_secret = || {
        let text = path.to_string_lossy();
        let mut starts = text.match_indices('/').map(|(at, _)| at + 1).chain([0]);
        starts.any(|start| secret::parse(text[start..].as_bytes(), "").is_ok())
    };

    read::file(path, MAX_FILE_MIB).map_err(|error| match error {
        TlsError::Read { reason, .. } if is_secret() => TlsError::Read {
            path: "the secret file, whose name looks like a secret".into(),
            reason,
        },
        error => error,
    })
}

impl Contents<'_> {
    /// Decodes the files, with a warning for any content that is not used.
    pub(crate) fn parse(&self) -> Result<Parsed, TlsError> {
        let source = self.source;
        let mut files = Files { contents: &self.files, items: BTreeMap::new() };
        let mut parsed = Parsed { crls: source.crls.clone(), ..Parsed::default() };

        if let IdentitySource::CaFile(ca) | IdentitySource::Files { ca, .. } = &source.identity {
            parsed.trust_anchors =
                files.at(ca).take_certificates("the certificate of a trusted CA")?;
        }
        match &source.identity {
            IdentitySource::Files { cert, key, .. } => {
                let chain = files.at(cert).take_certificates("this node's certificate")?;
                parsed.own = Some((chain, files.at(key).take_key()?));
            }
            IdentitySource::Der(material) => {
                parsed.trust_anchors.clone_from(&material.trust_anchors);
                parsed.own = Some((material.chain.clone(), material.key.clone_key()));
            }
            IdentitySource::None | IdentitySource::CaFile(_) => {}
        }

        for path in &source.crl_files {
            parsed.crls.extend(files.at(path).take_lists()?);
        }
        for path in source.identity.files() {
            let lists = files.at(path).take_any_lists().into_iter();
            parsed.appended_crls.extend(lists.map(|list| (path.to_owned(), list)));
        }
        parsed.warnings.extend(files.items.values().flat_map(Items::warnings));
        parsed.warnings.extend(source.replaced_mount_warnings());

        let ParsedSecrets { secrets, warnings } = match &source.secrets {
            SecretSource::None => ParsedSecrets::default(),
            SecretSource::File(path) => secret::parse(&self.secrets, &path.to_string_lossy())?,
            SecretSource::Text(secrets) => secrets.clone()?,
        };
        parsed.secrets = secrets;
        parsed.warnings.extend(warnings);
        Ok(parsed)
    }

    /// Returns a hash of the contents, which ignores modification times and links.
    pub(crate) fn digest(&self, hash: &dyn Hash) -> Vec<u8> {
        let mut context = hash.start();
        for file in self.files.values().chain([&self.secrets]) {
            context.update(&file.len().to_le_bytes());
            context.update(file);
        }
        context.finish().as_ref().to_vec()
    }
}

/// Parses each file once, however many settings name it.
struct Files<'a> {
    contents: &'a BTreeMap<&'a Path, Vec<u8>>,
    items: BTreeMap<&'a Path, Items<'a>>,
}

impl<'a> Files<'a> {
    fn at(&mut self, path: &'a Path) -> &mut Items<'a> {
        self.items.entry(path).or_insert_with(|| Items::parse(path, &self.contents[path]))
    }
}
