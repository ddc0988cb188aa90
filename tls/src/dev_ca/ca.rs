//! The development CA, and intermediate CAs below it.

use std::fmt;
use std::path::Path;
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, DistinguishedName, DnType, IsCa, Issuer,
    KeyPair, KeyUsagePurpose,
};
use rustls::pki_types::CertificateDer;

use super::pem_file::{Certificate, Secrecy, read, write};
use super::{CaError, DAY, check_id, failed, new_key, random_serial, set_validity};
use crate::name::san::SanTemplate;
use crate::read::Items;

/// How long a development CA is valid by default. It outlasts many generations of node
/// certificates, because a new CA has to be distributed to every node.
const CA_VALIDITY: Duration = DAY.saturating_mul(3650);

/// Settings of a [`ClusterCa`].
///
/// ```
/// use chitchat_tls::{CaOptions, ClusterCa};
/// let options = CaOptions::default().san_template("spiffe://test/c/{cluster_id}/n/{node_id}");
/// let ca = ClusterCa::generate_with("blue", options)?;
/// # Ok::<(), chitchat_tls::CaError>(())
/// ```
#[derive(Debug, Clone, Default)]
#[must_use]
pub struct CaOptions {
    san_template: Option<String>,
    validity: Option<(SystemTime, SystemTime)>,
    common_name: Option<String>,
    extension: Option<(Vec<u64>, Vec<u8>)>,
}

impl CaOptions {
    /// Sets the SAN template. Default: [`DEFAULT_SAN_TEMPLATE`](crate::DEFAULT_SAN_TEMPLATE).
    pub fn san_template(mut self, template: impl Into<String>) -> Self {
        self.san_template = Some(template.into());
        self
    }

    /// Sets the validity of the CA. Default: from an hour ago, for ten years.
    pub fn validity(mut self, not_before: SystemTime, not_after: SystemTime) -> Self {
        self.validity = Some((not_before, not_after));
        self
    }

    /// Sets the CA's name.
    ///
    /// Default: the cluster and a random part, so that no two CAs have the same name.
    pub fn common_name(mut self, name: impl Into<String>) -> Self {
        self.common_name = Some(name.into());
        self
    }

    /// Adds a non-critical extension, with an object identifier and DER content.
    pub fn extension(mut self, oid: impl Into<Vec<u64>>, der: impl Into<Vec<u8>>) -> Self {
        self.extension = Some((oid.into(), der.into()));
        self
    }
}

/// A certificate authority for development and tests.
///
/// It issues and revokes certificates for the nodes of one cluster, and does not record what it has
/// issued.
///
/// Its key is in a plain file or in memory. Use a real CA in production.
///
/// ```
/// use chitchat_tls::ClusterCa;
/// let ca = ClusterCa::generate("blue")?;
/// let node = ca.issue("node-1")?.tls_config()?.bind("blue", "node-1")?;
/// assert_eq!(node.node_id(), "node-1");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct ClusterCa {
    pub(super) cluster_id: String,
    pub(super) template: SanTemplate,
    pub(super) issuer: Issuer<'static, KeyPair>,
    pub(super) certificate: Certificate,
    pub(super) serial: Vec<u8>,
    /// The certificates from this CA to the root, excluding the root. Empty for a root CA.
    pub(super) intermediates: Vec<Certificate>,
    /// The certificate that nodes must trust.
    pub(super) root: Certificate,
}

impl ClusterCa {
    /// Creates a CA with a new key (ECDSA, P-256).
    ///
    /// # Errors
    ///
    /// Fails if the cluster id is empty or too long, or the system provides no randomness.
    pub fn generate(cluster_id: &str) -> Result<ClusterCa, CaError> {
        ClusterCa::generate_with(cluster_id, CaOptions::default())
    }

    /// Creates a CA with a new key and the given options.
    ///
    /// # Errors
    ///
    /// Fails like [`generate`](Self::generate), or if a setting is invalid.
    pub fn generate_with(cluster_id: &str, options: CaOptions) -> Result<ClusterCa, CaError> {
        check_id("cluster", cluster_id)?;
        let template = match &options.san_template {
            Some(template) => template.parse()?,
            None => SanTemplate::default(),
        };

        let key = new_key().map_err(failed("generate a key"))?;
        let (params, serial) = ca_params(cluster_id, &options)?;
        let certificate =
            Certificate::from(params.self_signed(&key).map_err(failed("create a CA certificate"))?);

        Ok(ClusterCa {
            cluster_id: cluster_id.to_owned(),
            template,
            issuer: Issuer::new(params, key),
            root: certificate.clone(),
            certificate,
            serial,
            intermediates: Vec::new(),
        })
    }

    /// Creates an intermediate CA below this one.
    ///
    /// Nodes still trust the root, and send the intermediate certificate along with their own. The
    /// new CA inherits this one's SAN template.
    ///
    /// # Errors
    ///
    /// Fails if the system provides no randomness, or a setting is invalid.
    pub fn intermediate(&self, options: CaOptions) -> Result<ClusterCa, CaError> {
        let key = new_key().map_err(failed("generate a key"))?;
        let (params, serial) = ca_params(&self.cluster_id, &options)?;
        let certificate = Certificate::from(
            params.signed_by(&key, &self.issuer).map_err(failed("create a CA certificate"))?,
        );

        let mut intermediates = vec![certificate.clone()];
        intermediates.extend(self.intermediates.iter().cloned());
        Ok(ClusterCa {
            cluster_id: self.cluster_id.clone(),
            template: self.template.clone(),
            issuer: Issuer::new(params, key),
            certificate,
            serial,
            intermediates,
            root: self.root.clone(),
        })
    }

