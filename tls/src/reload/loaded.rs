//! Validates parsed keys, certificates and secrets, as far as that is possible without a node's id.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::SystemTime;

use rustls::InconsistentKeys;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use webpki::EndEntityCert;

use crate::error::TlsError;
use crate::provider::Secrets;
use crate::reload::source::Parsed;
use crate::secret::{self, SharedSecret};
use crate::settings::Settings;
use crate::verify::anchors::{AnchorInfo, doubtful_ca_warning};
use crate::verify::chain::ChainVerifier;
use crate::verify::reason::reason;
use crate::verify::revocation::RevocationListError;
use crate::verify::x509::Validity;

/// One version of the credentials, shared by all nodes that use the same `TlsConfig`.
pub(crate) struct Loaded {
    /// The number of versions before this one.
    pub(crate) epoch: u64,
    /// How many of them changed `identity`.
    pub(crate) leaf_epoch: u64,
    pub(crate) cas: Arc<ChainVerifier>,
    /// The trusted CAs above each intermediate one, by fingerprint.
    pub(crate) ancestors: BTreeMap<String, BTreeSet<String>>,
    /// The time for which expired CAs were determined.
    pub(crate) loaded_at: SystemTime,
    pub(crate) secrets: Vec<SharedSecret>,
    pub(crate) identity: Identity,
    /// Problems that do not prevent the credentials from being used.
    pub(crate) warnings: BTreeSet<String>,
    /// The error of a revocation list that was appended to a certificate or key file, and skipped.
    unusable_list: Option<RevocationListError>,
}

/// The source of the node's own certificate.
#[derive(PartialEq)]
pub(crate) enum Identity {
    Certificate(Arc<OwnCertificate>),
    Secret(SharedSecret),
}

/// A node's chain with its private key.
pub(crate) struct OwnCertificate {
    pub(crate) certified: Arc<CertifiedKey>,
    /// Derives secrets from the private key. Unrelated to the cluster's shared secrets.
    pub(crate) secrets: Secrets,
    /// The trusted CA that issued it.
    pub(crate) issuer: Option<AnchorInfo>,
    /// The validity of the certificate that expires first on the way to that CA.
    pub(crate) validity: Validity,
}

impl Loaded {
    /// Validates credentials and collects warnings. Both epochs start at 0.
    pub(crate) fn new(parsed: Parsed, settings: &Settings) -> Result<Loaded, TlsError> {
        let Parsed { trust_anchors, own, secrets, crls, appended_crls, mut warnings } = parsed;
        let has_ca = !trust_anchors.is_empty();
        if own.is_some() && !has_ca {
            return Err(TlsError::Missing {
                what: "trusted CA",
                origin: "the trust anchors".into(),
                remedy: "add the certificate of the CA that issues the nodes' certificates",
            });
        }

        let mut cas = ChainVerifier::new(&trust_anchors, settings)?;
        cas.crl_required = settings.crl_required;

        let mut of_other_keys = Vec::new();
        for list in &crls {
            match cas.add_list(list) {
                Err(RevocationListError::NotSigned { .. }) => of_other_keys.push(list),
                result => result?,
            }
        }

        let mut unusable_list = None;
        for (path, list) in &appended_crls {
            // No setting asks for this list, so it does not keep the node from starting.
            if let Err(error) = cas.add_list(list) {
                warnings.insert(format!("a list in {} revokes nothing: {error}", path.display()));
                unusable_list = Some(error);
            }
        }

        // Appended lists are not retried. Clusters can run while such a list is skipped, and
        // applying it could change whom they accept.
        for list in of_other_keys {
            cas.add_list_of_other_key(list, &trust_anchors)?;
        }

        if has_ca && cas.crl_required && cas.lists.is_empty() {
            return Err(TlsError::NoRevocationList);
        }
        cas.revoke_anchors(&trust_anchors);

        warnings.extend(cas.lists.algorithm_warnings());
        warnings.extend(cas.anchor_infos.iter().filter_map(AnchorInfo::warning));
        if cas.crl_required {
            warnings.extend(cas.anchors_without_list().map(AnchorInfo::missing_list_warning));
        }
        warnings.extend(doubtful_ca_warning(&trust_anchors, &settings.template));
        warnings.extend(settings.template.warning());
        let has_ca_settings = has_ca || cas.crl_required || !cas.lists.is_empty();
        if !secrets.is_empty() && has_ca_settings {
            warnings.insert(SECRET_WITH_CA.to_owned());
        }

        let identity = match (own, secrets.first()) {
            (Some((chain, key)), _) => {
                Identity::Certificate(Arc::new(OwnCertificate::new(chain, &key, &cas, settings)?))
            }
            (None, Some(secret)) => Identity::Secret(secret.clone()),
            (None, None) => {
                return Err(TlsError::Missing {
                    what: "certificate",
                    origin: "the settings".into(),
                    remedy: "call pem_files(), der(), secret() or secret_file()",
                });
            }
        };

        let issuer = identity.certificate().and_then(|own| own.issuer.as_ref());
        cas.own_anchor = issuer.map(|issuer| issuer.fingerprint.clone());
        let loaded_at = SystemTime::now();
        warnings.extend(cas.expiry_warnings(loaded_at));

        Ok(Loaded {
            epoch: 0,
            leaf_epoch: 0,
            ancestors: cas.ancestors(&trust_anchors),
            cas: Arc::new(cas),
            loaded_at,
            secrets,
            identity,
            warnings,
            unusable_list,
        })
    }

