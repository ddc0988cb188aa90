//! Holds the credentials of this process, and replaces them atomically.
//!
//! Several nodes can be *bound* to one configuration. Each successful reload creates a new version
//! of the credentials for all of them, numbered by its *epoch*.

use std::fmt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, Weak};
use std::time::SystemTime;

use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::sync::watch;

use crate::builder::TlsConfigBuilder;
use crate::credentials::{Credentials, Names};
use crate::error::TlsError;
use crate::name::san::SanTemplate;
use crate::name::segment::MAX_ID_LEN;
use crate::node::NodeTls;
use crate::reload::loaded::Loaded;
use crate::reload::material::TlsMaterial;
use crate::reload::reminder::own_ca_warning;
use crate::reload::source::{IdentitySource, Parsed, Source};
use crate::settings::Settings;
use crate::time_text::Utc;
use crate::verify::chain::imminent_start;
use crate::verify::identity::{IdentityError, PeerRole};
use crate::verify::x509::{claimed_san, unix_time};

/// The keys, certificates and trusted CAs for mutual TLS, which can be replaced at runtime.
///
/// Cloning is cheap, and all clones share the current credentials. A transport
/// [`bind`](Self::bind)s them to its node.
#[derive(Clone)]
pub struct TlsConfig {
    pub(crate) inner: Arc<ConfigInner>,
}

/// The state that all clones of a [`TlsConfig`] share.
///
/// The current credentials, here and in each [`Binding`], are only replaced while `state` is
/// locked. Handshakes never take that lock, so a slow disk cannot block them.
pub(crate) struct ConfigInner {
    pub(crate) settings: Settings,
    /// Whether the source has files. It is outside `state`, so that reading it never waits for the
    /// disk.
    has_files: AtomicBool,
    /// Held while new credentials are read, checked and applied.
    state: Mutex<State>,
    current: RwLock<Arc<Loaded>>,
    /// Announces each new epoch, after its credentials are in place.
    pub(crate) epochs: watch::Sender<u64>,
}

struct State {
    source: Source,
    /// The digest of the current files.
    digest: Vec<u8>,
    /// The nodes that use this configuration.
    bound: Vec<Weak<Binding>>,
}

/// A node, and its current credentials.
pub(crate) struct Binding {
    pub(crate) names: Arc<Names>,
    current: RwLock<Arc<Credentials>>,
}

/// A node, and the credentials that it gets from a reload.
type Renewal = (Arc<Binding>, Arc<Credentials>);

