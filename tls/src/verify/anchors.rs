//! Checks the trust anchors, which are the certificates in a node's CA file.
//!
//! webpki trusts every anchor unconditionally. But a CA file often contains a whole chain, and a
//! root must still be able to revoke the intermediate CAs next to it. So this module works out
//! which anchors issued which, and applies the revocation lists to that hierarchy.
//!
//! An anchor that is [no CA](Role::Pinned) is trusted only as that exact certificate. Otherwise,
//! only revocation and expiry withdraw trust. An anchor's start date and other extensions are not
//! enforced, and it needs no list from its issuer, because running clusters may depend on such an
//! anchor.

use std::collections::BTreeSet;
use std::time::SystemTime;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, TrustAnchor};
use x509_parser::prelude::{X509Certificate, X509Version};

use crate::der;
use crate::name::check::names_a_node;
use crate::name::san::SanTemplate;
use crate::time_text::Utc;
use crate::verify::revocation::RevocationLists;
use crate::verify::x509::{Validity, is_valid_signature, parse, subject};

/// The maximum number of certificates that one warning names. A file may list every node.
const MAX_NAMED: usize = 3;

/// The effect of the revocation lists on an anchor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AnchorStatus {
    Trusted,
    /// A list names the anchor, but no other anchor can be verified as its issuer. Anyone could
    /// have written that list, so the anchor stays trusted.
    UnverifiedRevocation,
    /// It stays trusted, because the list that names it is not from the key that issued it.
    ListedByOtherKey,
    /// Its issuer has revoked it, or is itself revoked.
    Revoked,
}

/// The name, validity and status of an anchor.
#[derive(Clone, Debug)]
pub(crate) struct AnchorInfo {
    pub(crate) fingerprint: String,
    /// Truncated and escaped for logs.
    pub(crate) subject: String,
    pub(crate) validity: Validity,
    pub(crate) status: AnchorStatus,
    /// The anchor's own certificate, if it may not issue any other.
    pub(crate) pinned: Option<CertificateDer<'static>>,
}

impl AnchorInfo {
    /// Returns whether a path from this certificate may end at the anchor.
    pub(crate) fn vouches_for(&self, end_entity: &CertificateDer<'_>) -> bool {
        self.pinned.as_ref().is_none_or(|pinned| pinned == end_entity)
    }

    pub(crate) fn is_trusted(&self) -> bool {
        self.status != AnchorStatus::Revoked
    }

    /// Returns the warning for an anchor that lacks a required revocation list.
    pub(crate) fn missing_list_warning(&self) -> String {
        let AnchorInfo { fingerprint, subject, .. } = self;
        format!(
            "revocation lists are required, but the trusted CA {subject} ({fingerprint}) has \
             none, so peers cannot use certificates that it has signed; add its list, even if \
             that is empty"
        )
    }

    /// Returns a warning if this anchor has expired, and is therefore ignored.
    pub(crate) fn expiry_warning(&self, now: SystemTime) -> Option<String> {
        let AnchorInfo { fingerprint, subject, validity, .. } = self;
        (validity.not_after < now).then(|| {
            format!(
                "the CA certificate {subject} ({fingerprint}) is ignored, because it expired at {}; \
                 renew it, or remove it from the trusted CAs",
                Utc(validity.not_after)
            )
        })
    }

    /// Returns the warning for this node's own CA, which expires soon or has expired.
    pub(crate) fn renewal_warning(&self, now: SystemTime) -> String {
        let AnchorInfo { fingerprint, subject, validity, .. } = self;
        let expires = if validity.not_after < now { "expired" } else { "expires" };
        format!(
            "this node's CA {subject} ({fingerprint}) {expires} at {}, after which only its own \
             nodes trust it; renew or replace the CA",
            Utc(validity.not_after)
        )
    }

    /// Returns a warning if a revocation list affects this anchor.
    pub(crate) fn warning(&self) -> Option<String> {
        let AnchorInfo { fingerprint, subject, status, .. } = self;
        match status {
            AnchorStatus::Trusted => None,
            AnchorStatus::UnverifiedRevocation => Some(format!(
                "a revocation list names the CA certificate {subject} ({fingerprint}), but it \
                 stays trusted, because its issuer cannot be verified; remove it from the trusted \
                 CAs, or add its issuer"
            )),
            AnchorStatus::ListedByOtherKey => Some(format!(
                "the CA certificate {subject} ({fingerprint}) stays trusted although its serial \
                 number is on a revocation list, because that list cannot be verified with the key \
                 that issued the certificate; to revoke it, publish a valid list from that key"
            )),
            // Issuers drop expired certificates from their lists, which would restore the trust in
            // the CAs below them.
            AnchorStatus::Revoked => Some(format!(
                "the CA certificate {subject} ({fingerprint}) is ignored, because it or a CA above \
                 it is revoked; remove it from the trusted CAs"
            )),
        }
    }
}

