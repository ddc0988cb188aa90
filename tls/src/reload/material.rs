//! One version of keys and certificates, checked and ready for use.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::crypto::hash::Hash;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer, TrustAnchor};
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ConfigBuilder, InconsistentKeys, ServerConfig, WantsVerifier, version};

use crate::error::TlsError;
use crate::provider::{Secrets, hashing_suite};
use crate::verify::chain::ChainVerifier;
use crate::verify::known_signatures::Algorithms;
use crate::verify::revocation::RevocationLists;
use crate::verify::verifier::{HandshakeVerifier, OnRejected};
use crate::verify::x509::{Validity, subject};

/// A node's keys, certificates and trusted CAs, in DER.
pub struct TlsMaterial {
    pub(crate) trust_anchors: Vec<CertificateDer<'static>>,
    pub(crate) chain: Vec<CertificateDer<'static>>,
    pub(crate) key: PrivateKeyDer<'static>,
    pub(crate) crls: Vec<CertificateRevocationListDer<'static>>,
}

impl TlsMaterial {
    /// `trust_anchors` are the certificates of the trusted CAs, `chain` is this node's certificate
    /// followed by intermediate ones, and `key` its private key.
    #[must_use]
    pub fn new(
        trust_anchors: Vec<CertificateDer<'static>>,
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
    ) -> TlsMaterial {
        TlsMaterial { trust_anchors, chain, key, crls: Vec::new() }
    }

    /// Sets the revocation lists. The newest list of each issuer counts. Default: none.
    #[must_use]
    pub fn with_crls(mut self, crls: Vec<CertificateRevocationListDer<'static>>) -> TlsMaterial {
        self.crls = crls;
        self
    }
}

impl Clone for TlsMaterial {
    fn clone(&self) -> TlsMaterial {
        TlsMaterial {
            trust_anchors: self.trust_anchors.clone(),
            chain: self.chain.clone(),
            key: self.key.clone_key(),
            crls: self.crls.clone(),
        }
    }
}

impl fmt::Debug for TlsMaterial {
    /// Omits the key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsMaterial")
            .field("trust_anchors", &self.trust_anchors.len())
            .field("chain", &self.chain.len())
            .field("crls", &self.crls.len())
            .finish_non_exhaustive()
    }
}

/// A [`TlsMaterial`] that has been checked.
pub(crate) struct Generation {
    pub(crate) epoch: u64,
    pub(crate) leaf_epoch: u64,
    pub(crate) chain: Arc<ChainVerifier>,
    pub(crate) own: Arc<CertifiedKey>,
    pub(crate) secrets: Secrets,
    /// Subjects of the trusted CAs, by fingerprint.
    pub(crate) trust_anchors: BTreeMap<String, String>,
    /// Fingerprint of the one that issued our own certificate.
    pub(crate) issuer: Option<String>,
    /// The validity of the certificate that expires first on the way from our own one to a trusted
    /// CA.
    pub(crate) validity: Validity,
    resolver: Arc<SingleCertAndKey>,
    client: ClientConfig,
    server: ConfigBuilder<ServerConfig, WantsVerifier>,
}

impl Generation {
    /// Validates everything that does not depend on the node. Both epochs start at 0.
    pub(crate) fn load(
        material: TlsMaterial,
        provider: &Arc<CryptoProvider>,
        crl_required: bool,
    ) -> Result<Generation, TlsError> {
        let anchors = anchors(&material.trust_anchors)?;
        let lists = RevocationLists::load(&material.crls, &anchors, provider)?;
        if crl_required && lists.is_empty() {
            return Err(TlsError::NoRevocationList);
        }
        let leaf = leaf_validity(&material.chain)?;
        let suite = hashing_suite(provider).ok_or_else(|| TlsError::Provider {
            reason: "the provider has no TLS 1.3 cipher suite; use another one".into(),
        })?;
        let secrets = Secrets::new(suite.hkdf_provider, &material.key);
        let named = |der: &CertificateDer<'_>| {
            (fingerprint(suite.common.hash_provider, der), subject(der).unwrap_or_default())
        };
        let named: Vec<(String, String)> = material.trust_anchors.iter().map(named).collect();
        let own = Arc::new(certified_key(material.chain, material.key, provider)?);
        let resolver = Arc::new(SingleCertAndKey::from(own.clone()));
        let chain = Arc::new(ChainVerifier {
            provider: provider.clone(),
            algorithms: Algorithms::new(provider),
            anchors,
            lists,
            crl_required,
        });
        let origin = chain.origin(&own.cert);
        let validity = origin.map_or(leaf, |(_, validity)| validity);
        let issuer = origin.and_then(|(at, _)| named.get(at));
        let issuer = issuer.map(|(fingerprint, _)| fingerprint.clone());