impl Binding {
    pub(crate) fn current(&self) -> Arc<Credentials> {
        self.current.read().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl TlsConfig {
    /// Creates a configuration from a secret that all nodes share.
    ///
    /// Each node derives the same CA from the secret and the cluster id, and issues its own
    /// certificate in memory. These certificates do not expire.
    ///
    /// This keeps unauthenticated clients out, but **anyone who has the secret can impersonate any
    /// node**. Use certificates from your own CA to protect members from each other, or to revoke a
    /// node.
    ///
    /// A secret is at least 32 random bytes in base64 or hex, from `openssl rand -base64 32` or
    /// [`generate_secret`](crate::generate_secret). To rotate secrets, pass up to eight, separated
    /// by line breaks or commas. The first one issues this node's certificate, and all are trusted.
    /// [`TlsConfigBuilder::secret_file`] reads them from a file, and reloads it.
    ///
    /// ```no_run
    /// let tls = chitchat_tls::TlsConfig::from_secret(std::env::var("CHITCHAT_SECRET")?)?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Fails if there is no secret, or one is too short or looks like a password.
    pub fn from_secret(secret: impl AsRef<str>) -> Result<TlsConfig, TlsError> {
        TlsConfig::builder().secret(secret).build()
    }

    /// Creates a configuration from PEM files.
    ///
    /// `ca` contains the certificates of the trusted CAs, `cert` this node's certificate followed
    /// by any intermediates, and `key` its private key. While a transport uses the configuration,
    /// the files are reloaded when they change. See [`builder`](Self::builder) for more settings.
    ///
    /// # Errors
    ///
    /// Fails if a file is unreadable or invalid, or if the key does not match the certificate.
    pub fn from_pem_files(
        ca: impl AsRef<Path>,
        cert: impl AsRef<Path>,
        key: impl AsRef<Path>,
    ) -> Result<TlsConfig, TlsError> {
        TlsConfig::builder().pem_files(ca, cert, key).build()
    }

    /// Creates a configuration from DER-encoded credentials in memory.
    ///
    /// `trust_anchors` are the certificates of the trusted CAs, and `chain` is this node's
    /// certificate followed by any intermediates. Use [`update`](Self::update) to replace them.
    ///
    /// # Errors
    ///
    /// Fails if a certificate or the key is invalid, or if the key does not match the certificate.
    pub fn from_der(
        trust_anchors: Vec<CertificateDer<'static>>,
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
    ) -> Result<TlsConfig, TlsError> {
        TlsConfig::builder().der(TlsMaterial::new(trust_anchors, chain, key)).build()
    }

    /// Returns a builder with more settings, such as revocation lists and SPIFFE ids.
    pub fn builder() -> TlsConfigBuilder {
        TlsConfigBuilder::default()
    }

    pub(crate) fn new(settings: Settings, source: Source) -> Result<TlsConfig, TlsError> {
        let contents = source.read()?;
        let digest = contents.digest(settings.suite.common.hash_provider);
        let loaded = Loaded::new(contents.parse()?, &settings)
            .inspect_err(|_| log_file_warnings(&source))?;
        for warning in &loaded.warnings {
            tracing::warn!("{warning}");
        }

        Ok(TlsConfig {
            inner: Arc::new(ConfigInner {
                settings,
                has_files: AtomicBool::new(source.has_files()),
                state: Mutex::new(State { source, digest, bound: Vec::new() }),
                current: RwLock::new(Arc::new(loaded)),
                epochs: watch::Sender::new(0),
            }),
        })
    }

    /// Reloads the credentials from their files.
    ///
    /// They are applied atomically to all clones of this configuration. Other processes must reload
    /// their own. New connections use the new credentials, and the built-in transports verify the
    /// peers of open connections again. If nothing has changed, that is only logged.
    ///
    /// This method blocks while it reads the files.
    ///
    /// # Errors
    ///
    /// Fails if the configuration has no files, a file is unreadable or invalid, or this node's new
    /// certificate fails the checks of [`bind`](Self::bind). The previous credentials then stay in
    /// use.
    pub fn reload(&self) -> Result<(), TlsError> {
        self.inner.reload(Switch::Now)
    }

    /// Replaces the credentials with new ones from memory.
    ///
    /// Like [`reload`](Self::reload), this is atomic, and affects only this configuration and its
    /// clones. The revocation lists in `material` replace the previous ones, except those from
    /// files, which are read again. Shared secrets stay trusted.
    ///
    /// # Errors
    ///
    /// Fails if the current certificates come from files, the new credentials are invalid, or they
    /// fail the checks of [`bind`](Self::bind). The previous credentials then stay in use.
    pub fn update(&self, mut material: TlsMaterial) -> Result<(), TlsError> {
        let mut state = self.inner.state();
        if !state.source.identity.files().is_empty() {
            return Err(TlsError::FromFiles);
        }

        let crls = std::mem::take(&mut material.crls);
        let source = Source {
            identity: IdentitySource::Der(Box::new(material)),
            crls,
            ..state.source.clone()
        };
        self.inner.replace(&mut state, source, Switch::Now)
    }

    /// Switches to the secrets, certificates and revocation lists of `builder`.
    ///
    /// Use this to give a running node another secret, or to move it from a secret to a CA. Like
    /// [`reload`](Self::reload), it is atomic, affects only this configuration and its clones, and
    /// blocks while it reads files. The cryptography provider, and the settings for file watching
    /// and expiry warnings, are unchanged.
    ///
    /// # Errors
    ///
    /// Fails if `san_template` or `crl_required` would change, the new credentials are unreadable
    /// or invalid, or they fail the checks of [`bind`](Self::bind). The previous credentials then
    /// stay in use.
    pub fn reconfigure(&self, builder: TlsConfigBuilder) -> Result<(), TlsError> {
        let current = &self.inner.settings;
        let (settings, source) = builder.crypto_provider(current.provider.clone()).into_parts()?;

        if settings.template != current.template {
            return Err(TlsError::FixedSetting { name: "san_template" });
        }
        if settings.crl_required != current.crl_required {
            return Err(TlsError::FixedSetting { name: "crl_required" });
        }

        self.inner.replace(&mut self.inner.state(), source, Switch::Now)
    }

    /// Returns warnings about credentials that may give less protection than intended.
    ///
    /// Examples are a section of a file that is ignored, and a revocation list that is outdated at
    /// the time of the call. Each warning has a remedy. A running node reports an outdated list
    /// [daily](crate::CredentialsEvent::StaleRevocationList), and the other warnings are logged
    /// when they first apply. A revocation that has no effect on a peer is included once that
    /// peer's certificate has been verified.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let loaded = self.inner.current();
        let now = SystemTime::now();

        let outdated = loaded.cas.lists.infos().filter_map(|list| list.warning(now));
        let ignored = loaded.cas.ignored_revocations.warnings();
        let setting = self.inner.settings.warn_before_expiry;
        let own_ca =
            loaded.identity.certificate().and_then(|own| own_ca_warning(own, setting, now));
        loaded.warnings.iter().cloned().chain(outdated).chain(ignored).chain(own_ca).collect()
    }

    /// Returns the earliest expiry in this node's certificate chain, including its CA.
    ///
    /// For a certificate from a shared secret, this is the end of the year 9999.
    #[must_use]
    pub fn not_after(&self) -> SystemTime {
        self.inner.current().not_after()
    }

    /// Returns the template for node names in certificates.
    #[must_use]
    pub fn san_template(&self) -> &SanTemplate {
        &self.inner.settings.template
    }

    /// Binds the credentials to a node.
    ///
    /// # Errors
    ///
    /// Fails if a peer with the same CAs would reject this node's certificate. It must name exactly
    /// this cluster and node, chain to a trusted CA, be currently valid and not revoked, and allow
    /// both client and server authentication.
    pub fn bind(&self, cluster_id: &str, node_id: &str) -> Result<NodeTls, TlsError> {
        self.bind_if(cluster_id, node_id, |credentials| check_own(credentials, SystemTime::now()))
    }

    /// Binds the credentials like [`bind`](Self::bind), without checking this node's certificate.
    ///
    /// Use this to test how a cluster handles a node with an invalid certificate.
    ///
    /// # Errors
    ///
    /// Fails if an id is empty or too long.
    #[cfg(feature = "dev-ca")]
    pub fn bind_unchecked(&self, cluster_id: &str, node_id: &str) -> Result<NodeTls, TlsError> {
        self.bind_if(cluster_id, node_id, |_| Ok(()))
    }

    /// Binds the credentials to a node, provided that they pass `check`.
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
        let credentials =
            Credentials::new(&self.inner.current(), &self.inner.settings, names.clone())?;
        check(&credentials)?;

        let binding = Arc::new(Binding { names, current: RwLock::new(Arc::new(credentials)) });
        state.bound.retain(|bound| bound.strong_count() > 0);
        state.bound.push(Arc::downgrade(&binding));
        let bound_epoch = binding.current().epoch();
        Ok(NodeTls { config: self.inner.clone(), binding, bound_epoch })
    }
}

