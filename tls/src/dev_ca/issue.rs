//! Issues node certificates from the development CA.

use std::time::{Duration, SystemTime};

use rcgen::string::Ia5String;
use rcgen::{
    CertificateParams, CustomExtension, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair, KeyUsagePurpose, SanType,
};
use rustls::pki_types::{DnsName, PrivatePkcs8KeyDer};

use super::certificate::NodeCertificate;
use super::pem_file::Certificate;
use super::{CaError, ClusterCa, DAY, check_id, failed, new_key, random_serial, set_validity};

/// How long a node's certificate is valid by default. Nothing renews it automatically, so a much
/// shorter time would break development clusters. A much longer one would keep a leaked key usable
/// for years.
const NODE_VALIDITY: Duration = DAY.saturating_mul(365);

/// An extended key usage, which restricts what a certificate may be used for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Usage {
    /// Opening connections.
    ClientAuth,
    /// Accepting connections.
    ServerAuth,
    /// Signing software, which has nothing to do with connections.
    CodeSigning,
}

/// Options for a new certificate, including deliberately invalid ones for tests.
///
/// ```
/// use std::time::{Duration, SystemTime};
/// use chitchat_tls::{ClusterCa, IssueOptions};
///
/// let day = Duration::from_hours(24);
/// let yesterday = SystemTime::now() - day;
/// let ca = ClusterCa::generate("blue")?;
/// let expired = ca.issue_with(IssueOptions::new("node-1").validity(yesterday - day, yesterday))?;
/// # Ok::<(), chitchat_tls::CaError>(())
/// ```
#[derive(Debug, Clone)]
#[must_use]
pub struct IssueOptions {
    node_id: String,
    cluster_id: Option<String>,
    sans: Option<Vec<String>>,
    hosts: Vec<String>,
    validity: Option<(SystemTime, SystemTime)>,
    usages: Vec<Usage>,
    key_der: Option<Vec<u8>>,
    extension: Option<(Vec<u64>, Vec<u8>)>,
}

impl IssueOptions {
    /// Creates the options for a valid node certificate.
    pub fn new(node_id: impl Into<String>) -> Self {
        IssueOptions {
            node_id: node_id.into(),
            cluster_id: None,
            sans: None,
            hosts: Vec::new(),
            validity: None,
            usages: vec![Usage::ClientAuth, Usage::ServerAuth],
            key_der: None,
            extension: None,
        }
    }

    /// Names a node of another cluster. Default: the CA's cluster.
    pub fn cluster_id(mut self, cluster_id: impl Into<String>) -> Self {
        self.cluster_id = Some(cluster_id.into());
        self
    }

    /// Replaces the SAN that names the node with the given ones, which may be none.
    ///
    /// Each is a URI, or a DNS name with the prefix `DNS:`, and must be ASCII.
    pub fn sans(mut self, sans: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.sans = Some(sans.into_iter().map(Into::into).collect());
        self
    }

    /// Adds DNS names or IP addresses of the node's host.
    ///
    /// Nodes do not need them, but clients such as curl do. Default: none.
    pub fn hosts(mut self, hosts: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.hosts.extend(hosts.into_iter().map(Into::into));
        self
    }

    /// Sets the validity, in whole seconds. Default: from an hour ago, for a year.
    pub fn validity(mut self, not_before: SystemTime, not_after: SystemTime) -> Self {
        self.validity = Some((not_before, not_after));
        self
    }

    /// Sets the extended key usage.
    ///
    /// If empty, the extension is omitted. Default: client and server authentication.
    pub fn usages(mut self, usages: impl IntoIterator<Item = Usage>) -> Self {
        self.usages = usages.into_iter().collect();
        self
    }

    /// Uses the key of an earlier certificate. Default: a new key.
    pub fn key_of(mut self, certificate: &NodeCertificate) -> Self {
        self.key_der = Some(certificate.key_der().to_vec());
        self
    }

    /// Adds a non-critical extension, with an object identifier and DER content.
    pub fn extension(mut self, oid: impl Into<Vec<u64>>, der: impl Into<Vec<u8>>) -> Self {
        self.extension = Some((oid.into(), der.into()));
        self
    }
}

impl ClusterCa {
    /// Issues a node certificate that is valid for a year, with a new ECDSA P-256 key.
    ///
    /// # Errors
    ///
    /// Fails if the node id is empty or too long, or the system provides no randomness.
    pub fn issue(&self, node_id: &str) -> Result<NodeCertificate, CaError> {
        self.issue_with(IssueOptions::new(node_id))
    }

