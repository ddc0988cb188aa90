//! Builds the rustls configurations for one version of one node's credentials.
//!
//! Each reload creates a new `Generation`. It is unrelated to the generation in a node's id.

use std::collections::BTreeMap;
use std::sync::Arc;

use rustls::client::{ResolvesClientCert, Resumption};
use rustls::server::{NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, ConfigBuilder, ServerConfig, WantsVerifier, version};

use crate::error::TlsError;
use crate::reload::ca_summary::CaSummary;
use crate::reload::loaded::{Identity, Loaded, OwnCertificate};
use crate::secret::DerivedCa;
use crate::settings::Settings;
use crate::verify::chain::ChainVerifier;
use crate::verify::trust::Trust;
use crate::verify::verifier::{HandshakeVerifier, OnRejected};

/// The [`Loaded`] credentials, plus the parts that depend on the cluster id and node id.
pub(crate) struct Generation {
    /// The number of reloads before this version.
    pub(crate) epoch: u64,
    /// How many of them changed this node's own chain or key.
    pub(crate) leaf_epoch: u64,
    pub(crate) trust: Arc<Trust>,
    pub(crate) own: Arc<OwnCertificate>,
    /// Subjects of the trusted CAs, by fingerprint.
    pub(crate) trust_anchors: BTreeMap<String, String>,
    pub(crate) ca_summary: CaSummary,
    resolver: Arc<SingleCertAndKey>,
    /// The base for each client configuration.
    client: ClientConfig,
    /// The base for each server configuration.
    server: ConfigBuilder<ServerConfig, WantsVerifier>,
}

impl Generation {
    /// Derives the certificates of any shared secrets for this node, and prepares the
    /// configurations.
    pub(crate) fn new(
        loaded: &Loaded,
        settings: &Settings,
        cluster_id: &str,
        node_id: &str,
    ) -> Result<Generation, TlsError> {
        let provider = &settings.provider;
        let derived = loaded
            .secrets
            .iter()
            .map(|secret| DerivedCa::new(secret, cluster_id, provider)?.certificate());
        let secrets = ChainVerifier::new(&derived.collect::<Result<Vec<_>, _>>()?, settings)?;

        let own = match &loaded.identity {
            Identity::Certificate(own) => own.clone(),
            Identity::Secret(secret) => {
                let (leaf, key) = DerivedCa::new(secret, cluster_id, provider)?.issue(node_id)?;
                Arc::new(OwnCertificate::new(vec![leaf], &key, &secrets, settings)?)
            }
        };

        let anchors = loaded.cas.accepted_anchors(loaded.loaded_at).chain(&secrets.anchor_infos);
        let trust_anchors =
            anchors.map(|anchor| (anchor.fingerprint.clone(), anchor.subject.clone())).collect();
        let trust = Arc::new(Trust { cas: loaded.cas.clone(), secrets });
        let resolver = Arc::new(SingleCertAndKey::from(own.certified.clone()));

        let unsupported =
            |error: rustls::Error| TlsError::Provider { reason: error.to_string().into() };
        let verifier = HandshakeVerifier::of_chains(&trust, None);
        let mut client = ClientConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&version::TLS13])
            .map_err(unsupported)?
            .dangerous()
            .with_custom_certificate_verifier(verifier)
            .with_client_cert_resolver(resolver.clone());
        // A resumed session would bypass the verifier, and thus revocation and expiry.
        client.resumption = Resumption::disabled();
        // The server name has no meaning here.
        client.enable_sni = false;

        let server = ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&version::TLS13])
            .map_err(unsupported)?;

        Ok(Generation {
            epoch: loaded.epoch,
            leaf_epoch: loaded.leaf_epoch,
            trust,
            ca_summary: CaSummary::new(loaded, &own),
            own,
            trust_anchors,
            resolver,
            client,
            server,
        })
    }

    /// Returns a client configuration that is fixed to this version of the credentials.
    pub(crate) fn client_config(
        &self,
        alpn: &[u8],
        on_rejected: Option<OnRejected>,
    ) -> ClientConfig {
        let verifier = HandshakeVerifier::of_chains(&self.trust, on_rejected);
        self.client_config_with(vec![alpn.to_vec()], verifier, self.resolver.clone())
    }

    /// Returns a client configuration with the caller's verifier and source of certificates.
    pub(crate) fn client_config_with(
        &self,
        alpn: Vec<Vec<u8>>,
        verifier: Arc<HandshakeVerifier>,
        resolver: Arc<dyn ResolvesClientCert>,
    ) -> ClientConfig {
        let mut config = self.client.clone();
        config.alpn_protocols = alpn;
        config.dangerous().set_certificate_verifier(verifier);
        config.client_auth_cert_resolver = resolver;
        config
    }

    /// Returns a server configuration that is fixed to this version of the credentials.
    pub(crate) fn server_config(
        &self,
        alpn: &[u8],
        on_rejected: Option<OnRejected>,
    ) -> ServerConfig {
        let verifier = HandshakeVerifier::of_chains(&self.trust, on_rejected);
        self.server_config_with(vec![alpn.to_vec()], verifier, self.resolver.clone())
    }

    /// Returns a server configuration with the caller's verifier and source of certificates.
    pub(crate) fn server_config_with(
        &self,
        alpn: Vec<Vec<u8>>,
        verifier: Arc<HandshakeVerifier>,
        resolver: Arc<dyn ResolvesServerCert>,
    ) -> ServerConfig {
        let mut config =
            self.server.clone().with_client_cert_verifier(verifier).with_cert_resolver(resolver);
        config.alpn_protocols = alpn;

        // A resumed session would bypass the verifier.
        config.send_tls13_tickets = 0;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.max_early_data_size = 0;
        config
    }
}
