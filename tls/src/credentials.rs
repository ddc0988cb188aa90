//! One version of a node's credentials: what it proves its identity with, and how it verifies
//! peers.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::SystemTime;

use rustls::pki_types::{CertificateDer, DnsName, ServerName};
use rustls::{ClientConfig, ServerConfig};

use crate::error::TlsError;
use crate::name::check::{Expected, NamedNode};
use crate::name::san::SanTemplate;
use crate::reload::ca_summary::CaSummary;
use crate::reload::generation::Generation;
use crate::reload::loaded::Loaded;
use crate::settings::Settings;
use crate::time_text::Utc;
use crate::verify::chain_error::to_identity;
use crate::verify::identity::{IdentityError, PeerIdentity, PeerRole};
use crate::verify::revocation::RevocationListInfo;
use crate::verify::x509::unix_time;

/// The node to which the credentials belong.
#[derive(Debug)]
pub(crate) struct Names {
    pub(crate) template: SanTemplate,
    pub(crate) cluster_id: Arc<str>,
    pub(crate) node_id: Arc<str>,
}

/// An immutable version of a node's credentials. Each reload creates a new one.
///
/// Connections that were opened with an older version keep it. Verify their peers again with
/// [`authorize`](Self::authorize) of the new version, and close those that fail.
pub struct Credentials {
    pub(crate) generation: Generation,
    pub(crate) names: Arc<Names>,
}

impl Credentials {
    pub(crate) fn new(
        loaded: &Loaded,
        settings: &Settings,
        names: Arc<Names>,
    ) -> Result<Credentials, TlsError> {
        let generation = Generation::new(loaded, settings, &names.cluster_id, &names.node_id)?;
        Ok(Credentials { generation, names })
    }

