//! The settings for certificates and shared secrets.

use std::path::PathBuf;

use chitchat::ChitchatConfig;
use chitchat::tls::__internal::{check_files, file_warnings};
use chitchat::tls::{NodeTls, TlsConfig, TlsConfigBuilder, TlsError};
use rustix::fs::Access;

use super::{ConfigError, Origin, Values, boolean, text};
use crate::arguments::looks_like_key;
use crate::ownership;

/// Has the secrets themselves. It is not in the table of settings, whose values are printed and
/// have flags, which every user of the host can read.
pub(crate) const SECRET_VARIABLE: &str = "CHITCHAT_SECRET";

/// Where the node's credentials are.
#[derive(Clone, Debug)]
pub(crate) struct TlsFiles {
    /// Has the secrets and files, but not the next two settings, which a reload cannot change.
    builder: Box<TlsConfigBuilder>,
    crl_required: bool,
    san_template: String,
    /// `None` if the certificate comes from a secret.
    pub(crate) cert: Option<PathBuf>,
    /// The files that other users must not read.
    pub(crate) private: Vec<PathBuf>,
    pub(crate) uses_secret_variable: bool,
}

impl TlsFiles {
    pub(super) fn new(values: &Values, transport: &'static str) -> Result<TlsFiles, ConfigError> {
        let crl_required = values.single("tls.crl_required", boolean)? == Some(true);
        let san_template = values.single("tls.san_template", text)?.unwrap_or_default();
        for name in CERTIFICATE_FILES {
            values.reject_hidden(name)?;
        }
        let mut builder = TlsConfig::builder().crl_files(values.paths("tls.crls"));

        let secret = effective_secret_variable(values)?;
        let secret_file = if secret.is_none() { values.secret_file()? } else { None };
        if let Some(secret) = &secret {
            builder = builder.secret(secret);
        } else if let Some(file) = &secret_file {
            builder = builder.secret_file(file);
        }

        let cert = values.path("tls.cert");
        let key = values.path("tls.key");
        let has_secret = secret.is_some() || secret_file.is_some();
        let has_own_files = cert.is_some() || key.is_some();
        if !has_secret && !has_own_files && values.path("tls.ca").is_none() {
            return Err(ConfigError::NoCredentials { transport });
        }

        if has_own_files || !has_secret {
            let file = |missing| {
                values.path(missing).ok_or(ConfigError::NoCertificate { transport, missing })
            };
            builder = builder.pem_files(file("tls.ca")?, file("tls.cert")?, file("tls.key")?);
        } else if let Some(ca) = values.path("tls.ca") {
            builder = builder.ca_file(ca);
        }

        let private = key.into_iter().chain(secret_file).collect();
        Ok(TlsFiles {
            builder: Box::new(builder),
            crl_required,
            san_template,
            cert,
            private,
            uses_secret_variable: secret.is_some(),
        })
    }

    /// Combines the secrets and files of `new` with the settings that only a restart changes.
    pub(super) fn with_sources_of(&self, new: &TlsFiles) -> TlsFiles {
        let san_template = self.san_template.clone();
        TlsFiles { crl_required: self.crl_required, san_template, ..new.clone() }
    }

    pub(crate) fn load(&self) -> Result<TlsConfig, TlsError> {
        self.builder().build().map_err(|error| self.explain(error))
    }

    /// Checks the credentials as the start of `node` would. Warnings are passed on even if that
    /// fails, because they often name the cause.
    pub(crate) fn check(
        &self,
        node: &ChitchatConfig,
        warn: impl FnMut(String),
    ) -> Result<NodeTls, TlsError> {
        let (warnings, bound) = match self.load() {
            Ok(tls) => {
                let bound = tls.bind(node.cluster_id(), node.node_id());
                (tls.warnings(), bound)
            }
            Err(error) => (file_warnings(&self.builder), Err(error)),
        };
        warnings.into_iter().for_each(warn);
        bound
    }

