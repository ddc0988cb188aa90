//! The credentials of this process, and their replacement.

use std::fmt;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, Weak};
use std::time::{Duration, SystemTime};

use rustls::crypto::CryptoProvider;
use rustls::crypto::hash::Hash;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::sync::watch;

use crate::builder::TlsConfigBuilder;
use crate::credentials::{Credentials, Names};
use crate::error::TlsError;
use crate::name::san::SanTemplate;
use crate::name::segment::MAX_ID_LEN;
use crate::node::NodeTls;
use crate::reload::material::{Generation, TlsMaterial};
use crate::reload::source::{IdentitySource, Source};
use crate::time_text::Utc;
use crate::verify::identity::{IdentityError, PeerRole};

/// Keys, certificates and trust anchors, which can be replaced while they are in use.
///
/// Cheap to clone; all clones share the current credentials. A transport [`bind`](Self::bind)s them
/// to its node.
#[derive(Clone)]
pub struct TlsConfig {
    pub(crate) inner: Arc<ConfigInner>,
}

#[derive(Debug, Clone)]
pub(crate) struct Settings {
    pub(crate) provider: Arc<CryptoProvider>,
    pub(crate) template: SanTemplate,
    pub(crate) crl_required: bool,
    pub(crate) warn_before_expiry: Option<Duration>,
    pub(crate) watch_files: bool,
    pub(crate) watch_interval: Duration,
}

pub(crate) struct ConfigInner {
    pub(crate) settings: Settings,
    /// For hashing file contents.
    hash: &'static dyn Hash,
    /// Held while new credentials are read, checked and applied.
    state: Mutex<State>,
    current: RwLock<Arc<Generation>>,
    pub(crate) epochs: watch::Sender<u64>,
}

struct State {
    source: Source,
    /// The digest of the current files.
    loaded: Option<Vec<u8>>,
    bound: Vec<Weak<Binding>>,
}

/// A node, and its current credentials.
pub(crate) struct Binding {
    pub(crate) names: Arc<Names>,
    current: RwLock<Arc<Credentials>>,
}