/// When to switch to a new certificate that only becomes valid in the next few minutes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Switch {
    Now,
    /// Fail until it is valid, unless the current one has expired. The caller must retry.
    ///
    /// An early switch would use up the allowance that peers make for clock skew.
    WhenValid,
}

impl ConfigInner {
    fn state(&self) -> MutexGuard<'_, State> {
        // Each change is made in a single step at the end, so the state behind a poisoned lock is
        // valid.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn current(&self) -> Arc<Loaded> {
        self.current.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn has_files(&self) -> bool {
        self.has_files.load(Ordering::Relaxed)
    }

    /// Reads the files, and returns their digest or the error. Returns `None` if they are
    /// unchanged.
    pub(crate) fn changed_files(&self) -> Option<Result<Vec<u8>, TlsError>> {
        let state = self.state();
        match state.source.read() {
            Ok(contents) => {
                let digest = contents.digest(self.settings.suite.common.hash_provider);
                (!self.is_up_to_date(&state, &digest)).then_some(Ok(digest))
            }
            Err(error) => Some(Err(error)),
        }
    }

    /// Returns whether loading files with this digest would give the current credentials.
    fn is_up_to_date(&self, state: &State, digest: &[u8]) -> bool {
        state.digest == digest && !self.current().has_lost_ca()
    }

