//! What the diagnosis of a rotation needs about a node's CAs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use rustls::pki_types::CertificateDer;

use crate::reload::loaded::{Loaded, OwnCertificate};
use crate::verify::x509::{Validity, subject};

/// Describes the configured CAs, by fingerprint. It is computed once per reload, because every
/// request for statistics reads it.
#[derive(Debug)]
pub struct CaSummary {
    /// The trusted CAs above each trusted intermediate CA.
    pub ancestors: BTreeMap<String, BTreeSet<String>>,
    /// The certificates of a CA that was renewed with its key and name have the same number.
    pub numbers: BTreeMap<String, usize>,
    /// The trusted certificates that are no CAs, and only admit themselves.
    pub pinned: BTreeSet<String>,
    /// When each CA expires.
    pub expiries: BTreeMap<String, SystemTime>,
    /// The subject of the intermediate CA with which this node's chain expires, if any.
    pub expiring_intermediate: Option<String>,
}

impl CaSummary {
    pub(crate) fn new(loaded: &Loaded, own: &OwnCertificate) -> CaSummary {
        let anchors = &loaded.cas.anchors;
        let infos = &loaded.cas.anchor_infos;
        let fingerprints = || infos.iter().map(|info| info.fingerprint.clone());
        let number = |anchor| anchors.iter().take_while(|other| *other != anchor).count();
        let pinned = infos.iter().filter(|info| info.pinned.is_some());

        CaSummary {
            ancestors: loaded.ancestors.clone(),
            numbers: fingerprints().zip(anchors.iter().map(number)).collect(),
            pinned: pinned.map(|info| info.fingerprint.clone()).collect(),
            expiries: fingerprints().zip(infos.iter().map(|ca| ca.validity.not_after)).collect(),
            expiring_intermediate: expiring_intermediate(own),
        }
    }
}

fn expiring_intermediate(own: &OwnCertificate) -> Option<String> {
    let chain_end = own.first_to_expire().not_after;
    let expires_with_chain = |ca: &&CertificateDer<'_>| {
        Validity::of(ca).is_some_and(|validity| validity.not_after == chain_end)
    };

    let mut intermediates = own.certified.cert.iter().skip(1);
    let expiring = intermediates.find(expires_with_chain)?;
    subject(expiring)
}
