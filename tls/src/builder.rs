//! The builder for credentials.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::CertificateRevocationListDer;

use crate::config::TlsConfig;
use crate::error::TlsError;
use crate::name::san::SanTemplate;
use crate::provider::{default_provider, hashing_suite};
use crate::reload::material::TlsMaterial;
use crate::reload::source::{IdentitySource, SecretSource, Source};
use crate::settings::Settings;

/// The default time between two checks of the files.
///
/// Each check reads all files, so much shorter intervals would cost an idle node I/O and CPU time.
/// Much longer ones would keep a revoked peer connected long after the new list was written.
const DEFAULT_WATCH_INTERVAL: Duration = Duration::from_secs(10);
/// Minimum time between two checks. It keeps an interval of zero from reading the files in a busy
/// loop, and is still short enough for tests.
const MIN_WATCH_INTERVAL: Duration = Duration::from_millis(10);

/// A builder for a [`TlsConfig`].
///
/// A node needs certificates ([`pem_files`](Self::pem_files) or [`der`](Self::der)) or a shared
/// secret ([`secret`](Self::secret) or [`secret_file`](Self::secret_file)). For each kind, the last
/// call wins. With both kinds, the node presents its certificate and also trusts the secret.
///
/// ```no_run
/// use chitchat_tls::TlsConfig;
/// let config = TlsConfig::builder()
///     .pem_files("/etc/chitchat/ca.pem", "/etc/chitchat/cert.pem", "/etc/chitchat/key.pem")
///     .crl_files(["/etc/chitchat/crl.pem"])
///     .san_template("spiffe://example.org/cluster/{cluster_id}/node/{node_id}")
///     .build()?;
/// # Ok::<(), chitchat_tls::TlsError>(())
/// ```
#[derive(Debug, Clone, Default)]
#[must_use]
pub struct TlsConfigBuilder {
    source: Source,
    crl_required: bool,
    san_template: Option<String>,
    provider: Option<Arc<CryptoProvider>>,
    warn_before_expiry: Option<Duration>,
    watch_files: Option<bool>,
    watch_interval: Option<Duration>,
}

impl TlsConfigBuilder {
    /// Sets the files with the trusted CAs, this node's certificate chain, and its private key.
    ///
    /// The chain starts with the node's own certificate. The key must be unencrypted, in PKCS #8,
    /// SEC 1 or PKCS #1 format. Each file may be PEM or DER, and up to 16 MiB in size. Any
    /// revocation lists in these files are used too.
    pub fn pem_files(
        mut self,
        ca: impl AsRef<Path>,
        cert: impl AsRef<Path>,
        key: impl AsRef<Path>,
    ) -> Self {
        self.source.identity = IdentitySource::Files {
            ca: ca.as_ref().to_owned(),
            cert: cert.as_ref().to_owned(),
            key: key.as_ref().to_owned(),
        };
        self
    }

    /// Sets the trusted CAs, the certificate chain and the private key from memory.
    ///
    /// If `material` has revocation lists, they replace those set with [`crls`](Self::crls).
    pub fn der(mut self, mut material: TlsMaterial) -> Self {
        if !material.crls.is_empty() {
            self.source.crls = std::mem::take(&mut material.crls);
        }
        self.source.identity = IdentitySource::Der(Box::new(material));
        self
    }

    /// Sets shared secrets; see [`TlsConfig::from_secret`].
    pub fn secret(mut self, secret: impl AsRef<str>) -> Self {
        let secrets = crate::secret::parse(secret.as_ref().as_bytes(), "the given text");
        self.source.secrets = SecretSource::Text(secrets);
        self
    }

    /// Sets a file with one shared secret per line, which is reloaded when it changes.
    ///
    /// The first secret issues this node's certificate, and all are trusted. `#` starts a comment.
    /// See [`TlsConfig::from_secret`].
    pub fn secret_file(mut self, file: impl AsRef<Path>) -> Self {
        self.source.secrets = SecretSource::File(file.as_ref().to_owned());
        self
    }

    /// Trusts the CAs in a file, while this node's certificate still comes from a shared secret.
    ///
    /// This is the first step in moving from a secret to a CA. It replaces an earlier call to
    /// [`pem_files`](Self::pem_files).
    pub fn ca_file(mut self, ca: impl AsRef<Path>) -> Self {
        self.source.identity = IdentitySource::CaFile(ca.as_ref().to_owned());
        self
    }