    /// Issues a certificate with these options.
    ///
    /// # Errors
    ///
    /// Fails like [`issue`](Self::issue), or if an option is invalid.
    pub fn issue_with(&self, options: IssueOptions) -> Result<NodeCertificate, CaError> {
        let cluster_id = options.cluster_id.as_deref().unwrap_or(&self.cluster_id);
        check_id("cluster", cluster_id)?;
        check_id("node", &options.node_id)?;

        let key = match &options.key_der {
            Some(der) => KeyPair::try_from(&PrivatePkcs8KeyDer::from(&der[..])),
            None => new_key(),
        };
        let key = key.map_err(failed("create a key"))?;
        let serial = random_serial()?;
        let serial_bytes = serial.to_bytes();

        let mut params = CertificateParams::default();
        set_validity(&mut params, options.validity, NODE_VALIDITY)?;
        params.serial_number = Some(serial);
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = options.usages.iter().map(|usage| purpose(*usage)).collect();
        params.use_authority_key_identifier_extension = true;

        params.distinguished_name = DistinguishedName::new();
        // Nodes ignore the common name, which can have at most 64 characters.
        let name = crate::escape_untrusted(options.node_id.as_bytes(), 60);
        params.distinguished_name.push(DnType::CommonName, name);
        params.subject_alt_names = self.subject_alt_names(&options, cluster_id)?;
        if let Some((oid, der)) = &options.extension {
            let extension = CustomExtension::from_oid_content(oid, der.clone());
            params.custom_extensions.push(extension);
        }

        let certificate = Certificate::from(
            params.signed_by(&key, &self.issuer).map_err(failed("issue a certificate"))?,
        );
        let certificates = || std::iter::once(&certificate).chain(&self.intermediates);
        Ok(NodeCertificate {
            cluster_id: cluster_id.to_owned(),
            node_id: options.node_id,
            template: self.template.clone(),
            chain: certificates().map(|certificate| certificate.der.clone()).collect(),
            chain_pem: certificates().map(|certificate| &certificate.pem[..]).collect(),
            key,
            serial: serial_bytes,
            trust_anchor: self.root.clone(),
        })
    }

    /// Returns the subject alternative names (SANs) for the node, followed by those for its host.
    fn subject_alt_names(
        &self,
        options: &IssueOptions,
        cluster_id: &str,
    ) -> Result<Vec<SanType>, CaError> {
        let node_sans = match &options.sans {
            Some(sans) => sans.clone(),
            None => vec![self.template.node_san(cluster_id, &options.node_id)],
        };

        let mut names = Vec::new();
        for san in node_sans {
            let san = match crate::name::dns::strip_prefix(&san) {
                Some(name) => Ia5String::try_from(name).map(SanType::DnsName),
                None => Ia5String::try_from(san).map(SanType::URI),
            };
            names.push(san.map_err(failed("create a SAN"))?);
        }
        for host in &options.hosts {
            names.push(self.host_san(host, cluster_id, &options.node_id)?);
        }
        Ok(names)
    }

    /// Converts an IP address or host name to a SAN, unless it would identify a different node.
    fn host_san(&self, host: &str, cluster_id: &str, node_id: &str) -> Result<SanType, CaError> {
        if let Ok(address) = host.parse() {
            return Ok(SanType::IpAddress(address));
        }

        let bad_host = |reason| CaError::BadHost { host: host.into(), reason };
        // Names in certificates have no trailing dot.
        let name = host.strip_suffix('.').unwrap_or(host);
        if DnsName::try_from(host).is_err() {
            return Err(bad_host(
                "is malformed; give a DNS name or an IP address, in ASCII and without a port",
            ));
        }

        if let Ok(named) = self.template.parse_san(&[crate::name::dns::PREFIX, name].concat())
            && (named.node_id != node_id || named.cluster_id.is_some_and(|id| id != cluster_id))
        {
            return Err(bad_host("names another node under the SAN template; leave it out"));
        }

        Ia5String::try_from(name).map(SanType::DnsName).map_err(failed("create a SAN"))
    }
}

fn purpose(usage: Usage) -> ExtendedKeyUsagePurpose {
    match usage {
        Usage::ClientAuth => ExtendedKeyUsagePurpose::ClientAuth,
        Usage::ServerAuth => ExtendedKeyUsagePurpose::ServerAuth,
        Usage::CodeSigning => ExtendedKeyUsagePurpose::CodeSigning,
    }
}
