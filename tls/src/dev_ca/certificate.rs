//! An issued certificate with its key.

use std::fmt;
use std::path::{Path, PathBuf};

use rcgen::KeyPair;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};

use super::CaError;
use super::pem_file::{Certificate, Secrecy, write};
use crate::builder::TlsConfigBuilder;
use crate::config::TlsConfig;
use crate::error::TlsError;
use crate::name::san::SanTemplate;
use crate::reload::material::TlsMaterial;

/// A node's certificate, its private key, and the CA to trust.
pub struct NodeCertificate {
    pub(super) cluster_id: String,
    pub(super) node_id: String,
    pub(super) template: SanTemplate,
    pub(super) chain: Vec<CertificateDer<'static>>,
    pub(super) chain_pem: String,
    pub(super) key: KeyPair,
    pub(super) serial: Vec<u8>,
    pub(super) trust_anchor: Certificate,
}

/// The files written by [`NodeCertificate::write_pem_files`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PemFiles {
    /// The trusted CA.
    pub ca: PathBuf,
    /// The certificate, followed by intermediate ones.
    pub cert: PathBuf,
    /// The private key.
    pub key: PathBuf,
}

impl NodeCertificate {
    /// Creates a [`TlsConfig`] with this certificate.
    ///
    /// # Errors
    ///
    /// Fails if no cryptography provider is available.
    pub fn tls_config(&self) -> Result<TlsConfig, TlsError> {
        self.tls_config_builder().build()
    }

    /// Returns a builder with this certificate and its SAN template already set.
    pub fn tls_config_builder(&self) -> TlsConfigBuilder {
        TlsConfig::builder().der(self.material()).san_template(self.template.to_string())
    }

    /// Returns the credentials in the form that [`TlsConfig::update`] takes.
    #[must_use]
    pub fn material(&self) -> TlsMaterial {
        TlsMaterial::new(
            vec![self.trust_anchor.der.clone()],
            self.chain.clone(),
            self.private_key(),
        )
    }

    /// Returns the cluster for which it was issued.
    #[must_use]
    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// Returns the node for which it was issued.
    #[must_use]
    pub fn node_id(&self) -> &str {
        &self.node_id
    }

    /// Returns the serial number, in bytes.
    #[must_use]
    pub fn serial(&self) -> &[u8] {
        &self.serial
    }

    /// Returns the certificate, followed by intermediate ones.
    #[must_use]
    pub fn chain(&self) -> &[CertificateDer<'static>] {
        &self.chain
    }

    /// Returns the private key (PKCS #8).
    #[must_use]
    pub fn private_key(&self) -> PrivateKeyDer<'static> {
        PrivatePkcs8KeyDer::from(self.key.serialize_der()).into()
    }

    pub(super) fn key_der(&self) -> &[u8] {
        self.key.serialized_der()
    }

    /// Returns the certificate to trust: that of the root CA.
    #[must_use]
    pub fn trust_anchor(&self) -> &CertificateDer<'static> {
        &self.trust_anchor.der
    }

    /// Returns the chain in PEM.
    #[must_use]
    pub fn chain_pem(&self) -> &str {
        &self.chain_pem
    }

    /// Returns the private key in PEM (PKCS #8).
    #[must_use]
    pub fn key_pem(&self) -> String {
        self.key.serialize_pem()
    }

    /// Returns the trusted CA in PEM.
    #[must_use]
    pub fn ca_pem(&self) -> &str {
        &self.trust_anchor.pem
    }

    /// Writes `ca.pem`, `cert.pem` and `key.pem` to a directory, which is created if necessary.
    ///
    /// Each file is replaced atomically, the key before the certificate. On Unix, the key file is
    /// created with mode 0600.
    ///
    /// # Errors
    ///
    /// Fails if a file cannot be written.
    pub fn write_pem_files(&self, folder: impl AsRef<Path>) -> Result<PemFiles, CaError> {
        let folder = folder.as_ref();
        let files = PemFiles {
            ca: folder.join("ca.pem"),
            cert: folder.join("cert.pem"),
            key: folder.join("key.pem"),
        };
        write(&files.ca, self.ca_pem(), Secrecy::Public)?;
        write(&files.key, &self.key_pem(), Secrecy::OwnerOnly)?;
        write(&files.cert, self.chain_pem(), Secrecy::Public)?;
        Ok(files)
    }
}

impl fmt::Debug for NodeCertificate {
    /// Omits the key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeCertificate")
            .field("cluster_id", &self.cluster_id)
            .field("node_id", &self.node_id)
            .finish_non_exhaustive()
    }
}