/// What an anchor's own certificate says about its purpose.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Ca,
    /// It may issue certificates, but does not seem to be meant for that.
    DoubtfulCa,
    /// It only admits itself.
    Pinned,
}

impl Role {
    pub(crate) fn of(der: &[u8], template: &SanTemplate) -> Role {
        let Some(certificate) = parse(der) else { return Role::Ca };

        // The DNS name of a real CA can fit a template by chance.
        let by_uri = if template.is_dns() { SanTemplate::standard() } else { template };
        let key_usage = certificate.key_usage().ok().flatten();
        let signs_certificates = key_usage.is_none_or(|usage| usage.value.key_cert_sign());
        // Version 1 has no extensions, so its roots cannot be marked.
        let is_old_root = certificate.version() == X509Version::V1
            && certificate.subject() == certificate.issuer();

        let constraints = certificate.basic_constraints().ok().flatten();
        match constraints.map(|constraints| constraints.value.ca) {
            Some(true) if signs_certificates && !names_a_node(der, by_uri) => Role::Ca,
            Some(false) => Role::Pinned,
            None if is_old_root => Role::Ca,
            None if names_a_node(der, template) => Role::Pinned,
            _ => Role::DoubtfulCa,
        }
    }
}

/// Returns a warning if any anchors are [doubtful](Role::DoubtfulCa).
pub(crate) fn doubtful_ca_warning(
    certificates: &[CertificateDer<'_>],
    template: &SanTemplate,
) -> Option<String> {
    let subjects: Vec<String> = certificates
        .iter()
        .filter(|certificate| Role::of(certificate, template) == Role::DoubtfulCa)
        .filter_map(|certificate| Some(format!("\"{}\"", subject(certificate)?)))
        .collect();

    let names = match subjects.len() {
        0 => return None,
        1..=MAX_NAMED => subjects.join(", "),
        count => format!("{} and {} more", subjects[..MAX_NAMED].join(", "), count - MAX_NAMED),
    };
    Some(format!(
        "the trusted CAs include certificates that name a node or are not marked as a CA \
         ({names}), and anyone with the key of one can issue a certificate for any node; issue the \
         nodes' certificates from a CA, and trust only that"
    ))
}

/// Returns the status of each anchor. `certificates` and `anchors` are in the same order.
pub(crate) fn statuses(
    certificates: &[CertificateDer<'_>],
    anchors: &[TrustAnchor<'_>],
    lists: &RevocationLists,
    provider: &CryptoProvider,
) -> Vec<AnchorStatus> {
    let hierarchy = Hierarchy::of(certificates, anchors, lists, provider);
    let trusted = hierarchy.trusted();

    let status = |(index, link): (usize, &Link)| {
        if !trusted.contains(&index) {
            AnchorStatus::Revoked
        } else if link.is_listed && link.issuers.is_empty() {
            AnchorStatus::UnverifiedRevocation
        } else if link.is_listed_by_other_key {
            AnchorStatus::ListedByOtherKey
        } else {
            AnchorStatus::Trusted
        }
    };
    hierarchy.links.iter().enumerate().map(status).collect()
}

/// Returns the anchors above each anchor, by index.
pub(crate) fn ancestors(
    certificates: &[CertificateDer<'_>],
    anchors: &[TrustAnchor<'_>],
    provider: &CryptoProvider,
) -> Vec<BTreeSet<usize>> {
    // This is the usual case, and needs no signature check.
    if anchors.len() < 2 {
        return vec![BTreeSet::new(); anchors.len()];
    }

    let hierarchy = Hierarchy::of(certificates, anchors, &RevocationLists::default(), provider);
    (0..anchors.len()).map(|anchor| hierarchy.ancestors(anchor)).collect()
}

/// Returns whether an anchor is an intermediate CA whose issuer is among `anchors`.
pub(crate) fn has_issuer(
    certificate: &CertificateDer<'_>,
    anchor: &TrustAnchor<'_>,
    anchors: &[TrustAnchor<'_>],
    provider: &CryptoProvider,
) -> bool {
    let no_lists = RevocationLists::default();
    parse(certificate)
        .and_then(|certificate| Link::find(&certificate, anchor, anchors, &no_lists, provider))
        .is_some_and(|link| !link.issuers.is_empty())
}

/// An anchor's relation to the CA that issued it.
#[derive(Default)]
struct Link {
    /// The anchors of that CA, by index. A renewed or cross-signed CA can have several.
    issuers: Vec<usize>,
    /// Whether a list under the issuer's name has the anchor's serial number, whoever signed it.
    is_listed: bool,
    /// Whether the issuer has signed such a list.
    is_revoked: bool,
    /// Whether the issuer is known, and such a list lacks its signature.
    is_listed_by_other_key: bool,
}

impl Link {
    /// Looks for the issuer of `anchor` among `anchors`. Returns `None` if it is self-signed.
    ///
    /// A root cannot revoke itself: simple CAs reuse the root's serial number for a node, and
    /// revoking that node must not remove all others.
    fn find(
        certificate: &X509Certificate<'_>,
        anchor: &TrustAnchor<'_>,
        anchors: &[TrustAnchor<'_>],
        lists: &RevocationLists,
        provider: &CryptoProvider,
    ) -> Option<Link> {
        // webpki keeps names without their outer tag and length.
        let issuer_name = der::values(certificate.issuer().as_raw()).first()?.data;
        let signed = certificate.tbs_certificate.as_ref();
        let signature = &certificate.signature_value.data;
        let is_issuer = |ca: &TrustAnchor<'_>| {
            *ca.subject == *issuer_name
                && is_valid_signature(&webpki::spki_for_anchor(ca), signed, signature, provider)
        };
        if is_issuer(anchor) {
            return None;
        }

        let issuers: Vec<usize> =
            (0..anchors.len()).filter(|&index| is_issuer(&anchors[index])).collect();
        let serial = certificate.raw_serial();
        let keys = || issuers.iter().map(|&index| webpki::spki_for_anchor(&anchors[index]));
        let is_listed = lists.is_listed(issuer_name, serial);
        let is_revoked = keys().any(|key| lists.is_revoked(issuer_name, serial, &key, provider));
        let is_listed_by_other_key =
            keys().any(|key| lists.find_unverified(issuer_name, serial, &key, provider).is_some());
        Some(Link { issuers, is_listed, is_revoked, is_listed_by_other_key })
    }
}

/// Which anchors issued which, by index. CAs that cross-sign each other form cycles.
struct Hierarchy {
    links: Vec<Link>,
}

impl Hierarchy {
    fn of(
        certificates: &[CertificateDer<'_>],
        anchors: &[TrustAnchor<'_>],
        lists: &RevocationLists,
        provider: &CryptoProvider,
    ) -> Hierarchy {
        let link = |(certificate, anchor): (&CertificateDer<'_>, _)| {
            Link::find(&parse(certificate)?, anchor, anchors, lists, provider)
        };
        let links = certificates.iter().zip(anchors).map(link).map(Option::unwrap_or_default);
        Hierarchy { links: links.collect() }
    }

    /// Returns the anchors that can be reached from the top without passing a revoked one.
    ///
    /// Every anchor is at or below the top, so all are trusted unless one is revoked.
    fn trusted(&self) -> BTreeSet<usize> {
        let all = 0..self.links.len();
        let ancestors: Vec<_> = all.clone().map(|anchor| self.ancestors(anchor)).collect();
        // An anchor is at the top if nothing is above it, apart from a cycle that it is part of.
        let is_at_top = |anchor: &usize| {
            ancestors[*anchor].iter().all(|&ancestor| ancestors[ancestor].contains(anchor))
        };

        let mut trusted = BTreeSet::new();
        let mut pending: Vec<usize> = all.clone().filter(is_at_top).collect();
        while let Some(anchor) = pending.pop() {
            if self.links[anchor].is_revoked || trusted.contains(&anchor) {
                continue;
            }
            trusted.insert(anchor);
            pending
                .extend(all.clone().filter(|&other| self.links[other].issuers.contains(&anchor)));
        }
        trusted
    }

    /// Returns an anchor's issuers, their issuers, and so on.
    fn ancestors(&self, anchor: usize) -> BTreeSet<usize> {
        let mut ancestors = BTreeSet::new();
        let mut pending = self.links[anchor].issuers.clone();
        while let Some(issuer) = pending.pop() {
            let is_new = ancestors.insert(issuer);
            if is_new {
                pending.extend(&self.links[issuer].issuers);
            }
        }
        ancestors
    }
}
