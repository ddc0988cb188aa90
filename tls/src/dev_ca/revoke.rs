//! Creates the certificate revocation lists (CRLs) of the development CA.

use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::{
    CertificateRevocationListParams, KeyIdMethod, RevokedCertParams, SerialNumber, date_time_ymd,
};
use rustls::pki_types::CertificateRevocationListDer;

use super::certificate::NodeCertificate;
use super::pem_file::{Secrecy, write};
use super::{CaError, ClusterCa, DAY, default_validity, failed, since_epoch};

/// How long a list is up to date by default. After that it stays in use, but nodes warn daily. Much
/// shorter, and it would need constant reissuing; much longer, and a node that misses newer lists
/// would go unnoticed.
const LIST_VALIDITY: Duration = DAY.saturating_mul(7);

/// Settings of a [`RevocationList`].
#[derive(Debug, Clone, Default)]
#[must_use]
pub struct RevocationListOptions {
    number: Option<u64>,
    updates: Option<(SystemTime, SystemTime)>,
    serials: Vec<Vec<u8>>,
}

impl RevocationListOptions {
    /// Sets the CRL number.
    ///
    /// Nodes use the list with the highest number. Default: the Unix time in milliseconds.
    pub fn number(mut self, number: u64) -> Self {
        self.number = Some(number);
        self
    }

    /// Sets when the list was created and when the next one is due, in whole seconds.
    ///
    /// Default: an hour ago, and in a week.
    pub fn updates(mut self, this_update: SystemTime, next_update: SystemTime) -> Self {
        self.updates = Some((this_update, next_update));
        self
    }

    /// Revokes further certificates by serial number, such as that of an intermediate CA.
    pub fn serials(mut self, serials: impl IntoIterator<Item = impl Into<Vec<u8>>>) -> Self {
        self.serials = serials.into_iter().map(Into::into).collect();
        self
    }
}

/// A certificate revocation list, signed by the CA.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RevocationList {
    der: CertificateRevocationListDer<'static>,
    pem: String,
}

impl RevocationList {
    /// Returns the list in DER.
    #[must_use]
    pub fn der(&self) -> &CertificateRevocationListDer<'static> {
        &self.der
    }

    /// Returns the list in PEM.
    #[must_use]
    pub fn pem(&self) -> &str {
        &self.pem
    }

    /// Writes the list as a PEM file, atomically.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be written.
    pub fn write_pem_file(&self, path: impl AsRef<Path>) -> Result<(), CaError> {
        write(path.as_ref(), &self.pem, Secrecy::Public)
    }
}

impl ClusterCa {
    /// Creates a list that revokes exactly these certificates.
    ///
    /// The CA does not remember earlier revocations.
    ///
    /// # Errors
    ///
    /// Fails if the list cannot be signed.
    pub fn revoke(&self, certificates: &[&NodeCertificate]) -> Result<RevocationList, CaError> {
        self.revoke_with(certificates, RevocationListOptions::default())
    }

    /// Creates a list like [`revoke`](Self::revoke), with the given options.
    ///
    /// # Errors
    ///
    /// Fails like [`revoke`](Self::revoke), or if the next update is not after this one.
    pub fn revoke_with(
        &self,
        certificates: &[&NodeCertificate],
        options: RevocationListOptions,
    ) -> Result<RevocationList, CaError> {
        let now = SystemTime::now();
        let (this_update, next_update) =
            options.updates.unwrap_or_else(|| default_validity(now, LIST_VALIDITY));
        let number = options.number.unwrap_or_else(|| {
            let since = now.duration_since(UNIX_EPOCH).unwrap_or_default();
            u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
        });
        let this_update = date_time_ymd(1970, 1, 1) + since_epoch(this_update);

        let serials = certificates
            .iter()
            .map(|certificate| certificate.serial())
            .chain(options.serials.iter().map(|serial| &serial[..]));
        let revoked_certs = serials
            .map(|serial| RevokedCertParams {
                serial_number: SerialNumber::from_slice(serial),
                revocation_time: this_update,
                reason_code: None,
                invalidity_date: None,
            })
            .collect();

        let list = CertificateRevocationListParams {
            this_update,
            next_update: date_time_ymd(1970, 1, 1) + since_epoch(next_update),
            crl_number: SerialNumber::from(number),
            issuing_distribution_point: None,
            revoked_certs,
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let list = list.signed_by(&self.issuer).map_err(failed("create a revocation list"))?;
        let pem = list.pem().map_err(failed("create a revocation list"))?;
        Ok(RevocationList { der: list.into(), pem })
    }
}