    pub(crate) fn reload(&self, switch: Switch) -> Result<(), TlsError> {
        let mut state = self.state();
        if !state.source.has_files() {
            return Err(TlsError::NotFromFiles);
        }

        let source = state.source.clone();
        self.replace(&mut state, source, switch)
    }

    /// Reads a source, and switches to its credentials unless they are the current ones.
    fn replace(&self, state: &mut State, source: Source, switch: Switch) -> Result<(), TlsError> {
        let contents = source.read()?;
        let digest = contents.digest(self.settings.suite.common.hash_provider);
        if source == state.source && self.is_up_to_date(state, &digest) {
            log_unchanged(&source);
            return Ok(());
        }

        let parsed = contents.parse()?;
        self.apply(state, source.clone(), parsed, digest, switch).inspect_err(|_| {
            // The file watcher retries every few seconds, and would repeat them each time.
            if switch == Switch::Now {
                log_file_warnings(&source);
            }
        })
    }

    /// Checks new credentials for all bound nodes.
    fn validate(
        &self,
        state: &State,
        parsed: Parsed,
        switch: Switch,
    ) -> Result<(Loaded, Vec<Renewal>), TlsError> {
        let mut loaded = Loaded::new(parsed, &self.settings)?;
        let previous = self.current();
        loaded.continue_from(&previous)?;
        let is_same_certificate = loaded.leaf_epoch == previous.leaf_epoch;

        let mut renewed = Vec::new();
        for binding in state.bound.iter().filter_map(Weak::upgrade) {
            let credentials = Credentials::new(&loaded, &self.settings, binding.names.clone())?;
            let now = SystemTime::now();
            if is_same_certificate {
                recheck_own(&credentials, now)?;
            } else {
                check_own(&credentials, now)?;
                let previous = previous.identity.certificate();
                let is_previous_valid = previous.is_none_or(|own| now < own.validity.not_after);
                if switch == Switch::WhenValid && is_previous_valid {
                    check_validity_has_started(&credentials, now)?;
                }
            }
            renewed.push((binding, Arc::new(credentials)));
        }
        Ok((loaded, renewed))
    }

    /// Applies new credentials to all bound nodes, or to none.
    fn apply(
        &self,
        state: &mut State,
        source: Source,
        parsed: Parsed,
        digest: Vec<u8>,
        switch: Switch,
    ) -> Result<(), TlsError> {
        let (loaded, renewed) = self.validate(state, parsed, switch)?;

        // Nothing can fail from here on.
        for (binding, credentials) in renewed {
            *binding.current.write().unwrap_or_else(PoisonError::into_inner) = credentials;
        }
        for warning in loaded.warnings.difference(&self.current().warnings) {
            tracing::warn!("{warning}");
        }

        self.has_files.store(source.has_files(), Ordering::Relaxed);
        state.source = source;
        state.digest = digest;

        let epoch = loaded.epoch;
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(loaded);
        self.epochs.send_replace(epoch);
        Ok(())
    }
}

