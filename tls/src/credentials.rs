//! One version of a node's credentials: what it proves its identity with, and how it verifies
//! peers.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::SystemTime;

use rustls::pki_types::{CertificateDer, DnsName, ServerName};
use rustls::{ClientConfig, ServerConfig};

use crate::escape::shown_san;
use crate::name::san::SanTemplate;
use crate::reload::material::Generation;
use crate::time_text::Utc;
use crate::verify::chain_error::to_identity;
use crate::verify::identity::{IdentityError, PeerIdentity, PeerRole};
use crate::verify::revocation::RevocationListInfo;
use crate::verify::verifier::{claimed_san, unix_time};
use crate::verify::x509::uri_sans;

/// Maximum number of SANs in an error.
const SHOWN_SANS: usize = 4;

/// The node to which the credentials belong.
#[derive(Debug)]
pub(crate) struct Names {
    pub(crate) template: SanTemplate,
    pub(crate) cluster_id: Arc<str>,
    pub(crate) node_id: Arc<str>,
}

impl Names {
    /// The expected SAN of a node in our cluster. `None` stands for any node.
    fn expected(&self, node: Option<&str>) -> Arc<str> {
        let san = match node {
            Some(node) => self.template.node_san(&self.cluster_id, node),
            None => self.template.any_node_san(&self.cluster_id),
        };
        shown_san(san.as_bytes())
    }

    pub(crate) fn own_san(&self) -> String {
        self.template.node_san(&self.cluster_id, &self.node_id)
    }

    /// The SAN of a certificate, and the node that it names.
    pub(crate) fn check(
        &self,
        end_entity: &[u8],
        expected_node: Option<&str>,
    ) -> Result<(String, String), IdentityError> {
        let expected = || self.expected(expected_node);
        let sans = uri_sans(end_entity).ok_or_else(|| IdentityError::Malformed {
            san: None,
            reason: "its subject alternative name is unreadable".into(),
        })?;
        let ours: Vec<&Vec<u8>> =
            sans.iter().filter(|san| self.template.has_scheme_of(san)).collect();
        let san = match (&ours[..], &sans[..]) {
            ([san], _) => *san,
            // None of them is relevant. Show the first one.
            ([], [first, ..]) => first,
            ([], []) => return Err(IdentityError::NoSan { expected: expected() }),
            ([..], _) => {
                let shown: Vec<_> =
                    ours.iter().take(SHOWN_SANS).map(|san| san.as_slice()).collect();
                return Err(IdentityError::SeveralSans {
                    san: shown_san(&shown.join(&b", "[..])),
                    expected: expected(),
                });
            }
        };
        let bad =
            |error| IdentityError::BadSan { san: shown_san(san), expected: expected(), error };
        let text = std::str::from_utf8(san).map_err(|_| bad(crate::SanError::NotEncoded))?;
        let named = self.template.parse_san(text).map_err(bad)?;
        if named.cluster_id.is_some_and(|cluster| *cluster != *self.cluster_id) {
            return Err(IdentityError::WrongCluster { san: shown_san(san), expected: expected() });
        }
        if expected_node.is_some_and(|node| *named.node_id != *node) {
            return Err(IdentityError::WrongNode { san: shown_san(san), expected: expected() });
        }
        Ok((text.to_owned(), named.node_id))
    }
}

/// One version of a node's credentials, which never changes. After a reload there is a new one.
///
/// Connections that were opened with an older version keep it. Verify their peers again with
/// [`authorize`](Self::authorize) of the new version, and close those that fail.
pub struct Credentials {
    pub(crate) generation: Arc<Generation>,
    pub(crate) names: Arc<Names>,
}

impl Credentials {
    /// The number of this version, from 0, of one [`TlsConfig`](crate::TlsConfig).
    #[must_use]
    pub fn epoch(&self) -> u64 {
        self.generation.epoch
    }

    /// Counts changes of this node's own chain and key. If it has changed, replace connections, so
    /// that peers see the new certificate.
    #[must_use]
    pub fn leaf_epoch(&self) -> u64 {
        self.generation.leaf_epoch
    }

    /// For outgoing connections: TLS 1.3 with this node's certificate. The peer's chain is
    /// verified, and there is no resumption and no early data. After the handshake,
    /// [`authorize`](Self::authorize) says which node the peer is.
    #[must_use]
    pub fn client_config(&self, alpn: &[u8]) -> ClientConfig {
        self.generation.client_config(alpn, None)
    }