    /// Returns the SAN template for a chain. Certificates from a secret always use the default one.
    pub(crate) fn template_for(&self, chain: &[CertificateDer<'_>]) -> &SanTemplate {
        match chain.first() {
            Some(leaf) if self.generation.trust.is_from_secret(leaf) => SanTemplate::standard(),
            _ => &self.names.template,
        }
    }

    /// Returns the subject alternative name (SAN) that this node's certificate must have.
    pub(crate) fn own_san(&self) -> String {
        self.template_for(self.chain()).node_san(&self.names.cluster_id, &self.names.node_id)
    }

    /// Returns the number of this version within its [`TlsConfig`](crate::TlsConfig), from 0.
    #[must_use]
    pub fn epoch(&self) -> u64 {
        self.generation.epoch
    }

    /// Returns the number of changes to this node's own chain and key.
    ///
    /// If it has changed, replace connections, so that peers see the new certificate.
    #[must_use]
    pub fn leaf_epoch(&self) -> u64 {
        self.generation.leaf_epoch
    }

    /// Returns a TLS 1.3 configuration for outgoing connections.
    ///
    /// It presents this node's certificate, verifies the peer's chain, and disables resumption and
    /// early data. It does not check the peer's name, so you must call
    /// [`authorize`](Self::authorize) after the handshake.
    #[must_use]
    pub fn client_config(&self, alpn: &[u8]) -> ClientConfig {
        self.generation.client_config(alpn, None)
    }

    /// Returns a TLS 1.3 configuration for incoming connections.
    ///
    /// It requires a client certificate, verifies its chain, and disables resumption and early
    /// data. It does not check the peer's name, so you must call [`authorize`](Self::authorize)
    /// after the handshake.
    #[must_use]
    pub fn server_config(&self, alpn: &[u8]) -> ServerConfig {
        self.generation.server_config(alpn, None)
    }

    /// Returns a [client configuration](Self::client_config) that reports rejected certificates.
    ///
    /// `on_rejected` is called during the handshake, and must not block. Create one configuration
    /// per connection to tell which peer was rejected.
    #[must_use]
    pub fn client_config_reporting(
        &self,
        alpn: &[u8],
        on_rejected: impl Fn(&IdentityError) + Send + Sync + 'static,
    ) -> ClientConfig {
        self.generation.client_config(alpn, Some(Arc::new(on_rejected)))
    }

    /// Returns a [server configuration](Self::server_config) that reports rejected certificates.
    ///
    /// `on_rejected` works as in [`client_config_reporting`](Self::client_config_reporting). Peers
    /// without a certificate are rejected by TLS itself, and not reported.
    #[must_use]
    pub fn server_config_reporting(
        &self,
        alpn: &[u8],
        on_rejected: impl Fn(&IdentityError) + Send + Sync + 'static,
    ) -> ServerConfig {
        self.generation.server_config(alpn, Some(Arc::new(on_rejected)))
    }

    /// Verifies a peer's certificate chain and name, and returns its identity.
    ///
    /// Call it after the handshake, and again after a reload.
    ///
    /// `chain` has the peer's certificates, its own first. It must lead to a trust anchor, be valid
    /// at `now` and not revoked, and be usable for the peer's `role`. The certificate must have
    /// exactly one SAN of the template's form, which must name this node's cluster, and
    /// `expected_node` if given. To allow for clock skew, a certificate counts as valid from five
    /// minutes before its start. The anchor must not have expired, unless it is this node's own.
    ///
    /// # Errors
    ///
    /// Returns the first of these conditions that is violated.
    pub fn authorize(
        &self,
        chain: &[CertificateDer<'_>],
        role: PeerRole,
        now: SystemTime,
        expected_node: Option<&str>,
    ) -> Result<PeerIdentity, IdentityError> {
        let Some((end_entity, intermediates)) = chain.split_first() else {
            return Err(IdentityError::NoCertificate);
        };

        let trust = &self.generation.trust;
        let not_after = trust
            .verifier_for(end_entity)
            .verify(end_entity, intermediates, role, unix_time(now))
            .map_err(|error| to_identity(&error, role, end_entity, intermediates, trust))?;
        trust.cas.ignored_revocations.log_new();

        let expected = Expected {
            template: self.template_for(chain),
            cluster_id: &self.names.cluster_id,
            node_id: expected_node,
        };
        let NamedNode { san, node_id } = expected.check(end_entity)?;
        Ok(PeerIdentity { node_id: node_id.into(), san: san.into(), not_after })
    }

    /// Returns the earliest expiry in this node's certificate chain, including its CA.
    #[must_use]
    pub fn not_after(&self) -> SystemTime {
        self.generation.own.first_to_expire().not_after
    }

    /// Returns the start of validity of the certificate that [expires first](Self::not_after).
    #[must_use]
    pub fn not_before(&self) -> SystemTime {
        self.generation.own.first_to_expire().not_before
    }

    /// Returns the subjects of the trusted CAs, truncated and escaped, by fingerprint.
    ///
    /// A fingerprint is the first eight bytes of the certificate's SHA-256 hash, as
    /// `openssl x509 -noout -fingerprint -sha256` prints them. Revoked CAs are omitted, and so are
    /// those that had expired at the last reload, except for this node's own.
    #[must_use]
    pub fn trust_anchors(&self) -> &BTreeMap<String, String> {
        &self.generation.trust_anchors
    }

    /// Returns the fingerprint of the trusted CA that issued this node's certificate, if any.
    #[must_use]
    pub fn issuer(&self) -> Option<&str> {
        self.generation.own.issuer.as_ref().map(|issuer| &*issuer.fingerprint)
    }

    /// Returns this node's certificate chain, its own certificate first.
    #[must_use]
    pub fn chain(&self) -> &[CertificateDer<'static>] {
        &self.generation.own.certified.cert
    }

    /// Returns the revocation lists in use: the newest of each issuer and scope.
    pub fn revocation_lists(&self) -> impl Iterator<Item = &RevocationListInfo> {
        self.generation.trust.cas.lists.infos()
    }

    /// Returns a placeholder server name for APIs that require one. It is never sent.
    #[must_use]
    pub fn server_name(&self) -> ServerName<'static> {
        // This name is valid, but the type system does not know that.
        match DnsName::try_from("chitchat.invalid") {
            Ok(name) => ServerName::DnsName(name),
            Err(_) => ServerName::from(std::net::IpAddr::from([127, 0, 0, 1])),
        }
    }

    /// Derives a secret from the private key; see [`NodeTls::secret`](crate::NodeTls::secret).
    #[must_use]
    pub fn secret(&self, label: &[u8]) -> [u8; 32] {
        self.generation.own.secrets.derive(label)
    }
}

/// Describes the CAs of these credentials.
#[must_use]
pub fn ca_summary(credentials: &Credentials) -> &CaSummary {
    &credentials.generation.ca_summary
}

impl fmt::Debug for Credentials {
    /// Omits the key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials")
            .field("san", &self.own_san())
            .field("epoch", &self.epoch())
            .field("leaf_epoch", &self.leaf_epoch())
            .field("not_after", &Utc(self.not_after()).to_string())
            .finish_non_exhaustive()
    }
}