    /// Returns whether a CA has expired since the load, so that the node must stop announcing it.
    pub(crate) fn has_lost_ca(&self) -> bool {
        let accepted_at = |time| self.cas.accepted_anchors(time).count();
        accepted_at(SystemTime::now()) < accepted_at(self.loaded_at)
    }

    /// Sets the epochs so that this version follows `previous`.
    ///
    /// Fails if an unusable revocation list may have replaced a good one, which would readmit
    /// revoked nodes.
    pub(crate) fn continue_from(&mut self, previous: &Loaded) -> Result<(), TlsError> {
        if let Some(error) = &self.unusable_list
            && previous.unusable_list.is_none()
        {
            return Err(error.clone().into());
        }

        self.epoch = previous.epoch + 1;
        self.leaf_epoch = previous.leaf_epoch + u64::from(self.identity != previous.identity);
        Ok(())
    }

    pub(crate) fn not_after(&self) -> SystemTime {
        self.identity.certificate().map_or(secret::never(), |own| own.first_to_expire().not_after)
    }
}

impl Identity {
    /// Returns the certificate, unless it is derived from a secret.
    pub(crate) fn certificate(&self) -> Option<&OwnCertificate> {
        match self {
            Identity::Certificate(own) => Some(own),
            Identity::Secret(_) => None,
        }
    }
}

const SECRET_WITH_CA: &str = "a shared secret is trusted, so its holders can be any node, even \
    a revoked one; remove the secret when all nodes have certificates of a CA";

impl OwnCertificate {
    /// Loads the key and checks that it matches the chain, which need not be trusted.
    pub(crate) fn new(
        chain: Vec<CertificateDer<'static>>,
        key: &PrivateKeyDer<'_>,
        issuers: &ChainVerifier,
        settings: &Settings,
    ) -> Result<OwnCertificate, TlsError> {
        const WHAT: &str = "this node's certificate";
        let leaf = chain.first().ok_or(TlsError::Missing {
            what: "certificate",
            origin: "this node's chain".into(),
            remedy: "add the node's own certificate, followed by intermediate ones",
        })?;
        let validity = Validity::of(leaf)
            .ok_or_else(|| TlsError::bad_certificate(WHAT, "it cannot be read"))?;
        EndEntityCert::try_from(leaf)
            .map_err(|error| TlsError::bad_certificate(WHAT, reason(&error)))?;

        let signing_key = crate::read::key::load(key, leaf, &settings.provider)?;
        let certified = Arc::new(CertifiedKey::new(chain, signing_key));
        match certified.keys_match() {
            // Some providers, such as hardware tokens, cannot tell. If the key is wrong, handshakes
            // will fail.
            Ok(()) | Err(rustls::Error::InconsistentKeys(InconsistentKeys::Unknown)) => {}
            Err(_) => {
                return Err(crate::read::key::mismatch(&certified.cert[0], &settings.provider));
            }
        }

        let origin = issuers.origin(&certified.cert);
        Ok(OwnCertificate {
            certified,
            secrets: Secrets::new(settings.suite.hkdf_provider, key),
            issuer: origin.as_ref().map(|origin| origin.anchor.clone()),
            validity: origin.map_or(validity, |origin| origin.validity),
        })
    }

    /// Returns the CA if it expires before the chain does.
    pub(crate) fn limiting_ca(&self) -> Option<&AnchorInfo> {
        self.issuer.as_ref().filter(|ca| ca.validity.not_after < self.validity.not_after)
    }

    /// Returns the validity that ends first in the chain, including its CA.
    pub(crate) fn first_to_expire(&self) -> Validity {
        self.limiting_ca().map_or(self.validity, |ca| ca.validity)
    }
}

impl PartialEq for OwnCertificate {
    /// Returns whether both have the same chain and key.
    fn eq(&self, other: &OwnCertificate) -> bool {
        self.certified.cert == other.certified.cert
            && self.secrets.fingerprint() == other.secrets.fingerprint()
    }
}