    /// Loads a CA from its certificate and private key in PEM, as a root CA.
    ///
    /// # Errors
    ///
    /// Fails if either cannot be parsed, or if the cluster id or SAN template is invalid. This does
    /// not check that the key matches the certificate.
    pub fn from_pem(
        cluster_id: &str,
        certificate: &str,
        key: &str,
        options: CaOptions,
    ) -> Result<ClusterCa, CaError> {
        check_id("cluster", cluster_id)?;
        let template = match &options.san_template {
            Some(template) => template.parse()?,
            None => SanTemplate::default(),
        };

        // There is no file to name, so errors read "cannot read the CA's key: it contains ...".
        let key = Items::parse(Path::new("it"), key.as_bytes()).take_key().map_err(|error| {
            CaError::Crypto { action: "read the CA's key", reason: error.to_string().into() }
        })?;
        let key = KeyPair::try_from(&key).map_err(failed("read the CA's key"))?;

        let unreadable = |reason: String| CaError::Crypto {
            action: "read the CA's certificate",
            reason: reason.into(),
        };
        let der = Items::parse(Path::new("it"), certificate.as_bytes())
            .take_certificates("a certificate")
            .map_err(|error| unreadable(error.to_string()))?
            .swap_remove(0);
        let serial = x509_parser::parse_x509_certificate(&der)
            .map(|(_, parsed)| parsed.raw_serial().to_vec())
            .map_err(|error| unreadable(error.to_string()))?;

        let issuer =
            Issuer::from_ca_cert_der(&der, key).map_err(failed("read the CA's certificate"))?;
        let certificate = Certificate { der, pem: certificate.to_owned() };
        Ok(ClusterCa {
            cluster_id: cluster_id.to_owned(),
            template,
            issuer,
            root: certificate.clone(),
            certificate,
            serial,
            intermediates: Vec::new(),
        })
    }

    /// Loads a CA from a directory written by [`write_pem_files`](Self::write_pem_files).
    ///
    /// # Errors
    ///
    /// Fails if a file cannot be read or used.
    pub fn read_pem_files(
        cluster_id: &str,
        folder: impl AsRef<Path>,
        options: CaOptions,
    ) -> Result<ClusterCa, CaError> {
        let folder = folder.as_ref();
        let certificate = read(&folder.join(CERTIFICATE_FILE))?;
        let key = read(&folder.join(KEY_FILE))?;
        ClusterCa::from_pem(cluster_id, &certificate, &key, options)
    }

    /// Writes the certificate to `ca.pem`, and the private key to `ca-key.pem`.
    ///
    /// Each file is replaced atomically. On Unix, the key file is created with mode 0600.
    ///
    /// # Errors
    ///
    /// Fails if a file cannot be written.
    pub fn write_pem_files(&self, folder: impl AsRef<Path>) -> Result<(), CaError> {
        let folder = folder.as_ref();
        write(&folder.join(KEY_FILE), &self.key_pem(), Secrecy::OwnerOnly)?;
        write(&folder.join(CERTIFICATE_FILE), self.certificate_pem(), Secrecy::Public)
    }

    /// Returns the cluster for whose nodes it issues certificates.
    #[must_use]
    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// Returns the CA's own certificate.
    #[must_use]
    pub fn certificate(&self) -> &CertificateDer<'static> {
        &self.certificate.der
    }

    /// Returns the certificate that nodes must trust: that of the root CA.
    #[must_use]
    pub fn trust_anchor(&self) -> &CertificateDer<'static> {
        &self.root.der
    }

    /// Returns the serial number of the CA's own certificate, for revoking it.
    #[must_use]
    pub fn serial(&self) -> &[u8] {
        &self.serial
    }

    /// Returns the CA's own certificate in PEM.
    #[must_use]
    pub fn certificate_pem(&self) -> &str {
        &self.certificate.pem
    }

    /// Returns the private key in PEM (PKCS #8).
    #[must_use]
    pub fn key_pem(&self) -> String {
        self.issuer.key().serialize_pem()
    }
}

const CERTIFICATE_FILE: &str = "ca.pem";
const KEY_FILE: &str = "ca-key.pem";

/// Returns the contents of a new CA certificate, and its serial number.
fn ca_params(
    cluster_id: &str,
    options: &CaOptions,
) -> Result<(CertificateParams, Vec<u8>), CaError> {
    let serial = random_serial()?;
    let mut params = CertificateParams::default();
    set_validity(&mut params, options.validity, CA_VALIDITY)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.use_authority_key_identifier_extension = true;

    let serial_bytes = serial.to_bytes();
    let name = options.common_name.clone().unwrap_or_else(|| {
        // A common name has at most 64 characters.
        let cluster = crate::escape_untrusted(cluster_id.as_bytes(), 24);
        let tag: String = serial_bytes[1..5].iter().map(|byte| format!("{byte:02x}")).collect();
        format!("chitchat CA {cluster} {tag}")
    });
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);

    params.serial_number = Some(serial);
    if let Some((oid, der)) = &options.extension {
        params.custom_extensions.push(CustomExtension::from_oid_content(oid, der.clone()));
    }
    Ok((params, serial_bytes))
}

impl fmt::Debug for ClusterCa {
    /// Omits the key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterCa")
            .field("cluster_id", &self.cluster_id)
            .field("intermediates", &self.intermediates.len())
            .finish_non_exhaustive()
    }
}