    /// For incoming connections: TLS 1.3, with a required client certificate whose chain is
    /// verified. There are no tickets, no stored sessions and no early data. After the handshake,
    /// [`authorize`](Self::authorize) says which node the peer is.
    #[must_use]
    pub fn server_config(&self, alpn: &[u8]) -> ServerConfig {
        self.generation.server_config(alpn, None)
    }

    /// Like [`client_config`](Self::client_config), but `on_rejected` is called if a peer is
    /// rejected during the handshake. Create one for each connection, to know which peer it was.
    /// The callback must not block.
    #[must_use]
    pub fn client_config_reporting(
        &self,
        alpn: &[u8],
        on_rejected: impl Fn(&IdentityError) + Send + Sync + 'static,
    ) -> ClientConfig {
        self.generation.client_config(alpn, Some(Arc::new(on_rejected)))
    }

    /// Like [`server_config`](Self::server_config), with `on_rejected` as in
    /// [`client_config_reporting`](Self::client_config_reporting). Peers without a certificate are
    /// rejected by TLS itself, and not reported.
    #[must_use]
    pub fn server_config_reporting(
        &self,
        alpn: &[u8],
        on_rejected: impl Fn(&IdentityError) + Send + Sync + 'static,
    ) -> ServerConfig {
        self.generation.server_config(alpn, Some(Arc::new(on_rejected)))
    }

    /// Verifies a peer completely. Call it after the handshake, and again after a reload.
    ///
    /// `chain` has the peer's certificates, its own first. It must lead to a trust anchor, be valid
    /// at `now` and not revoked, and be usable for the peer's `role`. The certificate must have
    /// exactly one URI SAN with the template's scheme, which must name this node's cluster, and
    /// `expected_node` if given.
    ///
    /// # Errors
    ///
    /// The first of these conditions that is violated.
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
        let verifier = &self.generation.chain;
        let not_after = verifier
            .verify(end_entity, intermediates, role, unix_time(now))
            .map_err(|error| to_identity(&error, role, claimed_san(end_entity)))?;
        let (san, node_id) = self.names.check(end_entity, expected_node)?;
        Ok(PeerIdentity { node_id: node_id.into(), san: san.into(), not_after })
    }

    /// When this node's certificate expires, or one above it in its chain.
    #[must_use]
    pub fn not_after(&self) -> SystemTime {
        self.generation.not_after()
    }

    /// Subjects of the trusted CAs, truncated and escaped, by fingerprint: the first eight bytes of
    /// the certificate's SHA-256 hash, as `openssl x509 -noout -fingerprint -sha256` prints them.
    #[must_use]
    pub fn trust_anchors(&self) -> &BTreeMap<String, String> {
        &self.generation.trust_anchors
    }

    /// Fingerprint of the trusted CA that issued this node's certificate. `None` if none of them
    /// did.
    #[must_use]
    pub fn issuer(&self) -> Option<&str> {
        self.generation.issuer.as_deref()
    }

    /// This node's certificate chain, its own certificate first.
    #[must_use]
    pub fn chain(&self) -> &[CertificateDer<'static>] {
        &self.generation.own.cert
    }

    /// The revocation lists in use: the newest of each issuer.
    pub fn revocation_lists(&self) -> impl Iterator<Item = &RevocationListInfo> {
        self.generation.chain.lists.infos()
    }

    /// A server name, for interfaces that require one. It is not sent, and has no meaning.
    #[must_use]
    pub fn server_name(&self) -> ServerName<'static> {
        // This name is valid, but the type system does not know that.
        match DnsName::try_from("chitchat.invalid") {
            Ok(name) => ServerName::DnsName(name),
            Err(_) => ServerName::from(std::net::IpAddr::from([127, 0, 0, 1])),
        }
    }

    /// A secret that only the holder of the private key can derive; see
    /// [`NodeTls::secret`](crate::NodeTls::secret).
    #[must_use]
    pub fn secret(&self, label: &[u8]) -> [u8; 32] {
        self.generation.secrets.derive(label)
    }
}

impl fmt::Debug for Credentials {
    /// Omits the key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials")
            .field("san", &self.names.own_san())
            .field("epoch", &self.epoch())
            .field("leaf_epoch", &self.leaf_epoch())
            .field("not_after", &Utc(self.not_after()).to_string())
            .finish_non_exhaustive()
    }
}