    /// Sets the files with certificate revocation lists. Default: none.
    ///
    /// Each file may be PEM or DER, and up to 256 MiB in size. The newest list of each issuer and
    /// scope is used. An outdated list stays in use, and is reported as
    /// [`StaleRevocationList`](crate::CredentialsEvent::StaleRevocationList).
    pub fn crl_files(mut self, files: impl IntoIterator<Item = impl AsRef<Path>>) -> Self {
        self.source.crl_files = files.into_iter().map(|file| file.as_ref().to_owned()).collect();
        self
    }

    /// Sets DER-encoded revocation lists, to use in addition to those from files. Default: none.
    pub fn crls(
        mut self,
        crls: impl IntoIterator<Item = CertificateRevocationListDer<'static>>,
    ) -> Self {
        self.source.crls = crls.into_iter().collect();
        self
    }

    /// Sets whether every issuer in a peer's chain must have a revocation list.
    ///
    /// If enabled, every CA and intermediate CA needs a list, even an empty one. Shared secrets
    /// need none. A trusted CA without a list causes a [warning](TlsConfig::warnings).
    ///
    /// Default: `false`, so that adding a list for one CA does not exclude the nodes of others.
    pub fn crl_required(mut self, required: bool) -> Self {
        self.crl_required = required;
        self
    }

    /// Sets the template for node names in certificates.
    ///
    /// Default: [`chitchat://{cluster_id}/{node_id}`](crate::DEFAULT_SAN_TEMPLATE). It must be the
    /// same on all nodes; see [`SanTemplate`]. Certificates from a shared secret always have the
    /// default form.
    pub fn san_template(mut self, template: impl Into<String>) -> Self {
        self.san_template = Some(template.into());
        self
    }

    /// Sets the cryptography provider.
    ///
    /// Default: aws-lc-rs, or ring if only that feature is enabled. The process-wide default of
    /// rustls is not used.
    pub fn crypto_provider(mut self, provider: Arc<CryptoProvider>) -> Self {
        self.provider = Some(provider);
        self
    }

    /// Sets how long before this node's certificate expires to start warning about it.
    ///
    /// From then on, [`Expiring`](crate::CredentialsEvent::Expiring) is reported daily.
    ///
    /// Default: 8 % of the certificate's lifetime, between one and four weeks, but at most a quarter
    /// of it. A timely renewal, such as cert-manager's, comes before that.
    pub fn warn_before_expiry(mut self, before: Duration) -> Self {
        self.warn_before_expiry = Some(before);
        self
    }

    /// Sets whether to reload the files automatically when they change. Default: `true`.
    ///
    /// Files are watched only while a transport uses them. If you disable this, call
    /// [`TlsConfig::reload`] instead.
    pub fn watch_files(mut self, watch: bool) -> Self {
        self.watch_files = Some(watch);
        self
    }

    /// Sets how often the files are checked for changes.
    ///
    /// To avoid using half-written files, a change is applied only after two identical reads. These
    /// are half an interval apart, but at most 500 ms.
    ///
    /// Default: 10 s. Minimum: 10 ms.
    pub fn watch_interval(mut self, interval: Duration) -> Self {
        self.watch_interval = Some(interval);
        self
    }

    /// Reads the files, and validates everything that does not depend on the node.
    ///
    /// # Errors
    ///
    /// Fails if there is neither a certificate nor a secret, the credentials are unreadable or
    /// invalid, or the key does not match the certificate.
    pub fn build(self) -> Result<TlsConfig, TlsError> {
        let (settings, source) = self.into_parts()?;
        TlsConfig::new(settings, source)
    }

    /// Applies the defaults, and separates the fixed settings from the source of the credentials.
    pub(crate) fn into_parts(self) -> Result<(Settings, Source), TlsError> {
        let provider =
            self.provider.or_else(default_provider).ok_or_else(|| TlsError::Provider {
                reason: "enable the feature aws-lc-rs or ring, or set a provider".into(),
            })?;
        let suite = hashing_suite(&provider).ok_or_else(|| TlsError::Provider {
            reason: "the provider has no TLS 1.3 cipher suite; use another one".into(),
        })?;

        let template = match self.san_template {
            Some(template) => template.parse()?,
            None => SanTemplate::default(),
        };

        let settings = Settings {
            provider,
            suite,
            template,
            crl_required: self.crl_required,
            warn_before_expiry: self.warn_before_expiry,
            watch_files: self.watch_files.unwrap_or(true),
            watch_interval: self
                .watch_interval
                .unwrap_or(DEFAULT_WATCH_INTERVAL)
                .max(MIN_WATCH_INTERVAL),
        };
        Ok((settings, self.source))
    }
}

/// Returns the warnings about the files of `builder`, even if their credentials cannot be used.
#[must_use]
pub fn file_warnings(builder: &TlsConfigBuilder) -> Vec<String> {
    builder.source.file_warnings().into_iter().collect()
}