        let unfit = |error: rustls::Error| TlsError::Provider { reason: error.to_string().into() };
        let verifier = HandshakeVerifier { chain: chain.clone(), on_rejected: None };
        let mut client = ClientConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&version::TLS13])
            .map_err(unfit)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_client_cert_resolver(resolver.clone());
        // A resumed session would bypass the verifier, and thus revocation and expiry.
        client.resumption = Resumption::disabled();
        // The server name has no meaning here.
        client.enable_sni = false;
        let server = ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&version::TLS13])
            .map_err(unfit)?;
        Ok(Generation {
            epoch: 0,
            leaf_epoch: 0,
            chain,
            own,
            secrets,
            trust_anchors: named.into_iter().collect(),
            issuer,
            validity,
            resolver,
            client,
            server,
        })
    }

    /// Numbers this version as the successor of `former`.
    pub(crate) fn succeed(&mut self, former: &Generation) {
        self.epoch = former.epoch + 1;
        self.leaf_epoch = former.leaf_epoch + u64::from(!self.has_own_of(former));
    }

    /// Whether both have the same chain and key.
    pub(crate) fn has_own_of(&self, other: &Generation) -> bool {
        self.own.cert == other.own.cert && self.secrets.fingerprint() == other.secrets.fingerprint()
    }

    pub(crate) fn client_config(
        &self,
        alpn: &[u8],
        on_rejected: Option<OnRejected>,
    ) -> ClientConfig {
        let mut config = self.client.clone();
        config.alpn_protocols = vec![alpn.to_vec()];
        if on_rejected.is_some() {
            let verifier = HandshakeVerifier { chain: self.chain.clone(), on_rejected };
            config.dangerous().set_certificate_verifier(Arc::new(verifier));
        }
        config
    }

    pub(crate) fn server_config(
        &self,
        alpn: &[u8],
        on_rejected: Option<OnRejected>,
    ) -> ServerConfig {
        let verifier = HandshakeVerifier { chain: self.chain.clone(), on_rejected };
        let mut config = self
            .server
            .clone()
            .with_client_cert_verifier(Arc::new(verifier))
            .with_cert_resolver(self.resolver.clone());
        config.alpn_protocols = vec![alpn.to_vec()];
        // No resumption, as above.
        config.send_tls13_tickets = 0;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.max_early_data_size = 0;
        config
    }
}

fn anchors(certificates: &[CertificateDer<'_>]) -> Result<Vec<TrustAnchor<'static>>, TlsError> {
    if certificates.is_empty() {
        return Err(TlsError::Missing {
            what: "trusted CA",
            origin: "the trust anchors".into(),
            remedy: "add the certificate of the CA that issues the nodes' certificates",
        });
    }
    let anchor = |certificate| {
        webpki::anchor_from_trusted_cert(certificate)
            .map(|anchor| anchor.to_owned())
            .map_err(|error| TlsError::bad_certificate("a trusted CA", error))
    };
    certificates.iter().map(anchor).collect()
}

/// The first eight bytes of the certificate's hash, in openssl's notation.
fn fingerprint(hash: &dyn Hash, certificate: &[u8]) -> String {
    let hash = hash.hash(certificate);
    let bytes = hash.as_ref().iter().take(8).map(|byte| format!("{byte:02X}"));
    bytes.collect::<Vec<String>>().join(":")
}

fn leaf_validity(chain: &[CertificateDer<'_>]) -> Result<Validity, TlsError> {
    let leaf = chain.first().ok_or(TlsError::Missing {
        what: "certificate",
        origin: "this node's chain".into(),
        remedy: "add the node's own certificate, followed by intermediate ones",
    })?;
    Validity::of(leaf)
        .ok_or_else(|| TlsError::bad_certificate("this node's certificate", "it cannot be read"))
}

fn certified_key(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    provider: &CryptoProvider,
) -> Result<CertifiedKey, TlsError> {
    let key = provider
        .key_provider
        .load_private_key(key)
        .map_err(|error| TlsError::BadKey { reason: error.to_string().into() })?;
    let certified = CertifiedKey::new(chain, key);
    match certified.keys_match() {
        // Some providers, such as hardware tokens, cannot tell. If the key is wrong, handshakes
        // will fail.
        Ok(()) | Err(rustls::Error::InconsistentKeys(InconsistentKeys::Unknown)) => Ok(certified),
        Err(rustls::Error::InconsistentKeys(_)) => Err(TlsError::KeyMismatch),
        Err(error) => Err(TlsError::bad_certificate("this node's certificate", error)),
    }
}

impl fmt::Debug for Generation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Generation")
            .field("epoch", &self.epoch)
            .field("not_after", &self.validity.not_after.duration_since(UNIX_EPOCH).ok())
            .finish_non_exhaustive()
    }
}

impl Generation {
    pub(crate) fn not_after(&self) -> SystemTime {
        self.validity.not_after
    }
}