impl Binding {
    pub(crate) fn current(&self) -> Arc<Credentials> {
        self.current.read().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl TlsConfig {
    /// Reads PEM files: `ca` has the certificates of the trusted CAs, `cert` this node's
    /// certificate followed by intermediate ones, and `key` its private key. While a transport uses
    /// them, they are watched for changes. See [`builder`](Self::builder) for more settings.
    ///
    /// # Errors
    ///
    /// If a file cannot be read or used, or key and certificate do not match.
    pub fn from_pem_files(
        ca: impl AsRef<Path>,
        cert: impl AsRef<Path>,
        key: impl AsRef<Path>,
    ) -> Result<TlsConfig, TlsError> {
        TlsConfig::builder().pem_files(ca, cert, key).build()
    }

    /// Uses credentials in DER: the certificates of the trusted CAs, this node's certificate
    /// followed by intermediate ones, and its private key. Replace them with
    /// [`update`](Self::update).
    ///
    /// # Errors
    ///
    /// If something cannot be used, or key and certificate do not match.
    pub fn from_der(
        trust_anchors: Vec<CertificateDer<'static>>,
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
    ) -> Result<TlsConfig, TlsError> {
        TlsConfig::builder().der(TlsMaterial::new(trust_anchors, chain, key)).build()
    }

    /// For revocation lists, SPIFFE ids, another provider of cryptography, and more.
    pub fn builder() -> TlsConfigBuilder {
        TlsConfigBuilder::default()
    }

    pub(crate) fn new(settings: Settings, source: Source) -> Result<TlsConfig, TlsError> {
        let hash = crate::provider::hashing_suite(&settings.provider)
            .ok_or_else(|| TlsError::Provider {
                reason: "the provider has no TLS 1.3 cipher suite; use another one".into(),
            })?
            .common
            .hash_provider;
        let contents = source.read()?;
        let material = source.parse(&contents)?;
        let generation = Generation::load(material, &settings.provider, settings.crl_required)?;
        let state = State { source, loaded: Some(contents.digest(hash)), bound: Vec::new() };
        Ok(TlsConfig {
            inner: Arc::new(ConfigInner {
                settings,
                hash,
                state: Mutex::new(state),
                current: RwLock::new(Arc::new(generation)),
                epochs: watch::Sender::new(0),
            }),
        })
    }

    /// Reads the files again, and applies them everywhere at once. Blocks while reading.
    ///
    /// # Errors
    ///
    /// If there are no files, if a file cannot be read or used, or if this node's new certificate
    /// would be rejected by its peers. Then nothing changes.
    pub fn reload(&self) -> Result<(), TlsError> {
        let mut state = self.inner.state();
        if !state.source.has_files() {
            return Err(TlsError::NotFromFiles);
        }
        let contents = state.source.read()?;
        let material = state.source.parse(&contents)?;
        self.inner.replace(&mut state, material)?;
        state.loaded = Some(contents.digest(self.inner.hash));
        Ok(())
    }

    /// Applies new credentials everywhere at once. Their revocation lists replace the previous
    /// ones, except those from files, which are read again.
    ///
    /// # Errors
    ///
    /// If certificates and key come from files, and as for [`reload`](Self::reload). Then nothing
    /// changes.
    pub fn update(&self, mut material: TlsMaterial) -> Result<(), TlsError> {
        let mut state = self.inner.state();
        if matches!(state.source.identity, IdentitySource::Files { .. }) {
            return Err(TlsError::FromFiles);
        }
        let crls = std::mem::take(&mut material.crls);
        let source = Source {
            identity: IdentitySource::Der(Box::new(material)),
            crl_files: state.source.crl_files.clone(),
            crls,
        };
        let contents = source.read()?;
        let material = source.parse(&contents)?;
        self.inner.replace(&mut state, material)?;
        state.loaded = Some(contents.digest(self.inner.hash));
        state.source = source;
        Ok(())
    }

    /// When this node's certificate expires, or one above it in its chain.
    #[must_use]
    pub fn not_after(&self) -> SystemTime {
        self.inner.current().not_after()
    }

    /// The form of node names in certificates.
    #[must_use]
    pub fn san_template(&self) -> &SanTemplate {
        &self.inner.settings.template
    }

    /// Binds the credentials to a node.
    ///
    /// # Errors
    ///
    /// If peers would reject this node's certificate. It must name exactly this cluster and node,
    /// lead to one of the trust anchors, be valid now and not revoked, and be usable for both sides
    /// of a connection. The error says what was found, what was expected, and what to do.
    pub fn bind(&self, cluster_id: &str, node_id: &str) -> Result<NodeTls, TlsError> {
        self.bind_if(cluster_id, node_id, |credentials| check_own(credentials, SystemTime::now()))
    }

    /// Like [`bind`](Self::bind), but does not check this node's own certificate. For tests of how
    /// a cluster treats a node that it has to reject.
    ///
    /// # Errors
    ///
    /// Only if an id is empty or too long.
    #[cfg(feature = "dev-ca")]
    pub fn bind_unchecked(&self, cluster_id: &str, node_id: &str) -> Result<NodeTls, TlsError> {
        self.bind_if(cluster_id, node_id, |_| Ok(()))
    }

    fn bind_if(
        &self,
        cluster_id: &str,
        node_id: &str,
        check: impl FnOnce(&Credentials) -> Result<(), TlsError>,
    ) -> Result<NodeTls, TlsError> {
        for (which, id) in [("cluster", cluster_id), ("node", node_id)] {
            if id.is_empty() || id.len() > MAX_ID_LEN {
                return Err(TlsError::BadId { which, len: id.len() });
            }
        }
        let names = Arc::new(Names {
            template: self.inner.settings.template.clone(),
            cluster_id: cluster_id.into(),
            node_id: node_id.into(),
        });
        let mut state = self.inner.state();
        let credentials = Credentials { generation: self.inner.current(), names: names.clone() };
        check(&credentials)?;
        let binding = Arc::new(Binding { names, current: RwLock::new(Arc::new(credentials)) });
        state.bound.retain(|bound| bound.strong_count() > 0);
        state.bound.push(Arc::downgrade(&binding));
        let bound_epoch = binding.current().epoch();
        Ok(NodeTls { config: self.inner.clone(), binding, bound_epoch })
    }
}

impl ConfigInner {
    fn state(&self) -> MutexGuard<'_, State> {
        // Each change is made in a single step at the end, so the state behind a poisoned lock is
        // valid.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn current(&self) -> Arc<Generation> {
        self.current.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn has_files(&self) -> bool {
        self.state().source.has_files()
    }

    /// The digest of the current file contents, or the error; `None` if nothing has changed.
    pub(crate) fn changed_files(&self) -> Option<Result<Vec<u8>, TlsError>> {
        let state = self.state();
        match state.source.read() {
            Ok(contents) => {
                let digest = contents.digest(self.hash);
                (state.loaded.as_ref() != Some(&digest)).then_some(Ok(digest))
            }
            Err(error) => Some(Err(error)),
        }
    }

    /// Checks new credentials for all bound nodes, and applies them to all or none.
    fn replace(&self, state: &mut State, material: TlsMaterial) -> Result<(), TlsError> {
        let mut generation =
            Generation::load(material, &self.settings.provider, self.settings.crl_required)?;
        let former = self.current();
        generation.succeed(&former);
        let generation = Arc::new(generation);
        // New trust anchors and revocation lists may concern others too. If our old certificate has
        // expired or is revoked, peers reject it anyway, so that must not keep them out. Check it
        // as of the last moment when it was valid.
        let is_old = generation.has_own_of(&former);
        let at = if is_old {
            SystemTime::now().min(generation.not_after()).max(generation.validity.not_before)
        } else {
            SystemTime::now()
        };
        let mut renewed = Vec::new();
        for binding in state.bound.iter().filter_map(Weak::upgrade) {
            let credentials =
                Credentials { generation: generation.clone(), names: binding.names.clone() };
            match check_own(&credentials, at) {
                Err(TlsError::OwnCertificate {
                    error: error @ IdentityError::Revoked { .. },
                    ..
                }) if is_old => {
                    tracing::warn!(
                        %error,
                        "this node's certificate is revoked: peers with the same revocation list \
                         reject it"
                    );
                }
                checked => checked?,
            }
            renewed.push((binding, Arc::new(credentials)));
        }
        for (binding, credentials) in renewed {
            *binding.current.write().unwrap_or_else(PoisonError::into_inner) = credentials;
        }
        let epoch = generation.epoch;
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = generation;
        self.epochs.send_replace(epoch);
        Ok(())
    }
}

/// Checks our own certificate as peers will. It must be usable for both sides, because the node
/// dials and listens.
fn check_own(credentials: &Credentials, at: SystemTime) -> Result<(), TlsError> {
    let check = |role| -> Result<(), IdentityError> {
        let node_id = Some(&*credentials.names.node_id);
        credentials.authorize(credentials.chain(), role, at, node_id).map(|_| ())
    };
    check(PeerRole::Dialler).and_then(|()| check(PeerRole::Listener)).map_err(|error| {
        let expected = credentials.names.own_san().into();
        TlsError::OwnCertificate { expected, error }
    })
}

impl fmt::Debug for TlsConfig {
    /// Omits the key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let generation = self.inner.current();
        f.debug_struct("TlsConfig")
            .field("san_template", &self.inner.settings.template)
            .field("epoch", &generation.epoch)
            .field("not_after", &Utc(generation.not_after()).to_string())
            .finish_non_exhaustive()
    }
}