    /// Replaces the credentials of a running node with these.
    pub(crate) fn reload(&self, tls: &TlsConfig) -> Result<(), TlsError> {
        tls.reconfigure(self.builder()).map_err(|error| self.explain(error))
    }

    /// Checks whether a running node could load its files as they are now.
    pub(crate) fn recheck(&self, tls: &TlsConfig) -> Result<(), TlsError> {
        check_files(tls).map_err(|error| self.explain(error))
    }

    /// Adds the details that the library does not have.
    fn explain(&self, mut error: TlsError) -> TlsError {
        match &mut error {
            TlsError::BadSecret { origin, .. } | TlsError::TooManySecrets { origin, .. }
                if self.uses_secret_variable =>
            {
                *origin = SECRET_VARIABLE.into();
            }
            TlsError::Read { path, reason } if ownership::is_unreadable(path) => {
                if let Some(obstacle) = ownership::obstacle(path, Access::READ_OK) {
                    *reason = format!("{reason}: {obstacle}").into();
                }
            }
            _ => {}
        }
        error
    }

    fn builder(&self) -> TlsConfigBuilder {
        (*self.builder).clone().crl_required(self.crl_required).san_template(&self.san_template)
    }
}

fn secret_variable() -> Option<String> {
    let secret = std::env::var_os(SECRET_VARIABLE)?.to_string_lossy().into_owned();
    (!secret.trim().is_empty()).then_some(secret)
}

/// Like any variable, it overrides the configuration file, and a flag overrides it.
fn effective_secret_variable(values: &Values) -> Result<Option<String>, ConfigError> {
    let Some(secret) = secret_variable() else { return Ok(None) };
    match values.given("secret_file").last().map(|given| &given.origin) {
        Some(Origin::Flag(_)) => Ok(None),
        Some(origin @ Origin::Variable(_)) => Err(ConfigError::BadValue {
            origin: origin.clone(),
            reason: format!("{SECRET_VARIABLE} is set too; unset one of them"),
        }),
        _ => Ok(Some(secret)),
    }
}

/// Takes the place of a secret that was given as a path.
const HIDDEN: &str = "(hidden)";

/// The settings that name PEM files. Any of them may be given a private key by mistake.
const CERTIFICATE_FILES: [&str; 4] = ["tls.ca", "tls.cert", "tls.key", "tls.crls"];

/// Removes a secret or a private key that was given instead of the path of its file, before
/// anything can print it.
pub(super) fn hide_misplaced(values: &mut Values) {
    for name in CERTIFICATE_FILES.into_iter().chain(["secret_file"]) {
        let paths = values.paths(name);
        let may_be_secret = ["secret_file", "tls.key"].contains(&name);

        for (given, path) in values.settings.get_mut(name).into_iter().flatten().zip(paths) {
            let is_secret = || may_be_secret && TlsConfig::from_secret(&given.text).is_ok();
            if !path.exists() && (looks_like_key(&given.text) || is_secret()) {
                given.text = HIDDEN.to_owned();
            }
        }
    }
}

impl Values {
    fn secret_file(&self) -> Result<Option<PathBuf>, ConfigError> {
        self.reject_hidden("secret_file")?;
        Ok(self.path("secret_file"))
    }

    /// Fails if [`hide_misplaced`] has removed a value of this setting.
    fn reject_hidden(&self, name: &str) -> Result<(), ConfigError> {
        let Some(given) = self.given(name).iter().find(|given| given.text == HIDDEN) else {
            return Ok(());
        };
        let reason = format!(
            "`{name}` looks like a secret or the content of a file instead of a path; save it in a \
             file, and specify that file's path"
        );
        Err(ConfigError::BadValue { origin: given.origin.clone(), reason })
    }

    /// Whether a secret or a certificate is configured, whatever the transport.
    pub(crate) fn has_credentials(&self) -> bool {
        secret_variable().is_some() || self.path("secret_file").or(self.path("tls.cert")).is_some()
    }
}