/// Checks whether a reload would succeed, without changing anything. Blocks while it reads the files.
///
/// # Errors
///
/// As for [`TlsConfig::reload`], except that a configuration without files is in order.
pub fn check_files(config: &TlsConfig) -> Result<(), TlsError> {
    let (inner, state) = (&config.inner, config.inner.state());
    let contents = state.source.read()?;
    if state.digest == contents.digest(inner.settings.suite.common.hash_provider) {
        return Ok(());
    }
    inner.validate(&state, contents.parse()?, Switch::Now).map(drop)
}

fn log_file_warnings(source: &Source) {
    for warning in source.file_warnings() {
        tracing::warn!("{warning}");
    }
}

const UNCHANGED_MOUNT: &str = "credentials are unchanged, but a file that is mounted on its own \
    keeps its content when the host replaces it; mount its directory instead";

/// Logs that a reload has found nothing new, and names the files that may hide an update.
fn log_unchanged(source: &Source) {
    let mounted = source.mounted_files();
    if mounted.is_empty() {
        tracing::info!("credentials are unchanged");
    } else {
        tracing::warn!(?mounted, "{UNCHANGED_MOUNT}");
    }
}

/// Returns the warning that a reload logs if it finds nothing new, if there is one.
#[must_use]
pub fn unchanged_warning(config: &TlsConfig) -> Option<String> {
    let state = config.inner.state();
    let mounted = state.source.mounted_files();
    (!mounted.is_empty()).then(|| format!("{UNCHANGED_MOUNT}: {mounted:?}"))
}

/// Checks this node's certificate as peers will, in both roles, because a node dials and listens.
fn check_own(credentials: &Credentials, at: SystemTime) -> Result<(), TlsError> {
    let Names { cluster_id, node_id, .. } = &*credentials.names;
    if let Some(id) =
        credentials.template_for(credentials.chain()).unrepresentable_id(cluster_id, node_id)
    {
        return Err(TlsError::NotALabel { id: id.into() });
    }

    let check = |role| -> Result<(), IdentityError> {
        credentials.authorize(credentials.chain(), role, at, Some(node_id)).map(|_| ())
    };
    check(PeerRole::Dialler).and_then(|()| check(PeerRole::Listener)).map_err(|error| {
        let expected = credentials.own_san().into();
        TlsError::OwnCertificate { expected, error }
    })
}

/// Checks this node's unchanged certificate against new CAs and revocation lists.
///
/// If it has expired or is revoked, peers reject it anyway. That must not block the reload, which
/// may affect other nodes too.
fn recheck_own(credentials: &Credentials, now: SystemTime) -> Result<(), TlsError> {
    let validity = credentials.generation.own.validity;
    let nearest_valid_time = now.min(validity.not_after).max(validity.not_before);

    match check_own(credentials, nearest_valid_time) {
        Err(TlsError::OwnCertificate { error: error @ IdentityError::Revoked { .. }, .. }) => {
            tracing::warn!(
                %error,
                "this node's certificate is revoked: peers with the same revocation list reject it"
            );
            Ok(())
        }
        checked => checked,
    }
}

/// Rejects a chain that [`check_own`] accepts only because it allows for clock skew.
fn check_validity_has_started(credentials: &Credentials, now: SystemTime) -> Result<(), TlsError> {
    let chain = credentials.chain();
    let Some(not_before) = imminent_start(chain, unix_time(now)) else { return Ok(()) };

    let san = chain.first().and_then(|own| claimed_san(own));
    let error = IdentityError::NotYetValid { san, not_before };
    Err(TlsError::OwnCertificate { expected: credentials.own_san().into(), error })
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
